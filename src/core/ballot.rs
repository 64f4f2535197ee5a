//! The one-vote-per-site agreement that lets exactly one seed start a new etcd (docs/internals/agreement.md, rule I7).
//!
//! Level-triggered: each agent compares its own record with the reports of the others and takes the one step that is
//! missing. Votes are durable and final, so a vote that is received through gossip is as good as the reply itself.

use std::sync::Arc;

use crate::backup::{earlier, staging};
pub use crate::federation::ballot::{Ballot, Source};
use crate::federation::distance;
use crate::federation::layout::{Layout, default_zone};
use crate::federation::member::{Incarnation, IncarnationState};
use crate::federation::observed::{AgedObservation, Seeded, SiteObservation};
use crate::federation::spec::Spec;
use crate::id::{Digest, Epoch, Generation, PeerUrl, SiteName, Slot, Uid};
use crate::intent::record::{Activated, Record};
use crate::reason::{Code, Reason};
use crate::timing::{Timing, Worst, is_auto};
use crate::{recovery, standby};

/// The next step of an agent in the bootstrap of a federation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BallotMove {
    /// Coordinator: persist this ballot with the local vote. The uid is a new one unless a site was bound.
    Mint {
        /// The uid that a site is bound to; none = generate a new one.
        uid: Option<Uid>,
        /// The epoch.
        epoch: Epoch,
    },
    /// Coordinator: ask these sites for their votes.
    AskVotes(Arc<Ballot>, Vec<SiteName>),
    /// The seed's agent: all votes are there; persist the seed's incarnation and let it start.
    Seed(Arc<Ballot>),
    /// The sites agree on a restore: stop the local members permanently and archive their directories.
    Fence,
    /// The same for the rollback of an etcd that serves, once its present state is backed up.
    SaveAndFence,
    /// The agent that declares an external etcd: all votes are there; persist the cluster once it was observed as
    /// declared. Nothing is started.
    Adopt(Arc<Ballot>),
    /// Every voter: the cluster is bootstrapped; persist that.
    Learn(Seeded),
    /// A site that was excused from the vote, or was added later under the same spec: bind to the running federation.
    Join(Joining),
    /// Nothing to do but wait or refuse.
    Wait(Reason),
    /// The bootstrap is complete.
    Done,
}

/// The running federation that a new site binds to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Joining {
    /// Its uid.
    pub uid: Uid,
    /// Its bootstrap.
    pub seeded: Seeded,
    /// The effective generation, whose digest is that of the local CR.
    pub generation: Generation,
    /// The timers that are effective with it.
    pub timing: Option<Timing>,
}

/// The input of a decision.
#[derive(Debug, Clone, Copy)]
pub struct Situation<'a> {
    /// The local site.
    pub me: &'a SiteName,
    /// The spec of the local CR.
    pub spec: &'a Arc<Spec>,
    /// Digest of that spec.
    pub digest: Digest,
    /// Layout of that spec.
    pub layout: &'a Layout,
    /// The local record.
    pub record: &'a Record,
    /// The received observations, by site.
    pub observations: &'a [(SiteName, AgedObservation)],
    /// Whether to wait for distances that are not measured yet. Two sites that do not reach each other must not block a
    /// bootstrap permanently, so the caller gives up after [`MEASURING_MS`].
    pub measuring: bool,
}

impl Situation<'_> {
    pub(crate) fn observation(&self, site: &SiteName) -> Option<&SiteObservation> {
        self.observations
            .iter()
            .find(|(name, _)| name == site)
            .map(|(_, received)| received.observation.as_ref())
    }

    /// The declared sites, and the seed's site of every lower ballot that any site voted for: that seed may be running,
    /// and only a vote of its own site fences it. Sites that are skipped by name do not vote.
    pub(crate) fn voting_sites(&self) -> Vec<SiteName> {
        let seeds =
            self.observations.iter().flat_map(|(_, received)| received.observation.record.seeds.iter());
        // Also those of the last effective spec: a site that the new one leaves out may still serve the old cluster.
        let effective = self.record.effective.iter().flat_map(|effective| effective.spec.sites());
        let all = self.spec.sites().chain(&self.record.seeds).chain(seeds).chain(effective);
        let skipped = self.spec.skipped();
        let mut sites: Vec<_> = all.filter(|site| !skipped.contains(site)).cloned().collect();
        sites.sort();
        sites.dedup();
        sites
    }
}

/// Milliseconds without a message after which a site is unreachable during a ballot; the same 5 s as for `alive`.
pub(crate) const REACHABLE_MS: u64 = 5_000;

/// The first pings of a link take two seconds; this is long enough for links that come up one after the other.
pub const MEASURING_MS: u64 = 10_000;

/// Decides the next move. Pure and total.
pub fn next(s: Situation<'_>) -> BallotMove {
    if let Some(restore) = recovery::wanted(s.record, s.spec) {
        return recovery::next(s, restore).unwrap_or_else(BallotMove::Wait);
    }
    if let Some(joining) = standby::promotion::rejoin(s.record, s.digest, s.observations) {
        return if recovery::fenced(s.record) { BallotMove::Join(joining) } else { BallotMove::Fence };
    }
    if s.record.seeded.is_some_and(|seeded| seeded.epoch == s.record.epoch) {
        return BallotMove::Done;
    }
    if let Some(seeded) = learned(s) {
        return BallotMove::Learn(seeded);
    }
    if let Some(joining) = joinable(s) {
        return BallotMove::Join(joining);
    }
    // Bound by an activation: that cluster is running, and its ids will be received.
    if let Some(held) = &s.record.intent {
        return BallotMove::Wait(
            Reason::new(Code::WaitingForClusters).maybe_site(held.intent.executors.first()),
        );
    }
    let sites = s.voting_sites();
    for site in &sites {
        if let Err(reason) = agrees(s, site) {
            return BallotMove::Wait(reason);
        }
    }
    match &s.record.vote {
        Some(ballot) if current(s, ballot, &sites) && !staging::needs_another_seed(s, ballot) => {
            voted(s, ballot)
        }
        // With its source at hand, the restore begins again in the next epoch.
        Some(ballot)
            if ballot.restore.is_some()
                && s.spec
                    .restore
                    .as_ref()
                    .is_some_and(|restore| recovery::source(s, restore.mode).is_err()) =>
        {
            let epoch = ballot.epoch;
            BallotMove::Wait(Reason::new(Code::RestoreOutdated).site(s.me).numbers(epoch.0, epoch.next().0))
        }
        Some(_) | None => beside_backups(s, &sites).map_or_else(BallotMove::Wait, |()| fresh(s, &sites)),
    }
}

/// Rule I20, unless a site still has the etcd that the backups belong to: that says more.
fn beside_backups(s: Situation<'_>, sites: &[SiteName]) -> Result<(), Reason> {
    let runs = sites.iter().any(|site| s.observation(site).is_some_and(|o| o.record.seeded.is_some()));
    if runs { Ok(()) } else { earlier::permits_empty(s, sites) }
}

/// The bootstrap of the local epoch, as reported by a site that is bound to the same uid.
fn learned(s: Situation<'_>) -> Option<Seeded> {
    let uid = s.record.uid?;
    let records = s.observations.iter().map(|(_, received)| &received.observation.record);
    records
        .filter(|r| r.uid == Some(uid))
        .filter_map(|r| r.seeded)
        .find(|seeded| seeded.epoch == s.record.epoch)
}

/// A running federation with exactly the local spec, seen from a site that has no state.
pub(crate) fn joinable(s: Situation<'_>) -> Option<Joining> {
    if s.record.uid.is_some() || !s.record.incarnations.is_empty() {
        return None;
    }
    // Only with a leader's list that contains no member of the local site: otherwise this site has lost its record and
    // is not a new one.
    let claims = s.observations.iter().filter(|(_, received)| received.age_ms < REACHABLE_MS);
    let claim =
        claims.filter_map(|(_, received)| received.observation.leader.as_ref()).max_by_key(|c| c.term)?;
    let name = &s.record.federation.name;
    let ours = |url: &PeerUrl| url.slot(name).is_some_and(|(site, _)| site == *s.me);
    if claim.list.iter().any(|m| ours(&m.peer_url)) {
        return None;
    }
    let records = s.observations.iter().map(|(_, received)| &received.observation.record);
    records
        .filter(|r| r.effective == Some(s.digest))
        .filter_map(|r| {
            let (generation, timing) = (r.generation, r.timing);
            Some(Joining { uid: r.uid?, seeded: r.seeded?, generation, timing })
        })
        .max_by_key(|joining| (joining.seeded.epoch, joining.generation))
}

pub(crate) fn agrees(s: Situation<'_>, site: &SiteName) -> Result<(), Reason> {
    if site == s.me {
        return Ok(());
    }
    let reachable =
        s.observations.iter().find(|(name, received)| name == site && received.age_ms < REACHABLE_MS);
    let Some((_, received)) = reachable else {
        return Err(Reason::new(Code::WaitingForClusters).site(site));
    };
    let Some(digest) = received.observation.spec else {
        return Err(Reason::new(Code::WaitingForClusters).site(site));
    };
    if digest != s.digest {
        return Err(Reason::new(Code::SpecMismatch).site(site));
    }
    if received.observation.record.missing {
        return Err(Reason::new(missing(s.observations, s.record.uid.is_some())).site(site));
    }
    match (received.observation.record.uid, s.record.uid) {
        (Some(theirs), Some(mine)) if theirs != mine => Err(Reason::new(Code::BallotConflict).site(site)),
        _ => Ok(()),
    }
}

/// The reason code for a site that has data but no record of them: it can be rebuilt from other sites, or no site has
/// one. `bound`: the local record exists.
pub fn missing(observations: &[(SiteName, AgedObservation)], bound: bool) -> Code {
    let others = observations.iter().any(|(_, received)| {
        let record = &received.observation.record;
        record.uid.is_some() && !record.missing
    });
    if bound || others { Code::NoRecord } else { Code::VolumesWithoutRecord }
}

/// Whether the ballot still matches the spec; otherwise a higher epoch is needed.
fn current(s: Situation<'_>, ballot: &Ballot, sites: &[SiteName]) -> bool {
    ballot.spec_digest == s.digest && ballot.sites == sites && ballot.skipped == s.spec.skipped()
}

fn voted(s: Situation<'_>, ballot: &Arc<Ballot>) -> BallotMove {
    let digest = ballot.digest();
    let missing: Vec<SiteName> = ballot
        .sites
        .iter()
        .filter(|site| *site != s.me)
        .filter(|site| self_vote(s, site) != Some(digest))
        .cloned()
        .collect();
    if missing.is_empty() && ballot.seed.site == *s.me {
        let ballot = Arc::clone(ballot);
        return if ballot.spec.adopt.is_some() {
            BallotMove::Adopt(ballot)
        } else {
            BallotMove::Seed(ballot)
        };
    }
    match missing.first() {
        Some(_) if ballot.sites.first() == Some(s.me) => BallotMove::AskVotes(Arc::clone(ballot), missing),
        Some(site) => BallotMove::Wait(Reason::new(Code::WaitingForClusters).site(site)),
        None => BallotMove::Wait(Reason::new(Code::WaitingForClusters).site(&ballot.seed.site)),
    }
}

fn self_vote(s: Situation<'_>, site: &SiteName) -> Option<Digest> {
    s.observation(site)?.record.vote
}

fn fresh(s: Situation<'_>, sites: &[SiteName]) -> BallotMove {
    let Some(coordinator) = sites.first() else {
        return BallotMove::Wait(Code::WaitingForClusters.into());
    };
    if coordinator != s.me {
        return BallotMove::Wait(Reason::new(Code::WaitingForClusters).site(coordinator));
    }
    let records = || sites.iter().filter_map(|site| s.observation(site)).map(|o| o.record.as_ref());
    let mut uids: Vec<Uid> = records().filter_map(|r| r.uid).chain(s.record.uid).collect();
    uids.sort_unstable();
    uids.dedup();
    if uids.len() > 1 {
        let other = sites.iter().find(|site| {
            s.observation(site).and_then(|o| o.record.uid).is_some_and(|uid| Some(&uid) != uids.first())
        });
        return BallotMove::Wait(Reason::new(Code::BallotConflict).maybe_site(other));
    }
    let highest = records().map(|r| r.epoch).chain([s.record.epoch]).max().unwrap_or_default();
    if let Err(reason) = clean(s.me, s.record) {
        return BallotMove::Wait(reason);
    }
    // That site would never vote, and the local vote would keep this one from joining its etcd.
    if let Some(site) =
        sites.iter().find(|site| s.observation(site).is_some_and(|o| o.record.seeded.is_some()))
    {
        return BallotMove::Wait(Reason::new(Code::VoteRefused).site(site));
    }
    // etcd's timers become part of the ballot, which never changes.
    if let (true, Some((_, far))) = (s.measuring && is_auto(s.spec), distance(s).unknown) {
        return BallotMove::Wait(Reason::new(Code::MeasuringDistance).site(&far));
    }
    BallotMove::Mint { uid: uids.first().copied(), epoch: highest.next() }
}

/// The distances between the sites that will vote, as far as they were measured.
pub fn distance(s: Situation<'_>) -> Worst {
    let (mut sites, timed) = (s.voting_sites(), s.spec.timed_sites());
    sites.retain(|site| timed.contains(site) || !s.spec.has_site(site));
    distance::worst(&sites, |site| s.observation(site))
}

/// Makes the ballot that the coordinator persists together with its own vote, with timers for the measured distance.
pub fn mint(s: Situation<'_>, uid: Uid, epoch: Epoch) -> Ballot {
    let restore = s.spec.restore.as_ref().and_then(|restore| recovery::source(s, restore.mode).ok());
    Ballot {
        uid,
        epoch,
        spec_digest: s.digest,
        spec: Arc::clone(s.spec),
        sites: s.voting_sites(),
        skipped: s.spec.skipped(),
        seed: match (&restore, s.spec.adopts()) {
            (Some((slot, _)), _) => slot.clone(),
            (None, Some(site)) => Slot { site: site.clone(), ordinal: 0, zone: default_zone() },
            (None, None) => {
                staging::initial(s).ok().flatten().map_or(&s.layout.seed, |(slot, _)| slot).clone()
            }
        },
        timing: Some(Timing::from_rtt_us(distance(s).likely_us)),
        restore: restore.map(|(_, source)| source),
    }
}

/// A site votes for a bootstrap only if it has no live incarnation, except for its own interrupted seeding.
fn clean(site: &SiteName, record: &Record) -> Result<(), Reason> {
    let ended = |i: &Incarnation| {
        matches!(i.state, IncarnationState::Planned | IncarnationState::Removed | IncarnationState::Lost)
    };
    let interrupted = |i: &Incarnation| i.seed && record.seeded.is_none();
    let alive = |i: &Incarnation| !ended(i) && !interrupted(i);
    // An intent or an effective spec proves that a cluster of this epoch runs somewhere.
    let runs = record.seeded.is_some() || record.intent.is_some() || record.effective.is_some();
    if runs || record.incarnations.iter().any(alive) {
        return Err(Reason::new(Code::VoteRefused).site(site));
    }
    Ok(())
}

/// What a voter checks besides its record.
#[derive(Debug, Clone, Copy)]
pub struct Voter<'a> {
    /// The local site.
    pub site: &'a SiteName,
    /// Digest of the spec in the local CR; none without a CR.
    pub digest: Option<Digest>,
    /// No readable record although data exist.
    pub record_missing: bool,
    /// Data directories exist that no incarnation of the record explains.
    pub foreign_data: bool,
    /// An interrupted seeding is not cleaned up yet: its etcd may run, its directory is not archived.
    pub unarchived_seed: bool,
}

/// Answers a request for a vote: the record to persist before agreeing, or the reason for the refusal. There is one
/// vote per (uid, epoch), ever; it binds namespace and name to the uid.
pub fn vote(record: &Record, ballot: &Arc<Ballot>, voter: Voter<'_>) -> Result<Record, Reason> {
    let reason = |code: Code| Reason::new(code).site(voter.site);
    if voter.record_missing {
        return Err(reason(Code::NoRecord));
    }
    if !ballot.sites.contains(voter.site) {
        return Err(reason(Code::VoteRefused));
    }
    if record.uid.is_some_and(|uid| uid != ballot.uid) {
        return Err(reason(Code::BallotConflict));
    }
    if let Some(mine) = &record.vote {
        if mine.as_ref() == ballot.as_ref() {
            return Ok(record.clone());
        }
        if ballot.epoch <= mine.epoch {
            return Err(reason(Code::BallotConflict).numbers(mine.epoch.0, ballot.epoch.0));
        }
    }
    if ballot.epoch <= record.epoch {
        return Err(reason(Code::WrongEpoch).numbers(record.epoch.0, ballot.epoch.0));
    }
    match voter.digest {
        None => return Err(reason(Code::WaitingForClusters)),
        Some(digest) if digest != ballot.spec_digest => return Err(reason(Code::SpecMismatch)),
        Some(_) => {}
    }
    let forgotten = record.seeds.iter().find(|s| !ballot.sites.contains(s) && !ballot.skipped.contains(s));
    if let Some(seed) = forgotten {
        return Err(Reason::new(Code::VoteRefused).site(seed));
    }
    // The seed is stopped and archived before the vote is given; in the other order two seeds could run.
    if voter.foreign_data || voter.unarchived_seed {
        return Err(reason(Code::VoteRefused));
    }
    recovery::permits(record, ballot, voter.site)?;
    if ballot.restore.is_none() {
        clean(voter.site, record)?;
    }
    let mut next = risen(record, ballot.uid, ballot.epoch);
    next.vote = Some(Arc::clone(ballot));
    next.promoted = standby::promotion::voted(record, ballot, voter.site);
    next.seeds.insert(ballot.seed.site.clone());
    Ok(next)
}

/// The record in a higher epoch: a pending intent or effective spec of a lower one belongs to a replaced cluster.
fn risen(record: &Record, uid: Uid, epoch: Epoch) -> Record {
    let mut next = Record {
        uid: Some(uid),
        epoch,
        vote: None,
        seeded: None,
        intent: None,
        effective: None,
        changed: None,
        retired: None,
        deleted: false,
        hibernated: None,
        voters: None,
        superseded: None,
        lapsed: None,
        // After a restore that has not started, the spec is what the operator has corrected.
        served: record.served.clone().filter(|_| record.seeded.is_some()),
        ..record.clone()
    };
    // An interrupted seeding of a lower epoch is fenced by this; its directory is archived before any start.
    for incarnation in &mut next.incarnations {
        if incarnation.epoch < epoch && incarnation.state < IncarnationState::Removed {
            incarnation.state = IncarnationState::Removed;
        }
    }
    next
}

/// Records the bootstrap: the ballot's spec becomes the first effective one.
pub fn learn(record: &Record, seeded: Seeded) -> Record {
    let mut next = record.clone();
    if record.epoch != seeded.epoch {
        return next;
    }
    next.seeded = Some(seeded);
    if let (None, Some(ballot)) = (&record.effective, &record.vote) {
        let (digest, spec, timing) = (ballot.spec_digest, Arc::clone(&ballot.spec), ballot.timing);
        next.effective = Some(Arc::new(Activated { generation: Generation(1), digest, spec, timing }));
    }
    next
}

/// Binds a new site to a running federation under the spec of its own CR.
pub fn join(record: &Record, joining: Joining, digest: Digest, spec: &Arc<Spec>) -> Record {
    let mut next = risen(record, joining.uid, joining.seeded.epoch);
    next.seeded = Some(joining.seeded);
    let (generation, spec, timing) = (joining.generation, Arc::clone(spec), joining.timing);
    next.effective = Some(Arc::new(Activated { generation, digest, spec, timing }));
    next
}

#[cfg(test)]
mod tests;
