//! When a site restarts a member without the token (rule I28): it serves nothing, and has not read CA roots that its site
//! has accepted. Without them it may never find a leader, who could grant the token.

use crate::federation::observed::Status;
use crate::federation::view::View;
use crate::id::MemberId;

/// The shortest wait, which is also the time between the turns of two members.
const LEAST_MS: u64 = 10_000;
/// The wait doubles at most so often.
const DOUBLINGS: u32 = 6;

/// Whether no agent has evidence that a member serves. `own` is its answer to its own agent: an agent that is cut off
/// from the others knows no leader, although its member may have one.
pub fn serves_nothing(view: &View, member: MemberId, own: Option<&Status>) -> bool {
    view.member(member).is_none_or(|m| !m.liveness.alive()) && own.is_none_or(|own| own.leader.is_none())
}

/// How long that has to last: ten election timeouts, and as much again for each member whose turn is earlier.
pub fn wait_ms(election_ms: u32, earlier: usize, restarts: u32) -> u64 {
    ((10 * u64::from(election_ms)).max(LEAST_MS) * (earlier as u64 + 1)) << restarts.min(DOUBLINGS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::federation::view::Liveness;
    use crate::membership::scenario::Story;
    use crate::reason::Code;

    #[test]
    fn members_take_turns_and_the_waits_double() {
        let waits = [(100, 0, 0), (2_500, 0, 0), (1_000, 2, 0), (1_000, 1, 2), (1_000, 0, 99)];
        let seconds =
            waits.map(|(election_ms, earlier, restarts)| wait_ms(election_ms, earlier, restarts) / 1_000);
        assert_eq!(seconds, [10, 25, 30, 80, 640]);
    }

    #[test]
    fn a_member_that_knows_a_leader_is_left_alone() {
        let mut view =
            Story::read("wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north").view();
        let led = view.reported().find_map(|m| m.status.clone()).unwrap();
        let (alone, member) = (Status { leader: None, ..led.clone() }, view.members[1].id);
        assert!(!serves_nothing(&view, member, None), "it is alive");
        view.members[1].liveness = Liveness::Unknown(Code::QuorumLost);
        assert_eq!(
            [Some(&led), Some(&alone), None].map(|own| serves_nothing(&view, member, own)),
            [false, true, true]
        );
    }
}
