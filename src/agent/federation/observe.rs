//! Polls the local members, probes the peer ports of all members, and composes the local observation.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::compaction::History;
use quorate_core::federation::distance::{Distance, Window};
use quorate_core::federation::member::{Left, Mark, MemberReport, OutsideMark, Process};
use quorate_core::federation::observed::{
    Hindrance, LeaderClaim, Link, ListedMember, LocalMember, MemberEndpoint, MemberList, PROBE_MS, PeerLink,
    SiteObservation, Status,
};
use quorate_core::federation::spec::RestoreMode;
use quorate_core::federation::view::{HEARD_MS, MemberView, View, Wish};
use quorate_core::id::{IncarnationId, MemberId, PeerUrl, SiteName, Slot, Term};
use quorate_core::membership::safety::{self, PROVEN_MS};
use quorate_core::reason::{Code, Reason};
use quorate_core::{node, recovery};
use quorate_link::etcd::sampler::LIST;

use super::compare::Comparisons;
use super::local::MARK;
use super::message::Sampled;
use super::watermark::Watermark;
use super::{Event, Federation};
use crate::backup::vault::Vault;
use crate::ports::{Etcd as _, Others, Peers as _, Records as _, Runtime as _, Target, World};

/// Between two polls of the local members. Together with the two seconds between pings this stays well below the 5 s
/// after which an agent counts as unreachable.
const SAMPLE_BUSY_MS: u64 = 500;
const SAMPLE_CALM_MS: u64 = 1_500;
/// A supervisor that sends samples sends the next one well before this; else the etcd is polled.
const UNTOLD_MS: u64 = 2_500;
/// Probes: every second while the federation is active, else every fifteen.
pub(super) const PROBE_BUSY_MS: u64 = 1_000;
const PROBE_CALM_MS: u64 = 15_000;
/// A slower probe is a miss: three of them must fit into the 5 s of `alive`.
const PROBE_LIMIT: Duration = Duration::from_millis(1_500);
/// The age of a link is capped: more proves nothing, and a number that always grows would be a change each second.
const GOOD_CAP_MS: u64 = 2 * PROVEN_MS;

/// The results of the last polls and probes.
#[derive(Debug, Default)]
pub(super) struct Look {
    pub(super) statuses: BTreeMap<Slot, Status>,
    pub(super) claim: Option<(Slot, MemberId, Term, MemberList)>,
    /// Local clock at which `statuses` and `claim` were true.
    pub(super) true_at: u64,
    sampling: bool,
    due: u64,
    links: BTreeMap<MemberId, Row>,
    /// Probes of the peer URLs to which voters move.
    pub(super) moves: BTreeMap<(MemberId, PeerUrl), Row>,
    pub(super) comparisons: Comparisons,
    pub(super) disarm_due: u64,
    pub(super) history: History,
    marks: BTreeMap<IncarnationId, Watermark>,
}

#[derive(Debug, Default)]
pub(super) struct Row {
    misses: u32,
    good_since: Option<u64>,
    distance: Window,
    probed_at: Option<u64>,
    probing: bool,
    due: u64,
}

impl Row {
    /// Records the start of a probe; false if none is due.
    pub(super) fn begin(&mut self, now: u64, period: u64) -> bool {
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
    pub(super) fn end(&mut self, now: u64, rtt_us: Option<u32>) {
        self.probing = false;
        self.probed_at = Some(now);
        let Some(rtt) = rtt_us else {
            self.misses = self.misses.saturating_add(1).min(1_000);
            self.good_since = None;
            return;
        };
        self.misses = 0;
        self.good_since.get_or_insert(now);
        self.distance.add(now, rtt);
    }

    pub(super) fn link(&self, member: MemberId, now: u64) -> Link {
        let good_ms = self.good_since.map_or(0, |since| now.saturating_sub(since).clamp(1, GOOD_CAP_MS));
        let stale = self.probed_at.is_none_or(|at| now.saturating_sub(at) > PROBE_MS);
        let (rtt_us, least_us) = self.distance.told().map_or((0, 0), |told| (told.rtt_us, told.least_us));
        Link { member, misses: self.misses, good_ms, rtt_us, least_us, stale }
    }
}

impl Look {
    /// Makes the next poll of the local members due immediately.
    pub(super) fn soon(&mut self) {
        self.due = 0;
    }

    /// Time until the next poll of the local members; none while one is in progress.
    pub(super) fn pause(&self, now: u64) -> Option<Duration> {
        // At least a moment: a poll that is due was just started or cannot start.
        (!self.sampling).then(|| Duration::from_millis(self.due.saturating_sub(now).max(10)))
    }

    /// The worst round-trip time, ms.
    pub(super) fn rtt_ms(&self) -> u64 {
        let known = self.links.values().filter_map(|row| row.distance.told());
        known.map(|told| u64::from(told.rtt_us) / 1_000).max().unwrap_or(0)
    }

    /// Rule I13: 5 s + 2 x the worst round-trip time.
    pub(super) fn settle_ms(&self) -> u64 {
        HEARD_MS + 2 * self.rtt_ms()
    }

    /// The last status of a slot.
    pub(super) fn status(&self, slot: &Slot) -> Option<&Status> {
        self.statuses.get(slot)
    }

    /// The slots of the local voters.
    pub(super) fn voters(&self) -> impl Iterator<Item = &Slot> {
        let votes = |(slot, status): &(&Slot, &Status)| !slot.is_external() && !status.learner;
        self.statuses.iter().filter(votes).map(|(slot, _)| slot)
    }

    /// Whether the status of a local member contradicts its removal.
    pub(super) fn denies_removal(&self, member: MemberId, now: u64) -> bool {
        let reaches = |leader| self.reaches(leader, now);
        self.statuses.values().any(|s| s.member == member && node::contradicts_removal(s, reaches))
    }

    /// The statuses of external members.
    pub(super) fn foreign(&self) -> impl Iterator<Item = &Status> {
        self.statuses.iter().filter(|(slot, _)| slot.is_external()).map(|(_, status)| status)
    }

    /// The linearizable list of the external leader.
    pub(super) fn foreign_list(&self) -> Option<&MemberList> {
        self.claim.as_ref().filter(|(slot, ..)| slot.is_external()).map(|(.., list)| list)
    }

    /// Whether the peer port of some member is unreachable from here. The links of all sites together show who is cut
    /// off, and they have to be recent for that.
    pub(super) fn cut_off(&self) -> bool {
        self.links.values().any(|row| row.misses >= 3)
    }

    /// Whether the peer port of a member is reachable from here.
    pub(super) fn reaches(&self, member: MemberId, now: u64) -> bool {
        self.links.get(&member).is_some_and(|row| row.link(member, now).up())
    }

    /// The slot of the local member that is leader.
    pub(super) fn leading(&self) -> Option<&Slot> {
        self.claim.as_ref().map(|(slot, ..)| slot)
    }
}

/// Replaces reason codes that older agents do not know: they could not read the observation at all.
fn portable(hindrance: Hindrance) -> Hindrance {
    match hindrance.reason.code {
        Code::NamespaceTerminating => {
            Hindrance { reason: Reason { code: Code::HostFault, ..hindrance.reason }, ..hindrance }
        }
        _ => hindrance,
    }
}

impl<W: World> Federation<W> {
    /// Starts the polls and probes that are due.
    pub(super) fn observe(&mut self) {
        let now = self.now();
        if !self.look.sampling && now >= self.look.due {
            self.sample(now);
        }
        self.probe(now);
        self.probe_moves(now);
        self.compare(now);
        self.disarm(now);
        self.compact(now);
    }

    /// Whether the federation is active here or at another site: then this agent polls every second.
    pub(super) fn busy(&self) -> bool {
        self.last.attention || self.run.active() || self.local.active() || self.tracker.others_attend()
    }

    /// Handles news of the local members; returns whether they need a reconcile.
    pub(super) async fn heed_supervisors(&mut self) -> bool {
        let version = self.ports.runtime.version();
        if version.reports != self.last.heard_of.reports {
            self.look.soon();
            return true;
        }
        self.last.heard_of = version;
        match self.told() {
            Some(sampled) => self.sampled(Box::new(sampled)).await || !self.dozes(),
            None => false,
        }
    }

    /// The samples of all supervisors, once each has sent a new one. That is enough while the federation is idle, and
    /// costs a fraction of polling; an active federation polls the etcds.
    fn told(&mut self) -> Option<Sampled> {
        if self.look.sampling || self.busy() || self.adopts().is_some() {
            return None;
        }
        let (now, runtime) = (self.now(), &self.ports.runtime);
        let told = |slot: Slot| runtime.sample(&slot).map(|(sample, age)| (slot, sample, age));
        let samples: Vec<_> = self.running().into_iter().map(told).collect::<Option<_>>()?;
        let true_at = now.saturating_sub(samples.iter().map(|(.., age)| *age).max()?);
        if true_at <= self.look.true_at {
            return None;
        }
        self.look.due = now + UNTOLD_MS;
        for (slot, sample, _) in &samples {
            self.ports.etcd.told(slot, sample);
        }
        let leading = samples
            .iter()
            .find_map(|(slot, sample, _)| Some((slot.clone(), sample.leading.clone()?, sample.status.term)));
        let statuses = samples.into_iter().map(|(slot, sample, _)| (slot, Some(sample.status.clone())));
        Some(Sampled { true_at, statuses: statuses.collect(), leading })
    }

    /// The local slots whose etcd may answer.
    fn running(&self) -> Vec<Slot> {
        let running =
            |process: &Process| matches!(process, Process::Running | Process::Starting | Process::Unknown);
        let reports = self.ports.runtime.reports();
        reports.into_iter().filter(|r| running(&r.process)).map(|r| r.slot).collect()
    }

    fn sample(&mut self, now: u64) {
        self.look.sampling = true;
        self.look.due = now + if self.busy() { SAMPLE_BUSY_MS } else { SAMPLE_CALM_MS };
        let slots = self.running();
        let etcd = Arc::clone(&self.ports.etcd);
        let foreign = self.declares();
        self.spawn(async move {
            let looks = slots.into_iter().map(|slot| async {
                let status = etcd.status(&slot).await;
                (slot, status)
            });
            let foreign = async {
                match &foreign {
                    Some(adopt) => etcd.foreign(&adopt.cluster, &adopt.endpoints).await,
                    None => Vec::new(),
                }
            };
            let (mut statuses, foreign) =
                futures::future::join(futures::future::join_all(looks), foreign).await;
            statuses.extend(foreign.into_iter().map(|(slot, status)| (slot, Some(status))));
            let leads = |s: &Status| s.leader == Some(s.member);
            let leader = statuses.iter().find(|(_, status)| status.as_ref().is_some_and(leads));
            let leading = match leader {
                Some((slot, Some(status))) => {
                    // The commit index was read with the status, before any other member was asked.
                    let read = tokio::time::timeout(LIST, etcd.list(slot)).await.ok().flatten();
                    read.filter(|(_, term)| *term == status.term)
                        .map(|(list, term)| (slot.clone(), list, term))
                }
                _ => None,
            };
            Event::Sampled(Box::new(Sampled { true_at: now, statuses, leading }))
        });
    }

    /// True if the members have changed.
    pub(super) async fn sampled(&mut self, sampled: Box<Sampled>) -> bool {
        let Sampled { true_at, statuses, leading } = *sampled;
        self.look.sampling = false;
        self.look.true_at = true_at;
        let statuses = statuses.into_iter().filter_map(|(slot, status)| Some((slot, status?))).collect();
        let same = self.look.statuses == statuses;
        self.look.statuses = statuses;
        let before = self.look.claim.as_ref().map(|(_, member, term, list)| (*member, *term, list.digest()));
        self.look.claim = leading.and_then(|(slot, list, term)| {
            let member = self.look.statuses.get(&slot)?.member;
            Some((slot, member, term, list))
        });
        let after = self.look.claim.as_ref().map(|(_, member, term, list)| (*member, *term, list.digest()));
        if before != after {
            // The new list is probed, and its followers have to apply it: poll again soon.
            self.look.due = 0;
        }
        let same = same && before == after;
        if same && !self.busy() {
            self.still_true();
        } else {
            self.note_own();
        }
        self.high_water().await;
        self.looked(true_at).await;
        !same
    }

    /// Updates the local observation in the tracker.
    pub(super) fn note_own(&mut self) {
        let now = self.now();
        let observation = self.observation(now);
        let age = now.saturating_sub(self.look.true_at);
        if self.tracker.observation(&self.names.site).is_none_or(|old| **old != observation) {
            self.tracker.hear(Arc::new(observation), age, now);
        } else {
            let site = self.names.site.clone();
            self.tracker.renew(&site, age, now);
        }
    }

    /// The local observation.
    pub(super) fn observation(&self, now: u64) -> SiteObservation {
        let reports = self.ports.runtime.reports();
        let layout = self.spec().map(|(_, layout)| layout);
        let urls = self.urls();
        let mut summary = self.record.summary();
        summary.missing = self.missing.is_some();
        let held_up = self.held_up();
        SiteObservation {
            site: self.names.site.clone(),
            spec: self.own.as_ref().map(|own| own.digest),
            deleted: self.deleted,
            paused: self.paused,
            record: Arc::new(summary),
            members: self.local_members(&reports),
            offers: layout
                .filter(|_| held_up.is_none())
                .map(|layout| node::offers(&self.record, &layout, &self.names.site, &reports, &urls))
                .unwrap_or_default(),
            links: self.links(now),
            peers: self.peer_links(),
            reached: self.reached_rows(now),
            leader: self.claim(),
            attention: self.last.attention && self.record.seeded.is_some(),
            backup_age_s: self.settings.vault.as_ref().and_then(Vault::age_s),
            maintenance: false,
            has_data: self.missing.is_some() || !self.record.incarnations.is_empty(),
            seen: self.tracker.seen(),
            held_up,
            moved: self.tracker.moved(),
            hindered: self.hindrances(&reports).into_iter().map(portable).collect(),
            endpoints: self.ports.runtime.endpoints(),
            backup: self.settings.vault.as_ref().map(Vault::held),
            left: self.left(&reports),
            nodes: self.ports.runtime.nodes(),
        }
    }

    /// The data of local members, if a recovery from survivors is requested.
    fn left(&self, reports: &[MemberReport]) -> Option<Vec<Left>> {
        let restore = recovery::wanted(&self.record, &self.own.as_ref()?.spec)?;
        (restore.mode == RestoreMode::Survivors).then(|| recovery::left(&self.record, reports)).flatten()
    }

    /// Whether the published state of the local backups is still true.
    pub(super) fn saved(&self) -> bool {
        let told = self.tracker.observation(&self.names.site).and_then(|o| o.backup.as_ref());
        self.settings.vault.as_ref().is_none_or(|vault| Some(&vault.held()) == told)
    }

    /// What the runtime has to know about the members of other sites.
    pub(super) fn other_members(&self) -> Others {
        if self.at_rest() {
            return Others { slots: Some(Vec::new()), ..Others::default() };
        }
        let led = self.last.view.as_ref().filter(|view| view.leader.is_some());
        let alive = led.map(|view| {
            let alive = view.voters().filter(|member| member.life.alive());
            alive.filter_map(|member| member.slot.clone()).collect()
        });
        let leaves =
            led.zip(self.wish()).map(|(view, wish)| self.about_to_leave(view, &wish)).unwrap_or_default();
        Others { endpoints: self.heard_endpoints(), slots: self.all_slots(), alive, leaves }
    }

    /// The local slots whose members are to be removed, once another voter serves and stays.
    fn about_to_leave(&self, view: &View, wish: &Wish) -> Vec<Slot> {
        let leaves = |member: &MemberView| safety::leaving(view, wish).any(|leaving| leaving.id == member.id);
        if !view.voters().any(|member| member.life.alive() && !leaves(member)) {
            return Vec::new();
        }
        let slots = safety::leaving(view, wish).filter_map(|member| member.slot.clone());
        slots.filter(|slot| slot.site == self.names.site).collect()
    }

    /// The sites whose applications use this etcd: those of its specs, while it is desired here.
    pub(super) fn sharing(&self) -> Vec<SiteName> {
        let known = self.own.is_some() || self.record.effective.is_some();
        if known && !self.deleted && !self.at_rest() { self.sites() } else { Vec::new() }
    }

    /// The addresses that other sites publish for their members. A site speaks only for its own.
    fn heard_endpoints(&self) -> Vec<MemberEndpoint> {
        let said =
            |site: &SiteName| self.tracker.observation(site).map(|o| o.endpoints.clone()).unwrap_or_default();
        let others = self.others().into_iter();
        others.flat_map(|site| said(&site).into_iter().filter(move |told| told.slot.site == site)).collect()
    }

    /// The slots of all sites that have a member or should have one; none without the list of a leader.
    fn all_slots(&self) -> Option<Vec<Slot>> {
        let view = self.last.view.as_ref().filter(|view| view.leader.is_some() && view.open.is_none())?;
        let members = view.members.iter().filter_map(|member| member.slot.clone());
        let own = self.own.as_ref().map(|own| self.seated(&own.layout.slots));
        let wanted = self.spec().map(|(_, layout)| layout.slots);
        let mut all: Vec<Slot> = members.chain(own.into_iter().flatten()).chain(wanted?).collect();
        all.sort();
        all.dedup();
        Some(all)
    }

    /// The time limit for a probe. A new connection and the request take four round trips: a distant member answers
    /// later, not worse.
    pub(super) fn probe_limit(&self, site: &SiteName) -> Duration {
        let far_us = self.ports.peers.round_trip(site).map_or(0, |distance| distance.rtt_us);
        PROBE_LIMIT + Duration::from_micros(u64::from(far_us) * 4).min(PROBE_LIMIT)
    }

    /// The local links. In an idle federation no site needs the exact time of the last probe, and links that turn stale
    /// and recent with each probe would be news for every site. They count as stale then, which permits nothing.
    fn links(&self, now: u64) -> Vec<Link> {
        let busy = self.busy();
        let row = |m: ListedMember| {
            let link = self.look.links.get(&m.id)?.link(m.id, now);
            Some(Link { stale: link.stale || (!busy && link.misses == 0), ..link })
        };
        self.listed().into_iter().filter_map(row).collect()
    }

    fn peer_links(&self) -> Vec<PeerLink> {
        let row = |site: SiteName| {
            let Distance { rtt_us, least_us } = self.ports.peers.round_trip(&site)?;
            Some(PeerLink { site, rtt_us, least_us })
        };
        self.others().into_iter().filter_map(row).collect()
    }

    /// The host problems of the local members and of this agent.
    pub(super) fn hindrances(&self, reports: &[MemberReport]) -> Vec<Hindrance> {
        let members = reports.iter().filter_map(|report| {
            Some(Hindrance { slot: Some(report.slot.clone()), reason: report.hindered.clone()? })
        });
        let own = self.hindered.values().map(|reason| Hindrance { slot: None, reason: reason.clone() });
        members.chain(own).collect()
    }

    fn local_members(&self, reports: &[MemberReport]) -> Vec<LocalMember> {
        use quorate_core::federation::member::IncarnationState::Removed;
        let incarnations =
            self.record.incarnations.iter().filter(|i| {
                i.state != Removed && i.member.is_some_and(|id| !self.record.removed.contains(&id))
            });
        let leaving = self.ports.runtime.leaving();
        let member = |i: &quorate_core::federation::member::Incarnation| {
            let report = reports.iter().find(|r| r.slot == i.slot);
            let here = report.filter(|r| r.incarnation.as_ref().is_some_and(|there| there.id == i.id));
            let serving = self.ports.runtime.serving(&i.slot)?;
            let view = self.last.view.as_ref().and_then(|view| view.member(i.member?));
            // The list may show a change before it is recorded here.
            let listed = view.map(|m| &m.peer_url).filter(|url| serving.also.contains(url));
            let options = here.and_then(|r| r.options.clone());
            let listens = options.as_ref().map(|options| options.peer_ports == serving.ports);
            let strange = options.as_ref().is_some_and(|o| self.trusts(o, &serving) != o.trusts);
            Some(LocalMember {
                slot: i.slot.clone(),
                incarnation: i.id,
                state: i.state,
                member: i.member,
                peer_url: listed.unwrap_or(&serving.peer_url).clone(),
                process: here.map_or(Process::Unknown, |r| r.process.clone()),
                options,
                moves_to: serving.moves_to.filter(|_| listens == Some(true)),
                restart: listens == Some(false) || strange || leaving.contains(&i.slot),
                admitted: self.admits(&i.slot),
                status: self.look.statuses.get(&i.slot).filter(|s| Some(s.member) == i.member).cloned(),
                certificates_good: self.ports.runtime.certificates_good(&i.slot),
            })
        };
        incarnations.filter_map(member).chain(self.foreign_members()).collect()
    }

    fn claim(&self) -> Option<LeaderClaim> {
        let (slot, member, term, list) = self.look.claim.as_ref()?;
        let commit = self.look.statuses.get(slot)?.index;
        let checks = self
            .look
            .comparisons
            .checks
            .values()
            .filter(|c| list.get(c.member).is_some_and(|m| m.learner != c.as_voter));
        Some(LeaderClaim {
            member: *member,
            term: *term,
            commit,
            list: list.clone(),
            checks: checks.cloned().collect(),
        })
    }

    /// The newest member list that is known here.
    pub(super) fn listed(&self) -> Vec<ListedMember> {
        let own = self.look.claim.as_ref().map(|(.., list)| list);
        let list = own.or_else(|| self.last.view.as_ref().and_then(|view| view.list.as_ref()));
        list.map(|list| list.iter().cloned().collect()).unwrap_or_default()
    }

    pub(super) fn target(&self, member: &ListedMember) -> Option<Target> {
        let known = self.last.view.as_ref().and_then(|view| view.site_of(member.id)).cloned();
        let told = || member.peer_url.slot(&self.names.federation.name).map(|(site, _)| site);
        let site = known.or_else(told).or_else(|| self.adopts().map(|adopt| adopt.cluster.clone()))?;
        Some(Target {
            uid: self.record.uid?,
            site,
            member: member.id,
            peer_url: member.peer_url.clone(),
            cluster: self.record.seeded?.cluster,
        })
    }

    fn probe(&mut self, now: u64) {
        let period = if self.busy() { PROBE_BUSY_MS } else { PROBE_CALM_MS };
        let listed = self.listed();
        self.look.links.retain(|id, _| listed.iter().any(|m| m.id == *id));
        for member in &listed {
            let Some(target) = self.target(member) else { continue };
            let row = self.look.links.entry(member.id).or_default();
            // After a miss the next probe does not wait for a quarter of a minute.
            let period = if row.misses > 0 { PROBE_BUSY_MS } else { period };
            if !row.begin(now, period) {
                continue;
            }
            let etcd = Arc::clone(&self.ports.etcd);
            let limit = self.probe_limit(&target.site);
            self.spawn(async move {
                let rtt_us = tokio::time::timeout(limit, etcd.probe(&target)).await.ok().flatten();
                Event::Probed { member: target.member, rtt_us }
            });
        }
    }

    /// True if the link has changed.
    pub(super) fn probed(&mut self, member: MemberId, rtt_us: Option<u32>) -> bool {
        let now = self.now();
        let Some(row) = self.look.links.get_mut(&member) else { return false };
        let before = row.link(member, now);
        row.end(now, rtt_us);
        Link { stale: before.stale, ..row.link(member, now) } != before
    }

    /// A site that has seen a higher number of this site than the local record contains: the record was rolled back.
    pub(super) fn rolled_back(&self) -> Option<SiteName> {
        let mine = (self.record.epoch, self.record.seq());
        let knows = |o: &SiteObservation| {
            o.seen.iter().any(|seen| seen.site == self.names.site && (seen.epoch, seen.seq) > mine)
        };
        let heard = self.tracker.heard(self.now());
        // Only reachable sites: they can be asked for what they know.
        heard
            .into_iter()
            .find(|(_, heard)| heard.age_ms < HEARD_MS && knows(&heard.observation))
            .map(|(site, _)| site)
    }

    /// Writes the high-water marks of the local incarnations outside their volumes.
    async fn high_water(&mut self) {
        let now = self.now();
        let running = self.record.incarnations.iter().filter_map(|i| {
            let status = self.look.statuses.get(&i.slot).filter(|s| Some(s.member) == i.member)?;
            Some((i.clone(), Mark { term: status.term, index: status.index }))
        });
        let running: Vec<_> = running.collect();
        self.look.marks.retain(|id, _| running.iter().any(|(i, _)| i.id == *id));
        for (i, seen) in running {
            let mark = self.look.marks.entry(i.id).or_insert_with(|| Watermark::new(i.mark, now));
            let Some(mark) = mark.observe(seen, now) else { continue };
            let outside = OutsideMark { incarnation: i.id, state: i.state, mark };
            let written = match self.ports.records.mark(&i.slot, &outside).await {
                Ok(()) => {
                    self.succeeded(MARK);
                    true
                }
                Err(fault) => {
                    self.refused(MARK, &fault);
                    false
                }
            };
            let record = node::with(&self.record, i.id, |i| i.mark = i.mark.max(mark));
            if !written || !self.persist(record).await {
                // Retried with the next sample.
                self.look.marks.remove(&i.id);
            }
        }
    }
}
