//! Hosts that want to evict a member: drained nodes, and autoscalers.

use std::collections::BTreeSet;

use quorate_core::restart::spare::TURN_S;
use quorate_core::restart::token::{BEGIN_MS, TOKEN_MS};

use super::*;

/// The sites whose host may evict their member now.
fn admitted(play: &Play) -> Vec<&'static str> {
    THREE.into_iter().filter(|name| play.at(name).admitted.is_some()).collect()
}

/// The host evicts the member that it may evict, for longer than a token is valid: the next one waits for this voter,
/// not for the time.
fn evict(play: &mut Play, limit_s: u64) {
    play.until(limit_s, |p| !admitted(p).is_empty());
    let [name] = admitted(play)[..] else { panic!("{:?}", admitted(play)) };
    assert_ne!(play.leader(), Some(name), "a leader hands over before it goes");
    play.volume(name).leaving = false;
    play.end(name, Process::Unknown);
    play.until(10, |p| admitted(p).is_empty());
    play.keeps(60, |p| admitted(p).is_empty() && p.listed().len() == 3);
    play.returns(name);
}

/// West is being drained, and may be evicted.
fn draining() -> Play {
    let mut play = Play::three(&THREE);
    play.volume("west").leaving = true;
    play.until(120, |p| admitted(p) == ["west"]);
    play
}

#[test]
fn hosts_that_are_drained_at_once_take_their_voters_one_after_the_other() {
    let mut play = Play::three(&THREE);
    for name in THREE {
        play.volume(name).leaving = true;
    }
    for _ in THREE {
        evict(&mut play, 300);
    }
    play.settle(3, 120);
}

#[test]
fn no_host_is_drained_while_a_voter_is_down_and_the_reason_names_it() {
    let mut play = Play::three(&THREE);
    let followers: Vec<_> = THREE.into_iter().filter(|name| play.leader() != Some(name)).collect();
    play.end(followers[0], Process::Unknown);
    play.wait(10);
    play.volume(followers[1]).leaving = true;
    play.keeps(120, |p| admitted(p).is_empty());
    let waits = play.log(Some(followers[1]), "RestartWaits").concat();
    assert!(waits.contains(&format!("at site {} is missing", followers[0])), "{waits}");
    play.returns(followers[0]);
    play.until(120, |p| admitted(p) == [followers[1]]);
}

#[test]
fn a_host_that_does_not_use_its_turn_loses_it() {
    let mut play = draining();
    play.volume("west").leaving = false;
    let took = play.until(60, |p| admitted(p).is_empty());
    assert!(took < TOKEN_MS, "{took} ms: the token lives longer than what it permits");
    play.volume("north").leaving = true;
    play.until(120, |p| admitted(p) == ["north"]);
}

#[test]
fn what_an_agent_permitted_before_it_ended_is_revoked_by_the_next_one() {
    let mut play = draining();
    play.volume("west").leaving = false;
    play.restart("west");
    play.until(5, |p| admitted(p).is_empty());
}

#[test]
fn a_node_that_stays_cordoned_does_not_block_other_drains() {
    let mut play = draining();
    play.volume("north").leaving = true;
    play.until(120, |p| admitted(p) == ["north"]);
}

/// Waits for a turn under autoscalers; returns its site, and that of the other follower.
fn in_a_turn() -> (Play, &'static str, &'static str) {
    let mut play = Play::three(&THREE);
    assert_eq!(admitted(&play), [""; 0]);
    play.0.sites.iter_mut().for_each(|site| site.setup.autoscaled = true);
    play.until(2 * TURN_S, |p| !admitted(p).is_empty());
    let spare = admitted(&play)[0];
    (play, spare, if spare == "west" { "north" } else { "west" })
}

#[test]
fn an_autoscaler_may_always_take_one_voter_and_never_two() {
    let (mut play, ..) = in_a_turn();
    let mut seen = BTreeSet::new();
    // Three turns; that of the leader is skipped.
    for _ in 0..3 * TURN_S / 60 {
        play.keeps(60, |p| admitted(p).len() <= 1);
        seen.extend(admitted(&play));
    }
    assert_eq!(seen, BTreeSet::from(["north", "west"]));
    assert!(play.settled(3), "a turn is no pending work");
    evict(&mut play, 2 * TURN_S);
    play.settle(3, 120);
    // One eviction in each turn.
    play.keeps(120, |p| admitted(p).is_empty());
}

#[test]
fn a_drained_member_goes_before_one_that_an_autoscaler_might_take() {
    let (mut play, _, drained) = in_a_turn();
    play.volume(drained).leaving = true;
    let took = play.until(60, |p| admitted(p) == [drained]);
    assert!(took >= TOKEN_MS - BEGIN_MS, "{took} ms: the other one may have been on its way out");
}

#[test]
fn a_permission_that_a_new_agent_cannot_revoke_blocks_other_evictions() {
    let (mut play, spare, drained) = in_a_turn();
    play.set(spare).setup.budgets_refused = true;
    play.restart(spare);
    play.volume(drained).leaving = true;
    play.keeps(120, |p| admitted(p) == [spare]);
    play.set(spare).setup.budgets_refused = false;
    play.until(60, |p| admitted(p) == [drained]);
}

#[test]
fn only_the_agent_whose_member_has_the_turn_has_something_to_revoke() {
    let (play, spare, other) = in_a_turn();
    let last = |name| play.at(name).agents[0].controller.offers_eviction();
    assert!(last(spare) && !last(other));
}
