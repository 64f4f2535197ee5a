//! The promotion of a standby without the other sites: when it is refused, and how the old etcd ends (rules I25, I26).
//!
//! The promotion itself is a restore. A planned one is an ordinary change of the spec, and needs nothing of this.

use crate::backup::{Copies, Earlier, Schedule, StandbyFacts};
use crate::ballot::{Ballot, Joining, REACHABLE_MS, Source};
use crate::federation::member::{DirFacts, Incarnation, IncarnationState, MemberReport, Process};
use crate::federation::observed::{AgedObservation, SiteObservation};
use crate::federation::spec::{RestoreSpec, Spec};
use crate::federation::standby::{Promoted, Promotion, Superseded};
use crate::id::{Digest, Epoch, SiteName, Slot};
use crate::intent::record::Record;
use crate::reason::{Code, Reason, Rule};
use crate::recovery;

type Observations = [(SiteName, AgedObservation)];

/// A backup that was made this soon after the last changes have arrived may be the last one of a lost site, s.
const LAST_BACKUP_S: u64 = REACHABLE_MS / 1_000;

/// The standby of the effective spec.
pub fn standby(record: &Record) -> Option<&SiteName> {
    record.effective.as_ref()?.spec.standby()
}

/// What a site records with its vote: a restore is a promotion if it gives voters to the standby, or back to a site that
/// one has superseded, while sites are declared lost.
pub(crate) fn voted(record: &Record, ballot: &Ballot, me: &SiteName) -> Option<Box<Promoted>> {
    let is_repeated = record.seeded.is_none()
        && record.promoted.as_ref().is_some_and(|before| before.promotion.epoch == record.epoch);
    let was_standby = standby(record) == Some(me)
        || record.superseded.is_some()
        || is_repeated
        // Its record is lost, and its backups are not.
        || record.uid.is_none() && ballot.spec.primary.as_ref() == Some(me);
    let revision = match &ballot.restore {
        Some(_) if !was_standby || ballot.skipped.is_empty() || ballot.spec.standby() == Some(me) => None,
        Some(Source::Snapshot { revision, .. }) => Some(*revision),
        Some(Source::Survivor(_) | Source::Empty) => {
            Some(record.superseded.as_ref().map_or_default(|by| by.promotion.revision))
        }
        None => None,
    };
    let Some(revision) = revision else { return record.promoted.clone() };
    let lost = ballot.skipped.clone();
    let promotion = Promotion { site: me.clone(), epoch: ballot.epoch, revision, lost: lost.clone() };
    Some(Box::new(Promoted { promotion, unconfirmed: lost }))
}

/// The promotion of the local site, once its etcd runs.
pub fn announced(record: &Record) -> Option<&Promotion> {
    let promotion = &record.promoted.as_ref()?.promotion;
    (record.seeded?.epoch >= promotion.epoch).then_some(promotion)
}

/// Rule I25 at the standby: the store has a recent backup of the old etcd that has not come here.
pub fn old_site_writes(
    record: &Record,
    spec: &Spec,
    (copies, facts): (&Copies, &StandbyFacts),
    folder: &str,
) -> Option<Reason> {
    let now_s = facts.unix_ms / 1_000;
    let synced_s = facts.window.keys_ms.map_or(0, |ms| facts.unix_ms.saturating_sub(ms) / 1_000);
    let quiet_s = 2 * Schedule::of(spec.backup.as_ref()).changes_s();
    let advances = |found: &&Earlier| {
        Some(found.uid) == record.uid
            && found.place.trim_start_matches("file://") != folder
            && Some(found.reach()) > facts.reach
            && found.saved_at > synced_s + LAST_BACKUP_S
            && found.saved_at + quiet_s > now_s
    };
    let found = copies.survey.as_ref()?.found.iter().find(advances)?;
    let reason = Reason::new(Code::OldSiteWrites).maybe_site(standby(record));
    Some(reason.detail(format!("{} has its revision {}", found.place, found.revision)))
}

/// The lines that promote the local site without the sites that have the voters.
pub fn requested<'a>(record: &Record, spec: &'a Spec, me: &SiteName) -> Option<&'a RestoreSpec> {
    recovery::wanted(record, spec).filter(|_| standby(record) == Some(me) && spec.standby() != Some(me))
}

/// Rule I25: those lines lapse when the old etcd is seen to work. Otherwise its next failure would promote the standby
/// without a person.
pub fn lapse(record: &Record, lines: &RestoreSpec, old_etcd_works: bool) -> Option<Recorded> {
    let lapsed = Some(lines.confirm.epoch);
    let text =
        format!("the old etcd works, so the promotion with epoch {} never happens", lines.confirm.epoch);
    (old_etcd_works && record.lapsed < lapsed && lines.lost_sites.is_some())
        .then(|| (Record { lapsed, ..record.clone() }, Code::PromotionLapsed.name(), text))
}

/// What a site knows about promotions.
#[derive(Debug, Clone, Copy)]
pub struct Known<'a> {
    /// The local site.
    pub me: &'a SiteName,
    /// Its record.
    pub record: &'a Record,
    /// Its spec.
    pub spec: Option<&'a Spec>,

    /// The reports of the local supervisors.
    pub reports: &'a [MemberReport],
    /// What the backups have found.
    pub facts: Option<&'a StandbyFacts>,
}

/// A change of the record, with the kind and the text of its event.
pub type Recorded = (Record, &'static str, String);

fn of_federation<'a>(record: &Record, all: &'a Observations, site: &SiteName) -> Option<&'a SiteObservation> {
    let (_, received) = all.iter().find(|(name, _)| name == site)?;
    Some(&*received.observation).filter(|seen| seen.record.uid == record.uid)
}

impl Known<'_> {
    /// The next change of the record, if there is one.
    pub fn next(&self, all: &Observations) -> Option<Recorded> {
        self.superseded(all).or_else(|| self.saved()).or_else(|| self.confirmed(all))
    }

    /// Rule I26. Only the standby of the local effective spec is believed.
    fn superseded(&self, observations: &Observations) -> Option<Recorded> {
        let standby = standby(self.record).filter(|site| *site != self.me)?;
        let reported = of_federation(self.record, observations, standby)
            .and_then(|seen| seen.standby.as_ref()?.promotion.as_ref());
        let known = self.record.superseded.as_ref().map_or(self.record.epoch, |by| by.promotion.epoch);
        let mut all = reported.into_iter().chain(self.facts.and_then(|facts| facts.announced.as_ref()));
        let promotion = all.find(|one| one.site == *standby && one.epoch > known)?.clone();
        let text = format!(
            "the standby {standby} was promoted with epoch {} at revision {}; the members here are stopped",
            promotion.epoch, promotion.revision
        );
        let saved = self.record.superseded.as_ref().is_some_and(|before| before.saved);
        let superseded = Some(Box::new(Superseded { promotion, saved }));
        Some((Record { superseded, hibernated: None, ..self.record.clone() }, "Superseded", text))
    }

    fn saved(&self) -> Option<Recorded> {
        let mut by = self.record.superseded.clone().filter(|by| !by.saved && self.is_stopped())?;
        let text = match self.most_recent() {
            None => "no member here has data of the old etcd".to_owned(),
            Some(slot) if self.facts?.late_writes == Some(Ok(())) => {
                format!("the last data of {slot} are saved")
            }
            Some(_) => return None,
        };
        by.saved = true;
        Some((Record { superseded: Some(by), ..self.record.clone() }, "LateWritesSaved", text))
    }

    /// Rule I25: a lost site has stopped its members, or a person has declared it destroyed.
    fn confirmed(&self, observations: &Observations) -> Option<Recorded> {
        let mut promoted = self.record.promoted.clone()?;
        let epoch = promoted.promotion.epoch;
        let has_stopped = |seen: &SiteObservation| {
            let stopped_for = seen.standby.as_ref().and_then(|report| report.stopped_for);
            stopped_for >= Some(epoch) || seen.record.epoch >= epoch && !seen.record.missing
        };
        let exception =
            self.spec.and_then(|spec| spec.exception.as_ref()).filter(|one| one.rule == Rule::I25);
        let (site, how) = promoted.unconfirmed.iter().find_map(|site| {
            let declared =
                exception.filter(|one| one.operation.strip_prefix("Destroyed/") == Some(site.as_str()));
            let stopped = of_federation(self.record, observations, site).is_some_and(has_stopped);
            let how = declared.map(|one| format!("is destroyed, says {}", one.by));
            Some((site.clone(), stopped.then(|| "has stopped its members".to_owned()).or(how)?))
        })?;
        promoted.unconfirmed.retain(|other| *other != site);
        let next = Record { promoted: Some(promoted), ..self.record.clone() };
        Some((next, "OldSiteConfirmed", format!("site {site} {how}")))
    }

    /// The report of the supervisor that has the directory of an incarnation.
    fn report(&self, i: &Incarnation) -> Option<&MemberReport> {
        self.reports.iter().find(|report| report.incarnation.as_ref().is_some_and(|there| there.id == i.id))
    }

    /// Whether no local member of the old etcd runs or can start, by the word of its supervisor.
    pub fn is_stopped(&self) -> bool {
        let is_over = |i: &Incarnation| {
            let process = self.reports.iter().find(|report| report.slot == i.slot).map(|one| &one.process);
            match i.state {
                IncarnationState::Planned => true,
                IncarnationState::Removed | IncarnationState::Lost if i.archived => true,
                IncarnationState::Removed => process == Some(&Process::Fenced),
                IncarnationState::Lost => {
                    matches!(
                        process,
                        Some(Process::Fenced | Process::Quarantined(_) | Process::AwaitingGrant)
                    )
                }
                _ => false,
            }
        };
        self.record.superseded.is_some() && self.record.incarnations.iter().all(is_over)
    }

    /// The stopped member with the longest log.
    pub fn most_recent(&self) -> Option<&Slot> {
        let left = self.record.incarnations.iter().filter(|i| recovery::may_have_left_data(self.record, i));
        let ends = left.filter(|i| !i.archived).filter_map(|i| match self.report(i)?.dir {
            Some(DirFacts::Present { term, index, .. }) => Some(((term, index), &i.slot)),
            _ => None,
        });
        ends.max().map(|(_, slot)| slot)
    }

    /// Whether the directories have to stay where they are, because their last writes are not saved (rule I26). A
    /// promotion back needs them in the archive, and keeps those writes.
    pub fn keeps_directories(&self) -> bool {
        let back: Option<Epoch> = self.spec.and_then(|spec| Some(spec.restore.as_ref()?.confirm.epoch));
        self.record.superseded.as_ref().is_some_and(|by| !by.saved && back <= Some(by.promotion.epoch))
    }
}

/// The promoted etcd, once the local site of the old one holds its effective spec.
pub(crate) fn rejoin(record: &Record, digest: Digest, observations: &Observations) -> Option<Joining> {
    let promotion = &record.superseded.as_ref()?.promotion;
    let theirs = &of_federation(record, observations, &promotion.site)?.record;
    let seeded =
        theirs.seeded.filter(|seeded| seeded.epoch >= promotion.epoch && theirs.effective == Some(digest))?;
    Some(Joining { uid: theirs.uid?, seeded, generation: theirs.generation, timing: theirs.timing })
}
