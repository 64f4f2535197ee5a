//! Which data `quorate recover` proposes to start with, and what is lost with them. Pure.

use crate::backup::{Copies, Earlier};
use crate::condition::{ConditionType, RestorePhase, Status, names};
use crate::federation::member::{IncarnationState, Process};
use crate::federation::observed::{LocalMember, SiteObservation};
use crate::federation::spec::RestoreMode;
use crate::federation::view::SiteView;
use crate::id::{Confirmed, Revision, SiteName};
use crate::reason::Code;

/// Why no recovery is proposed.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct Refusal {
    /// The cause.
    pub text: String,
    /// What the operator can do instead.
    pub hint: &'static str,
}

/// The data loss of a recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Loss {
    /// Where the data come from.
    pub mode: RestoreMode,
    /// The uid and the epoch that the operator confirms.
    pub confirm: Confirmed,
    /// The newest revision that a member has reported; none if no member answers.
    pub seen: Option<Revision>,
    /// A majority of the voters has its data, so that no acknowledged write is lost with them.
    pub is_complete: bool,
    /// Up to which revision there is a backup, and when it was made.
    pub saved: Option<(Revision, u64)>,
}

/// How many voters have their data by the word of their supervisors, if they are a majority (rule I28). The volume of a
/// pod that is gone may be gone too, so that is left to the agents.
pub fn surviving_majority(status: &Status, sites: &[&SiteObservation]) -> Option<usize> {
    let members = sites.iter().filter(|site| answers(status, &site.site)).flat_map(|site| &site.members);
    let is_there =
        |m: &&LocalMember| matches!(m.process, Process::Running | Process::Starting | Process::Exited);
    let whole = members.filter(is_there).filter(|m| m.state == IncarnationState::Voter).count();
    (whole >= status.possible_quorum()).then_some(whole)
}

fn nothing_else_would_do(status: &Status, sites: &[&SiteObservation], name: &str) -> Result<(), Refusal> {
    if status.holds(ConditionType::Quorate) {
        let hint = "--at or --revision rolls it back, --epoch with the present epoch restores its newest backup, and `quorate undo` brings back single keys";
        return Err(Refusal { text: format!("not recovered: {name} has quorum"), hint });
    }
    if status.restore.as_ref().is_some_and(|restore| restore.phase == RestorePhase::Missed) {
        let text = format!("not recovered: the other sites have restored {name}");
        return Err(Refusal { text, hint: Code::RestoreMissed.remedy() });
    }
    let Some(whole) = surviving_majority(status, sites) else { return Ok(()) };
    let text =
        format!("not recovered (rule I28): {whole} voters of {name} have their data, which is a majority");
    let hint = "start or restart these members and repair the links between them, which loses no data; `quorate status` names the cause";
    Err(Refusal { text, hint })
}

/// The sites that do not answer and are not declared lost, if a majority had its data with them. The agents wait for
/// these sites, and refuse if that is still so.
pub fn awaited(status: &Status, sites: &[SiteObservation]) -> Option<String> {
    let silent = sites.iter().filter(|site| !answers(status, &site.site) && super::survivors(site) > 0);
    let may_survive = sites.iter().map(super::survivors).sum::<usize>() >= status.possible_quorum();
    Some(names(silent.map(|site| &site.site))).filter(|names| may_survive && !names.is_empty())
}

fn answers(status: &Status, site: &SiteName) -> bool {
    status.sites.iter().any(|one| one.reachable && one.name == site.as_str())
}

impl Loss {
    /// Chooses the most recent data, unless the operator has chosen `from`.
    pub fn of(
        status: &Status,
        sites: &[&SiteObservation],
        earlier: &[Earlier],
        from: Option<RestoreMode>,
    ) -> Result<Self, Refusal> {
        let refused = |text: String, hint| Err(Refusal { text, hint });
        let name = format!("{}/{}", status.namespace, status.name);
        let copies = || sites.iter().filter_map(|site| site.backup.as_ref());
        // An etcd that lacks the state of its own backups has lost writes, however well it runs.
        let diverged = copies().any(Copies::diverged);
        if !diverged {
            nothing_else_would_do(status, sites, &name)?;
        }
        let newest = earlier.iter().max_by_key(|found| (found.deleted_at.is_none(), found.saved_at));
        let Some(uid) = status.uid.or_else(|| Some(newest?.uid)) else {
            let hint = "ask the agent of a site that has data or backups of it: --context, or --state-dir on its machine";
            return refused(format!("this site has no record of {name}"), hint);
        };
        let members = || sites.iter().flat_map(|site| &site.members);
        let held =
            copies().filter(|copies| copies.chain.is_some() && copies.uid.is_none_or(|theirs| theirs == uid));
        let stored = earlier
            .iter()
            .filter(|found| found.uid == uid)
            .map(|found| (found.epoch, found.revision, found.saved_at));
        let best = held.map(|copies| (copies.epoch, copies.last, copies.at_s)).chain(stored).max();
        let epochs = sites.iter().map(|site| site.record.epoch).chain(best.map(|(epoch, ..)| epoch));
        let (epoch, saved) =
            (epochs.fold(status.epoch, Ord::max), best.map(|(_, revision, at)| (revision, at)));
        let left = || {
            members()
                .filter(|member| matches!(member.state, IncarnationState::Voter | IncarnationState::Started))
        };
        let most_recent = left().filter_map(|member| Some(member.status.as_ref()?.revision)).max();
        let lost = members().filter(|member| member.state == IncarnationState::Lost).count();
        let current =
            || sites.iter().filter(|site| answers(status, &site.site) && site.record.epoch == status.epoch);
        let fenced: usize = current().map(|site| site.fenced.len()).sum();
        // After a vote only the status names them. A seed may have served since, so they may lack its writes.
        let has_stopped =
            fenced > 0 || status.restore.as_ref().is_some_and(|one| !one.stopped_members.is_empty());
        let unvoted = current().filter(|site| site.record.seeded.is_some());
        let whole: usize = unvoted.map(|site| site.fenced.len() + super::survivors(site)).sum();
        let is_complete = whole >= status.possible_quorum();
        let mode = match (from, most_recent, saved) {
            (Some(RestoreMode::Empty), ..) => RestoreMode::Empty,
            (Some(RestoreMode::Snapshot), ..) => RestoreMode::Snapshot,
            (None, ..) if diverged => {
                return refused(
                    format!(
                        "{name} and its backups have different histories, and each may have writes that the other lacks"
                    ),
                    "choose: --from snapshot goes back to the backups, --from survivors keeps what etcd has now",
                );
            }
            // They were stopped for a restore while they served, and no backup can be newer than their logs.
            (None | Some(RestoreMode::Survivors), ..)
                if has_stopped && (is_complete || from.is_some() || saved.is_none()) =>
            {
                RestoreMode::Survivors
            }
            (None, _, Some((saved, _))) if has_stopped && most_recent < Some(saved) => {
                return refused(
                    format!(
                        "members of {name} were stopped for a restore: whether their data are newer than the newest backup (revision {saved}) is unknown"
                    ),
                    "choose: --from survivors, --from snapshot",
                );
            }
            (None, ..) if left().next().is_none() => RestoreMode::Snapshot,
            // A member that was unreachable for days has older data than the backups.
            (None, Some(most_recent), Some((saved, _))) if most_recent < saved => RestoreMode::Snapshot,
            (None, None, Some(_)) if status.hibernated.is_some() => {
                return refused(
                    format!("not recovered: {name} is hibernated"),
                    "remove spec.hibernate, or choose: --from survivors, --from snapshot",
                );
            }
            (None, None, Some((saved, _))) => {
                let silent = left().map(|member| member.slot.to_string()).collect::<Vec<_>>().join(", ");
                return refused(
                    format!(
                        "{silent} of {name} has data but does not run: whether they are newer than the newest backup (revision {saved}) is unknown"
                    ),
                    "start that member and try again, or choose: --from survivors, --from snapshot",
                );
            }
            (Some(RestoreMode::Survivors), ..)
                if lost >= status.arithmetic.voters.max(1) && left().next().is_none() =>
            {
                return refused(
                    format!("no member of {name} has its data"),
                    "mount the volume of a member, or choose --from snapshot",
                );
            }
            (Some(RestoreMode::Survivors) | None, ..) => RestoreMode::Survivors,
        };
        if mode == RestoreMode::Snapshot && saved.is_none() {
            return refused(
                format!("no reachable site holds a backup of {name}"),
                "start the agent of a site that does, or name the bucket in spec.backup.store; if no backups were made, --from nothing starts it empty",
            );
        }
        let seen = members().filter_map(|member| Some(member.status.as_ref()?.revision)).max();
        let confirm = Confirmed { uid, epoch: epoch.next() };
        Ok(Self { mode, confirm, seen, is_complete, saved })
    }

    /// How many revisions that reachable sites have seen are lost with a backup. None if they have seen no later
    /// one: the lost members may have.
    pub fn revisions(&self) -> Option<i64> {
        let (saved, _) = self.saved.filter(|_| self.mode == RestoreMode::Snapshot)?;
        Some(self.seen?.0 - saved.0).filter(|more| *more > 0)
    }
}

/// The last report of a site, without what a recovery cannot use of it.
pub fn usable(site: &SiteView, lost: &[SiteName]) -> Option<SiteObservation> {
    let mut observation = site.observation.as_deref()?.clone();
    if !site.reachable() {
        observation.backup = None;
        observation.members.retain(|_| !lost.contains(&site.name));
    }
    Some(observation)
}
