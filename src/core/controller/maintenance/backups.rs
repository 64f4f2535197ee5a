//! Assigns the local backups their job, and lets steps wait for an audit of the files.

use crate::backup::staging::{self, Stage};
use crate::backup::{
    self, Assignment, BackupJob, Copies, Earlier, Leader, Role, Run, Schedule, Wanted, Work, maker,
};
use crate::ballot::{Ballot, Source};
use crate::controller::{Command, Controller};
use crate::federation::change::Change::Remove;
use crate::federation::member::{Incarnation, IncarnationState, Mark, Origin};
use crate::federation::spec::{LocalCopies, RestoreSpec};
use crate::federation::view::{Desired, REACHABLE_MS, View};
use crate::federation::witness;
use crate::id::{Epoch, Revision, SiteName, Slot, Uid};
use crate::lasting::Lasting;
use crate::membership::step::{Decision, StepKind};
use crate::reason::{Code, Reason};
use crate::recovery;

/// A set that no copy repairs in this time is replaced: it lists a file that only an earlier leader had.
const PARTIAL_MS: u64 = 60_000;
/// How long backups continue while no leader is known. A busy leader may miss a few status requests, and a full snapshot
/// of minutes must not start again each time.
const LEADERLESS_MS: u64 = 10_000;
/// A voter is removed only if the backup files were listed this recently (rule I17).
const LISTED_MS: u64 = 5_000;

/// What was assigned last.
#[derive(Debug, Default)]
pub(crate) struct Assigned {
    job: Option<BackupJob>,
    /// The local member that was leader last, and the local clock then.
    led: Option<(Slot, u64)>,
    /// For how long the site of the leader has made no backups, and the local member that is backed up instead.
    unmade: Lasting<()>,
    stand_in: Option<Slot>,
    /// For how long the newest set has not been whole at some site.
    partial: Lasting<()>,
    /// The request for the last backup before a rollback.
    pub(crate) last_request: Option<Wanted>,
}

impl Controller {
    /// The restore that the local spec requests.
    fn requested_restore(&self) -> Option<&RestoreSpec> {
        recovery::wanted(&self.record, &self.local_spec.as_ref()?.spec).filter(|_| !self.has_lapsed())
    }

    /// The federation whose backups this site keeps, and the highest epoch of them. A site without a record takes part
    /// in a restore too.
    pub(crate) fn backups_of(&self) -> Option<(Uid, Epoch)> {
        let restore = self.requested_restore().map(|restore| restore.confirm);
        let uid = self.record.uid.or_else(|| Some(restore?.uid))?;
        let before = restore.filter(|restore| restore.uid == uid).map(|restore| Epoch(restore.epoch.0 - 1));
        Some((uid, self.record.epoch.max(before.unwrap_or_default())))
    }

    /// Whether the effective spec has turned backups off. A bootstrap or a restore still looks for earlier ones.
    pub(crate) fn backups_are_off(&self) -> bool {
        let spec = self.record.effective.as_ref().and_then(|effective| effective.spec.backup.as_ref());
        spec.is_some_and(|spec| spec.local_copies == Some(LocalCopies::None))
            && self.record.seeded.is_some()
            && self.requested_restore().is_none()
    }

    /// Whether this site takes part in backups.
    pub(crate) fn makes_backups(&self) -> bool {
        self.settings.backups.is_some() && !self.backups_are_off()
    }

    /// Sends the backup job if it has changed.
    pub(crate) fn assign_backups(&mut self) {
        if self.settings.backups.is_none() {
            return;
        }
        let view = self.last.view.clone();
        self.backups.stand_in = self.stand_in(view.as_deref());
        let assignment = self.assignment(view.as_deref());
        let mut job = BackupJob {
            leader: self.backed_up(&assignment.role, view.as_deref()),
            assignment,
            stage: self.stage(),
            ..BackupJob::default()
        };
        if let Some((view, own)) = view.as_deref().zip(self.facts.backups.as_ref()) {
            let others = || backup::reachable(view).filter(|(site, _)| **site != view.me);
            // An older agent may report the backups of an earlier etcd of this name.
            let ours = |copies: &&Copies| copies.uid.is_some() && copies.epoch == self.record.epoch;
            let lacks = |copies: &Copies| {
                let differs = copies.partial || copies.chain != own.chain || copies.last < own.last;
                copies.uid.is_some() && own.chain.is_some() && differs
            };
            job.wanted = backup::wanted(view);
            job.elsewhere =
                others().map(|(_, copies)| copies).filter(ours).map(|c| c.last).max().unwrap_or_default();
            let same_set = || backup::reachable(view).filter(|(_, copies)| copies.chain == own.chain);
            self.backups.partial.note(self.now, same_set().any(|(_, copies)| copies.partial).then_some(()));
            job.rejected = same_set().any(|(_, copies)| copies.rejected)
                || self.backups.partial.ms(&(), self.now) >= Some(PARTIAL_MS);
            job.lacking =
                others().filter(|(_, copies)| lacks(copies)).map(|(site, _)| site.clone()).collect();
        }
        if self.backups.job.as_ref() != Some(&job) {
            self.backups.job = Some(job.clone());
            self.commands.push(Command::Backups(Box::new(job)));
        }
    }

    fn stand_in(&mut self, view: Option<&View>) -> Option<Slot> {
        let slot = view.and_then(|view| maker::stand_in(&witness::seen(view)).cloned());
        self.backups.unmade.note(self.now, slot.iter().map(drop));
        let interval_s = Schedule::of(self.record.effective.as_ref()?.spec.backup.as_ref()).changes_s();
        slot.filter(|_| {
            self.backups.unmade.ms(&(), self.now) >= Some(interval_s.min(maker::STAND_IN_S) * 1_000)
        })
    }

    /// The data to prepare, until the seed runs.
    fn stage(&self) -> Option<Box<Stage>> {
        let starts = self.record.seeded.is_none() || self.requested_restore().is_some();
        let own = self.local_spec.as_ref().filter(|_| starts && !self.at_rest())?;
        let (starts, wanted) = self.seed_options()?;
        let quota = starts.quota_bytes.min(wanted.quota_bytes);
        Stage::of(&own.spec, own.digest, self.facts.backups.as_ref()?, quota).map(Box::new)
    }

    /// The data with which the seed of a ballot starts; none if it starts empty.
    pub(crate) fn origin(&self, ballot: &Ballot) -> Result<Option<Origin>, Reason> {
        let folder = || self.settings.backups.clone().ok_or(Code::BackupMissing);
        Ok(match &ballot.restore {
            _ if staging::needed(&ballot.spec) => {
                let data = staging::result(self.facts.backups.as_ref(), ballot.spec_digest);
                let (_, staged) = data.map_err(|reason| reason.site(&self.names.site))?.reach;
                // An agent that is restarted after the vote prepares them again, perhaps from another volume.
                if matches!(ballot.restore, Some(Source::Snapshot { revision, .. }) if staged < revision) {
                    return Err(Code::BackupMissing.into());
                }
                let raises = ballot.restore.is_some()
                    || ballot.spec.bootstrap_source().is_some_and(|from| from.raise_revisions == Some(true));
                let file = format!("{}/{}", folder()?, staging::FILE);
                Some(if raises { Origin::Backup(file) } else { Origin::Exact(file) })
            }
            None | Some(Source::Empty) => None,
            Some(Source::Survivor(left)) => Some(Origin::Left(left.folder.clone())),
            Some(Source::Snapshot { .. }) => Some(Origin::Backup(folder()?)),
        })
    }

    /// Requests a backup of the present state. Fails until the reachable sites hold it, or enough of them.
    pub(crate) fn back_up_before_rollback(&mut self) -> Result<(), Reason> {
        let wanted = self
            .backups
            .last_request
            .unwrap_or_else(|| self.request_backup(self.newest_revision(), Work::Changes));
        if self.backups.last_request.replace(wanted).is_none() {
            self.commands.push(Command::Want(wanted));
        }
        let waits = || {
            Reason::new(Code::BackupAuditing)
                .site(&self.names.site)
                .detail("the present state is backed up before the rollback")
        };
        let view = self.view().ok_or_else(waits)?;
        backup::restorable(view)?;
        // A site that has voted for the new epoch no longer answers requests.
        let answers = |site| view.reachable(site).is_some_and(|seen| seen.record.epoch == self.record.epoch);
        let reports = || backup::reachable(view).filter(|(site, _)| answers(*site));
        if backup::holders(view, wanted.request, wanted.any).len()
            >= reports().count().clamp(1, backup::SITES)
        {
            return Ok(());
        }
        Err(reports().find_map(|(_, copies)| copies.problem()).unwrap_or_else(waits))
    }

    fn assignment(&mut self, view: Option<&View>) -> Assignment {
        let role = self.role(view);
        let (uid, epoch) = self.backups_of().unzip();
        let restore = self.requested_restore();
        let own = self.local_spec.as_ref().filter(|_| !self.at_rest());
        // After the loss of the quorum `quorate recover` shows what the store has.
        let lost = |i: &Incarnation| i.state == IncarnationState::Lost && i.epoch == self.record.epoch;
        let lost = view.is_some_and(|view| view.leader.is_none())
            && (self.is_standby() || self.record.incarnations.iter().any(lost));
        let survey =
            own.filter(|_| self.record.seeded.is_none() || restore.is_some() || lost).map(|own| own.digest);
        let effective = self.record.effective.as_ref().map(|effective| &effective.spec);
        let spec = own.map(|own| &own.spec).filter(|_| survey.is_some()).or(effective);
        let other = |site: &&SiteName| **site != self.names.site;
        Assignment {
            uid,
            bound: self.record.uid.is_some(),
            epoch: epoch.unwrap_or_default(),
            role,
            others: spec.iter().flat_map(|spec| spec.sites().filter(other).cloned()).collect(),
            spec: spec.and_then(|spec| spec.backup.clone()).unwrap_or_default(),
            survey,
            gather: restore
                .filter(|restore| restore.takes_newest() && self.promotion_waits().is_none())
                .map(|restore| restore.confirm.epoch),
            lost: restore.and_then(|restore| restore.lost_sites.clone()).unwrap_or_default(),
            duties: self.standby_duties(),
        }
    }

    fn role(&mut self, view: Option<&View>) -> Role {
        if self.record.deleted {
            return Role::Deleted;
        }
        if self.backups_are_off() {
            return Role::Hold;
        }
        let leading = self.observer.leading().filter(|_| view.is_some_and(|view| view.own_leads));
        let leading = leading.or(self.backups.stand_in.as_ref());
        // The epoch of a requested restore does not exist yet.
        let same_epoch = self.backups_of().is_some_and(|(_, epoch)| epoch == self.record.epoch);
        match (self.sealing().or_else(|| leading.cloned()), &mut self.backups.led) {
            (Some(slot), led) => *led = Some((slot, self.now)),
            (None, led) => drop(led.take_if(|(_, at)| {
                view.is_none_or(|view| view.leader.is_some()) || self.now.saturating_sub(*at) >= LEADERLESS_MS
            })),
        }
        match &self.backups.led {
            Some((slot, _)) if same_epoch => Role::Save(slot.clone()),
            _ if self.record.hibernated.is_some() => Role::Share,
            _ => Role::Hold,
        }
    }

    /// The member that is backed up, if it answers as a leader whose data are not in doubt, stands in, or is being sealed.
    fn backed_up(&self, role: &Role, view: Option<&View>) -> Option<Leader> {
        let Role::Save(slot) = role else { return None };
        let sealing = self.sealing().is_some();
        let chosen = sealing || self.backups.stand_in.as_ref() == Some(slot);
        let status =
            self.observer.status(slot).filter(|_| chosen || self.observer.leading() == Some(slot))?;
        let alone = view.is_some_and(|view| view.voters().count() == 1);
        if !(chosen
            || alone
            || self.observer.comparisons.trust_leader((status.member, status.term), self.now))
        {
            return None;
        }
        let report = self.facts.reports.iter().find(|report| report.slot == *slot)?;
        Some(Leader {
            run: Run { member: status.member, term: status.term, starts: report.starts, pid: report.pid },
            revision: status.revision,
            applied: status.applied,
            db_size: status.db_size,
            sealing,
        })
    }

    /// A new request for everything that etcd holds now, of which the local site knows this revision.
    pub fn request_backup(&self, revision: Revision, how: Work) -> Wanted {
        let own = self.facts.backups.as_ref().map_or(0, |copies| copies.wanted.request.saturating_add(1));
        let request =
            self.view().map_or(0, |view| backup::next_request(view, self.facts.unix_s)).max(own).max(1);
        Wanted { request, ..Wanted::until(self.record.epoch, revision, how) }
    }

    /// Holds the removal of a voter back until the backup that permits it was seen a moment ago.
    pub(crate) fn after_audit(&mut self, decision: Decision, view: &View, desired: &Desired) -> Decision {
        let removes = |kind: &StepKind| matches!(kind, StepKind::Change(Remove { learner: false, .. }));
        let needed = view.own_leads
            && desired.max_backup_age_s.is_some()
            && decision.step().is_some_and(|step| removes(&step.kind));
        if !needed || self.facts.backups_listed_ms.is_some_and(|ago| ago < LISTED_MS) {
            return decision;
        }
        self.commands.push(Command::AuditBackups);
        Decision::Wait(
            Reason::new(Code::BackupAuditing).site(&self.names.site).detail("a voter is about to be removed"),
        )
    }

    /// What the reachable sites have found of this federation. If none has a record, of any etcd of this name.
    pub(crate) fn restorable(&self) -> Vec<Earlier> {
        if self.facts.backups.as_ref().is_none_or(|own| own.survey.is_none()) {
            return Vec::new();
        }
        let observations = self.tracker.observations(self.now);
        let reported = || {
            observations
                .iter()
                .filter(|(_, received)| received.age_ms < REACHABLE_MS)
                .map(|(_, received)| &received.observation)
        };
        let unknown = reported().all(|observation| observation.record.uid.is_none());
        let found = reported()
            .filter_map(|observation| observation.backup.as_ref()?.survey.as_ref())
            .flat_map(|survey| &survey.found);
        found.filter(|earlier| unknown || Some(earlier.uid) == self.record.uid).cloned().collect()
    }

    /// How far the log of a local member was when it served the newest backup (rule I20).
    pub(crate) fn served_mark(&self, incarnation: &Incarnation) -> Mark {
        let reported =
            self.tracker.known().filter_map(|site| self.tracker.observation(site)?.backup.as_ref());
        let served = reported.chain(&self.facts.backups).filter_map(|copies| copies.served);
        served
            .filter(|(member, _)| Some(*member) == incarnation.member)
            .fold(Mark::default(), |all, (_, mark)| all.max(mark))
    }
}
