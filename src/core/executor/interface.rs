//! The interface of the state machine: one answer of the matching kind follows each effect.

use std::sync::Arc;

use crate::federation::observed::{AgedObservation, MemberList, RecordSummary};
use crate::federation::spec::Spec;
use crate::federation::view::{Desired, View};
use crate::id::{Epoch, MemberId, OpId, PeerUrl, Seq, SiteName, Term, Uid};
use crate::intent::{Intent, IntentKind, Operation, Resolution};
use crate::membership::check;
use crate::membership::step::{Decision, StepKind};
use crate::reason::Reason;

/// Maximum time between the fence and the call: after a longer pause the term may have changed.
pub const FENCE_MS: u64 = 1_000;

/// Maximum time between the observation on which a step was judged and its fence. The fence reads term and list again,
/// but not which members are alive: a process that was paused in between would act on outdated observations. Proposal
/// and fence take up to seven round trips, which fit at [`crate::timing::MAX_VOTER_RTT_MS`].
pub const OBSERVATION_MAX_AGE_MS: u64 = 3_000;

/// A membership call of etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Call {
    /// MemberAdd with `isLearner = true`; there is no call that adds a voter.
    AddLearner(PeerUrl),
    /// MemberPromote.
    Promote(MemberId),
    /// MemberRemove.
    Remove(MemberId),
    /// MemberUpdate.
    Update(MemberId, PeerUrl),
    /// MoveLeader.
    MoveLeader(MemberId),
}

/// How a call ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallResult {
    /// etcd reported success.
    Done,
    /// etcd refused before it proposed anything: definite, whatever the code (docs/internals/etcd.md).
    Refused(String),
    /// Timeout, cancellation or transport error: the outcome is unknown.
    Unknown,
    /// It was too late after the fence; nothing was sent.
    NotSent,
}

/// The proof of leadership: Status and a linearizable member list of the local member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Role {
    /// `Status.leader` is the local member.
    pub leads: bool,
    /// The header's term.
    pub term: Term,
    /// The list.
    pub list: MemberList,
    /// Local clock when the read was complete, ms.
    pub at_ms: u64,
}

/// What to do next. Exactly one [`Answer`] of the matching kind follows each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Read Status and the linearizable list from the local member. Answer: `Role`.
    ProveRole,
    /// Ask these agents for their records (the local one is read directly). Answer: `Records`.
    Collect(Vec<SiteName>),
    /// Build a fresh view. Answer: `Observed`.
    Observe,
    /// Ask these agents to acknowledge; the local agent persists first. Answer: `Acks`.
    Propose(Arc<Intent>, Vec<SiteName>),
    /// Persist `sent_by_me` in the local record. Answer: `Marked`.
    MarkSent(Seq, bool),
    /// Send to the local member, with this deadline (ms), unless the clock is past `not_after_ms`. Answer: `Sent`.
    Send {
        /// The call.
        call: Call,
        /// Client deadline, ms.
        deadline_ms: u64,
        /// Local clock after which nothing may be sent, ms.
        not_after_ms: u64,
    },
    /// Wait so many milliseconds. Answer: `Waited`.
    Wait(u64),
    /// Send the resolution of an intent to all agents; the local agent persists first. Answer: `ResolutionSent`.
    SendResolution(Arc<Resolution>, Vec<SiteName>),
    /// The end of this run.
    Finish(Outcome),
}

/// The result of an effect.
#[derive(Debug, Clone)]
pub enum Answer {
    /// Starts a run.
    Start,
    /// Of `ProveRole`; none if the read failed.
    Role(Option<Role>),
    /// Of `Collect`; none for an agent that did not answer.
    Records(Vec<(SiteName, Option<RecordSummary>)>),
    /// Of `Observed`.
    Observed(Box<Observed>),
    /// Of `Propose`: the acknowledgement carries the agent's `sent_by_me`.
    Acks(Vec<(SiteName, Result<bool, Reason>)>),
    /// Of `MarkSent`: whether it was persisted.
    Marked(bool),
    /// Of `Send`.
    Sent(CallResult),
    /// Of `Wait`.
    Waited,
    /// Of `SendResolution`.
    ResolutionSent,
}

/// Fresh observations of everything that a decision needs.
#[derive(Debug, Clone)]
pub struct Observed {
    /// The view.
    pub view: View,
    /// The desired state.
    pub desired: Desired,
    /// The raw observations for the independent check.
    pub raw: Vec<(SiteName, AgedObservation)>,
    /// The spec that waits for its activation.
    pub spec: Option<Arc<Spec>>,
    /// A fresh operation id.
    pub fresh: OpId,
    /// Local clock from which the view counts the ages of its observations, ms.
    pub at_ms: u64,
}

/// How a run ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// A step was applied.
    Applied(IntentKind, Operation),
    /// Leadership was moved.
    Moved(MemberId),
    /// Nothing was executed: the decision contains the reason.
    Decided(Decision),
    /// A step was given up, and its resolution was sent to all agents; it will be planned again.
    Voided(IntentKind, Reason),
    /// A step is still pending.
    Interrupted(Reason),
    /// The independent check rejected the planned step: a bug. Nothing was done.
    Rejected(Box<StepKind>, check::Violation),
}

/// What the executor must know of its federation.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The local site.
    pub me: SiteName,
    /// The federation.
    pub uid: Uid,
    /// The epoch.
    pub epoch: Epoch,
    /// Deadline of one call and the "full request timeout" of the rules, ms (rule I14).
    pub deadline_ms: u64,
}
