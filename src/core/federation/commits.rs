//! The leader's recent commit indexes. A busy etcd commits a thousand entries between two polls, so the lag of a member
//! is counted from the commit index that was read before the member was polled.

use std::collections::{BTreeMap, VecDeque};

use crate::federation::observed::{LeaderClaim, MemberList};
use crate::federation::view::REACHABLE_MS;
use crate::id::{Index, MemberId, Term};

/// The recent commit indexes of the leader, each with the time at which it was read. Times are milliseconds of the local clock.
#[derive(Debug, Default)]
pub(super) struct Commits {
    leader: Option<(MemberId, Term)>,
    seen: VecDeque<(u64, Index)>,
}

impl Commits {
    /// Records the leader's commit index at that time.
    pub(super) fn note(&mut self, claim: &LeaderClaim, at: u64) {
        let leader = (claim.member, claim.term);
        if self.leader.is_some_and(|(_, term)| claim.term < term) {
            return;
        }
        if self.leader != Some(leader) {
            *self = Self { leader: Some(leader), seen: VecDeque::new() };
        }
        if self.seen.back().is_none_or(|(last, _)| *last < at) {
            self.seen.push_back((at, claim.commit));
        }
        // Only observations younger than `REACHABLE_MS` count as alive; one older entry stays for the oldest of them.
        while self.seen.get(1).is_some_and(|(next, _)| next + REACHABLE_MS < at) {
            self.seen.pop_front();
        }
    }

    /// The leader's commit index as last read at or before that time. Without such a reading it is the current one: a
    /// lag that seems too large permits nothing.
    pub(super) fn by(&self, claim: &LeaderClaim, at: u64) -> Index {
        let same = self.leader == Some((claim.member, claim.term));
        let before = self.seen.iter().rev().find(|(seen, _)| same && *seen <= at);
        before.map_or(claim.commit, |(_, commit)| *commit)
    }
}

/// For each member that is behind: an index that the leader had committed, and since when the member has not applied it.
/// With few writes a member whose disk stalls never has a large lag.
#[derive(Debug, Default)]
pub(super) struct Arrears(BTreeMap<MemberId, (Index, u64)>);

impl Arrears {
    /// Records a poll of a member at that time; `None` if it has not answered.
    pub(super) fn note(&mut self, member: MemberId, applied: Option<Index>, commit: Index, at: u64) {
        match applied {
            Some(applied) if self.0.get(&member).is_some_and(|(awaited, _)| applied < *awaited) => {}
            Some(applied) if applied < commit => drop(self.0.insert(member, (commit, at))),
            Some(_) | None => drop(self.0.remove(&member)),
        }
    }

    /// For how long a member has been behind at that time, ms.
    pub(super) fn age_ms(&self, member: MemberId, at: u64) -> u64 {
        self.0.get(&member).map_or(0, |(_, since)| at.saturating_sub(*since))
    }

    /// Forgets the members that are no longer listed.
    pub(super) fn retain(&mut self, list: &MemberList) {
        self.0.retain(|member, _| list.get(*member).is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::federation::observed::MemberList;

    fn claim(term: u64, commit: u64) -> LeaderClaim {
        let list = MemberList::new(Vec::new());
        LeaderClaim {
            member: MemberId(term),
            term: Term(term),
            commit: Index(commit),
            list,
            checks: Vec::new(),
        }
    }

    #[test]
    fn a_member_is_compared_with_what_the_leader_had_before() {
        let mut commits = Commits::default();
        for second in 1..=60 {
            commits.note(&claim(1, second * 2_000), second * 1_000);
        }
        let now = claim(1, 120_000);
        assert_eq!(commits.by(&now, 60_000), Index(120_000));
        assert_eq!(commits.by(&now, 58_500), Index(116_000), "two seconds later it had 4,000 more");
        assert_eq!(commits.by(&now, 10_000), Index(120_000), "too long ago to know");
        assert!(commits.seen.len() <= 8, "{commits:?}");
    }

    #[test]
    fn another_leader_begins_again_and_an_old_one_is_ignored() {
        let mut commits = Commits::default();
        commits.note(&claim(2, 50), 1_000);
        commits.note(&claim(1, 900), 1_100);
        assert_eq!(commits.by(&claim(2, 60), 1_200), Index(50));
        commits.note(&claim(3, 70), 1_300);
        assert_eq!(commits.by(&claim(3, 80), 1_300), Index(70));
        assert_eq!(commits.by(&claim(3, 80), 1_200), Index(80));
        assert_eq!(commits.by(&claim(2, 60), 1_400), Index(60), "of a leader that is none any more");
    }
}
