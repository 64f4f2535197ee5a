//! Whether a promotion would work: the condition `StandbyReady`, and `status.standby`.

use crate::backup::{Copies, StandbyFacts};
use crate::condition::{Condition, ConditionStatus, ConditionType};
use crate::federation::observed::AgedObservation;
use crate::federation::spec::{BackupSpec, Spec};
use crate::federation::standby::StandbyStatus;
use crate::federation::view::REACHABLE_MS;
use crate::id::SiteName;
use crate::reason::{Code, Reason};
use crate::recovery::preflight::Offer;
use crate::restart::space::LOG;

/// A report of the standby may be this old when its agent publishes it, ms.
const REPORT_MS: u64 = 2_000;

/// The window, if it is too long or unknown.
fn behind(spec: &Spec, facts: &StandbyFacts) -> Option<Reason> {
    let cause = match (facts.window.keys_ms, &facts.failure) {
        (Some(ms), _) if ms <= spec.max_loss_s() * 1_000 => return None,
        (_, Some(failure)) => failure.as_str(),
        (Some(_), None) => "no later changes have arrived",
        (None, None) => "no changes have arrived yet",
    };
    Some(Reason::new(Code::StandbyBehind).numbers(0, spec.max_loss_s()).detail(cause))
}

/// At the standby: why it could not start an etcd with its data. `size` is that of the largest database.
pub fn unfit(
    spec: &Spec,
    (copies, facts): (&Copies, &StandbyFacts),
    offer: &Offer,
    size: u64,
) -> Option<Reason> {
    let unfit = |why: &str| Some(Reason::new(Code::StandbyUnfit).detail(why));
    if let Some(key) = copies.missing_key.as_ref().filter(|key| key.newest) {
        return Some(Reason::new(Code::BackupKeyMissing).detail(key.text.clone()));
    }
    match &offer.program {
        None => return unfit("its etcd program has not been run yet"),
        Some(Err(reason)) => return Some(reason.clone()),
        Some(Ok(_)) => {}
    }
    let voters = spec.layout().map_or(1, |layout| layout.voters() as u64);
    if facts.room.is_some_and(|room| room < size.saturating_add(LOG).saturating_mul(voters)) {
        return unfit(&format!("its disk has no room for {voters} members"));
    }
    if facts.lacks_credentials {
        return unfit("the certificates of its applications are not written yet");
    }
    // Each full snapshot is restored for a test when it arrives.
    let every_s = spec.backup.as_ref().and_then(|backup| backup.full_interval_seconds);
    let limit_s = 2 * u64::from(every_s.unwrap_or(BackupSpec::FULL_S));
    match facts.drilled_s {
        _ if copies.rejected => {
            copies.problem().or_else(|| unfit("the test restore of its backup has failed"))
        }
        Some(made_s) if made_s + limit_s >= facts.unix_ms / 1_000 => None,
        Some(_) | None => unfit("no recent backup has been restored there for a test"),
    }
}

/// At the standby: why a promotion would not work, or would lose too much.
pub fn problem(spec: &Spec, facts: &StandbyFacts, unfit: Option<Reason>) -> Option<Reason> {
    behind(spec, facts).or(unfit)
}

/// The window that the standby publishes. It stays the same while all is well.
pub fn published_s(spec: &Spec, facts: &StandbyFacts) -> Option<u64> {
    Some(facts.window.keys_ms?.div_ceil(1_000).max(spec.max_loss_s()))
}

/// The status at any site, from its own facts and the last report of the standby.
pub fn status(
    spec: &Spec,
    standby: &SiteName,
    facts: &StandbyFacts,
    received: Option<&AgedObservation>,
) -> (StandbyStatus, Condition) {
    let report =
        received.and_then(|received| Some((received.observation.standby.as_deref()?, received.age_ms)));
    let reported_ms = report.and_then(|(report, age_ms)| {
        Some(report.loss_s?.saturating_mul(1_000).saturating_add(age_ms + REPORT_MS))
    });
    let loss_ms = facts.window.keys_ms.or(reported_ms);
    let status = StandbyStatus {
        site: standby.to_string(),
        loss_seconds: loss_ms.map(|ms| ms.div_ceil(1_000)),
        users_loss_seconds: facts.window.users_ms.map(|ms| ms.div_ceil(1_000)),
        synced_at_ms: loss_ms.map(|ms| facts.unix_ms.saturating_sub(ms)),
        revision: facts.reach.map(|(_, revision)| revision.0.cast_unsigned()),
        ..StandbyStatus::default()
    };
    let reported = match report.filter(|(_, age_ms)| *age_ms < REACHABLE_MS) {
        Some((report, _)) => report.problem.clone(),
        None => Some(
            Reason::new(Code::StandbyBehind)
                .numbers(0, spec.max_loss_s())
                .detail("its agent does not answer"),
        ),
    };
    // The site that supplies the standby knows why that fails.
    let supplies = facts.failure.is_some()
        && reported.as_ref().is_none_or(|reported| reported.code == Code::StandbyBehind);
    let kind = ConditionType::StandbyReady;
    let problem = behind(spec, facts).filter(|_| supplies).or(reported).map(|reason| reason.site(standby));
    let condition = if let Some(reason) = problem {
        Condition::new(kind, ConditionStatus::False, reason.code.name(), reason.to_string())
    } else {
        let text = format!("{standby} could take over, and would lose at most {} s", spec.max_loss_s());
        Condition::new(kind, ConditionStatus::True, "InStep", text)
    };
    (status, condition)
}
