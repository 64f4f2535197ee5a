//! The queue of planned restarts: which voters are due, why, and in which order (docs/internals/rules.md). Planner,
//! controller, status and plan all read it. The token of [`token`] guards each restart.

mod handover;
pub mod rollout;
pub mod space;
pub mod spare;
pub mod stuck;
pub mod token;
pub mod upgrade;
pub mod window;

use crate::federation::view::{Desired, MemberView, View};
use crate::id::MemberId;
use crate::intent::{Operation, OperationKind};
use crate::membership::alarm;
use crate::membership::quorum::arithmetic;
use crate::reason::{Code, Reason, Rule};
use crate::served;
use upgrade::Move;

/// Why a voter is restarted, in the order of priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// A [`SiteCause`].
    Site,
    /// The spec names another version of etcd. A patch brings the other options with it.
    Version,
    /// The spec has other timers, flags or another quota.
    Options,
    /// Its database has many free pages.
    Defragmentation,
}

/// What only the site of a voter knows about its restart, in the order of priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SiteCause {
    /// Its host wants to evict it, or to replace its pod.
    Eviction {
        /// It waits for no maintenance window.
        urgent: bool,
    },
    /// It has to read its CA roots again.
    Roots {
        /// It waits for no maintenance window.
        urgent: bool,
    },
    /// It listens for peers on other ports than it should.
    PeerPorts,
}

/// The pods of a federation become outdated one after the other.
const GATHER_MS: u64 = 5_000;

/// Whether a pod that has been outdated for so long enters the queue. If the leader's came first, it would not be last.
pub const fn joins_queue(leads: bool, outdated_ms: u64) -> bool {
    !leads || outdated_ms >= GATHER_MS
}

/// One entry of the queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restart {
    /// The voter.
    pub member: MemberId,
    /// Why.
    pub cause: Cause,
    /// It waits neither for a maintenance window nor for the soak time of an upgrade.
    pub urgent: bool,
    /// What it waits for, besides the entries before it and the token.
    pub blocked_by: Option<Reason>,
}

impl Restart {
    /// Whether it waits for an operator or a window, so that the entries after it go first.
    pub fn postponed(&self) -> bool {
        self.blocked_by.as_ref().is_some_and(|reason| {
            upgrade::lasts(reason.code)
                || matches!(
                    reason.code,
                    Code::UpdatePaused
                        | Code::OutsideWindow
                        | Code::RolloutWaits
                        | Code::Hibernating
                        | Code::AlarmActive
                        | Code::MixedVersions
                        | Code::AdoptUnfinished
                        | Code::NoRoomToDefragment
                        | Code::QuotaTooLarge
                        | Code::QuotaTooSmall
                )
        })
    }
}

/// Sorts voters so that the leader is the last one (rule I10).
pub(crate) fn leader_last<'a>(
    view: &View,
    voters: impl Iterator<Item = &'a MemberView>,
) -> Vec<&'a MemberView> {
    let (leader, followers): (Vec<_>, Vec<_>) = voters.partition(|m| view.leader == Some(m.id));
    [followers, leader].concat()
}

/// All restarts that are due, in the order in which they happen.
pub fn queue(view: &View, desired: &Desired) -> Vec<Restart> {
    let versions = versions(view, desired);
    let mut all = Vec::new();
    for m in leader_last(view, view.voters()) {
        let version = versions.iter().find(|restart| restart.member == m.id);
        let shared = version.is_some_and(|restart| !restart.postponed()) && upgrade::is_patch(m, desired);
        all.extend(for_site(view, m));
        all.extend(version.cloned());
        all.extend(for_options(view, desired, m).filter(|_| !shared));
    }
    all.extend(defragmentations(view, desired));
    for restart in all.iter_mut().filter(|restart| restart.blocked_by.is_none()) {
        restart.blocked_by = view.member(restart.member).and_then(|m| behind_alarm(view, desired, m));
    }
    // A voter that is not alive is interrupted at no cost, and may need just that restart.
    let alive = |restart: &Restart| view.member(restart.member).is_some_and(|m| m.liveness.alive());
    all.sort_by_key(|r| (r.postponed(), view.leader == Some(r.member), !r.urgent, r.cause, alive(r)));
    all
}

/// The entry of a queue whose turn it is.
pub fn head(queue: &[Restart]) -> Option<&Restart> {
    // Another restart would start the soak time again.
    let soaks = queue.iter().position(|r| r.blocked_by.as_ref().is_some_and(|why| why.code == Code::Soaking));
    let free = |(at, r): &(usize, &Restart)| {
        r.blocked_by.is_none() && (r.urgent || soaks.is_none_or(|soak| *at < soak))
    };
    queue.iter().enumerate().find(free).map(|(_, restart)| restart)
}

/// The restart whose turn it is.
pub fn next(view: &View, desired: &Desired) -> Option<Restart> {
    head(&queue(view, desired)).cloned()
}

/// Whether a voter may be restarted although the others are no quorum without it: the operator has overridden rule I3
/// for it, or it gains space while NOSPACE refuses all writes anyway.
pub fn may_pause_writes(view: &View, desired: &Desired, m: &MemberView) -> bool {
    // A voter that is starting is about to give the quorum its margin back.
    is_worth_a_pause(view, desired, m)
        && !view.voters().any(|other| other.id != m.id && token::starts(view, other))
}

fn is_worth_a_pause(view: &View, desired: &Desired, m: &MemberView) -> bool {
    let overridden =
        desired.exception.as_ref().is_some_and(|e| e.rule == Rule::I3 && e.operation == operation(m.id));
    let larger = m.options.as_ref().is_some_and(|own| own.quota_bytes < desired.options.quota_bytes);
    overridden || (space::is_full(view) && (space::requested(view, m) || larger))
}

/// Under NOSPACE no voter joins, so a restart that needs the margin has to let those pass that gain space.
fn behind_alarm(view: &View, desired: &Desired, m: &MemberView) -> Option<Reason> {
    let needs_margin = m.liveness.alive() && view.voters().count() > 1 && !is_worth_a_pause(view, desired, m);
    let raised = space::alarms(view).next().filter(|_| needs_margin && arithmetic(view).margin() <= 0)?;
    Some(alarm::reason(view, *raised))
}

/// Whether the quorum permits the restart of a voter.
pub fn has_margin(view: &View, desired: &Desired, m: &MemberView) -> bool {
    arithmetic(view).margin() > 0 || may_pause_writes(view, desired, m)
}

/// The name of a voter's restart in `spec.override`.
pub fn operation(member: MemberId) -> String {
    Operation { kind: OperationKind::Restart, source: Some(member), new: None }.to_string()
}

/// Only a running etcd is restarted.
fn answers(view: &View, m: &MemberView) -> Result<(), Reason> {
    if m.version.is_some() { Ok(()) } else { token::sound(view, m) }
}

fn for_site(view: &View, m: &MemberView) -> Option<Restart> {
    m.restart.then(|| Restart {
        member: m.id,
        cause: Cause::Site,
        urgent: true,
        blocked_by: answers(view, m).err(),
    })
}

fn versions(view: &View, desired: &Desired) -> Vec<Restart> {
    let blocked_by = match upgrade::next(view, desired) {
        None => return Vec::new(),
        Some(Ok(Move::Restart(_))) => None,
        Some(Ok(Move::EnableDowngrade | Move::CancelDowngrade)) => {
            Some(Reason::new(Code::StorageVersionPending).site(&view.me))
        }
        Some(Err(reason)) => Some(reason),
    };
    let entry = |m: &MemberView| Restart {
        member: m.id,
        cause: Cause::Version,
        urgent: false,
        blocked_by: blocked_by.clone(),
    };
    upgrade::behind(view, desired).into_iter().map(entry).collect()
}

fn for_options(view: &View, desired: &Desired, m: &MemberView) -> Option<Restart> {
    m.options.as_ref().filter(|own| desired.options.beside(own) != **own)?;
    let gate = || {
        served::accepted(view)?;
        if token::due(view, &desired.options, m.id).is_none() {
            space::quota(view, desired.options.quota_bytes)?;
            // Its timers change again once the others have changed theirs.
            return Err(Reason::new(Code::RestartPending).member(m.id).maybe_site(m.site()));
        }
        window::open(view, desired)?;
        desired.maintenance.held.clone().filter(|held| rollout::is_hold(held.code)).map_or(Ok(()), Err)?;
        answers(view, m)
    };
    Some(Restart { member: m.id, cause: Cause::Options, urgent: false, blocked_by: gate().err() })
}

fn defragmentations<'a>(view: &'a View, desired: &'a Desired) -> impl Iterator<Item = Restart> {
    space::due(view, desired).into_iter().map(|m| Restart {
        member: m.id,
        cause: Cause::Defragmentation,
        urgent: space::requested(view, m),
        blocked_by: space::gate(view, desired, m).err(),
    })
}

#[cfg(test)]
mod tests;
