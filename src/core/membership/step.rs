//! Complete steps: they leave the executor no choices.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::federation::change::Change;
use crate::id::{Digest, Generation, MemberId};
use crate::intent::{IntentKind, Operation};
use crate::membership::quorum::Arithmetic;
use crate::reason::Reason;
use crate::timing::Timing;

/// What a step does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepKind {
    /// Moves raft leadership; no membership change and no intent, but fenced all the same.
    MoveLeader {
        /// The next leader.
        to: MemberId,
    },
    /// Makes a spec effective.
    ActivateSpec {
        /// Previous + 1.
        generation: Generation,
        /// Its digest.
        digest: Digest,
        /// The timers that become effective with it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        timing: Option<Timing>,
    },
    /// Takes a backup, because the next step needs a fresh one (rule I17).
    Snapshot,
    /// Changes etcd's member list.
    #[serde(untagged)]
    Change(Change),
}

impl StepKind {
    /// The kind's name, a metric label.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Change(Change::Remove { learner: true, .. }) => "RemoveLearner",
            Self::Change(Change::Remove { learner: false, .. }) => "RemoveVoter",
            Self::Change(change) => change.name(),
            Self::MoveLeader { .. } => "MoveLeader",
            Self::ActivateSpec { .. } => "ActivateSpec",
            Self::Snapshot => "Snapshot",
        }
    }

    /// The first word of the step in its text form.
    pub const fn verb(&self) -> &'static str {
        match self {
            Self::Change(change) => change.name(),
            Self::MoveLeader { .. } | Self::ActivateSpec { .. } | Self::Snapshot => self.name(),
        }
    }

    /// Changes etcd's member list (rules I1–I4, I8, I13 and others hold for these only).
    pub const fn changes_membership(&self) -> bool {
        matches!(self, Self::Change(_))
    }

    /// The listed member that it concerns.
    pub const fn target(&self) -> Option<MemberId> {
        match self {
            Self::Change(change) => change.target(),
            Self::MoveLeader { to } => Some(*to),
            Self::ActivateSpec { .. } | Self::Snapshot => None,
        }
    }

    /// The intent that carries it; none for steps without one.
    pub fn intent(&self) -> Option<IntentKind> {
        Some(match self.clone() {
            Self::Change(change) => IntentKind::Change(change),
            Self::ActivateSpec { generation, digest, timing } => {
                IntentKind::ActivateSpec { generation, digest, timing }
            }
            Self::MoveLeader { .. } | Self::Snapshot => return None,
        })
    }

    /// The step that repeats a pending intent; none for intents without an RPC.
    pub fn again(intent: &IntentKind) -> Option<Self> {
        match intent {
            IntentKind::Change(change) => Some(Self::Change(change.clone())),
            IntentKind::Void { .. } | IntentKind::ActivateSpec { .. } => None,
        }
    }
}

impl fmt::Display for StepKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MoveLeader { to } => write!(f, "MoveLeader {to}"),
            Self::Snapshot => f.write_str("Snapshot"),
            Self::Change(_) | Self::ActivateSpec { .. } => {
                self.intent().map_or(Ok(()), |intent| intent.fmt(f))
            }
        }
    }
}

/// A step with its reasons: which operation it belongs to, and the arithmetic before and after.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// What it does.
    pub kind: StepKind,
    /// The operation that it belongs to (docs/internals/rules.md).
    pub operation: Operation,
    /// Now.
    pub before: Arithmetic,
    /// When it is done.
    pub after: Arithmetic,
    /// It rests on the exception in the CR.
    #[serde(default)]
    pub overridden: bool,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} [{} -> {}] ({})", self.kind, self.before, self.after, self.operation)
    }
}

/// The decision of the planner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// Take this step.
    Step(Box<Step>),
    /// A change is desired, but not possible yet.
    Wait(Reason),
    /// The desired change would break a rule, and waiting alone will not help.
    Refuse(Reason),
    /// Up to date: the members match the spec.
    Done,
}

impl Decision {
    /// The reason of a wait or refusal.
    pub const fn reason(&self) -> Option<&Reason> {
        match self {
            Self::Wait(reason) | Self::Refuse(reason) => Some(reason),
            Self::Step(_) | Self::Done => None,
        }
    }

    /// The step.
    pub fn step(&self) -> Option<&Step> {
        match self {
            Self::Step(step) => Some(step),
            Self::Wait(_) | Self::Refuse(_) | Self::Done => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::plan;
    use crate::membership::scenario::Story;

    #[test]
    fn steps_are_described_in_words() {
        let story =
            Story::read("wish east west\nmember 1 east leader\nmember 2 west\nmember 3 north learner");
        let decision = plan::next(&story.view(), &story.desired());
        let step = decision.step().unwrap();
        let text = "Remove learner 3 [2/2 alive, quorum 2, margin 0 -> 2/2 alive, quorum 2, margin 0] (DropLearner/3)";
        assert_eq!(step.to_string(), text);
        assert_eq!((step.kind.name(), step.kind.verb()), ("RemoveLearner", "Remove"));
        assert_eq!((StepKind::Snapshot.name(), StepKind::Snapshot.verb()), ("Snapshot", "Snapshot"));
        assert_eq!(Decision::Done.step(), None);
    }
}
