//! Intents: the numbered steps that agents acknowledge durably before they are sent (docs/internals/agreement.md).

#[cfg(test)]
pub(crate) mod crossings;
pub mod record;
pub mod resolve;
pub mod retirement;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::federation::change::Change::{self, AddLearner, Promote, Remove, UpdateUrl};
use crate::federation::observed::ListedMember;
use crate::federation::spec::{Override, Spec};
use crate::id::{Digest, Epoch, FederationKey, Generation, MemberId, OpId, Seq, SiteName, Term, Uid};
use crate::timing::Timing;

/// What an intent does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IntentKind {
    /// Closes a pending intent that was never sent.
    Void {
        /// The operation that it closes.
        closes: OpId,
    },
    /// Makes a spec effective; no RPC.
    ActivateSpec {
        /// Previous + 1.
        generation: Generation,
        /// Digest of the spec.
        digest: Digest,
        /// The timers that become effective with it; the spec itself may be the one that is effective already.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        timing: Option<Timing>,
    },
    /// Changes etcd's member list.
    #[serde(untagged)]
    Change(Change),
}

impl IntentKind {
    /// The kind's name, a metric label.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Change(change) => change.name(),
            Self::Void { .. } => "Void",
            Self::ActivateSpec { .. } => "ActivateSpec",
        }
    }

    /// Changes etcd's member list.
    pub const fn changes_membership(&self) -> bool {
        matches!(self, Self::Change(_))
    }

    /// The member that it concerns, if that is listed already.
    pub const fn target(&self) -> Option<MemberId> {
        match self {
            Self::Change(change) => change.target(),
            Self::Void { .. } | Self::ActivateSpec { .. } => None,
        }
    }
}

impl fmt::Display for IntentKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Change(change) => change.fmt(f),
            Self::Void { closes } => write!(f, "Void {closes}"),
            Self::ActivateSpec { generation, digest, timing } => {
                write!(f, "ActivateSpec generation {generation} {}", digest.short())?;
                match timing {
                    Some(timing) => write!(f, " ({timing})"),
                    None => Ok(()),
                }
            }
        }
    }
}

/// The operation that a step belongs to (docs/internals/rules.md).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationKind {
    /// More voters.
    ScaleUp,
    /// A live voter is replaced by a new one.
    ReplaceLive,
    /// A dead voter is replaced.
    ReplaceDead,
    /// Fewer voters.
    ScaleDown,
    /// A learner without progress, or without a desired slot, is removed.
    DropLearner,
    /// The new voter is removed again to leave an even state.
    RollBack,
    /// A spec becomes effective.
    Activate,
    /// A peer URL changes.
    ChangeUrl,
    /// Leadership moves to the voter that is nearest to a majority.
    PlaceLeader,
    /// A backup is taken because a step needs one.
    Backup,
    /// A voter is restarted with other settings.
    Restart,
}

impl OperationKind {
    /// It removes what was added, including a learner that became a voter after its removal was agreed on.
    pub const fn takes_back(self) -> bool {
        matches!(self, Self::RollBack | Self::DropLearner)
    }
}

/// The operation, so that the next executor knows which voter is the new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// Its kind.
    pub kind: OperationKind,
    /// The member that is removed, replaced or changed.
    pub source: Option<MemberId>,
    /// The member that is added or becomes leader.
    pub new: Option<MemberId>,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.kind)?;
        match self.source.or(self.new) {
            Some(member) => write!(f, "/{member}"),
            None => Ok(()),
        }
    }
}

/// A completed membership change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastChange {
    /// What it was.
    pub kind: IntentKind,
    /// The operation that it belongs to.
    pub operation: Operation,
}

impl LastChange {
    /// Whether it added or promoted this member.
    pub fn added_or_promoted(&self, listed: &ListedMember) -> bool {
        match &self.kind {
            IntentKind::Change(AddLearner { peer_url, .. }) => *peer_url == listed.peer_url,
            IntentKind::Change(Promote { member }) => *member == listed.id,
            IntentKind::Change(Remove { .. } | UpdateUrl { .. })
            | IntentKind::Void { .. }
            | IntentKind::ActivateSpec { .. } => false,
        }
    }
}

/// A numbered step that agents acknowledge durably before it is sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    /// The federation.
    pub uid: Uid,
    /// The epoch.
    pub epoch: Epoch,
    /// The number; highest seen + 1.
    pub seq: Seq,
    /// Stays the same when the same operation is proposed again.
    pub op: OpId,
    /// What it does.
    pub kind: IntentKind,
    /// Fence: digest of the member list before the step.
    pub list: Digest,
    /// Fence: raft term.
    pub term: Term,
    /// Every site that ever proposed this op.
    pub executors: Vec<SiteName>,
    /// The operation that it belongs to.
    pub operation: Operation,
    /// Numbers of pending intents that this one closes or continues.
    pub closes: Vec<Seq>,
    /// Operations that this one closes or continues.
    pub closes_ops: Vec<OpId>,
    /// The operator's exception that it rests on.
    pub exception: Option<Override>,
    /// Ids of members that only an operator declared lost; acknowledged only where the local CR declares the same.
    pub lost_members: Vec<MemberId>,
    /// The spec; only with `ActivateSpec`.
    pub spec: Option<Arc<Spec>>,
    /// With a `Void`: the intents that it closes. If an executor turns out to have sent one after all, it is taken up
    /// again from here, even if no record holds it any more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub closed: Vec<Arc<Self>>,
}

impl Intent {
    /// A step that closes nothing and needs no declaration. It has no fence yet: that needs a `list` and a `term`.
    pub const fn new(
        (uid, epoch): (Uid, Epoch),
        (seq, op): (Seq, OpId),
        kind: IntentKind,
        operation: Operation,
        executors: Vec<SiteName>,
    ) -> Self {
        Self {
            uid,
            epoch,
            seq,
            op,
            kind,
            list: Digest([0; 32]),
            term: Term(0),
            executors,
            operation,
            closes: Vec::new(),
            closes_ops: Vec::new(),
            exception: None,
            lost_members: Vec::new(),
            spec: None,
            closed: Vec::new(),
        }
    }

    /// Whether another copy has the same step. It never changes, but a learner may be a voter when it is removed.
    pub fn same_step(&self, other: &Self) -> bool {
        let same = match (&self.kind, &other.kind) {
            (IntentKind::Change(Remove { member, .. }), IntentKind::Change(Remove { member: other, .. })) => {
                member == other
            }
            (one, other) => one == other,
        };
        same && self.op == other.op && self.operation == other.operation
    }

    /// Whether a spec is to become effective with it.
    pub const fn activates(&self) -> bool {
        matches!(self.kind, IntentKind::ActivateSpec { .. })
    }

    /// The spec that becomes effective, if it matches the digest: other agents may have seen only the digest.
    pub fn activated(&self, federation: &FederationKey) -> Option<&Arc<Spec>> {
        let IntentKind::ActivateSpec { digest, .. } = &self.kind else { return None };
        self.spec.as_ref().filter(|spec| spec.digest(federation) == *digest)
    }

    /// The newer of two copies of one op, with the executors of both: two sites may have repeated it at the same time,
    /// under the same number. It also closes what either closes: a step that one copy leaves out is not forgotten.
    pub fn merged(one: &Arc<Self>, other: &Arc<Self>) -> Arc<Self> {
        let (newer, older) = if one.seq < other.seq { (other, one) } else { (one, other) };
        let mut merged = Arc::clone(newer);
        for site in older.executors.iter().filter(|site| !newer.executors.contains(site)) {
            Arc::make_mut(&mut merged).executors.push(site.clone());
        }
        for body in older.closed.iter().filter(|body| !newer.closed.iter().any(|known| known.same_step(body)))
        {
            Arc::make_mut(&mut merged).closed.push(Arc::clone(body));
        }
        merged
    }

    /// A site that may have sent `held`, and that this proposal, which repeats or closes it, does not list as an
    /// executor. A `Void` is never sent.
    pub fn forgets<'a>(&self, held: &'a Self) -> Option<&'a SiteName> {
        if matches!(held.kind, IntentKind::Void { .. }) {
            return None;
        }
        let body = || self.closed.iter().find(|closed| closed.op == held.op).map(AsRef::as_ref);
        let known = if self.op == held.op { self } else { body()? };
        held.executors.iter().find(|site| !known.executors.contains(site))
    }
}

/// The state of an intent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum IntentState {
    /// Acknowledged, outcome unknown.
    Open,
    /// It was applied.
    Applied,
    /// It was not applied and never will be.
    Void,
}

/// The intent that a record holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldIntent {
    /// The intent.
    pub intent: Arc<Intent>,
    /// Its state.
    pub state: IntentState,
    /// This agent sent, or may have sent, its RPC.
    pub sent_by_me: bool,
    /// Pending intents that this agent acknowledged before, and that this one closes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub before: Vec<Arc<Intent>>,
    /// Those of all these that the agent only may have acknowledged: it lost its record and rebuilt it from others. It
    /// is no witness for them, nor against them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub perhaps: Vec<OpId>,
}

impl HeldIntent {
    /// An intent that closes no other.
    pub const fn new(intent: Arc<Intent>, state: IntentState, sent_by_me: bool) -> Self {
        Self { intent, state, sent_by_me, before: Vec::new(), perhaps: Vec::new() }
    }

    /// Every pending intent that the agent acknowledged, or may have acknowledged.
    pub fn unended(&self) -> impl Iterator<Item = &Arc<Intent>> {
        std::iter::once(&self.intent).chain(&self.before).filter(|_| self.open())
    }

    /// Whether the outcome is not known.
    pub const fn open(&self) -> bool {
        matches!(self.state, IntentState::Open)
    }

    /// Whether `sent_by_me` covers an op: the held one, and those that it closes, see `Record::propose`.
    pub fn covers(&self, op: OpId) -> bool {
        self.intent.op == op || self.intent.closes_ops.contains(&op)
    }

    /// Whether this agent acknowledged exactly this step, and it is still pending.
    pub fn acknowledged(&self, intent: &Intent) -> bool {
        self.unended().any(|own| own.same_step(intent) && !self.perhaps.contains(&own.op))
    }
}

/// How an intent ended; persisted by every agent that receives it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resolution {
    /// The federation.
    pub uid: Uid,
    /// The epoch.
    pub epoch: Epoch,
    /// Number of the intent.
    pub seq: Seq,
    /// Its operation.
    pub op: OpId,
    /// `Applied` or `Void`.
    pub state: IntentState,
    /// Operations of lower numbers that ended with it, void.
    pub closed: Vec<OpId>,
    /// The intent itself, for agents that missed the proposal: its effect on the record must not be missed.
    pub intent: Arc<Intent>,
}
