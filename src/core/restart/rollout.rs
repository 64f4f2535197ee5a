//! Rule I29: a change of version or settings begins only when the executor's site gives it a place (docs/operate/fleet.md).
//! This file derives from a view how far the change of one etcd is, and [`queue`] decides between the etcds of a site. Pure.

pub mod queue;

use std::collections::BTreeSet;

use smol_str::{SmolStr, format_smolstr};

use super::upgrade::{self, Move};
use super::{Cause, Restart};
use crate::federation::member::EtcdOptions;
use crate::federation::observed::Verdict;
use crate::federation::view::{Desired, MemberView, SiteView, View};
use crate::reason::Code;
use crate::served::common;

/// How far a change is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// It waits for something else than a place at this site.
    Waiting,
    /// This site decides, and only the place is missing.
    Ready,
    /// It has begun, and no voter is alive with all of it.
    Trying,
    /// The same while a voter is not alive.
    Starting,
    /// A voter is alive with all of it.
    Running,
    /// A member has exited with it.
    Rejected,
}

impl Stage {
    /// Whether the change needs no place any more.
    pub const fn has_begun(self) -> bool {
        !matches!(self, Self::Waiting | Self::Ready)
    }
}

/// The change that is due in one etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// What changes, such as `etcd 3.7` or a flag. Two etcds make the same change if they share one of these.
    pub items: BTreeSet<SmolStr>,
    /// How far it is.
    pub stage: Stage,
}

/// Whether a reason is one of this rule.
pub const fn is_hold(code: Code) -> bool {
    matches!(code, Code::RolloutWaits | Code::RolloutHalted)
}

fn differences(own: &EtcdOptions, wanted: &EtcdOptions) -> Vec<SmolStr> {
    let lacks = |one: &EtcdOptions, other: &EtcdOptions| -> Vec<_> {
        other.flags.iter().filter(|flag| !one.flags.contains(flag)).cloned().collect()
    };
    let mut all: Vec<_> = lacks(own, wanted).iter().map(|flag| format_smolstr!("--{flag}")).collect();
    all.extend(lacks(wanted, own).iter().map(|flag| format_smolstr!("no --{flag}")));
    if own.version != wanted.version {
        all.push(format_smolstr!("etcd {}", wanted.version));
    }
    if own.quota_bytes != wanted.quota_bytes {
        all.push(format_smolstr!("a quota of {} bytes", wanted.quota_bytes));
    }
    if (own.heartbeat_ms, own.election_ms) != (wanted.heartbeat_ms, wanted.election_ms) {
        all.push(format_smolstr!("timers of {} and {} ms", wanted.heartbeat_ms, wanted.election_ms));
    }
    all
}

/// Whether the voters differ from each other, so that the change has begun whoever permitted it.
fn is_mixed(view: &View) -> bool {
    let mut all = view.voters().filter_map(|m| m.options.as_ref()).map(common);
    all.next().is_some_and(|first| all.any(|other| other != first)) || view.voters().any(|m| m.downgrading)
}

/// The restarts of the change, as they are without this rule.
fn restarts(view: &View, desired: &Desired) -> Vec<Restart> {
    let mut all = super::queue(view, desired);
    all.retain(|restart| matches!(restart.cause, Cause::Version | Cause::Options));
    all
}

/// Whether the quorum would let a voter have the token.
pub fn can_be_spared(view: &View, desired: &Desired, m: &MemberView) -> bool {
    view.voters().count() == 1 || !m.liveness.alive() || super::has_margin(view, desired, m)
}

fn is_ready(view: &View, desired: &Desired) -> bool {
    let all = restarts(view, desired);
    let next = super::head(&all).and_then(|next| view.member(next.member));
    next.is_some_and(|m| can_be_spared(view, desired, m))
        || upgrade::next(view, desired) == Some(Ok(Move::EnableDowngrade))
}

/// Whether a place would stay unused: nothing has changed yet, and the change waits for an operator or a window.
pub fn gives_place_back(view: &View, desired: &Desired) -> bool {
    let all = restarts(view, desired);
    !all.is_empty() && all.iter().all(Restart::postponed) && !is_mixed(view)
}

/// What other sites have decided; their last word counts also while they are unreachable.
pub fn verdict<'a>(site: &'a SiteView, desired: &Desired) -> Option<&'a Verdict> {
    site.observation.as_ref().filter(|own| own.record.generation == desired.generation)?.rollout.as_deref()
}

/// What is left of a rejected change while an etcd is hibernated. The spec that hibernates it ends the rejection of its
/// member, although nobody has taken the change back.
pub fn still_rejected(before: &Change, served: &EtcdOptions, wanted: &EtcdOptions) -> Option<Change> {
    let items: BTreeSet<_> =
        differences(served, wanted).into_iter().filter(|item| before.items.contains(item)).collect();
    (before.stage == Stage::Rejected && !items.is_empty()).then_some(Change { items, stage: Stage::Rejected })
}

/// The change of an etcd without a quorum, whose view may lack the voters. `own` has the options of the local etcds that
/// are started. Without any, only an agent that has seen the change `before` knows that it has not begun.
pub fn without_quorum(
    (served, wanted): (&EtcdOptions, &EtcdOptions),
    own: &[&EtcdOptions],
    before: Option<&Change>,
    is_rejected: bool,
) -> Option<Change> {
    let items: BTreeSet<_> = differences(served, wanted).into_iter().collect();
    let is_untouched =
        (before.is_some() || !own.is_empty()) && own.iter().all(|own| differences(own, served).is_empty());
    let stage = match (is_rejected, is_untouched) {
        (true, _) => Stage::Rejected,
        (false, true) => Stage::Waiting,
        (false, false) => Stage::Starting,
    };
    (!items.is_empty()).then_some(Change { items, stage })
}

/// The change that is due. `desired` holds nothing back, and `has_place` says whether this site has admitted it.
pub fn due(view: &View, desired: &Desired, has_place: bool) -> Option<Change> {
    let own = || view.voters().filter_map(|m| Some((m, m.options.as_ref()?)));
    let items: BTreeSet<_> = own().flat_map(|(_, own)| differences(own, &desired.options)).collect();
    if items.is_empty() {
        return None;
    }
    let mut reports = view.sites.iter().filter_map(|site| site.observation.as_ref());
    let mut others = view.sites.iter().filter(|site| site.name != view.me);
    let admits = |site| verdict(site, desired) == Some(&Verdict::Admitted(desired.generation));
    let stage = if reports.any(|site| site.rejected.is_some() && site.record.generation == desired.generation)
    {
        Stage::Rejected
    } else if own().any(|(m, own)| m.liveness.alive() && differences(own, &desired.options).is_empty()) {
        Stage::Running
    } else if has_place || is_mixed(view) || others.any(admits) {
        if view.voters().all(|m| m.liveness.alive()) { Stage::Trying } else { Stage::Starting }
    } else if view.own_leads && is_ready(view, desired) {
        Stage::Ready
    } else {
        Stage::Waiting
    };
    Some(Change { items, stage })
}

#[cfg(test)]
mod tests;
