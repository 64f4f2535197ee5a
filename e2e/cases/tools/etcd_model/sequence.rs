//! Random sequences of operations. They depend on the model's state, so that every kind of refusal can occur.

use std::fmt;

use quorate_sim::rng::Rng;

/// The target of an operation. It is selected when the operation is carried out, in the same way on both sides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Selector {
    Unknown,
    Leader,
    Follower,
    Learner,
    Down,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Op {
    /// Many writes: a member that misses them lags by more than a tenth.
    Write,
    AddLearner,
    AddDuplicate,
    AddVoter,
    /// Starts the member that was added and never ran.
    StartNew,
    Promote(Selector),
    Remove(Selector),
    MoveLeader(Selector),
    /// Asks a follower to move the leadership.
    MoveByFollower,
    /// Sets a URL that no other member has.
    UpdateOwn(Selector),
    /// Sets the URL of another member.
    UpdateDuplicate(Selector),
    Kill(Selector),
    Restart,
    /// Waits longer than etcd's `HealthInterval`.
    Stable,
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// The state on which the next operation depends.
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "each is one independent fact")]
pub(crate) struct Situation {
    pub(crate) learner: bool,
    pub(crate) unstarted: bool,
    pub(crate) down: usize,
    pub(crate) voters: usize,
    pub(crate) quorum: bool,
    /// No member was restarted recently, so etcd's five-second rule refuses no membership call.
    pub(crate) stable: bool,
}

pub(crate) fn next(rng: &mut Rng, s: Situation) -> Op {
    use Selector::{Down, Follower, Leader, Learner, Unknown};
    if !s.quorum {
        let choices = [Op::Restart, Op::Restart, Op::Restart, Op::Write, Op::AddLearner, Op::Remove(Down)];
        return *rng.pick(&choices).unwrap_or(&Op::Restart);
    }
    if !s.stable && rng.chance(60) {
        return Op::Stable;
    }
    let mut choices = vec![
        Op::AddLearner,
        Op::AddLearner,
        Op::AddDuplicate,
        Op::Promote(Unknown),
        Op::Promote(Follower),
        Op::Promote(Leader),
        Op::Remove(Unknown),
        Op::MoveLeader(Unknown),
        Op::MoveLeader(Follower),
        Op::MoveByFollower,
        Op::UpdateOwn(Unknown),
        Op::UpdateOwn(Follower),
        Op::UpdateDuplicate(Follower),
        Op::Write,
        Op::Kill(Follower),
        Op::Kill(Leader),
    ];
    if s.voters > 3 {
        choices.extend([Op::Remove(Follower), Op::Remove(Follower), Op::Remove(Leader)]);
    } else {
        choices.push(Op::Remove(Follower));
    }
    if s.learner {
        choices.extend([Op::Promote(Learner), Op::Promote(Learner), Op::MoveLeader(Learner), Op::AddLearner]);
        choices.extend([Op::Remove(Learner), Op::UpdateOwn(Learner)]);
        if !s.unstarted {
            choices.push(Op::Kill(Learner));
        }
    } else if s.voters < 4 {
        choices.push(Op::AddVoter);
    }
    if s.unstarted {
        choices.extend([Op::StartNew; 4]);
    }
    if s.down > 0 {
        choices.extend([
            Op::Restart,
            Op::Restart,
            Op::Remove(Down),
            Op::Remove(Follower),
            Op::MoveLeader(Down),
        ]);
        choices.extend([Op::Promote(Down), Op::Promote(Down), Op::AddLearner]);
    }
    *rng.pick(&choices).unwrap_or(&Op::Stable)
}
