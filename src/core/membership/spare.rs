//! Which voter may be evicted although no host has asked for it: cluster autoscalers never drain a node whose
//! disruption budgets permit nothing at that time. At most one in the whole federation, each in its turn, and never the
//! leader (rule I10).

use crate::federation::member::EtcdOptions;
use crate::federation::view::View;
use crate::id::MemberId;
use crate::membership::disruption::outdated;

/// The Cluster Autoscaler drains a node that was not needed for ten minutes, and checks one that it could not drain
/// again after five. Karpenter is quicker.
pub const TURN_S: u64 = 30 * 60;

/// The turn of a voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Turn {
    /// Counts the turns.
    pub number: u64,
    /// The voter.
    pub member: MemberId,
}

/// The current turn by the clock; none while the federation can spare no voter, or a voter waits for a restart.
pub fn turn(view: &View, effective: &EtcdOptions, unix_s: u64) -> Option<Turn> {
    let mut voters: Vec<MemberId> = view.voters().map(|m| m.id).collect();
    voters.sort_unstable();
    let calm = view.leader.is_some()
        && voters.len() >= 3
        && view.open.is_none()
        && view.learners().next().is_none()
        && view.voters().all(|m| m.life.alive() && !m.restart)
        && outdated(view, effective).is_none();
    // Spreads the turns of the federations over time.
    let number = (unix_s + voters.first()?.0 % TURN_S) / TURN_S;
    let place = usize::try_from(number % u64::try_from(voters.len()).ok()?).ok()?;
    calm.then(|| Turn { number, member: voters[place] })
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
    fn everybody_has_a_turn_and_nobody_while_one_is_missed() {
        let turns: Vec<_> = (0..6).map(|i| at(THREE, i * TURN_S).unwrap()).collect();
        assert_eq!(turns, [1, 2, 3, 1, 2, 3]);
        assert_eq!(at(THREE, TURN_S - 2), Some(1));
        for (who, how) in [("2 west", "2 west unknown"), ("3 north", "3 north\nmember 4 south learner")] {
            assert_eq!(at(&THREE.replace(who, how), 0), None, "{how}");
        }
        assert_eq!(at("wish east west\nmember 1 east leader\nmember 2 west\n", 0), None, "both are needed");
    }

    #[test]
    fn whoever_waits_for_a_restart_goes_first() {
        let mut view = Story::read(THREE).view();
        let options = view.members[0].options.clone().unwrap();
        let newer = EtcdOptions { quota_bytes: options.quota_bytes + 1, ..options.clone() };
        assert_eq!(turn(&view, &newer, 0), None);
        view.members[2].restart = true;
        assert_eq!(turn(&view, &options, 0), None);
    }
}
