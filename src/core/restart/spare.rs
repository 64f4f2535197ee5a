//! Which voter may be evicted although no host has asked for it: cluster autoscalers never drain a node whose
//! disruption budgets permit nothing at that time. At most one in the whole federation, each in its turn, and never the
//! leader (rule I10).

use super::token::outdated;
use crate::federation::member::EtcdOptions;
use crate::federation::view::View;
use crate::id::MemberId;

/// The Cluster Autoscaler drains a node that was not needed for ten minutes, and checks one that it could not drain
/// again after five. Karpenter is quicker.
pub const TURN_S: u64 = 1_800;

/// An autoscaler needs all members on a node evictable together, so the turns of all federations nearly coincide. This
/// much apart, a thousand of them do not write to the API server in the same second.
const SPREAD_S: u64 = 120;

/// The turn of a voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EvictionTurn {
    /// Counts the turns.
    pub number: u64,
    /// The voter.
    pub member: MemberId,
}

/// The current turn by the clock; none while the federation can spare no voter, or a voter waits for a restart.
pub fn turn(view: &View, effective: &EtcdOptions, unix_s: u64) -> Option<EvictionTurn> {
    let mut voters: Vec<_> = view.voters().collect();
    // By slot: federations with the same layout are at the same site at the same time.
    voters.sort_unstable_by_key(|m| (&m.slot, m.id));
    let stable = view.leader.is_some()
        && voters.len() >= 3
        && view.open.is_none()
        && view.learners().next().is_none()
        && view.voters().all(|m| m.liveness.alive() && !m.restart)
        && outdated(view, effective).is_none();
    let number = (unix_s + voters.first()?.id.0 % SPREAD_S) / TURN_S;
    let place = usize::try_from(number % u64::try_from(voters.len()).ok()?).ok()?;
    stable.then(|| EvictionTurn { number, member: voters[place].id })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::scenario::Story;

    const THREE: &str = "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north\n";

    fn at(story: &str, unix_s: u64) -> Option<u64> {
        let view = Story::read(story).view();
        let options = view.members[0].options.clone().unwrap();
        turn(&view, &options, unix_s).map(|turn| turn.member.0)
    }

    #[test]
    fn each_voter_has_a_turn_and_none_while_one_is_missed() {
        let turns: Vec<_> = (0..6).map(|i| at(THREE, i * TURN_S).unwrap()).collect();
        assert_eq!(turns, [1, 3, 2, 1, 3, 2], "east, north, west");
        let other = THREE.replace("1 east", "999 east").replace("3 north", "7 north");
        assert_eq!(at(&other, TURN_S - 999 % SPREAD_S), Some(7), "north too, whatever the ids");
        assert_eq!(at(THREE, TURN_S - 2), Some(1));
        for (who, how) in [("2 west", "2 west unknown"), ("3 north", "3 north\nmember 4 south learner")] {
            assert_eq!(at(&THREE.replace(who, how), 0), None, "{how}");
        }
        assert_eq!(at("wish east west\nmember 1 east leader\nmember 2 west\n", 0), None, "both are needed");
    }

    #[test]
    fn a_voter_that_waits_for_a_restart_goes_first() {
        let mut view = Story::read(THREE).view();
        let options = view.members[0].options.clone().unwrap();
        let newer = EtcdOptions { quota_bytes: options.quota_bytes + 1, ..options.clone() };
        assert_eq!(turn(&view, &newer, 0), None);
        view.members[2].restart = true;
        assert_eq!(turn(&view, &options, 0), None);
    }
}
