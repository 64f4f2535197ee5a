//! Membership changes that meet trouble, and members whose data differ.

use quorate_core::condition::ConditionStatus;
use quorate_core::federation::observed::{Alarm, AlarmKind};
use quorate_core::id::{MemberId, PeerUrl};

use super::*;
use crate::faults::{Armed, Fault};

#[test]
fn a_wiped_slot_is_replaced_also_where_the_leader_was() {
    let mut play = Play::three(&THREE);
    for name in ["west", "east"] {
        let before = play.listed();
        play.wipe(name);
        play.wait(3);
        play.settle(3, 18);
        assert_eq!(play.listed().iter().filter(|member| before.contains(member)).count(), 2, "{name}");
    }
    assert_eq!(play.bootstrap_limit(), 1);
}

#[test]
fn a_site_is_replaced_over_the_longest_links_that_voters_may_have() {
    let mut play = Play::of(&FOUR);
    play.0.setup.rtt_us = quorate_core::timing::MAX_VOTER_RTT_MS * 1_000 - 1;
    play.apply(&THREE, &over(&THREE));
    play.settle(3, 120);
    play.apply(&FOUR, &over(&SWAPPED));
    play.until(300, |p| p.settled(3) && p.running("south") == 1);
    assert_eq!(play.log(None, "counts ").into_iter().find(|reason| *reason == "StepTooSlow"), None);
}

#[test]
fn peers_are_answered_while_a_call_hangs_and_only_the_same_step_follows() {
    let mut play = Play::of(&THREE);
    play.set("east").armed.push(Armed::LateCall(3_600_000));
    play.apply(&THREE, &over(&THREE));
    play.until(20, |p| !p.calls().is_empty());
    let reply = play.ask("east", "west", Question::Record);
    assert!(
        matches!(reply, Reply::Record(summary) if summary.intent.as_ref().is_some_and(|held| held.sent_by_me))
    );
    play.settle(3, 60);
    let calls = play.log(None, "sends ");
    assert_eq!(calls[0], calls[1]);
}

#[test]
fn a_restarted_agent_finds_its_members() {
    let mut play = Play::three(&THREE);
    play.restart("east");
    play.settle(3, 10);
    assert_eq!(play.calls().len(), 4);
}

/// It is compared first and never answers. The voters are compared anyway; without that it could not even be removed.
#[test]
fn a_learner_that_is_unreachable_is_dropped() {
    let mut play = Play::three(&FOUR);
    let url = PeerUrl("https://main-south-0.south.quorate.test:2380".into());
    play.0.setup.unreachable.push(url.clone());
    play.apply(&FOUR, &over(&SWAPPED));
    let listed = |p: &Play| p.listed().iter().any(|member| member.peer_url == url);
    play.until(60, |p| p.running("south") == 1);
    play.node("south").intake = 0;
    // A new leader compares all members again.
    assert!(play.0.apply_fault(Fault::KillLeader(3_000)));
    play.until(400, |p| !listed(p));
    play.0.setup.unreachable.clear();
    play.until(400, |p| p.settled(3) && p.running("south") == 1);
}

#[test]
fn a_leader_whose_agent_is_alone_lets_another_one_execute_and_only_once() {
    let mut play = Play::three(&THREE);
    play.wipe("west");
    play.until(5, |p| p.status("east").members.iter().any(|member| member.state == "dead"));
    play.set("east").setup.agent_cut = true;
    let took = play.until(60, |p| p.calls().len() > 4);
    assert!(took >= 20_000, "three operation deadlines: {took}");
    // Nothing is changed without the acknowledgement of the others.
    play.keeps(300, |p| p.calls()[4..] == ["MoveLeader"]);
}

/// It was equal when this leader compared it. It is compared again after it was away, and every hour.
#[test]
fn a_voter_whose_data_become_other_ones_is_found() {
    let differs =
        |p: &Play| p.condition("east", ConditionType::DivergentData).status == ConditionStatus::True;
    let mut play = Play::three(&THREE);
    play.off("west");
    play.wait(30);
    play.node("west").corrupt = true;
    play.on("west");
    play.until(60, differs);

    let mut play = Play::three(&THREE);
    play.wait(30);
    play.node("west").corrupt = true;
    play.wait(1_800);
    assert!(!differs(&play), "nobody asked");
    play.until(2_000, differs);
}

/// Only a voter that never had the right data is taken back. One of these two was promoted last.
#[test]
fn a_new_leader_does_not_take_an_older_difference_for_a_failed_promotion() {
    for (damaged, next) in [("west", "north"), ("north", "west")] {
        let mut play = Play::three(&THREE);
        play.wait(30);
        play.node(damaged).corrupt = true;
        for _ in 0..20 {
            let Some(old) = THREE.into_iter().find(|name| *name != next && play.leader() == Some(name))
            else {
                break;
            };
            play.end(old, Process::Exited);
            play.until(30, |p| p.leader().is_some_and(|leader| leader != old));
            play.returns(old);
            play.wait(10);
        }
        assert_eq!(play.leader(), Some(next));
        play.keeps(400, |p| p.calls().len() == 4);
        assert_eq!(play.condition(next, ConditionType::DivergentData).status, ConditionStatus::True);
    }
}

/// etcd 3.5 does not name the member with different data. If it is the leader, all others differ from it.
#[test]
fn a_corrupt_leader_is_found_although_the_last_write_comes_between_the_comparisons() {
    let mut play = Play::three(&THREE);
    play.node("east").corrupt = true;
    play.0.setup.alarm = Some(Alarm { member: MemberId(0), kind: AlarmKind::Corrupt });
    play.0.setup.late_write = true;
    play.until(60, |p| p.leader().is_some_and(|leader| leader != "east"));
}

fn moved(play: &Play) -> bool {
    play.listed().iter().any(|member| member.peer_url.port() == Some(2381))
}

/// First for a follower, then for the leader, which hands leadership over before each of its restarts.
#[test]
fn a_new_peer_url_is_served_beside_the_old_one_then_listed_then_alone() {
    for name in ["west", "east"] {
        let mut play = Play::three(&THREE);
        let ids = |p: &Play| p.listed().iter().map(|member| member.id).collect::<Vec<_>>();
        let before = ids(&play);
        play.0.apply_fault(Fault::Readdress(play.number(name)));
        play.until(120, moved);
        assert_eq!(play.restarts(), ["100 1000 [2380, 2381]"]);
        play.until(120, |p| p.restarts()[1..] == ["100 1000 []"]);
        play.settle(3, 60);
        assert_eq!((play.log(None, "sends Update").len(), ids(&play)), (1, before));
    }
}

#[test]
fn a_peer_url_that_a_site_does_not_reach_is_not_listed() {
    let mut play = Play::three(&THREE);
    play.0.apply_fault(Fault::Readdress(play.number("west")));
    play.0.setup.unreachable = vec![play.volume("west").url.clone()];
    play.until(60, |p| p.reason("east") == Some(Code::UpdateUnproven));
    play.keeps(60, |p| !p.calls().contains(&"Update"));
    // A restarted agent continues with the addresses that were served.
    play.restart("west");
    play.wait(10);
    play.0.setup.unreachable.clear();
    play.until(60, moved);
    play.until(120, |p| p.settled(3) && p.restarts().len() == 2);
    assert_eq!(play.log(None, "sends Update").len(), 1);
}
