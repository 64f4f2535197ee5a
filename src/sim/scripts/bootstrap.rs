//! The bootstrap, and the adoption of an external etcd.

use quorate_core::controller::agree::bootstrap_limit::{AT_ONCE, ROOM_MS};
use quorate_core::id::ClusterId;

use super::*;

#[test]
fn three_sites_bootstrap_once_and_grow_one_by_one() {
    let mut play = Play::of(&THREE);
    play.apply(&THREE, &over(&THREE));
    play.until(3, |p| p.bootstrap_limit() == 1);
    let took = play.settle(3, 25);
    assert!(took > 10_000, "the rules ask for five seconds between changes: {took}");
    assert_eq!(
        (play.bootstrap_limit(), play.calls()),
        (1, vec!["AddLearner", "Promote", "AddLearner", "Promote"])
    );
}

/// Whether the bootstrap has a place at some site, so that fewer others can start there.
fn has_a_place(play: &Play) -> bool {
    let name = |n| ObjectName::new(&format!("other-{n}")).unwrap();
    let other = |n| FederationKey { name: name(n), ..play.0.key.clone() };
    play.0.sites.iter().flat_map(|site| &site.agents).any(|agent| {
        let entered =
            (0..AT_ONCE).filter(|n| agent.bootstrap_limit.enter(&other(*n), play.0.now + agent.offset));
        let full = entered.count() < AT_ONCE;
        (0..AT_ONCE).for_each(|n| agent.bootstrap_limit.leave(&other(n)));
        full
    })
}

#[test]
fn a_slow_bootstrap_keeps_its_place_and_a_stuck_one_loses_it() {
    let mut play = Play::of(&THREE);
    play.apply(&THREE, &over(&THREE));
    let cut = |play: &mut Play, cut| THREE.iter().for_each(|name| play.set(name).setup.agent_cut = cut);
    let most = ROOM_MS / 1_000 - 20;
    play.until(10, |p| p.calls() == ["AddLearner"]);
    cut(&mut play, true);
    play.keeps(most / 2, has_a_place);
    cut(&mut play, false);
    play.until(most / 2, |p| p.listed().len() == 3);
    cut(&mut play, true);
    play.keeps(most, has_a_place);
    play.until(30, |p| !has_a_place(p));
}

#[test]
fn a_bootstrap_that_goes_on_has_a_place_again() {
    let mut play = Play::of(&THREE);
    play.apply(&THREE, &over(&THREE));
    let cut = |play: &mut Play, cut| THREE.iter().for_each(|name| play.set(name).setup.agent_cut = cut);
    play.until(10, |p| p.bootstrap_limit() == 1);
    cut(&mut play, true);
    play.until(ROOM_MS / 1_000 + 10, |p| !has_a_place(p));
    cut(&mut play, false);
    play.until(90, |p| p.listed().len() == 3);
    assert!(has_a_place(&play));
}

#[test]
fn a_restarted_agent_counts_the_bootstraps_that_it_has_begun() {
    for calls in 0..4 {
        let mut play = Play::of(&THREE);
        play.apply(&THREE, &over(&THREE));
        play.until(30, |p| p.bootstrap_limit() == 1 && p.calls().len() == calls);
        for name in THREE {
            play.restart(name);
        }
        play.until(2, has_a_place);
        play.settle(3, 90);
        play.until(1, |p| !has_a_place(p));
    }
}

#[test]
fn a_restarted_agent_does_not_count_an_etcd_that_was_complete() {
    let faults: [fn(&mut Play); 2] =
        [|p| p.wipe("north"), |p| ["north", "west"].iter().for_each(|at| p.off(at))];
    for fault in faults {
        let mut play = Play::three(&THREE);
        fault(&mut play);
        for _ in 0..20 {
            play.restart("east");
            play.keeps(3, |p| !has_a_place(p));
        }
    }
}

#[test]
fn nothing_is_bootstrapped_while_a_declared_site_is_silent() {
    let mut play = Play::of(&THREE);
    play.set("west").setup.agent_cut = true;
    play.apply(&THREE, &over(&THREE));
    play.keeps(60, |p| p.bootstrap_limit() == 0);
    let reason = play.status("east").reason.unwrap();
    assert_eq!((reason.code, reason.site), (Code::WaitingForClusters, Some(site("west"))));
    play.set("west").setup.agent_cut = false;
    play.until(70, |p| p.bootstrap_limit() == 1);
}

#[test]
fn a_vote_that_is_not_durable_is_not_given() {
    let mut play = Play::of(&THREE);
    (play.set("north").setup.unwritable, play.set("west").setup.unwritable) = (true, true);
    play.apply(&THREE, &over(&THREE));
    play.keeps(30, |p| p.bootstrap_limit() == 0);
    assert_ne!(play.log(Some("west"), "counts RecordNotWritten"), [""; 0]);
    (play.set("north").setup.unwritable, play.set("west").setup.unwritable) = (false, false);
    play.settle(3, 40);
}

/// The same observations are not sent again: only the stored ones contain them.
#[test]
fn what_was_reported_before_the_spec_came_is_used_afterwards() {
    let mut play = Play::of(&THREE);
    play.apply(&["east", "north"], &over(&["east", "north"]));
    play.wait(10);
    play.apply(&["east", "north"], &over(&THREE));
    play.wait(10);
    play.apply(&["west"], &over(&THREE));
    play.until(90, |p| p.settled(3) && p.running("west") == 1);
}

/// A report from before the grant does not prove that the data are lost, however late the next one arrives.
#[test]
fn a_report_from_before_the_grant_proves_nothing() {
    let mut play = Play::of(&THREE);
    play.0.sites.iter_mut().for_each(|site| site.setup.lag_ms = 4_000);
    play.apply(&THREE, &over(&THREE));
    play.settle(3, 90);
    assert!(!play.calls().contains(&"Remove") && play.log(None, "archives").is_empty(), "{}", play.story());
}

/// West declares it, although it neither coordinates nor comes first by name.
fn adopting(cluster: ClusterId) -> Value {
    let mut spec = over(&THREE);
    let (endpoints, ca) = (["https://10.0.0.1:2379"], "-----BEGIN CERTIFICATE-----");
    spec["adopt"] = json!({"cluster": "west", "clusterId": cluster, "endpoints": endpoints, "peerCA": ca});
    spec
}

/// No seed, one learner after the other, leadership moves away from the external members before they are removed, and
/// the external CA is trusted until the spec no longer names it.
#[test]
fn an_external_etcd_is_adopted_and_its_members_leave_last() {
    let one = ["Promote", "MoveLeader", "Remove"].as_slice();
    for (voters, last) in [(1, one), (3, &["MoveLeader", "Promote", "Remove", "Remove", "Remove"])] {
        let mut play = Play::beside(&["west", "east", "north"], voters);
        play.apply(&THREE, &adopting(play.0.clusters[0].id));
        play.until(120, |p| p.settled(3) && p.listed().iter().all(|m| m.name != "default"));
        let first = ["AddLearner", "Promote", "AddLearner", "Promote", "AddLearner"].as_slice();
        assert_eq!((play.bootstrap_limit(), play.calls()), (1, [first, last].concat()));
        assert!(play.0.sites.iter().all(|site| site.trusts_external));
        play.apply(&THREE, &over(&THREE));
        play.until(60, |p| p.0.sites.iter().all(|site| !site.trusts_external));
        assert!(play.settled(3));
    }
}

#[test]
fn another_etcd_than_the_declared_one_is_left_alone() {
    let mut play = Play::beside(&["west", "east", "north"], 1);
    play.apply(&THREE, &adopting(ClusterId(1)));
    play.until(30, |p| p.reason("west") == Some(Code::AdoptOtherCluster));
    play.keeps(60, |p| p.calls().is_empty());
    play.apply(&THREE, &adopting(play.0.clusters[0].id));
    play.settle(3, 120);
}
