//! Which voter should lead (rule I27, docs/concepts/distance.md).

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use crate::backup::maker;
use crate::federation::view::{Desired, Liveness, MemberView, View};
use crate::id::{MemberId, SiteName};
use crate::lasting::Lasting;
use crate::membership::quorum::quorum;
use crate::membership::{links, safety};
use crate::reason::Code;

/// How long a disk has to be slow.
pub const DISK_MS: u64 = 30_000;
/// Syncs are measured every ten seconds, so a break that is shorter than this says nothing about a disk.
const BREAK_MS: u64 = 5_000;
/// A disk is slow if a sync takes longer than this, and so many times as long as on another one.
pub(crate) const SLOW_MS: u32 = 50;
const SLOW_TIMES: u32 = 5;
/// The waits double at most so often.
const DOUBLINGS: u32 = 10;

/// Another leader must be better by this percentage: moving leadership interrupts every client for a moment.
pub const WORTH_PERCENT: u64 = 30;

/// And by so many microseconds. Within a site or a zone the duration of a write depends on the disk, not on distance.
pub const WORTH_US: u32 = 1_000;

/// How long a commit waits for other voters if this one leads, microseconds; none while a distance is unknown.
pub fn commit_us(view: &View, leader: &MemberView) -> Option<u32> {
    let here = leader.site()?;
    let others = view.voters().filter(|m| m.id != leader.id);
    let mut ways: Vec<u32> = others.map(|m| view.distance(here, m.site()?)).collect::<Option<_>>()?;
    ways.sort_unstable();
    // The leader is one of the majority itself.
    match view.voters().count() / 2 {
        0 => Some(0),
        needed => ways.get(needed - 1).copied(),
    }
}

/// In what one voter is a better leader than another one, the most important first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Cause {
    /// It reaches more voters.
    Reach,
    /// Its agent answers.
    Agent,
    /// Its site can make backups.
    Backups,
    /// Its disk is not slow.
    Disk,
    /// It is no tiebreaker.
    Tiebreaker,
    /// `spec.leader.prefer` names its site earlier.
    Preferred,
    /// It is nearer to a majority.
    Distance,
}

impl Cause {
    /// All, in their order.
    pub const ALL: [Self; 7] = [
        Self::Reach,
        Self::Agent,
        Self::Backups,
        Self::Disk,
        Self::Tiebreaker,
        Self::Preferred,
        Self::Distance,
    ];

    /// The name in the status, what holds for the better voter, and what for the other one.
    pub const fn words(self) -> [&'static str; 3] {
        match self {
            Self::Reach => ["Reach", "reaches more voters", "reaches fewer voters"],
            Self::Agent => ["Agent", "has an agent that answers", "has no agent that answers"],
            Self::Backups => ["Backups", "can make backups", "cannot make backups"],
            Self::Disk => ["Disk", "has a faster disk", "has a slow disk"],
            Self::Tiebreaker => ["Tiebreaker", "is no tiebreaker", "is a tiebreaker"],
            Self::Preferred => ["Preferred", "is at a preferred site", "is at no preferred site"],
            Self::Distance => ["Distance", "is nearer to a majority", "is farther from a majority"],
        }
    }

    /// The name in the status.
    pub const fn name(self) -> &'static str {
        self.words()[0]
    }

    /// Whether the leader has a fault, or is a tiebreaker. Then the move comes before all other steps.
    pub const fn is_fault(self) -> bool {
        !matches!(self, Self::Preferred | Self::Distance)
    }

    /// How long the difference has to last, after so many `moves` within an hour.
    fn wait_ms(self, after_ms: u64, moves: u32) -> u64 {
        let first = match self {
            Self::Reach | Self::Tiebreaker => 10_000,
            Self::Disk => DISK_MS,
            Self::Agent | Self::Backups => 60_000,
            Self::Preferred | Self::Distance => after_ms,
        };
        first.saturating_mul(1 << moves.min(DOUBLINGS))
    }
}

/// A move of the leadership to a better voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Move {
    /// The leader.
    pub from: MemberId,
    /// The better voter.
    pub to: MemberId,
    /// In what it is better.
    pub cause: Cause,
}

fn is_slower(one: &MemberView, other: &MemberView) -> bool {
    one.sync_ms()
        .zip(other.sync_ms())
        .is_some_and(|(own, theirs)| own > SLOW_MS.max(SLOW_TIMES.saturating_mul(theirs)))
}

/// The voters whose disks are slow beside that of another one.
pub fn slow(members: &[MemberView]) -> impl Iterator<Item = MemberId> {
    // During a change of the leader no member counts as alive.
    let is_reported =
        |m: &MemberView| !m.liveness.dead() && m.liveness != Liveness::Unknown(Code::PeerUnreachable);
    let voters = || members.iter().filter(|m| !m.learner);
    voters().filter(move |m| voters().any(|other| is_reported(other) && is_slower(m, other))).map(|m| m.id)
}

/// Whether a hand-over to a voter is worth its gain in distance. The best leader of all voters may not be the best one
/// of fewer, so none may be missing.
fn is_nearer(view: &View, one: &MemberView, other: &MemberView) -> bool {
    let whole = view.learners().next().is_none() && view.voters().all(|m| m.liveness.alive());
    commit_us(view, one).zip(commit_us(view, other)).is_some_and(|(near_us, far_us)| {
        whole
            && far_us.saturating_sub(near_us) >= WORTH_US
            && u64::from(near_us) * 100 <= u64::from(far_us) * (100 - WORTH_PERCENT)
    })
}

fn preference(prefer: &[SiteName], m: &MemberView) -> usize {
    prefer.iter().position(|site| m.site() == Some(site)).unwrap_or(prefer.len())
}

/// The most important thing in which a voter differs from the leader, and whether it is better in that.
pub fn difference(
    view: &View,
    prefer: &[SiteName],
    voter: &MemberView,
    leader: &MemberView,
) -> Option<(Cause, bool)> {
    let report = |m: &MemberView| view.reachable(m.site()?);
    let fails = |m: &MemberView| report(m).is_some_and(maker::fails);
    let beats = |cause: Cause, one: &MemberView, other: &MemberView| match cause {
        // One miss counts: the difference has to last much longer than three of them.
        Cause::Reach => links::steady_reach(view, one) > links::steady_reach(view, other),
        Cause::Agent => report(one).is_some() && other.site().is_some_and(|site| view.is_away(site)),
        // The cause of a failure may be the same everywhere, so a voter has to prove that it is not.
        Cause::Backups => {
            let proven = one.id == leader.id || report(one).is_some_and(|own| own.backup_age_s.is_some());
            fails(other) && !fails(one) && proven
        }
        Cause::Disk => is_slower(other, one),
        Cause::Tiebreaker => other.tiebreaker && !one.tiebreaker,
        Cause::Preferred => preference(prefer, one) < preference(prefer, other),
        Cause::Distance => is_nearer(view, one, other),
    };
    Cause::ALL.into_iter().find_map(|cause| {
        match beats(cause, voter, leader).cmp(&beats(cause, leader, voter)) {
            Ordering::Equal => None,
            order => Some((cause, order.is_gt())),
        }
    })
}

/// Whether a voter could take over and stay the leader.
pub fn is_eligible(view: &View, desired: &Desired, m: &MemberView) -> bool {
    !m.restart && can_lead(view, desired, m)
}

/// Whether it could, apart from a restart that it waits for.
fn can_lead(view: &View, desired: &Desired, m: &MemberView) -> bool {
    let stays = m.slot.as_ref().is_some_and(|slot| desired.slots.contains(slot)) && !m.admitted;
    stays && safety::may_lead(m) && links::reach(view, m, 1) >= quorum(view.voters().count())
}

/// The moves to strictly better voters, the best first. `view` is the one that the witnesses have seen.
pub fn better(view: &View, desired: &Desired, prefer: &[SiteName]) -> Vec<Move> {
    let Some(leader) = view.leader.and_then(|id| view.member(id)) else { return Vec::new() };
    // Agents that are a minority may be the ones that are cut off, and could execute nothing.
    let managed = view.voters().filter(|m| m.site().is_some_and(|site| view.reachable(site).is_some()));
    if managed.count() < quorum(view.voters().count()) {
        return Vec::new();
    }
    let better = |m| Some((m, difference(view, prefer, m, leader).filter(|(_, better)| *better)?.0));
    // A planned restart may wait for the end of that very fault.
    let is_free =
        |(m, cause): &(&MemberView, Cause)| (!m.restart || cause.is_fault()) && can_lead(view, desired, m);
    let mut all: Vec<_> = view.voters().filter_map(better).filter(is_free).collect();
    all.sort_by_key(|(m, cause)| {
        let is_slow = slow(&view.members).any(|id| id == m.id);
        let reach = std::cmp::Reverse(links::steady_reach(view, m));
        (reach, *cause, is_slow, m.tiebreaker, preference(prefer, m), commit_us(view, m), m.id)
    });
    all.into_iter().map(|(m, cause)| Move { from: leader.id, to: m.id, cause }).collect()
}

/// Where leadership should go.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Placement {
    /// No voter is better.
    #[default]
    Stays,
    /// One is, and has to be for so many ms.
    Waits(Move, u64),
    /// One has been for long enough.
    Due(Move),
}

impl Placement {
    /// Names the disk as the cause of a move that is due for the reach of a leader with a slow one: such a leader misses
    /// probes, and the operator would search the network.
    #[must_use]
    pub fn explained(self, view: &View) -> Self {
        let Self::Due(due @ Move { cause: Cause::Reach, .. }) = self else { return self };
        let is_slow =
            view.member(due.from).zip(view.member(due.to)).is_some_and(|(from, to)| is_slower(from, to));
        if is_slow { Self::Due(Move { cause: Cause::Disk, ..due }) } else { self }
    }
}

/// Remembers for how long each voter has been better.
#[derive(Debug, Default)]
pub struct Hysteresis {
    since: Lasting<Move>,
    /// Those of them that the last judgements have not confirmed.
    unnamed: Lasting<Move>,
    moves: u32,
}

impl Hysteresis {
    /// Takes a judgement. `after_ms` is the wait for a preferred or nearer voter, `moves` those within an hour.
    pub fn note(&mut self, better: &[Move], now_ms: u64, after_ms: u64, moves: u32) -> Placement {
        // An attempt that has failed has dropped requests too, so the next one waits anew.
        if std::mem::replace(&mut self.moves, moves) < moves {
            self.since = Lasting::default();
        }
        // A leader with a slow disk misses probes. Then it looks absent for a moment, or worse for a more important cause.
        let is_named = |disk: &Move| better.iter().any(|one| one.to == disk.to && one.cause <= Cause::Disk);
        self.unnamed.note(now_ms, self.since.held(0, now_ms).filter(|one| !is_named(one)).copied());
        let goes_on = |one: &&Move| one.cause == Cause::Disk && self.unnamed.ms(one, now_ms) < Some(BREAK_MS);
        let all: Vec<_> = better.iter().chain(self.since.held(0, now_ms).filter(goes_on)).copied().collect();
        self.since.note(now_ms, all);
        let wait_ms = |one: &Move| one.cause.wait_ms(after_ms, moves);
        let due = better.iter().find(|one| self.since.ms(one, now_ms) >= Some(wait_ms(one)));
        let waits = || better.first().map(|one| Placement::Waits(*one, wait_ms(one)));
        due.copied().map(Placement::Due).or_else(waits).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
