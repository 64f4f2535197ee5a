//! Probes the peer ports of all members, and of the URLs to which voters move.

use std::collections::BTreeMap;

use smol_str::SmolStr;

use crate::controller::{Command, Controller, Due, Target};
use crate::federation::distance::{Distance, Window};
use crate::federation::observed::{
    Link, ListedMember, LocalMember, MemberList, PROBE_MS, PeerLink, Reached, Unreliable,
};
use crate::federation::view::{REACHABLE_MS, View};
use crate::id::{MemberId, PeerUrl, SiteName};
use crate::membership::safety::PROVEN_MS;

/// Probes: every second while the federation is active, else every fifteen.
const ACTIVE_MS: u64 = 1_000;
const IDLE_MS: u64 = 15_000;
/// A slower probe is a miss: three of them must fit into the 5 s of `alive`.
const LIMIT_MS: u64 = 1_500;
/// A new connection is tried at this interval, and at the shorter one without a quorum or after a failure.
const CONNECT_MS: u64 = 120_000;
const RECONNECT_MS: u64 = 5_000;
/// An answer is late if it takes so much longer than the fastest one, microseconds.
const LATE_US: u32 = 300_000;
/// A link is unreliable too if so many probes were late.
const LATE: u32 = 16;
/// The age of a link is capped: more proves nothing, and a number that always grows would be a change each second.
const GOOD_CAP_MS: u64 = 2 * PROVEN_MS;

/// The results of the probes.
#[derive(Debug, Default)]
pub(crate) struct Links {
    listed: BTreeMap<MemberId, Row>,
    moves: BTreeMap<(MemberId, PeerUrl), Row>,
}

#[derive(Debug, Default)]
struct Row {
    misses: u32,
    good_since: Option<u64>,
    distance: Window,
    probed_at: Option<u64>,
    probing: bool,
    due: u64,
    /// One bit for each of the last probes.
    lost: u64,
    late: u64,
    /// The local clock when a new connection was tried last, and whether that has failed.
    connected_at: Option<u64>,
    refuses_new: bool,
    /// It has failed once.
    doubted: bool,
}

impl Row {
    /// Records the start of a probe; false if none is due.
    fn begin(&mut self, now: u64, period: u64) -> bool {
        // The federation may have become active since the time was set.
        self.due = self.due.min(now + period);
        if self.probing || now < self.due {
            return false;
        }
        self.probing = true;
        self.due = now + period;
        true
    }

    /// Records the result of a probe.
    fn end(&mut self, now: u64, rtt_us: Option<u32>) {
        self.probing = false;
        self.probed_at = Some(now);
        let least_us = self.distance.published().map_or(u32::MAX, |distance| distance.least_us);
        self.lost = self.lost << 1 | u64::from(rtt_us.is_none());
        self.late = self.late << 1 | u64::from(rtt_us > Some(least_us.saturating_add(LATE_US)));
        let Some(rtt) = rtt_us else {
            // The next probe has a new connection.
            (self.connected_at, self.refuses_new, self.doubted) = (None, false, false);
            self.misses = self.misses.saturating_add(1).min(1_000);
            self.good_since = None;
            return;
        };
        self.misses = 0;
        self.good_since.get_or_insert(now);
        self.distance.add(now, rtt);
    }

    /// How often the probes have begun to fail.
    const fn outages(&self) -> u32 {
        (self.lost & !(self.lost >> 1)).count_ones()
    }

    fn link(&self, member: MemberId, now: u64) -> Link {
        let good_ms = self.good_since.map_or(0, |since| now.saturating_sub(since).clamp(1, GOOD_CAP_MS));
        let stale = self.probed_at.is_none_or(|at| now.saturating_sub(at) > PROBE_MS);
        let (rtt_us, least_us) =
            self.distance.published().map_or((0, 0), |distance| (distance.rtt_us, distance.least_us));
        let count = |bits: u64| u8::try_from(bits.count_ones()).unwrap_or(u8::MAX);
        let unreliable = (self.outages() >= Unreliable::OUTAGES || self.late.count_ones() >= LATE)
            .then(|| Unreliable { lost: count(self.lost), late: count(self.late) });
        Link {
            member,
            misses: self.misses,
            good_ms,
            rtt_us,
            least_us,
            stale,
            refuses_new: self.refuses_new,
            unreliable,
        }
    }

    /// Records the attempt to open a new connection beside one that works; false if none is due.
    fn begin_connection(&mut self, now: u64, is_urgent: bool) -> bool {
        let period = if is_urgent || self.refuses_new { RECONNECT_MS } else { CONNECT_MS };
        let due = self.good_since.is_some() && now >= *self.connected_at.get_or_insert(now) + period;
        if due {
            self.connected_at = Some(now);
        }
        due
    }
}

impl Links {
    /// The worst round-trip time, ms.
    pub(crate) fn rtt_ms(&self) -> u64 {
        let known = self.listed.values().filter_map(|row| row.distance.published());
        known.map(|distance| u64::from(distance.rtt_us) / 1_000).max().unwrap_or(0)
    }

    /// Rule I13: 5 s + 2 x the worst round-trip time.
    pub(crate) fn settle_ms(&self) -> u64 {
        REACHABLE_MS + 2 * self.rtt_ms()
    }

    /// Whether some peer port has missed one of the last sixteen probes, or counts as unreliable. The links of all sites together show who is cut
    /// off, and they have to be recent for that.
    pub(crate) fn cut_off(&self) -> bool {
        self.listed.values().any(|row| row.lost.trailing_zeros() < 16 || row.outages() >= Unreliable::OUTAGES)
    }

    /// Whether the peer port of a member is reachable from here.
    pub(crate) fn reaches(&self, member: MemberId, now: u64) -> bool {
        self.listed.get(&member).is_some_and(|row| row.link(member, now).up())
    }

    /// Takes the result of the attempt to open a new connection.
    pub(crate) fn connected(&mut self, member: MemberId, connected: bool, now: u64) -> Due {
        let Some(row) = self.listed.get_mut(&member) else { return Due::Nothing };
        // A member that has just ended refuses it too, so a failure counts only when it is repeated at once.
        if !connected && !row.refuses_new && !std::mem::replace(&mut row.doubted, true) {
            row.connected_at = Some(now.saturating_sub(CONNECT_MS - RECONNECT_MS));
            return Due::Nothing;
        }
        let refuses = !connected && row.misses == 0;
        row.doubted = false;
        if std::mem::replace(&mut row.refuses_new, refuses) == refuses {
            Due::Nothing
        } else {
            Due::Reconcile
        }
    }

    /// The probes of new URLs, for the local observation.
    pub(super) fn reached(&self, now: u64) -> Vec<Reached> {
        let row = |((member, peer_url), row): (&(MemberId, PeerUrl), &Row)| {
            let good_ms = row.link(*member, now).good_ms;
            Reached { member: *member, peer_url: peer_url.clone(), good_ms }
        };
        self.moves.iter().map(row).collect()
    }
}

impl Controller {
    /// The members whose peer ports are probed: the listed ones, and without a list those that the sites report.
    fn probed_list(&self) -> MemberList {
        if let Some(list) = self.list() {
            return list.clone();
        }
        let reported = self.view().into_iter().flat_map(View::reported).filter(|m| m.state.may_have_run());
        let listed = |m: &LocalMember| {
            Some(ListedMember {
                id: m.member?,
                name: SmolStr::default(),
                peer_url: m.peer_url.clone(),
                learner: false,
            })
        };
        MemberList::new(reported.filter_map(listed).collect())
    }

    /// Whether the peer ports of most members have just answered a probe.
    pub(crate) fn majority_answers(&self) -> bool {
        let rows = &self.observer.links.listed;
        let answers = |row: &&Row| {
            row.misses == 0 && row.probed_at.is_some_and(|at| self.now <= at + ACTIVE_MS + LIMIT_MS)
        };
        2 * rows.values().filter(answers).count() > rows.len()
    }

    pub(super) fn probe(&mut self) {
        let (list, is_lost) = (self.probed_list(), self.view().is_some_and(|view| !view.has_quorum()));
        let period = if self.is_active() || is_lost && self.is_standby() { ACTIVE_MS } else { IDLE_MS };
        self.observer.links.listed.retain(|id, _| list.get(*id).is_some());
        for member in list.iter() {
            let Some(target) = self.target(member) else { continue };
            let row = self.observer.links.listed.entry(member.id).or_default();
            // After a miss the next probe does not wait for a quarter of a minute.
            if row.begin(self.now, if row.misses > 0 { ACTIVE_MS } else { period }) {
                let connects = row.begin_connection(self.now, is_lost);
                let limit_ms = self.probe_limit_ms(&target.site);
                self.commands
                    .extend(connects.then(|| Command::Connect(Box::new(target.clone()), 2 * limit_ms)));
                self.commands.push(Command::Probe(Box::new(target), limit_ms));
            }
        }
    }

    pub(crate) fn probed(&mut self, member: MemberId, rtt_us: Option<u32>) -> Due {
        let Some(row) = self.observer.links.listed.get_mut(&member) else { return Due::Polls };
        let before = row.link(member, self.now);
        row.end(self.now, rtt_us);
        let same = Link { stale: before.stale, ..row.link(member, self.now) } == before;
        if same { Due::Polls } else { Due::Reconcile }
    }

    /// Probes the URLs to which voters move. etcd's peer port reports the id of the cluster, but not that of its own
    /// member. The certificate proves the member: its host is that of the slot, and the slot's site has signed it.
    pub(super) fn probe_moves(&mut self) {
        let voters = self.last.view.iter().flat_map(|view| view.voters());
        let moves: Vec<(MemberId, PeerUrl, SiteName)> =
            voters.filter_map(|m| Some((m.id, m.moves_to.clone()?, m.site()?.clone()))).collect();
        let rows = &mut self.observer.links.moves;
        rows.retain(|(member, url), _| moves.iter().any(|(id, to, _)| id == member && to == url));
        let Some((uid, seeded)) = self.record.uid.zip(self.record.seeded) else { return };
        for (member, peer_url, site) in moves {
            if self
                .observer
                .links
                .moves
                .entry((member, peer_url.clone()))
                .or_default()
                .begin(self.now, ACTIVE_MS)
            {
                let limit_ms = self.probe_limit_ms(&site);
                let target = Target {
                    uid,
                    sponsor: self.sponsor_of(&site),
                    site,
                    member,
                    peer_url,
                    cluster: seeded.cluster,
                };
                self.commands.push(Command::Reach(Box::new(target), limit_ms));
            }
        }
    }

    pub(crate) fn reached(&mut self, member: MemberId, peer_url: PeerUrl, rtt_us: Option<u32>) {
        if let Some(row) = self.observer.links.moves.get_mut(&(member, peer_url)) {
            row.end(self.now, rtt_us);
        }
    }

    pub(crate) fn target(&self, member: &ListedMember) -> Option<Target> {
        let known = self.view().and_then(|view| view.site_of(member.id)).cloned();
        let reported = || member.peer_url.slot(&self.names.federation.name).map(|(site, _)| site);
        let site = known.or_else(reported).or_else(|| self.adopts().map(|adopt| adopt.cluster.clone()))?;
        Some(Target {
            uid: self.record.uid?,
            sponsor: self.sponsor_of(&site),
            site,
            member: member.id,
            peer_url: member.peer_url.clone(),
            cluster: self.record.seeded?.cluster,
        })
    }

    fn sponsor_of(&self, site: &SiteName) -> Option<SiteName> {
        self.tracker.observation(site)?.sponsor.clone()
    }

    /// A new connection and the request take four round trips: a distant member answers later, not worse.
    fn probe_limit_ms(&self, site: &SiteName) -> u64 {
        let far_us = self.facts.round_trip(site).map_or(0, |distance| distance.rtt_us);
        LIMIT_MS + (u64::from(far_us) * 4 / 1_000).min(LIMIT_MS)
    }

    /// The local links. In an idle federation no site needs the exact time of the last probe, and links that turn stale
    /// and recent with each probe would be news for every site. They count as stale then, which permits nothing.
    pub(super) fn links(&self) -> Vec<Link> {
        let busy = self.is_active();
        let row = |m: &ListedMember| {
            let link = self.observer.links.listed.get(&m.id)?.link(m.id, self.now);
            Some(Link { stale: link.stale || (!busy && link.misses == 0), ..link })
        };
        self.probed_list().iter().filter_map(row).collect()
    }

    pub(super) fn peer_links(&self) -> Vec<PeerLink> {
        let row = |site: SiteName| {
            let Distance { rtt_us, least_us } = self.facts.round_trip(&site)?;
            Some(PeerLink { site, rtt_us, least_us })
        };
        self.others().into_iter().filter_map(row).collect()
    }
}
