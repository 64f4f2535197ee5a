//! Timers, and planned restarts: in the order that the timers require, the leader last and not while it leads. That
//! only one voter is stopped at a time is an invariant of the world.

use quorate_core::condition::ConditionStatus;
use quorate_core::restart::token::TOKEN_MS;

use super::*;

/// A new measurement has to last this long; five restarts and two leader changes follow.
const LIMIT_S: u64 = PLACEMENT_AFTER_MS / 1_000 + 300;

/// Whether all members run with these timers.
fn run_with(heartbeat_ms: u32, election_ms: u32) -> impl Fn(&Play) -> bool {
    move |play| {
        let mut options =
            play.0.sites.iter().flat_map(|site| &site.volumes).map(|volume| volume.running.as_ref());
        options.all(|o| o.is_some_and(|o| (o.heartbeat_ms, o.election_ms) == (heartbeat_ms, election_ms)))
    }
}

/// Three voters whose sites have just moved far apart.
fn far() -> Play {
    let mut play = Play::three(&THREE);
    assert!(run_with(100, 1_000)(&play));
    play.0.setup.rtt_us = 250_500;
    play
}

#[test]
fn timers_begin_with_the_measured_distance_and_follow_a_steady_change() {
    let mut play = Play::of(&THREE);
    play.0.setup.rtt_us = 110_500;
    play.apply(&THREE, &over(&THREE));
    play.settle(3, 30);
    let timing = |p: &Play, name: &str| p.record(name).unwrap().timing().unwrap();
    let before = play.status("east");
    assert!(run_with(150, 2_500)(&play));
    assert_eq!((timing(&play, "west").rtt_ms, before.timing.unwrap().election_ms), (110, 2_500));
    // A change that does not last long enough has no effect.
    play.0.setup.rtt_us = 40_000;
    play.wait(PLACEMENT_AFTER_MS / 1_000 - 10);
    play.0.setup.rtt_us = 110_500;
    play.keeps(20, |p| timing(p, "east").election_ms == 2_500);
    play.0.setup.rtt_us = 40_000;
    let took = play.until(300, |p| THREE.iter().all(|name| timing(p, name).election_ms == 1_000));
    assert!(took >= PLACEMENT_AFTER_MS, "{took}");
    let after = play.status("east");
    assert_eq!(
        (after.generation, after.digest),
        (before.generation.next(), before.digest),
        "the same spec again"
    );
}

#[test]
fn longer_timers_are_a_longer_election_first_and_shorter_ones_a_shorter_heartbeat_first() {
    let mut play = far();
    play.until(LIMIT_S, run_with(300, 5_000));
    // Both followers, then the former leader: by now all others have the longer election timeout.
    assert_eq!(play.restarts(), ["100 5000 []", "100 5000 []", "300 5000 []", "300 5000 []", "300 5000 []"]);
    play.settle(3, 60);
    play.0.setup.rtt_us = 20_000;
    play.until(LIMIT_S, run_with(100, 1_000));
    assert_eq!(
        play.restarts()[5..],
        ["100 5000 []", "100 5000 []", "100 1000 []", "100 1000 []", "100 1000 []"]
    );
    play.settle(3, 60);
    assert_eq!(play.condition("east", ConditionType::AllMembersUpdated).status, ConditionStatus::True);
}

#[test]
fn restarted_agents_go_on_from_what_members_run_with() {
    let mut play = far();
    play.until(LIMIT_S, |p| p.restarts().len() == 1);
    play.wait(3);
    for name in THREE {
        play.restart(name);
    }
    // A new executor knows of no token, and waits for as long as one could be valid.
    assert!(play.until(120, |p| p.restarts().len() == 2) >= TOKEN_MS);
    play.until(LIMIT_S, run_with(300, 5_000));
    assert_eq!(play.restarts().len(), 5);
}

/// Three voters that are due for one restart each, at the moment at which the last one has given up leadership.
fn handed_over() -> (Play, String) {
    let (mut play, mut spec) = (Play::three(&THREE), over(&THREE));
    play.wait(TOKEN_MS / 1_000);
    spec["etcd"] = json!({"quotaBytes": 3_u64 << 30});
    play.apply(&THREE, &spec);
    play.until(60, |p| p.leader().is_some_and(|leader| leader != "east"));
    assert_eq!(play.restarts().len(), 2);
    let leader = play.leader().unwrap().to_owned();
    (play, leader)
}

#[test]
fn the_former_leader_is_restarted_without_the_wait_of_a_new_executor() {
    let (mut play, _) = handed_over();
    let took = play.until(60, |p| p.restarts().len() == 3);
    assert!((5_000..8_000).contains(&took), "{took} ms: the rest between two restarts, and no more");
}

#[test]
fn a_successor_whose_agent_was_restarted_waits_as_long_as_a_token_is_valid() {
    let (mut play, leader) = handed_over();
    play.wait(2);
    play.restart(&leader);
    assert!(play.until(60, |p| p.restarts().len() == 3) >= TOKEN_MS);
}

#[test]
fn a_leader_that_was_elected_waits_as_long_as_a_token_is_valid() {
    let (mut play, mut spec) = (Play::three(&THREE), over(&THREE));
    play.wait(TOKEN_MS / 1_000);
    play.end("east", Process::Exited);
    play.until(10, |p| p.leader().is_some_and(|leader| leader != "east"));
    play.returns("east");
    spec["etcd"] = json!({"quotaBytes": 3_u64 << 30});
    play.apply(&THREE, &spec);
    assert!(play.until(60, |p| !p.restarts().is_empty()) >= TOKEN_MS - 1_000);
}

#[test]
fn no_member_is_restarted_while_a_voter_is_missed() {
    let mut play = far();
    play.until(LIMIT_S, |p| p.restarts().len() == 1);
    play.wait(3);
    // The one that is not leader and was not restarted yet.
    let lost = if play.log(Some("west"), "restarts").is_empty() { "west" } else { "north" };
    play.off(lost);
    play.keeps(300, |p| p.restarts().len() == 1);
    assert_eq!(play.condition("east", ConditionType::AllMembersUpdated).reason, "RestartPending");
    play.on(lost);
    play.until(LIMIT_S, run_with(300, 5_000));
}

/// etcd reads peer roots once. A voter that started before a site was introduced reads them after a restart. Only then
/// does the new site get its learner.
#[test]
fn a_site_that_was_introduced_later_waits_for_a_restart_of_the_others() {
    let trusted = |p: &Play| p.condition("east", ConditionType::TrustReady).status == ConditionStatus::True;
    let mut play = Play::of(&FOUR);
    play.introduce(&THREE, &THREE);
    play.apply(&THREE, &over(&THREE));
    play.settle(3, 60);
    play.apply(&FOUR, &over(&SWAPPED));
    play.until(60, |p| p.reason("east") == Some(Code::SiteUntrusted));
    play.keeps(120, |p| p.calls().len() == 4 && p.restarts().is_empty() && !trusted(p));

    play.introduce(&THREE, &FOUR);
    play.until(300, |p| p.settled(3) && p.running("south") == 1);
    assert!(trusted(&play) && play.calls().contains(&"MoveLeader"));
    assert_eq!(play.restarts(), ["100 1000 []"; 3], "once each, and nobody as leader");
}

#[test]
fn a_single_voter_pauses_and_reports_it() {
    let (mut play, mut spec) = (Play::of(&["east"]), single());
    play.apply(&["east"], &spec);
    play.settle(1, 60);
    spec["etcd"] = json!({"heartbeatMs": 200, "electionMs": 3_000});
    play.apply(&["east"], &spec);
    play.until(60, run_with(200, 3_000));
    assert_eq!(play.restarts(), ["200 3000 [] as leader"]);
    assert!(play.log(None, "Restarting: ").iter().any(|text| text.contains("writes pause")));
}
