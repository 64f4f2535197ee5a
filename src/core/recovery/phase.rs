//! How far a restore is, from what the sites report (docs/internals/agreement.md). Pure.

use crate::backup::staging;
use crate::ballot::REACHABLE_MS;
use crate::condition::{
    Condition, ConditionStatus, ConditionType, RestorePhase as Phase, RestoreStatus, Status, names,
};
use crate::federation::observed::{AgedObservation, Requested, SiteObservation};
use crate::federation::spec::Spec;
use crate::id::{MemberId, SiteName};
use crate::intent::record::Record;
use crate::reason::{Code, Reason};

/// What a site knows about a restore.
#[derive(Debug, Clone, Copy)]
pub struct Known<'a> {
    /// The local record.
    pub record: &'a Record,
    /// The local spec.
    pub spec: Option<&'a Spec>,
    /// The reports of all sites, this one included.
    pub observations: &'a [(SiteName, AgedObservation)],
}

/// A phase, and the reason that explains the state better than the planner does.
type Found = (RestoreStatus, Option<Reason>);

impl Known<'_> {
    fn reports(&self) -> impl Iterator<Item = &SiteObservation> {
        let recent = self.observations.iter().filter(|(_, received)| received.age_ms < REACHABLE_MS);
        let ours = |site: &&SiteObservation| {
            site.record.uid.zip(self.record.uid).is_none_or(|(one, other)| one == other)
        };
        recent.map(|(_, received)| &*received.observation).filter(ours)
    }

    /// The members of the last etcd that are stopped permanently, and that etcd still counts.
    fn stopped<'a>(&'a self, status: &'a Status) -> impl Iterator<Item = (&'a SiteName, MemberId)> {
        let counts = |id: &MemberId| {
            !status.holds(ConditionType::Quorate)
                || status.members.iter().any(|m| m.id == id.to_string() && m.state != "dead")
        };
        let (epoch, has_etcd) = (self.record.epoch, self.record.seeded.is_some());
        self.reports()
            .filter(move |site| site.record.epoch == epoch && site.record.seeded.is_some() == has_etcd)
            .flat_map(|site| site.fenced.iter().map(|id| (&site.site, *id)))
            .filter(move |(_, id)| counts(id))
    }

    /// A site with an etcd of a later epoch than the local one.
    fn ahead(&self) -> Option<&SiteObservation> {
        let own = self.record.seeded?.epoch;
        self.reports()
            .filter(|site| site.record.seeded.is_some_and(|seeded| seeded.epoch > own))
            .max_by_key(|site| site.record.epoch)
    }

    /// Before the local vote, while some site has the lines.
    fn requested(&self, status: &Status) -> Option<Found> {
        let asks =
            |site: &&SiteObservation| site.restore.as_ref().is_some_and(|one| one.epoch > self.record.epoch);
        let first = self
            .reports()
            .filter(asks)
            .max_by_key(|site| (site.site.as_str() == status.observed_from, &site.site))?;
        let Requested { epoch, revision, sites } = first.restore.as_deref()?;
        let holds =
            |name: &&SiteName| self.reports().any(|site| site.site == **name && site.spec == first.spec);
        let (holders, missing): (Vec<_>, Vec<_>) = sites.iter().partition(holds);
        let (holders, lacking) = (names(holders.into_iter()), names(missing.iter().copied()));
        let is_staged = |site: &SiteObservation| {
            first.spec.is_some_and(|digest| staging::result(site.backup.as_ref(), digest).is_ok())
        };
        let untouched = "no member is stopped yet, and removing spec.restore gives it up";
        let (phase, message) = match (self.stopped(status).next(), missing.first()) {
            (Some(_), None) => (
                Phase::MembersStopped,
                "old members are stopped permanently; keep spec.restore until the new etcd runs".to_owned(),
            ),
            (Some(_), Some(_)) => (
                Phase::MembersStopped,
                format!(
                    "old members are stopped permanently; it goes on once {lacking} answers with the same spec.restore as {holders}"
                ),
            ),
            (None, Some(_)) => (
                Phase::Requested,
                format!(
                    "it is requested at {holders}, and goes on once {lacking} answers with the same lines; {untouched}"
                ),
            ),
            (None, None) if self.reports().any(is_staged) => {
                (Phase::Staged, format!("the data are ready; {untouched}"))
            }
            (None, None) => (Phase::Staging, format!("the data are not ready yet; {untouched}")),
        };
        let is_drift = status
            .reason
            .as_ref()
            .is_none_or(|reason| matches!(reason.code, Code::SpecMismatch | Code::SpecDrift));
        let answers = |name: &&&SiteName| self.reports().any(|site| site.site == ***name);
        let reason = missing.iter().find(answers).filter(|_| is_drift || phase == Phase::MembersStopped);
        let missing_at = missing.iter().map(ToString::to_string).collect();
        let found = RestoreStatus {
            phase,
            epoch: epoch.0,
            revision: *revision,
            missing_at,
            message,
            ..RestoreStatus::default()
        };
        Some((found, reason.map(|site| Reason::new(Code::RestoreRequested).site(site).detail(holders))))
    }

    /// Before the local vote, while no site has the lines or the others are ahead.
    fn abandoned(&self, status: &Status) -> Option<Found> {
        let (phase, epoch, reason) = if let Some(site) = self.ahead() {
            let reason = Reason::new(Code::RestoreMissed)
                .site(&site.site)
                .numbers(site.record.epoch.0, self.record.epoch.0);
            (Phase::Missed, site.record.epoch, reason)
        } else {
            let (site, member) = self.record.seeded.and_then(|_| self.stopped(status).next())?;
            (
                Phase::Interrupted,
                self.record.epoch.next(),
                Reason::new(Code::RestoreInterrupted).site(site).member(member),
            )
        };
        let message = format!("{reason}; {}", reason.code.remedy());
        let explains = !status.holds(ConditionType::EpochConflict) && status.reason.is_some();
        Some((
            RestoreStatus { phase, epoch: epoch.0, message, ..RestoreStatus::default() },
            explains.then_some(reason),
        ))
    }

    /// After the local vote.
    fn voted(&self, status: &Status) -> Option<Found> {
        let ballot = self.record.vote.as_ref().filter(|ballot| ballot.restore.is_some());
        let lines = self
            .spec
            .and_then(|spec| spec.restore.as_ref())
            .filter(|lines| lines.confirm.epoch <= self.record.epoch);
        let revision = lines.or_else(|| ballot?.spec.restore.as_ref())?.revision;
        let desired = ballot
            .filter(|ballot| status.digest == Some(ballot.spec_digest))
            .and_then(|ballot| ballot.spec.layout().ok());
        let (phase, message) = match (self.record.seeded, ballot.zip(lines), desired) {
            (None, Some((ballot, _)), _) => (
                Phase::Seeding,
                format!("{} starts with the data; keep spec.restore until it runs", ballot.seed),
            ),
            (None, None, _) => (
                Phase::Interrupted,
                "the sites have voted, and spec.restore is gone; put it back, or run quorate recover"
                    .to_owned(),
            ),
            (Some(_), _, Some(desired))
                if status.members.iter().filter(|m| m.role == "voter").count() < desired.voters()
                    && status.holds(ConditionType::Quorate) =>
            {
                (Phase::Growing, format!("the etcd serves, and grows to {} voters", desired.voters()))
            }
            (Some(_), ..) => (
                lines.filter(|_| status.holds(ConditionType::Quorate)).map(|_| Phase::Finished)?,
                "spec.restore has no more effect, and can be removed".to_owned(),
            ),
        };
        Some((
            RestoreStatus {
                phase,
                epoch: self.record.epoch.0,
                revision,
                message,
                ..RestoreStatus::default()
            },
            self.interruption(status).filter(|_| phase == Phase::Interrupted),
        ))
    }

    /// Why nothing goes on after a vote. Without the lines the ballot reports the obstacles to an empty etcd, and nobody
    /// should remove those.
    fn interruption(&self, status: &Status) -> Option<Reason> {
        self.spec.and(status.reason.as_ref())?;
        Some(match self.stopped(status).next() {
            Some((site, member)) => Reason::new(Code::RestoreInterrupted).site(site).member(member),
            None => Reason::new(Code::RestoreUnfinished)
                .maybe_site(SiteName::new(&status.observed_from).ok().as_ref()),
        })
    }

    /// The status with the phase of a restore, if there is one.
    pub fn added_to(&self, mut status: Status) -> Status {
        let has_lines = self.spec.is_some_and(|spec| super::wanted(self.record, spec).is_some());
        let is_ahead = !has_lines && self.ahead().is_some();
        let requested = self.requested(&status).filter(|_| !is_ahead);
        let Some((found, reason)) =
            requested.or_else(|| self.abandoned(&status)).or_else(|| self.voted(&status))
        else {
            return status;
        };
        let stopped: Vec<_> = self.stopped(&status).map(|(_, id)| id.to_string()).collect();
        let code =
            if found.phase == Phase::Interrupted { Code::RestoreInterrupted } else { Code::RestoreRunning };
        for member in status.members.iter_mut().filter(|m| stopped.contains(&m.id)) {
            member.reason = Some(code.name().to_owned());
        }
        // Without this, members that were stopped on purpose would read as unreachable.
        let lacks_quorum =
            |one: &&mut Condition| one.kind == ConditionType::Quorate && one.status == ConditionStatus::False;
        for condition in status.conditions.iter_mut().filter(lacks_quorum).filter(|_| !stopped.is_empty()) {
            condition.message = format!("these members were stopped for a restore: {}", stopped.join(", "));
        }
        let holds =
            if found.phase == Phase::Finished { ConditionStatus::False } else { ConditionStatus::True };
        let phase = format!("{:?}", found.phase);
        status.conditions.push(Condition::new(
            ConditionType::Restoring,
            holds,
            &phase,
            found.message.clone(),
        ));
        if let Some(reason) = reason {
            (status.decision, status.reason) = (reason.to_string(), Some(reason));
        }
        Status { restore: Some(Box::new(RestoreStatus { stopped_members: stopped, ..found })), ..status }
    }
}
