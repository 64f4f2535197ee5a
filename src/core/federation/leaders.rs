//! The changes of the raft leader that one agent has seen, and their reasons (rules I13 and I27).

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::federation::member::Process;
use crate::federation::observed::SiteObservation;
use crate::id::{MemberId, Term};

/// Window of rule I13 for unplanned leader changes.
const UNPLANNED_MS: u64 = 5 * 60 * 1000;
/// Window of rule I27, in which each move doubles the wait for the next one.
const MOVES_MS: u64 = 60 * 60 * 1000;
/// The cause of a leader change may become known only afterwards: a lost site is noticed later than its leader, whose
/// followers wait for an election timeout, and one that returns immediately has to start its etcd first.
const EXPLAINED_MS: u64 = 10_000;
/// So many changes and announcements are kept, and so many changes are shown.
const KEPT: usize = 16;
const SHOWN: usize = 5;

/// The reason of a move that makes way for a restart or a removal.
pub const PLANNED: &str = "Planned";
/// The reason of an election after the end of the leader's process or site.
pub const LEADER_DOWN: &str = "LeaderDown";
/// The reason of any other election.
pub const ELECTION: &str = "Election";

/// One change, for users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderChange {
    /// When it was seen, in seconds since 1970.
    pub at_s: u64,
    /// The new leader.
    pub to: MemberId,
    /// One of the reasons above, or the name of a [`Cause`](crate::membership::placement::Cause).
    pub reason: SmolStr,
}

/// The past of the leadership.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderHistory {
    /// The last changes, the oldest first.
    pub changes: Vec<LeaderChange>,
    /// How many moves to a better voter were tried within an hour.
    pub moves: u32,
}

/// Leadership went from `old` to another member in `term`; before that, it was seen in term `from`.
#[derive(Debug, Clone)]
struct Seen {
    at: u64,
    old: MemberId,
    from: Term,
    term: Term,
    shown: LeaderChange,
}

/// An agent moves leadership to a member, away from a term.
#[derive(Debug, Clone)]
struct Announced {
    to: (MemberId, Term),
    cause: Option<SmolStr>,
    /// The local clock; none if that was before this agent has watched.
    at: Option<u64>,
}

/// The memory of one agent.
#[derive(Debug, Default)]
pub(super) struct Leaders {
    leader: Option<(MemberId, Term)>,
    first_term: Option<Term>,
    /// The leader's process was seen down after it was seen leading. That explains the next leader change, even if its
    /// supervisor has restarted it by then.
    leader_down: bool,
    changes: Vec<Seen>,
    announced: Vec<Announced>,
    /// The last move by the local agent, and its cause.
    pub(super) moved: Option<((MemberId, Term), Option<SmolStr>)>,
}

fn push<T>(kept: &mut Vec<T>, new: T) {
    kept.drain(..kept.len().saturating_sub(KEPT - 1));
    kept.reserve_exact(1);
    kept.push(new);
}

impl Leaders {
    /// Takes the announcement and the claim of a site.
    pub(super) fn receive(&mut self, observation: &SiteObservation, now: u64) {
        if let Some(to) = observation.moved.filter(|to| self.announced.iter().all(|known| known.to != *to)) {
            let watched = self.first_term.is_some_and(|first| first <= to.1)
                && self.leader.is_some_and(|(_, term)| term <= to.1.next());
            let (cause, at) = (observation.moved_for.clone(), watched.then_some(now));
            push(&mut self.announced, Announced { to, cause, at });
        }
        if let Some((leader, _)) = self.leader {
            let mut own = observation.members.iter().filter(|m| m.member == Some(leader));
            self.leader_down |= own.any(|m| !matches!(m.process, Process::Running | Process::Unknown));
        }
        let newer =
            observation.leader.as_ref().filter(|claim| self.leader.is_none_or(|(_, t)| claim.term > t));
        let Some(claim) = newer else { return };
        let reason = if std::mem::take(&mut self.leader_down) { LEADER_DOWN } else { ELECTION };
        self.first_term.get_or_insert(claim.term);
        let before = self.leader.replace((claim.member, claim.term));
        if let Some((old, from)) = before.filter(|(old, _)| *old != claim.member) {
            let shown = LeaderChange { at_s: 0, to: claim.member, reason: reason.into() };
            push(&mut self.changes, Seen { at: now, old, from, term: claim.term, shown });
        }
    }

    /// The local agent moves leadership to this member. The change that follows does not count as unplanned, neither
    /// here nor at sites that receive the announcement.
    pub(super) fn expect(&mut self, to: MemberId, cause: Option<SmolStr>, now: u64) {
        let Some((_, term)) = self.leader else { return };
        self.moved = Some(((to, term), cause.clone()));
        push(&mut self.announced, Announced { to: (to, term), cause, at: Some(now) });
    }

    /// Finds the reasons that have become known. `is_gone`: the process or the site of a member is down.
    pub(super) fn explain(&mut self, now: u64, is_gone: impl Fn(MemberId) -> bool) {
        for change in &mut self.changes {
            let fits = |one: &&Announced| {
                one.to.0 == change.shown.to && (change.from..change.term).contains(&one.to.1)
            };
            if let Some(announced) = self.announced.iter().rfind(fits) {
                change.shown.reason = announced.cause.clone().unwrap_or_else(|| PLANNED.into());
            } else if now.saturating_sub(change.at) < EXPLAINED_MS && is_gone(change.old) {
                change.shown.reason = LEADER_DOWN.into();
            }
        }
    }

    /// The elections of rule I13.
    pub(super) fn unplanned(&self, now: u64) -> u32 {
        let recent = self.changes.iter().filter(|change| now.saturating_sub(change.at) < UNPLANNED_MS);
        recent.filter(|change| change.shown.reason == ELECTION).map(|_| 1).sum()
    }

    pub(super) fn history(&mut self, now: u64, unix_s: u64) -> LeaderHistory {
        for change in self.changes.iter_mut().filter(|change| change.shown.at_s == 0) {
            change.shown.at_s = unix_s;
        }
        let shown = self.changes.iter().skip(self.changes.len().saturating_sub(SHOWN));
        let moves = self.announced.iter().filter(|one| one.cause.is_some()).filter_map(|one| one.at);
        LeaderHistory {
            changes: shown.map(|change| change.shown.clone()).collect(),
            moves: moves.filter(|at| now.saturating_sub(*at) < MOVES_MS).map(|_| 1).sum(),
        }
    }
}
