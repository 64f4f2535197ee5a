//! Recovery of a permanently lost etcd cluster (docs/internals/agreement.md): the operator starts it, a ballot decides.
//!
//! Every site that may still serve the old cluster first stops its members permanently, and then votes for a higher
//! epoch. One seed starts with the newest reachable backup, with the most recent log of a member, or empty; all others
//! join it as learners.

pub mod loss;
pub mod phase;
pub mod preflight;

use std::sync::Arc;

use crate::backup::{Copies, earlier, staging};
use crate::ballot::{Ballot, BallotMove, Joining, REACHABLE_MS, Situation, Source, agrees, joinable};
use crate::federation::change::Change::Promote;
use crate::federation::member::{Incarnation, IncarnationState, Left, MemberReport, Process};
use crate::federation::observed::{LocalMember, SiteObservation};
use crate::federation::spec::{RestoreMode, RestoreSpec, Spec};
use crate::federation::view::{SiteView, View};
use crate::id::{Confirmed, Epoch, MemberId, SiteName, Slot};
use crate::intent::record::Record;
use crate::intent::{HeldIntent, IntentKind, IntentState, OperationKind};
use crate::membership::quorum::quorum;
use crate::reason::{Code, Reason};

/// The restore that a spec requests, until this site has reached its epoch.
pub fn wanted<'a>(record: &Record, spec: &'a Spec) -> Option<&'a RestoreSpec> {
    spec.restore.as_ref().filter(|restore| restore.confirm.epoch > record.epoch)
}

/// The next step of this site in a restore.
pub(crate) fn next(s: Situation<'_>, restore: &RestoreSpec) -> Result<BallotMove, Reason> {
    let Confirmed { uid, epoch } = restore.confirm;
    if s.record.uid.is_some_and(|mine| mine != uid) {
        return Err(Reason::new(Code::RestoreOther).site(s.me));
    }
    // The restore happened without this site, which binds to the new cluster once none of its old members can run.
    if let Some(joining) = begun(s, restore) {
        // A site without a record may have a member in that cluster: only a leader's list shows that it has none.
        if s.record.uid.is_none() {
            let listed = || Reason::new(Code::WaitingForClusters).site(s.me);
            return joinable(s).map(BallotMove::Join).ok_or_else(listed);
        }
        return Ok(if fenced(s.record) { BallotMove::Join(joining) } else { BallotMove::Fence });
    }
    let sites = s.voting_sites();
    for site in &sites {
        agrees(s, site)?;
    }
    let reachable = || s.observations.iter().filter(|(_, received)| received.age_ms < REACHABLE_MS);
    if let Some((site, received)) =
        reachable().find(|(_, received)| received.observation.record.epoch > epoch)
    {
        return Err(Reason::new(Code::WrongEpoch)
            .site(site)
            .numbers(received.observation.record.epoch.0, epoch.0));
    }
    earlier::epoch_is_new(s, restore)?;
    // Without any record only the backups show which epochs have existed.
    if reachable().all(|(_, received)| received.observation.record.uid.is_none()) {
        earlier::surveyed(s, &sites)?;
    }
    // An etcd that lacks the state of its own backups has lost writes already, however well it runs.
    let diverged =
        reachable().any(|(_, received)| received.observation.backup.as_ref().is_some_and(Copies::diverged));
    if let Some((site, _)) = reachable().find(|(_, received)| received.observation.serves() && !diverged) {
        return match restore.revision {
            None => Err(Reason::new(Code::StillQuorate).site(site)),
            // Sites that do not vote may have a majority of the members.
            Some(_) if fenced(s.record) => Err(Reason::new(Code::WaitingForClusters).site(site)),
            Some(_) => source(s, restore.mode).map(|_| BallotMove::SaveAndFence),
        };
    }
    // Nothing is lost if a majority of the members can simply be started. A site without data cannot judge that, and
    // needs the votes of those that can.
    if !fenced(s.record) && !diverged {
        let have: usize = reachable().map(|(_, received)| survivors(&received.observation)).sum();
        let effective = s.record.effective.as_ref().and_then(|effective| effective.spec.layout().ok());
        let need = quorum(last_voters(s.record, effective.as_ref().unwrap_or(s.layout).voters()));
        if have >= need {
            return Err(Reason::new(Code::MembersSurvive).numbers(have as u64, need as u64));
        }
    }
    if restore.takes_newest() {
        gathered(s, &sites, epoch)?;
    }
    // What members have left is known once they are fenced. Fencing deletes nothing: their data are kept.
    let awaited = restore.mode == RestoreMode::Survivors && !fenced(s.record);
    if !awaited {
        source(s, restore.mode)?;
    }
    if !fenced(s.record) {
        return Ok(BallotMove::Fence);
    }
    match sites.first() {
        Some(coordinator) if coordinator == s.me => Ok(BallotMove::Mint { uid: Some(uid), epoch }),
        coordinator => Err(Reason::new(Code::WaitingForClusters).maybe_site(coordinator)),
    }
}

/// The number of voters in the last known member list, under a spec with so many. A promotion of unknown outcome counts:
/// it may have happened.
pub(crate) fn last_voters(record: &Record, desired: usize) -> usize {
    let replaces = |held: &Arc<HeldIntent>| held.intent.operation.kind == OperationKind::ReplaceLive;
    let has_more = perhaps_promoted(record).is_some() && record.intent.as_ref().is_some_and(replaces);
    record.voters.unwrap_or_else(|| desired + usize::from(has_more))
}

/// The member that the last intent has made a voter, or may have.
pub(crate) fn perhaps_promoted(record: &Record) -> Option<MemberId> {
    match record.intent.as_ref().filter(|held| held.state != IntentState::Void)?.intent.kind {
        IntentKind::Change(Promote { member }) => Some(member),
        _ => None,
    }
}

/// Waits until each site has read its backup files and passed them on. An older agent does not.
fn gathered(s: Situation<'_>, sites: &[SiteName], epoch: Epoch) -> Result<(), Reason> {
    let behind = |copies: &Copies| copies.audited.is_some() && copies.gathered < epoch;
    let site =
        sites.iter().find(|site| s.observation(site).and_then(|o| o.backup.as_ref()).is_some_and(behind));
    site.map_or(Ok(()), |site| {
        Err(Reason::new(Code::BackupAuditing).site(site).detail("a restore takes the best copy"))
    })
}

/// Two etcd clusters of one federation that both serve, because a site that was declared lost was not, or because two
/// recoveries did not know of each other. No step is safe then, and only the operator can decide which one to keep.
pub fn conflict(view: &View) -> Option<Reason> {
    let bootstrapped = |site: &SiteView| {
        let record = &site.observation.as_ref()?.record;
        Some((record.uid?, record.epoch, record.seeded?.cluster))
    };
    let serves = |site: &SiteView| site.observation.as_deref().is_some_and(SiteObservation::serves);
    let me = view.site(&view.me)?;
    let (uid, epoch, cluster) = bootstrapped(me)?;
    let other = view.sites.iter().filter(|site| site.reachable()).find(|site| {
        bootstrapped(site).is_some_and(|theirs| match theirs {
            (other, ..) if other != uid => false,
            (_, same, other) if same == epoch => other != cluster,
            // Sites that take part in the restore fence the lower one; all sites move to the higher one.
            (_, lower, _) if lower < epoch => serves(site),
            _ => serves(me),
        })
    })?;
    let theirs = bootstrapped(other)?.1;
    Some(Reason::new(Code::EpochConflict).site(&other.name).numbers(theirs.0, epoch.0))
}

/// The restored cluster, as reported by a site that belongs to it and holds exactly the local spec.
fn begun(s: Situation<'_>, restore: &RestoreSpec) -> Option<Joining> {
    let Confirmed { uid, epoch } = restore.confirm;
    s.observations.iter().map(|(_, received)| &received.observation.record).find_map(|reported| {
        let seeded = reported.seeded.filter(|seeded| seeded.epoch >= epoch && reported.uid == Some(uid))?;
        let (generation, timing) = (reported.generation, reported.timing);
        (reported.effective == Some(s.digest)).then_some(Joining { uid, seeded, generation, timing })
    })
}

/// The number of a site's voters that still have their data.
pub(crate) fn survivors(observation: &SiteObservation) -> usize {
    let votes = |member: &&LocalMember| match member.state {
        IncarnationState::Voter => true,
        IncarnationState::Started => member.status.as_ref().is_some_and(|status| !status.learner),
        _ => false,
    };
    observation.members.iter().filter(votes).count()
}

/// Nothing of an earlier epoch can run here any more: every directory is archived. An interrupted seeding has served no
/// client, and a site checks it separately when it votes.
pub fn fenced(record: &Record) -> bool {
    let over = |i: &Incarnation| match i.state {
        IncarnationState::Planned => true,
        IncarnationState::Removed | IncarnationState::Lost => i.archived,
        _ => i.seed && record.seeded.is_none(),
    };
    record.incarnations.iter().all(over)
}

/// Whether an incarnation was fenced for a recovery. One that was removed while etcd was running lacks all later changes,
/// and so does one from before the last etcd.
pub fn may_have_left_data(record: &Record, i: &Incarnation) -> bool {
    let fenced = i.member.is_some_and(|member| !record.removed.contains(&member));
    i.epoch >= last_served(record) && i.state == IncarnationState::Removed && fenced
}

/// The earliest epoch in which the last etcd may have served. The vote for a restore raises the epoch of a record before
/// there is another etcd, and only a member that has joined a seed proves that there was one.
fn last_served(record: &Record) -> Epoch {
    if record.seeded.is_some() || record.vote.as_ref().is_none_or(|vote| vote.restore.is_none()) {
        return record.epoch;
    }
    let joined = record.incarnations.iter().filter(|i| !i.seed && i.member.is_some());
    joined.map(|i| i.epoch).max().unwrap_or_default()
}

/// The data that members of this site have left, once none of them can run again. None until every supervisor has
/// reported: a missing one may have the most recent data.
pub fn left(record: &Record, wanted: &[Slot], reports: &[MemberReport]) -> Option<Vec<Left>> {
    let counts = |member: &MemberId| !record.removed.contains(member);
    // A slot that is still desired may have the data of an earlier member; any other one may have no supervisor any more.
    let awaited = |i: &&Incarnation| {
        let desired =
            i.epoch == record.epoch && wanted.contains(&i.slot) && i.member.as_ref().is_none_or(counts);
        desired || may_have_left_data(record, i)
    };
    let reported = |i: &Incarnation| reports.iter().any(|report| report.slot == i.slot);
    let known = record.incarnations.iter().filter(awaited).all(reported)
        && reports.iter().all(|report| report.process != Process::Unknown);
    let left = || reports.iter().filter_map(|report| report.left.clone()).filter(|left| counts(&left.member));
    (fenced(record) && known).then(|| left().collect())
}

/// The data that the restored cluster starts with, and the slot where it starts.
pub(crate) fn source(s: Situation<'_>, mode: RestoreMode) -> Result<(Slot, Source), Reason> {
    match mode {
        RestoreMode::Snapshot => snapshot(s),
        RestoreMode::Survivors => survivor(s),
        RestoreMode::Empty => Ok((s.layout.seed.clone(), Source::Empty)),
    }
}

/// The backup to restore, at a site that the spec assigns a member to, and the slot that starts with it.
fn snapshot(s: Situation<'_>) -> Result<(Slot, Source), Reason> {
    let staged = |least| {
        let (slot, data) = staging::best(s, least)?;
        Ok((slot.clone(), Source::Snapshot { chain: staging::FILE.into(), revision: data.reach.1 }))
    };
    if s.spec.restore.as_ref().is_some_and(|restore| restore.revision.is_some()) {
        return staged(Default::default());
    }
    let held = s.layout.slots.iter().filter_map(|slot| {
        let reachable = s
            .observations
            .iter()
            .find(|(site, received)| *site == slot.site && received.age_ms < REACHABLE_MS);
        let Copies { uid, epoch, chain, last, rejected, missing_key, .. } =
            reachable?.1.observation.backup.as_ref()?;
        let confirmed = s.spec.restore.as_ref().map(|restore| restore.confirm.uid);
        if uid.is_some() && *uid != confirmed {
            return None;
        }
        let source = Source::Snapshot { chain: chain.clone()?, revision: *last };
        Some(((*epoch, *last, !rejected), slot, source, missing_key))
    });
    // Of several equal ones the first is used.
    let newest = held.reduce(|best, next| if next.0 > best.0 { next } else { best });
    let promised = s.spec.restore.as_ref().and_then(|restore| restore.min_revision).unwrap_or(0);
    match newest.ok_or(Code::BackupMissing)? {
        ((_, last, _), slot, ..) if last.0.cast_unsigned() < promised => {
            Err(Reason::new(Code::PromotionLapsed)
                .site(&slot.site)
                .detail(format!("its data end at revision {last}, and revision {promised} was confirmed")))
        }
        ((epoch, last, _), ..) if staging::needed(s.spec) => staged((epoch, last)),
        (_, slot, _, Some(key)) if key.newest => {
            Err(Reason::new(Code::BackupKeyMissing).site(&slot.site).detail(key.text.clone()))
        }
        (_, slot, source, _) => Ok((slot.clone(), source)),
    }
}

/// The most recent of the data that members have left. Every voting site must have reported its data: a missing one may
/// have more recent ones.
fn survivor(s: Situation<'_>) -> Result<(Slot, Source), Reason> {
    let mut left = Vec::new();
    for site in s.voting_sites() {
        let reachable =
            s.observations.iter().find(|(name, received)| *name == site && received.age_ms < REACHABLE_MS);
        let reported = reachable.and_then(|(_, received)| received.observation.left.as_ref());
        left.extend(reported.ok_or_else(|| Reason::new(Code::WaitingForClusters).site(&site))?);
    }
    // A member keeps its ordinal, whichever the spec would give it.
    let desired = |left: &Left| {
        s.layout.slots.iter().any(|slot| (&slot.site, &slot.zone) == (&left.slot.site, &left.slot.zone))
    };
    left.sort_by_key(|left| (left.reach(), desired(left)));
    let most_recent = left.pop().ok_or(Code::NothingSurvives)?;
    // Only its volume has these data.
    if !desired(most_recent) {
        return Err(Reason::new(Code::SurvivorLeftOut).site(&most_recent.slot.site));
    }
    Ok((most_recent.slot.clone(), Source::Survivor(most_recent.clone())))
}

/// Whether a site may vote for a ballot as far as restores are concerned; see [`crate::ballot::vote`] for the rest.
pub(crate) fn permits(record: &Record, ballot: &Ballot, me: &SiteName) -> Result<(), Reason> {
    let refused = |site: &SiteName| Err(Reason::new(Code::VoteRefused).site(site));
    if ballot.restore.is_none() {
        // A requested restore must not end in an empty cluster because a line was removed from a file or the backup is
        // unreachable.
        let unfinished = ballot.spec.restore.is_some()
            || record.seeded.is_none() && record.vote.as_ref().is_some_and(|vote| vote.restore.is_some());
        return if unfinished { Err(Reason::new(Code::RestoreUnfinished).site(me)) } else { Ok(()) };
    }
    if ballot.spec.restore.as_ref().is_some_and(|restore| restore.confirm.uid != ballot.uid) {
        return Err(Reason::new(Code::RestoreOther).site(me));
    }
    if !fenced(record) {
        return refused(me);
    }
    let known = record.effective.iter().flat_map(|effective| effective.spec.sites());
    match known.into_iter().find(|site| !ballot.sites.contains(site) && !ballot.skipped.contains(site)) {
        Some(forgotten) => refused(forgotten),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
