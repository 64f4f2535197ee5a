//! What one agent remembers over time, and the view that follows from it. Pure: the caller passes the time, in
//! milliseconds of its own monotonic clock (docs/internals/rules.md).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use smol_str::SmolStr;

use crate::federation::commits::{Arrears, Commits};
use crate::federation::layout::default_zone;
use crate::federation::leaders::Leaders;
use crate::federation::member::{IncarnationState, Mark, Process};
use crate::federation::observed::{
    Alarm, LeaderClaim, Link, ListedMember, LocalMember, MemberList, Seen, SiteObservation, Status,
};
use crate::federation::view::{
    Desired, LearnerTrack, Liveness, MAX_LAG, MemberView, REACHABLE_MS, SiteView, Space, View,
};
use crate::federation::witness;
use crate::id::{
    ClusterId, Epoch, FederationKey, IncarnationId, MemberId, PeerUrl, Seq, SiteName, Slot, Term, Uid,
};
use crate::intent::HeldIntent;
use crate::lasting::Lasting;
use crate::membership::placement::{self, Cause};
use crate::reason::Code;

/// How long a freed peer URL is remembered. Rule I6 needs 1.1 s, the rest is for operators who read the view.
const FREED_MS: u64 = 10_000;

/// A member that has not applied a committed index for so many election timeouts is not alive.
const STALLED_ELECTIONS: u64 = 5;

struct Received {
    observation: Arc<SiteObservation>,
    /// Local time at which the sample was true.
    true_at: u64,
    /// Local time of its agent's last message, which is recent even if etcd hangs and the sample is old.
    arrived_at: u64,
}

struct Learner {
    member: MemberId,
    good_samples: u32,
    first_good: u64,
    last_good: u64,
    last_sample: u64,
    best_applied: u64,
    progress_at: u64,
}

/// The progress of an incarnation. An index counts once a later Status showed a higher one.
#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    last: Mark,
    proven: Mark,
}

/// The memory of one agent for one federation.
pub struct Tracker {
    me: SiteName,
    federation: FederationKey,
    sites: BTreeMap<SiteName, Received>,
    /// Highest (epoch, seq) seen in each site's record. A lower one later means that the record was rolled back.
    highest: BTreeMap<SiteName, (Option<Uid>, (Epoch, Seq))>,
    list: Option<MemberList>,
    changed_at: Option<u64>,
    leaders: Leaders,
    /// The voters whose disks are slow.
    slow: Lasting<MemberId>,
    commits: Commits,
    arrears: Arrears,
    /// The progress of incarnations at other sites: the last index, and the last one below a later one.
    marks: BTreeMap<IncarnationId, Progress>,
    learner: Option<Learner>,
    freed: Vec<(PeerUrl, u64)>,
    backing_off: Vec<(Slot, u64)>,
    removed: Arc<BTreeSet<MemberId>>,
    /// The site that reports the external members.
    adopts: Option<SiteName>,
}

/// The input of the tracker besides observations.
#[derive(Debug, Clone, Copy)]
pub struct Frame<'a> {
    /// The local clock, ms.
    pub now: u64,
    /// The wall clock, for display.
    pub unix_s: u64,
    /// The etcd cluster of this federation, once bootstrapped.
    pub cluster: Option<ClusterId>,
    /// Ids removed so far.
    pub removed: &'a BTreeSet<MemberId>,
    /// The desired state, for slots and members that are declared lost; none before the bootstrap.
    pub desired: Option<&'a Desired>,
    /// Sites that are expected, whether reachable or not.
    pub expected: &'a [SiteName],
    /// 5 s + 2 x the worst round-trip time, ms (rule I13).
    pub settle_ms: u64,
}

/// Whether a site reports that the etcd of its member keeps exiting.
fn exits(site: &SiteObservation, member: &LocalMember) -> bool {
    site.blocked.iter().any(|h| h.reason.code == Code::EtcdExits && h.slot.as_ref() == Some(&member.slot))
}

impl Tracker {
    /// An empty memory. A fresh agent assumes that a change happened just now, since it cannot know better.
    pub fn new(me: SiteName, federation: FederationKey, now: u64) -> Self {
        Self {
            me,
            federation,
            sites: BTreeMap::new(),
            highest: BTreeMap::new(),
            list: None,
            changed_at: Some(now),
            leaders: Leaders::default(),
            slow: Lasting::default(),
            commits: Commits::default(),
            arrears: Arrears::default(),
            marks: BTreeMap::new(),
            learner: None,
            freed: Vec::new(),
            backing_off: Vec::new(),
            removed: Arc::default(),
            adopts: None,
        }
    }

    /// Records an observation that was true `age_ms` ago.
    pub fn receive(&mut self, observation: Arc<SiteObservation>, age_ms: u64, now: u64) {
        let record = &observation.record;
        let seen = (record.epoch, record.seq());
        if !record.missing {
            let ours = self.uid();
            let (uid, highest) = self.highest.entry(observation.site.clone()).or_default();
            if *uid == record.uid {
                *highest = seen.max(*highest);
            } else if record.uid.is_some() && (uid.is_none() || *uid != ours) {
                // The numbers of another federation of this name say nothing about this one.
                (*uid, *highest) = (record.uid, seen);
            }
        }
        let true_at = now.saturating_sub(age_ms);
        let last = self.sites.get(&self.me).filter(|_| observation.site == self.me).map(|own| own.arrived_at);
        if last.is_some_and(|last| now.saturating_sub(last) > REACHABLE_MS) {
            // This process was suspended. Meanwhile a member may have come and gone, and the list look the same again.
            self.changed_at = Some(now);
        }
        if observation.site != self.me {
            self.note_progress(&observation);
        }
        self.leaders.receive(&observation, now);
        if let Some(claim) = &observation.leader {
            self.commits.note(claim, true_at);
        }
        self.sites.insert(observation.site.clone(), Received { observation, true_at, arrived_at: now });
        self.explain(now);
    }

    /// Records that the last observation of a site is still true.
    pub fn renew(&mut self, site: &SiteName, age_ms: u64, now: u64) {
        if let Some(received) = self.sites.get_mut(site) {
            received.true_at = received.true_at.max(now.saturating_sub(age_ms));
            received.arrived_at = now;
            if let Some(claim) = &received.observation.leader {
                self.commits.note(claim, received.true_at);
            }
        }
    }

    /// Drops the observation of a non-participant; returns it with the local time at which it was true.
    pub fn forget(&mut self, site: &SiteName) -> Option<(Arc<SiteObservation>, u64)> {
        self.sites.remove(site).map(|received| (received.observation, received.true_at))
    }

    /// The sites with an observation, including the local one.
    pub fn known(&self) -> impl Iterator<Item = &SiteName> {
        self.sites.keys()
    }

    /// How many sites have reported recently, including the local one: this alone reveals an unreachable site.
    pub fn fresh(&self, now: u64) -> usize {
        self.sites.values().filter(|received| now.saturating_sub(received.true_at) < REACHABLE_MS).count()
    }

    /// Whether another site is active, which means that it polls everything every second.
    pub fn others_active(&self) -> bool {
        self.sites.iter().any(|(site, received)| *site != self.me && received.observation.active)
    }

    /// The last observation of a site.
    pub fn observation(&self, site: &SiteName) -> Option<&Arc<SiteObservation>> {
        self.sites.get(site).map(|received| &received.observation)
    }

    /// Highest (epoch, seq) that was ever seen in a site's record.
    pub fn highest(&self, site: &SiteName) -> Option<(Epoch, Seq)> {
        self.highest.get(site).map(|(_, highest)| *highest)
    }

    /// The federation that the local site is bound to.
    fn uid(&self) -> Option<Uid> {
        self.sites.get(&self.me)?.observation.record.uid
    }

    /// The local agent moves leadership to this member, perhaps because that is a better one.
    pub fn expect_leader_change(&mut self, to: MemberId, cause: Option<Cause>, now: u64) {
        self.leaders.expect(to, cause.map(|cause| cause.name().into()), now);
    }

    /// The last move of the leadership by the local agent and its cause, for the local observation.
    pub fn moved(&self) -> (Option<(MemberId, Term)>, Option<SmolStr>) {
        let (moved, cause) = self.leaders.moved.clone().unzip();
        (moved, cause.flatten())
    }

    /// Takes the linearizable list of a local follower, while the agent of the leader reports none.
    pub fn witness_list(&mut self, list: &MemberList, now: u64) {
        self.note_list(Some(list), now);
    }

    /// What was seen of the other sites, for the local observation.
    pub fn seen(&self) -> Vec<Seen> {
        let others = self.highest.iter().filter(|(site, (uid, _))| **site != self.me && *uid == self.uid());
        others
            .map(|(site, (_, (epoch, seq)))| {
                let members =
                    self.sites.get(site).map_or_default(|received| received.observation.members.as_slice());
                let mark = |m: &LocalMember| {
                    let proven = self.marks.get(&m.incarnation)?.proven;
                    (proven != Mark::default()).then_some((m.incarnation, proven))
                };
                let marks = members.iter().filter_map(mark).collect();
                Seen { site: site.clone(), epoch: *epoch, seq: *seq, marks }
            })
            .collect()
    }

    /// The highest mark at which other agents saw a local incarnation (rule I5).
    pub fn seen_mark(&self, id: IncarnationId) -> Mark {
        let marks = self.reports_about_me().flat_map(|seen| seen.marks.iter());
        marks
            .filter(|(incarnation, _)| *incarnation == id)
            .fold(Mark::default(), |max, (_, mark)| max.max(*mark))
    }

    /// The highest epoch and number at which other agents saw the local record.
    pub fn seen_record(&self) -> (Epoch, Seq) {
        self.reports_about_me().map(|seen| (seen.epoch, seen.seq)).max().unwrap_or_default()
    }

    fn reports_about_me(&self) -> impl Iterator<Item = &Seen> {
        let same = |received: &Received| {
            self.uid().is_none_or(|uid| received.observation.record.uid.is_none_or(|other| other == uid))
        };
        let others = self.sites.iter().filter(move |(site, received)| **site != self.me && same(received));
        others.flat_map(|(_, received)| received.observation.seen.iter()).filter(|seen| seen.site == self.me)
    }

    fn note_progress(&mut self, observation: &SiteObservation) {
        for member in &observation.members {
            let Some(status) = member.status.as_ref().filter(|s| Some(s.member) == member.member) else {
                continue;
            };
            let progress = self.marks.entry(member.incarnation).or_default();
            if status.index > progress.last.index {
                progress.proven = progress.proven.max(progress.last);
                progress.last = Mark { term: status.term, index: status.index };
            }
        }
    }

    /// A learner in this slot was dropped: the slot is not used again for a while.
    pub fn back_off(&mut self, slot: Slot, until: u64) {
        self.backing_off.retain(|(s, _)| *s != slot);
        self.backing_off.push((slot, until));
    }

    /// All observations with their ages, for the ballot and for the independent check.
    pub fn observations(&self, now: u64) -> Vec<(SiteName, crate::federation::observed::AgedObservation)> {
        let age = |received: &Received| now.saturating_sub(received.true_at);
        self.sites
            .iter()
            .map(|(site, received)| {
                let observation = Arc::clone(&received.observation);
                (
                    site.clone(),
                    crate::federation::observed::AgedObservation { observation, age_ms: age(received) },
                )
            })
            .collect()
    }

    fn explain(&mut self, now: u64) {
        let mut leaders = std::mem::take(&mut self.leaders);
        leaders.explain(now, |member| self.gone(member, now));
        self.leaders = leaders;
    }

    /// Whether the process or the site of a member is known to be down.
    fn gone(&self, member: MemberId, now: u64) -> bool {
        let own =
            |received: &&Received| received.observation.members.iter().any(|m| m.member == Some(member));
        let Some(received) = self.sites.values().find(own) else { return true };
        // The site is unreachable, or its supervisor reports that etcd is not running. A process that runs but does not
        // respond lacks disk or CPU time, and leader changes because of that are what the rule is about.
        let silent = now.saturating_sub(received.arrived_at) >= 2_500;
        let running = |m: &LocalMember| m.member == Some(member) && m.process == Process::Running;
        silent || !received.observation.members.iter().any(running)
    }

    /// Merges all observations into the view.
    pub fn view(&mut self, frame: Frame<'_>) -> View {
        let now = frame.now;
        self.adopts = frame.desired.and_then(|desired| desired.adopts.clone());
        let claim = self.newest_claim(frame);
        let (list, own_leads) = match &claim {
            Some((observation, claim)) => (Some(claim.list.clone()), observation.site == self.me),
            None => (self.list.clone(), false),
        };
        self.note_list(claim.as_ref().map(|(_, c)| &c.list), now);
        if let Some((_, claim)) = &claim {
            self.note_arrears(claim);
        }
        let members = list.as_ref().map_or_default(|list| self.members(list, claim.as_ref(), frame));
        self.note_learner(&members, now);
        self.freed.retain(|(_, at)| now.saturating_sub(*at) < FREED_MS);
        self.backing_off.retain(|(_, until)| *until > now);
        self.explain(now);
        self.slow.note(now, placement::slow(&members));
        let fresh =
            self.sites.values().filter(|received| now.saturating_sub(received.true_at) < REACHABLE_MS);
        let reports = fresh.map(|received| &*received.observation).filter(|_| claim.is_none());
        let witness = witness::newest(reports, frame.cluster);
        if *self.removed != *frame.removed {
            self.removed = Arc::new(frame.removed.clone());
        }
        View {
            me: self.me.clone(),
            sites: self.site_views(frame),
            own_leads,
            leader: claim.as_ref().map(|(_, c)| c.member),
            witness,
            history: self.leaders.history(now, frame.unix_s),
            slow: self.slow.held(placement::DISK_MS, now).copied().collect(),
            term: claim.as_ref().map_or_default(|(_, c)| c.term),
            commit: claim.as_ref().map_or_default(|(_, c)| c.commit),
            checks: claim.as_ref().map_or_default(|(_, c)| c.checks.clone()),
            members,
            alarms: self.alarms(list.as_ref(), now),
            list,
            learner: self.learner_track(now),
            open: self.open_intent(),
            since_change_ms: self.changed_at.map_or(u64::MAX, |at| now.saturating_sub(at)),
            settle_ms: frame.settle_ms,
            leader_changes: self.leaders.unplanned(now),
            freed: self.freed.iter().map(|(url, at)| (url.clone(), now.saturating_sub(*at))).collect(),
            removed: Arc::clone(&self.removed),
            backing_off: self
                .backing_off
                .iter()
                .map(|(slot, until)| (slot.clone(), until.saturating_sub(now)))
                .collect(),
        }
    }

    /// The leader claim with the highest term among recent ones for the etcd cluster of this federation.
    fn newest_claim(&self, frame: Frame<'_>) -> Option<(Arc<SiteObservation>, LeaderClaim)> {
        let fresh = |received: &&Received| frame.now.saturating_sub(received.true_at) < REACHABLE_MS;
        let ours = |o: &SiteObservation, claim: &LeaderClaim| {
            let status =
                o.members.iter().find(|m| m.member == Some(claim.member)).and_then(|m| m.status.as_ref());
            frame.cluster.is_none_or(|cluster| status.is_some_and(|s| s.cluster == cluster))
        };
        let claims = self.sites.values().filter(fresh).filter_map(|received| {
            let claim = received.observation.leader.as_ref()?;
            ours(&received.observation, claim).then_some((received, claim))
        });
        let (received, claim) = claims.max_by_key(|(_, claim)| claim.term)?;
        Some((Arc::clone(&received.observation), claim.clone()))
    }

    fn note_arrears(&mut self, claim: &LeaderClaim) {
        self.arrears.retain(&claim.list);
        for listed in claim.list.iter() {
            let Some((received, local)) = self.owner(listed.id, &listed.peer_url) else { continue };
            let (applied, at) = (local.status.as_ref().map(|status| status.applied), received.true_at);
            self.arrears.note(listed.id, applied, self.commits.by(claim, at), at);
        }
    }

    fn note_list(&mut self, list: Option<&MemberList>, now: u64) {
        let Some(list) = list else { return };
        match &self.list {
            Some(old) if old.digest() == list.digest() => {
                if old != list {
                    self.list = Some(list.clone()); // only a name appeared
                }
                return;
            }
            Some(old) => {
                for member in old.iter().filter(|m| list.get(m.id).is_none()) {
                    self.freed.push((member.peer_url.clone(), now));
                }
                self.changed_at = Some(now);
            }
            // The first list that this agent sees. It cannot know when the list changed last. With one member and no
            // intent ever acknowledged here there was no change with which the next one could collide.
            None => {
                let own =
                    self.sites.get(&self.me).and_then(|received| received.observation.record.intent.as_ref());
                self.changed_at = (list.iter().count() > 1 || own.is_some()).then_some(now);
            }
        }
        self.list = Some(list.clone());
    }

    fn members(
        &self,
        list: &MemberList,
        claim: Option<&(Arc<SiteObservation>, LeaderClaim)>,
        frame: Frame<'_>,
    ) -> Vec<MemberView> {
        list.iter().map(|listed| self.member(listed, claim, frame)).collect()
    }

    /// The alarms that listed members report. A site may keep publishing the last status of a removed member.
    fn alarms(&self, list: Option<&MemberList>, now: u64) -> Vec<Alarm> {
        let fresh =
            self.sites.values().filter(|received| now.saturating_sub(received.true_at) < REACHABLE_MS);
        let listed =
            |m: &&LocalMember| m.member.is_some_and(|id| list.is_some_and(|list| list.get(id).is_some()));
        let members = fresh.flat_map(|received| &received.observation.members).filter(listed);
        let all: BTreeSet<Alarm> =
            members.filter_map(|m| m.status.as_ref()).flat_map(Status::alarms).collect();
        all.into_iter().collect()
    }

    fn member(
        &self,
        listed: &ListedMember,
        claim: Option<&(Arc<SiteObservation>, LeaderClaim)>,
        frame: Frame<'_>,
    ) -> MemberView {
        let local = self.owner(listed.id, &listed.peer_url);
        let fresh = local
            .filter(|(received, _)| frame.now.saturating_sub(received.true_at) < REACHABLE_MS)
            .map(|(_, m)| m);
        let status = fresh.and_then(|m| m.status.as_ref());
        let lag = match (claim, status, local) {
            (Some((_, claim)), Some(status), Some((received, _))) => {
                Some(self.commits.by(claim, received.true_at).0.saturating_sub(status.applied.0))
            }
            _ => None,
        };
        let linked_ms = Self::linked_ms(listed.id, local.map(|(received, _)| received), claim, frame.now);
        let stall_ms = STALLED_ELECTIONS
            * frame.desired.map_or(1_000, |desired| desired.options.election_ms.max(1_000).into());
        let stalled =
            local.is_some_and(|(received, _)| self.arrears.age_ms(listed.id, received.true_at) > stall_ms);
        let seen = match Self::seen_alive(fresh, claim, linked_ms, lag, frame.cluster) {
            Ok(()) if stalled => Err(Code::MemberStalled),
            Err(Code::Starting) if local.is_some_and(|(received, m)| exits(&received.observation, m)) => {
                Err(Code::EtcdExits)
            }
            seen => seen,
        };
        let slot = self.slot(listed, local.map(|(_, m)| m), frame.desired);
        let tiebreakers = frame.desired.map_or(&[][..], |desired| &desired.tiebreakers);
        MemberView {
            id: listed.id,
            tiebreaker: slot
                .as_ref()
                .is_some_and(|slot| !slot.is_external() && tiebreakers.contains(&slot.site)),
            peer_url: listed.peer_url.clone(),
            slot,
            learner: listed.learner,
            named: !listed.name.is_empty(),
            liveness: Self::liveness(listed.id, local.map(|(_, m)| m), seen, frame),
            lag,
            list: status.and_then(|s| s.list),
            reports_learner: status.map(|s| s.learner),
            ready: status.is_some_and(|s| s.ready),
            downgrading: status.is_some_and(|s| s.downgrading),
            version: status.map(|s| s.version),
            storage: status.and_then(|s| s.storage),
            certificates_good: fresh.is_some_and(|m| m.certificates_good),
            incarnation: local.map(|(_, m)| m.incarnation),
            linked_ms,
            options: fresh.and_then(|m| m.options.clone()),
            moves_to: fresh.and_then(|m| m.moves_to.clone()).filter(PeerUrl::is_plain),
            restart: fresh.is_some_and(|m| m.restart),
            admitted: fresh.is_some_and(|m| m.admitted),
            space: Space {
                size: status.map_or(0, |s| s.db_size),
                in_use: status.map_or(0, |s| s.db_in_use.unwrap_or(s.db_size)),
                volume: fresh.and_then(|m| m.volume),
            },
        }
    }

    /// The report about a member by the agent of the site that hosts it. No other agent may report it: the site follows
    /// from the peer URL. The URL of an external member names no site; the spec names the site that may report it.
    fn owner(&self, id: MemberId, url: &PeerUrl) -> Option<(&Received, &LocalMember)> {
        let its =
            |received: &'_ Received| received.observation.members.iter().position(|m| m.member == Some(id));
        let received = match url.slot(&self.federation.name) {
            Some((site, _)) => self.sites.get(&site)?,
            None => self.sites.get(self.adopts.as_ref()?)?,
        };
        Some((received, received.observation.members.get(its(received)?)?))
    }

    /// How long the leader's site and the member's site have reached each other's member, in both directions.
    fn linked_ms(
        id: MemberId,
        owner: Option<&Received>,
        claim: Option<&(Arc<SiteObservation>, LeaderClaim)>,
        now: u64,
    ) -> u64 {
        let (Some((from, claim)), Some(received)) = (claim, owner) else { return 0 };
        if now.saturating_sub(received.true_at) >= REACHABLE_MS {
            return 0;
        }
        let good = |link: Option<&Link>| link.filter(|l| l.up()).map_or(0, |l| l.good_ms.max(1));
        let there = good(from.link(id));
        if claim.member == id {
            return there.max(1);
        }
        there.min(good(received.observation.link(claim.member)))
    }

    fn liveness(
        id: MemberId,
        local: Option<&LocalMember>,
        seen: Result<(), Code>,
        frame: Frame<'_>,
    ) -> Liveness {
        // An attestation is durable, so it holds however old it is. No agent can attest the loss of an external member.
        if local.is_some_and(|m| m.state == IncarnationState::Lost && !m.slot.is_external()) {
            return Liveness::DeadAttested;
        }
        match seen {
            Ok(()) => Liveness::Alive,
            // A declaration has no effect on a member that is seen alive: I3 (b) asks for both.
            Err(_) if frame.desired.is_some_and(|desired| desired.lost_members.contains(&id)) => {
                Liveness::DeadDeclared
            }
            Err(code) => Liveness::Unknown(code),
        }
    }

    /// Checks the definition of alive, or returns what is missing.
    fn seen_alive(
        fresh: Option<&LocalMember>,
        claim: Option<&(Arc<SiteObservation>, LeaderClaim)>,
        linked_ms: u64,
        lag: Option<u64>,
        cluster: Option<ClusterId>,
    ) -> Result<(), Code> {
        let member = fresh.ok_or(Code::PeerUnreachable)?;
        let silent = matches!(member.process, Process::Running | Process::Unknown);
        let status =
            member.status.as_ref().ok_or(if silent { Code::MemberUnresponsive } else { Code::Starting })?;
        let (_, claim) = claim.ok_or(Code::QuorumLost)?;
        if !Self::follows(status, claim, cluster) || status.faulty {
            return Err(if linked_ms == 0 && silent { Code::LearnerUnreachable } else { Code::Starting });
        }
        if linked_ms == 0 {
            return Err(Code::LearnerUnreachable);
        }
        if lag.is_none_or(|lag| lag > MAX_LAG) {
            return Err(Code::LearnerLagging);
        }
        Ok(())
    }

    fn follows(status: &Status, claim: &LeaderClaim, cluster: Option<ClusterId>) -> bool {
        cluster.is_none_or(|c| c == status.cluster)
            && status.leader == Some(claim.member)
            && status.term == claim.term
    }

    fn slot(
        &self,
        listed: &ListedMember,
        local: Option<&LocalMember>,
        desired: Option<&Desired>,
    ) -> Option<Slot> {
        if let Some(local) = local {
            return Some(local.slot.clone());
        }
        let Some((site, ordinal)) = listed.peer_url.slot(&self.federation.name) else {
            return self.adopts.as_ref().map(|site| Slot::external(site, listed.id));
        };
        let desired = desired.and_then(|w| w.slots.iter().find(|s| s.site == site && s.ordinal == ordinal));
        Some(desired.cloned().unwrap_or_else(|| Slot { site, ordinal, zone: default_zone() }))
    }

    fn note_learner(&mut self, members: &[MemberView], now: u64) {
        let Some(member) = members.iter().find(|m| m.learner) else {
            self.learner = None;
            return;
        };
        let owner = self.owner(member.id, &member.peer_url);
        let applied = owner.and_then(|(_, m)| m.status.as_ref()).map_or(0, |status| status.applied.0);
        let sample = owner.map_or(0, |(received, _)| received.true_at);
        let fresh = Learner {
            member: member.id,
            good_samples: 0,
            first_good: now,
            last_good: now,
            last_sample: 0,
            best_applied: applied,
            progress_at: now,
        };
        let mut track = match self.learner.take() {
            Some(track) if track.member == member.id => track,
            _ => fresh,
        };
        // What only raft reaches is never promoted, however well it keeps up.
        let linked = member.liveness != Liveness::Unknown(Code::LearnerUnreachable);
        if (applied > track.best_applied && linked) || member.liveness.alive() {
            track.best_applied = applied.max(track.best_applied);
            track.progress_at = now;
        }
        if !member.liveness.alive() {
            track.good_samples = 0;
        } else if sample > track.last_sample {
            if track.good_samples == 0 {
                track.first_good = sample;
            }
            track.good_samples += 1;
            track.last_good = sample;
        }
        track.last_sample = track.last_sample.max(sample);
        self.learner = Some(track);
    }

    fn learner_track(&self, now: u64) -> Option<LearnerTrack> {
        self.learner.as_ref().map(|track| LearnerTrack {
            member: track.member,
            good_samples: track.good_samples,
            good_ms: track.last_good.saturating_sub(track.first_good),
            stalled_ms: now.saturating_sub(track.progress_at),
        })
    }

    fn open_intent(&self) -> Option<(SiteName, Arc<HeldIntent>)> {
        let epoch = self.sites.get(&self.me).map(|received| received.observation.record.epoch);
        let held = |received: &'_ Received| -> Option<(SiteName, Arc<HeldIntent>)> {
            let held = received.observation.record.intent.as_ref()?;
            let current = epoch.is_none_or(|epoch| held.intent.epoch == epoch);
            (held.open() && current).then(|| (received.observation.site.clone(), Arc::clone(held)))
        };
        self.sites.values().filter_map(held).max_by_key(|(_, held)| held.intent.seq)
    }

    fn site_views(&self, frame: Frame<'_>) -> Vec<SiteView> {
        let mut views: Vec<SiteView> = self
            .sites
            .iter()
            .map(|(name, received)| SiteView {
                name: name.clone(),
                age_ms: Some(frame.now.saturating_sub(received.true_at)),
                observation: Some(Arc::clone(&received.observation)),
            })
            .collect();
        for site in frame.expected {
            if !self.sites.contains_key(site) {
                views.push(SiteView { name: site.clone(), age_ms: None, observation: None });
            }
        }
        views.sort_by(|a, b| a.name.cmp(&b.name));
        views
    }
}
