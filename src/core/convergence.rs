//! Whether a federation has reached the spec of the local `FederatedEtcd`, and whether that needs an operator: the
//! conditions `Reconciling` and `Stalled` of kstatus (docs/operate/gitops.md). Pure.

use crate::condition::{Condition, ConditionStatus, ConditionType, Status};
use crate::controller::Published;
use crate::federation::spec::Spec;
use crate::id::Digest;
use crate::membership::safety;
use crate::reason::{Code, Reason};
use crate::restart::upgrade;

/// How long a fault lasts before it counts as stalled. A restarted or evicted member is back sooner.
pub const FAULT_GRACE_MS: u64 = 300_000;

/// The reason of progress that has no reason of its own.
const PROGRESSING: &str = "Progressing";

/// How far a federation is from a spec.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Convergence {
    /// The spec is effective, and the members match it.
    Reached,
    /// The agents work on it, or wait for other sites: a reason and a message.
    Underway(String, String),
    /// A fault blocks it, which may end by itself.
    Fault(Reason),
    /// Only an operator can end this.
    Refused(Reason),
}

impl Convergence {
    /// The state relative to the spec with this digest.
    pub fn of(published: &Published, digest: Digest) -> Self {
        let status = &published.status;
        let read = published.own.as_ref().filter(|(own, _)| *own == digest && !status.conditions.is_empty());
        let Some((_, spec)) = read else { return Self::underway("the agent has not examined this spec yet") };
        let effective = status.digest == Some(digest);
        let pending = published.desired.as_ref().and_then(|desired| desired.pending.as_ref());
        // Otherwise a refusal is one of the earlier spec, which this one may correct.
        let judged = effective
            || published.desired.is_none()
            || spec.restore.is_some()
            || pending.is_some_and(|pending| pending.digest == digest);
        match &status.reason {
            // This passes by itself if an agent was restarted, or the spec reverted, while a pod was replaced.
            Some(reason) if reason.code == Code::EtcdOtherVersion && !check_failed(published) => {
                return Self::Fault(reason.clone());
            }
            Some(reason) if judged && needs_operator(reason.code) => return Self::Refused(reason.clone()),
            Some(reason) => match reason.code {
                Code::Retired if spec.sites().all(|site| site.as_str() != status.observed_from) => {
                    return Self::Reached;
                }
                Code::Hibernated if effective && spec.hibernate == Some(true) => return Self::Reached,
                Code::Retired | Code::Deleted | Code::Hibernated | Code::Hibernating => {
                    return Self::waits(reason);
                }
                code if is_fault(code) || failed(status, ConditionType::Progressing).is_some() => {
                    return Self::Fault(reason.clone());
                }
                _ => {}
            },
            None => {}
        }
        let left = if effective || status.digest.is_none() {
            unfinished(published, spec)
        } else {
            Some(inactive(status, digest))
        };
        left.unwrap_or(Self::Reached)
    }

    /// A wait that ends by itself.
    pub fn waits(reason: &Reason) -> Self {
        Self::Underway(reason.code.name().to_owned(), reason.to_string())
    }

    /// Progress without a reason of its own.
    pub fn underway(message: impl Into<String>) -> Self {
        Self::Underway(PROGRESSING.to_owned(), message.into())
    }

    /// `Reconciling` and `Stalled`, of which at most one is true. `fault_ms` is how long a fault has lasted.
    pub fn conditions(&self, fault_ms: u64) -> [Condition; 2] {
        let (holds, reason, message) = match self {
            Self::Reached => (None, Code::AsWished.name(), String::new()),
            Self::Underway(reason, message) => {
                (Some(ConditionType::Reconciling), reason.as_str(), message.clone())
            }
            Self::Fault(reason) if fault_ms < FAULT_GRACE_MS => return Self::waits(reason).conditions(0),
            Self::Fault(reason) | Self::Refused(reason) => (
                Some(ConditionType::Stalled),
                reason.code.name(),
                format!("{reason}; {}", reason.code.remedy()),
            ),
        };
        [ConditionType::Reconciling, ConditionType::Stalled].map(|kind| match kind {
            _ if holds == Some(kind) => Condition::new(kind, ConditionStatus::True, reason, message.clone()),
            ConditionType::Stalled => {
                Condition::new(kind, ConditionStatus::False, "NotStalled", "nothing is refused".to_owned())
            }
            _ => Condition::new(kind, ConditionStatus::False, reason, "no change is under way".to_owned()),
        })
    }
}

/// The condition of a kind, unless it is true.
fn failed(status: &Status, kind: ConditionType) -> Option<&Condition> {
    status.conditions.iter().find(|found| found.kind == kind && found.status != ConditionStatus::True)
}

/// Whether a site has tried the program of the spec, and found it unfit.
fn check_failed(published: &Published) -> bool {
    let sites = published.view.iter().flat_map(|view| &view.sites);
    sites.filter_map(|site| site.observation.as_ref()?.installed.as_ref()).any(|check| check.found.is_err())
}

/// A spec that is not effective yet, with the sites that do not hold it.
fn inactive(status: &Status, digest: Digest) -> Convergence {
    let digest = digest.to_string();
    let lacking = status.sites.iter().filter(|site| site.spec_digest.as_ref() != Some(&digest));
    let cause = match lacking.map(|site| site.name.as_str()).collect::<Vec<_>>().as_slice() {
        [] => status.decision.clone(),
        sites => format!("it is missing in {}", sites.join(", ")),
    };
    Convergence::Underway(
        Code::ActivationPending.name().to_owned(),
        format!("this spec is not effective yet: {cause}"),
    )
}

/// What is left of the effective spec. Work that no spec has asked for, such as a defragmentation, does not count.
fn unfinished(Published { status, view, desired, .. }: &Published, spec: &Spec) -> Option<Convergence> {
    let leaving = view
        .as_ref()
        .zip(desired.as_ref())
        .is_some_and(|(view, desired)| safety::leaving(view, desired).next().is_some());
    let changing =
        leaving || status.operation.is_some() || status.update().is_some() || spec.hibernate == Some(true);
    if changing || failed(status, ConditionType::Ready).is_some() {
        return Some(
            status
                .reason
                .as_ref()
                .map_or_else(|| Convergence::underway(&status.decision), Convergence::waits),
        );
    }
    if let Some(Condition { reason, message, .. }) = failed(status, ConditionType::AllMembersUpdated) {
        return Some(Convergence::Underway(reason.clone(), message.clone()));
    }
    if spec.authentication().is_some_and(|enabled| status.authentication != Some(enabled)) {
        return Some(Convergence::underway("spec.etcd.authentication is not applied yet"));
    }
    status
        .backup
        .moving
        .as_ref()
        .filter(|moving| !moving.done)
        .map(|moving| Convergence::underway(moving.to_string()))
}

/// The conditions and the reason of a status that call for a person, if they last.
pub fn unresolved(status: &Status) -> impl Iterator<Item = Code> {
    let conflict = status.conditions.iter().find(|found| found.kind == ConditionType::EpochConflict);
    let conflict = conflict.and_then(|found| Code::find(&found.reason)).unwrap_or(Code::EpochConflict);
    let conditions =
        [(ConditionType::EpochConflict, conflict), (ConditionType::DivergentData, Code::DivergentData)];
    let reason = status.reason.as_ref().map(|reason| reason.code).filter(|code| can_stall(*code));
    conditions.into_iter().filter(|(kind, _)| status.holds(*kind)).map(|(_, code)| code).chain(reason)
}

/// Everything in a status that calls for a person, if it lasts. The table of the dashboard shows the same.
pub fn problems(status: &Status) -> Vec<String> {
    let runs = status.hibernated.is_none() && status.arithmetic.voters > 0;
    let lacks = |kind| failed(status, kind).filter(|found| runs && found.reason != Code::NoBackup.name());
    let missing = [
        ("VoterMissing", runs && status.arithmetic.alive < status.arithmetic.voters),
        ("BackupMissing", lacks(ConditionType::BackupReady).is_some()),
        ("StandbyNotReady", lacks(ConditionType::StandbyReady).is_some()),
    ];
    let mut all: Vec<String> = unresolved(status).map(|code| code.name().to_owned()).collect();
    all.extend(status.alarms.iter().cloned());
    all.extend(status.warnings.iter().map(|warning| warning.reason.clone()));
    all.extend(missing.into_iter().filter(|(_, holds)| *holds).map(|(name, _)| name.to_owned()));
    let mut seen = std::collections::BTreeSet::new();
    all.retain(|name| seen.insert(name.clone()));
    all
}

/// Whether a reason can make a federation count as stalled.
pub const fn can_stall(code: Code) -> bool {
    needs_operator(code)
        || is_fault(code)
        || matches!(
            code,
            Code::SpecDrift | Code::SpecMismatch | Code::WaitingForClusters | Code::RestoreRequested
        )
}

/// Whether neither time nor the same spec at further sites ends a refusal.
const fn needs_operator(code: Code) -> bool {
    upgrade::lasts(code)
        || matches!(
            code,
            Code::SingleVoterNotAllowed
                | Code::BallotConflict
                | Code::VoteRefused
                | Code::VolumesWithoutRecord
                | Code::BackupsExist
                | Code::BackupNewer
                | Code::RestoreTooLarge
                | Code::RestoreUsed
                | Code::RestoreOther
                | Code::RestoreOutdated
                | Code::RestoreUnfinished
                | Code::RestoreInterrupted
                | Code::SurvivorLeftOut
                | Code::StillQuorate
                | Code::OldSiteWrites
                | Code::PromotionLapsed
                | Code::Superseded
                | Code::PromotionDropped
                | Code::EpochConflict
                | Code::QuotaTooLarge
                | Code::QuotaTooSmall
                | Code::DatabaseFull
                | Code::LearnerTooOld
                | Code::RestartPausesWrites
                | Code::RootsDiffer
                | Code::AdoptOtherCluster
                | Code::AdoptNameClash
                | Code::AdoptPeerUrl
                | Code::AdoptEndpointMissing
                | Code::AdoptUnfinished
                | Code::NamespaceTerminating
        )
}

/// Whether a wait needs an operator if it lasts.
const fn is_fault(code: Code) -> bool {
    matches!(
        code,
        Code::QuorumLost
            | Code::LostMemberUnconfirmed
            | Code::MemberUnresponsive
            | Code::MemberStalled
            | Code::EtcdExits
            | Code::HostFault
            | Code::DiskFull
            | Code::StateNotWritable
            | Code::PeerDNSUnresolved
            | Code::PeerUnreachable
            | Code::LearnerUnreachable
            | Code::NonTransitivePartition
            | Code::LinkUnreliable
            | Code::ExecutorUnavailable
            | Code::NotAcknowledged
            | Code::EtcdRefused
            | Code::OutcomeUnknown
            | Code::StepTooSlow
            | Code::FenceFailed
            | Code::SiteUntrusted
            | Code::NoPeer
            | Code::NoRecord
            | Code::NameTaken
            | Code::StoreUnreadable
            | Code::SourceUnusable
            | Code::NoRoomToRestore
            | Code::RestoreMissed
            | Code::MembersSurvive
            | Code::BackupMissing
            | Code::NothingSurvives
            | Code::DivergentData
            | Code::AdoptUnreachable
            | Code::AdoptNoLeader
            | Code::AdoptLearner
            | Code::AdoptPeerUnreachable
            | Code::AdoptCertificateMissing
            | Code::AdoptMemberRuns
    )
}

#[cfg(test)]
mod tests;
