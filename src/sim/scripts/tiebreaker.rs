//! Two data centres and a tiebreaker (rule I23).

use super::*;
use crate::half_broken::HalfBroken;

/// East, the first site by name, is the tiebreaker.
fn spec() -> Value {
    let mut spec = over(&THREE);
    spec["clusters"][0]["role"] = "Tiebreaker".into();
    spec
}

fn begin() -> Play {
    let mut play = Play::of(&THREE);
    play.0.scenario.tiebreaker = Some(0);
    play.apply(&THREE, &spec());
    play.settle(3, 40);
    play
}

#[test]
fn it_leads_while_the_link_between_the_others_is_cut_and_hands_over_afterwards() {
    let mut play = begin();
    play.keeps(60, |play| play.leader() == Some("north"));
    assert!(play.0.break_half(HalfBroken::Cut(1, 2, true), 300_000));
    play.until(20, |play| play.leader() == Some("east"));
    play.keeps(270, |play| play.leader() == Some("east"));
    play.until(70, |play| play.leader().is_some_and(|site| site != "east"));
    play.keeps(900, |play| play.leader() != Some("east"));
}

#[test]
fn a_leader_that_becomes_one_hands_over_and_is_passed_over_in_a_rolling_restart() {
    let mut play = Play::three(&THREE);
    let mut spec = spec();
    play.apply(&THREE, &spec);
    play.until(30, |play| play.leader().is_some_and(|site| site != "east"));
    spec["etcd"] = json!({"electionMs": 1_200});
    play.apply(&THREE, &spec);
    play.keeps(300, |play| play.leader() != Some("east"));
    assert_eq!(play.restarts().len(), 3);
}

#[test]
fn five_voters_are_two_two_and_one() {
    let (mut play, mut spec) = (begin(), spec());
    spec["members"] = 5.into();
    play.apply(&THREE, &spec);
    play.settle(5, 90);
    assert_eq!(THREE.map(|name| play.running(name)), [1, 2, 2]);
    assert_eq!(play.status("west").arithmetic.can_lose_clusters, THREE);
}
