//! A change of etcd's member list: what a step does, and what its intent carries.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::id::{IncarnationId, MemberId, PeerUrl, Slot};

/// One call that changes etcd's member list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Adds a learner for a slot. Members are never added as voters.
    AddLearner {
        /// The slot.
        slot: Slot,
        /// The peer URL.
        peer_url: PeerUrl,
        /// The incarnation that will use the id.
        incarnation: IncarnationId,
    },
    /// Makes a learner a voter.
    Promote {
        /// The learner.
        member: MemberId,
    },
    /// Removes a member.
    Remove {
        /// The member.
        member: MemberId,
        /// It was a learner when the intent was made.
        learner: bool,
    },
    /// Changes a voter's peer URL.
    UpdateUrl {
        /// The voter.
        member: MemberId,
        /// The new URL.
        peer_url: PeerUrl,
    },
}

impl Change {
    /// The name of its kind.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::AddLearner { .. } => "AddLearner",
            Self::Promote { .. } => "Promote",
            Self::Remove { .. } => "Remove",
            Self::UpdateUrl { .. } => "UpdateUrl",
        }
    }

    /// The member that it concerns, if that is listed already.
    pub const fn target(&self) -> Option<MemberId> {
        match self {
            Self::Promote { member } | Self::Remove { member, .. } | Self::UpdateUrl { member, .. } => {
                Some(*member)
            }
            Self::AddLearner { .. } => None,
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // In a plan for users the URL of a site that has not offered its slot yet is unknown.
            Self::AddLearner { slot, peer_url, .. } if peer_url.0.is_empty() => {
                write!(f, "AddLearner {slot}")
            }
            Self::AddLearner { slot, peer_url, .. } => write!(f, "AddLearner {slot} {peer_url}"),
            Self::Promote { member } => write!(f, "Promote {member}"),
            Self::Remove { member, learner: true } => write!(f, "Remove learner {member}"),
            Self::Remove { member, learner: false } => write!(f, "Remove {member}"),
            Self::UpdateUrl { member, peer_url } => write!(f, "UpdateUrl {member} {peer_url}"),
        }
    }
}
