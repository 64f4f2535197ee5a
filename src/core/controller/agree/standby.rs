//! Performs what [`crate::standby`] decides, and adds it to the observation, the status and the backup job.

use crate::backup::{Duties, StandbyFacts};
use crate::condition::{Condition, ConditionStatus, ConditionType, Status};
use crate::controller::Controller;
use crate::controller::durable::Change;
use crate::federation::observed::{AgedObservation, SiteObservation};
use crate::federation::spec::RestoreSpec;
use crate::federation::standby::{StandbyReport, StandbyStatus};
use crate::federation::view::View;
use crate::id::SiteName;
use crate::reason::{Code, Reason};
use crate::recovery::preflight::Offer;
use crate::standby::promotion::{self, Known};
use crate::standby::readiness;

impl Controller {
    /// Whether rules I24 to I26 concern this site.
    pub(crate) fn has_standby(&self) -> bool {
        !self.at_rest() && (promotion::standby(&self.record).is_some() || self.record.promoted.is_some())
    }

    pub(crate) fn is_standby(&self) -> bool {
        promotion::standby(&self.record) == Some(&self.names.site) && !self.at_rest()
    }

    /// The facts, unless they are about an earlier standby.
    fn standby_facts(&self) -> StandbyFacts {
        match self.facts.standby.as_deref() {
            Some(facts) if facts.site.as_ref() == promotion::standby(&self.record) => facts.clone(),
            _ => StandbyFacts { unix_ms: self.facts.unix_s * 1_000, ..StandbyFacts::default() },
        }
    }

    fn known(&self) -> Known<'_> {
        Known {
            me: &self.names.site,
            record: &self.record,
            spec: self.local_spec.as_ref().map(|own| &*own.spec),

            reports: &self.facts.reports,
            facts: self.facts.standby.as_deref(),
        }
    }

    /// Records a promotion elsewhere and stops the local members for it, or records that a lost site has done so.
    pub(crate) fn follow_promotion(&mut self) {
        if !self.has_standby() {
            return;
        }
        let lapse = self.requested_promotion().and_then(|lines| {
            let works = self.view().is_some_and(View::has_quorum) || self.old_site_writes().is_some();
            promotion::lapse(&self.record, lines, works)
        });
        if let Some((next, kind, text)) =
            lapse.or_else(|| self.known().next(&self.tracker.observations(self.now)))
        {
            self.write(Change::record(next).event(kind, text));
        } else if self.record.superseded.is_some() {
            self.fence();
        }
    }

    /// Whether the local directories have to stay out of the archive (rule I26).
    pub(crate) fn keeps_directories(&self) -> bool {
        self.known().keeps_directories()
    }

    /// Whether a start of etcd has to wait for the first answer of the store (rule I26).
    pub(crate) fn awaits_store(&self) -> bool {
        let spec = self.record.effective.as_ref().map(|effective| &effective.spec);
        let has_store =
            spec.and_then(|spec| spec.backup.as_ref()).is_some_and(|backup| backup.store.is_some());
        has_store && self.facts.standby.as_ref().is_none_or(|facts| !facts.has_listed)
    }

    /// Why the standby must not be promoted, although no agent reports a quorum (rule I25).
    fn old_site_writes(&self) -> Option<Reason> {
        let own = self.local_spec.as_ref().filter(|_| self.is_standby())?;
        if self.view().is_some_and(|view| !view.has_quorum()) && self.majority_answers() {
            let reason = Reason::new(Code::OldSiteWrites).site(&self.names.site);
            return Some(reason.detail("most of its members answer"));
        }
        let known = self.facts.backups.as_ref().zip(self.facts.standby.as_deref())?;
        promotion::old_site_writes(&self.record, &own.spec, known, self.settings.backups.as_deref()?)
    }

    fn requested_promotion(&self) -> Option<&RestoreSpec> {
        let own = self.local_spec.as_ref().filter(|_| !self.at_rest())?;
        promotion::requested(&self.record, &own.spec, &self.names.site)
    }

    /// Whether the local spec requests a promotion that never happens.
    pub(crate) fn has_lapsed(&self) -> bool {
        self.requested_promotion().is_some_and(|lines| Some(lines.confirm.epoch) <= self.record.lapsed)
    }

    /// Why a requested promotion does not go on. It also waits until the store was asked.
    pub(crate) fn promotion_waits(&self) -> Option<Reason> {
        let own = self.requested_promotion().and(self.local_spec.as_ref())?;
        let reason = |code, text| Reason::new(code).site(&self.names.site).detail(text);
        let lapsed = || reason(Code::PromotionLapsed, "the old etcd has worked since it was requested");
        self.old_site_writes().or_else(|| self.has_lapsed().then(lapsed)).or_else(|| {
            let survey =
                self.facts.backups.as_ref()?.survey.as_ref().filter(|survey| survey.spec == own.digest);
            survey.is_none().then(|| reason(Code::BackupAuditing, "it looks for later backups"))
        })
    }

    pub(crate) fn standby_duties(&self) -> Option<Box<Duties>> {
        if !self.has_standby() {
            return None;
        }
        let superseded = self.record.superseded.as_ref();
        let saves = superseded.filter(|_| self.keeps_directories()).and_then(|by| {
            let slot = self.known().most_recent().filter(|_| self.known().is_stopped()).cloned();
            Some((slot?, by.promotion.revision))
        });
        Some(Box::new(Duties {
            standby: promotion::standby(&self.record).filter(|_| superseded.is_none()).cloned(),
            announces: promotion::announced(&self.record).cloned(),
            saves,
        }))
    }

    /// The part of the observation `own`.
    pub(crate) fn standby_report(&self, own: &SiteObservation) -> Option<Box<StandbyReport>> {
        let stopped = self.record.superseded.as_ref().filter(|_| self.known().is_stopped());
        let mut report = StandbyReport {
            promotion: promotion::announced(&self.record).cloned(),
            stopped_for: stopped.map(|by| by.promotion.epoch),
            lapsed: self.record.lapsed,
            min_revision: self
                .record
                .effective
                .as_ref()
                .and_then(|one| one.spec.restore.as_ref()?.min_revision),
            ..StandbyReport::default()
        };
        if let Some((effective, options)) =
            self.record.effective.as_ref().zip(self.options()).filter(|_| self.is_standby())
        {
            let facts = self.standby_facts();
            let members = self.view().into_iter().flat_map(View::reported);
            let size = members.filter_map(|m| Some(m.status.as_ref()?.db_size)).max().unwrap_or(0);
            let (copies, offer) =
                (own.backup.clone().unwrap_or_default(), Offer::new(&options, &options, own));
            let unfit = readiness::unfit(&effective.spec, (&copies, &facts), &offer, size);
            let lapsed = self.requested_promotion().and_then(|_| self.ballot.waits.clone());
            let lapsed = lapsed.filter(|reason| reason.code == Code::PromotionLapsed);
            report.problem = self
                .old_site_writes()
                .or(lapsed)
                .or_else(|| readiness::problem(&effective.spec, &facts, unfit));
            report.loss_s = readiness::published_s(&effective.spec, &facts);
        }
        (report != StandbyReport::default()).then(|| Box::new(report))
    }

    /// Why no member runs here after a promotion elsewhere.
    pub(crate) fn superseded(&self) -> Option<Reason> {
        let by = self.record.superseded.as_ref()?;
        let failure = self.facts.standby.as_ref().and_then(|facts| facts.late_writes.clone()?.err());
        let state = match (self.late_writes(), failure) {
            _ if !self.known().is_stopped() => "the members here are being stopped".to_owned(),
            (Some(folder), _) => format!("the members here are stopped, and their last data are in {folder}"),
            (None, Some(why)) => {
                format!("the members here are stopped, and their last data cannot be saved: {why}")
            }
            (None, None) => "the members here are stopped, and their last data are being saved".to_owned(),
        };
        let reason = Reason::new(Code::Superseded).site(&by.promotion.site);
        Some(reason.numbers(by.promotion.epoch.0, self.record.epoch.0).detail(state))
    }

    fn late_writes(&self) -> Option<String> {
        self.record.superseded.as_ref().filter(|by| by.saved)?;
        Some(format!(
            "{}/{}",
            self.settings.backups.as_ref()?,
            crate::standby::late_writes(self.record.epoch)
        ))
    }

    /// Adds `status.standby`, its condition, and the lost sites that may still accept writes.
    pub(crate) fn with_standby(
        &self,
        mut status: Status,
        observations: &[(SiteName, AgedObservation)],
    ) -> Status {
        let unconfirmed = self.record.promoted.as_ref().and_then(|promoted| promoted.unconfirmed.first());
        if let Some(site) =
            unconfirmed.filter(|_| !status.holds(ConditionType::EpochConflict) && !self.at_rest())
        {
            let (kind, reason) =
                (ConditionType::EpochConflict, Reason::new(Code::OldSiteUnconfirmed).site(site));
            let message = format!("{reason}; {}", reason.code.remedy().replace("SITE", site.as_str()));
            status.conditions.retain(|found| found.kind != kind);
            status.conditions.push(Condition::new(kind, ConditionStatus::True, reason.code.name(), message));
        }
        let effective =
            self.record.effective.as_ref().filter(|_| !self.at_rest() && self.hibernation().is_none());
        let Some((spec, standby)) = effective.and_then(|one| Some((&one.spec, one.spec.standby()?))) else {
            return status;
        };
        let found = if let Some(by) = &self.record.superseded {
            let fork_revision = Some(by.promotion.revision.0.cast_unsigned());
            StandbyStatus {
                site: standby.to_string(),
                fork_revision,
                late_writes: self.late_writes(),
                ..StandbyStatus::default()
            }
        } else {
            let received =
                observations.iter().find(|(site, _)| site == standby).map(|(_, received)| received);
            let facts = self.standby_facts();
            let (found, condition) = readiness::status(spec, standby, &facts, received);
            status.conditions.push(condition);
            found
        };
        status.conditions.sort_by_key(|condition| condition.kind);
        Status { standby: Some(Box::new(found)), ..status }
    }
}
