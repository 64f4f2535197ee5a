//! Sites that are removed from the spec, and return.

use quorate_core::condition::ConditionStatus;
use quorate_core::id::Generation;

use super::*;
use crate::etcd::Request;

/// No member of the federation runs there, and the site reports why.
fn retired(play: &Play, name: &str) -> bool {
    play.reason(name) == Some(Code::Retired) && play.running(name) == 0
}

/// These sites have the only voters, and no other site is missing.
fn only(play: &Play, names: &[&str]) -> bool {
    names.iter().all(|name| {
        let Status { members, sites, plan, .. } = play.status(name);
        let voters = members.iter().filter(|member| member.role == "voter");
        let mut members: Vec<_> = voters.map(|member| member.site.as_str()).collect();
        members.sort_unstable();
        let known = members == names && sites.iter().map(|site| &site.name).eq(names) && plan.is_empty();
        known && play.condition(name, ConditionType::PeersReachable).status == ConditionStatus::True
    })
}

#[test]
fn a_site_is_swapped_and_leaves_nothing_running() {
    let mut play = Play::three(&FOUR);
    play.apply(&FOUR, &over(&SWAPPED));
    play.until(60, |p| only(p, &SWAPPED) && retired(p, "west"));
    assert_eq!((play.status("west").generation, play.bootstrap_limit()), (Generation(2), 1));
    assert_eq!(play.calls()[4..], ["AddLearner", "Promote", "Remove"]);
    // It returns with a new incarnation, despite the earlier notice of its removal.
    play.apply(&FOUR, &over(&THREE));
    play.until(60, |p| only(p, &THREE) && retired(p, "south"));
    assert_eq!(play.status("west").generation, Generation(3));
    assert_eq!(
        play.record("west").map(|record| (record.retired, record.incarnations.len())),
        Some((None, 2))
    );
}

#[test]
fn the_site_that_leaves_may_lead_and_keep_a_spec_that_names_it() {
    let mut play = Play::three(&FOUR);
    assert_eq!(play.leader(), Some("east"));
    play.apply(&FOUR[1..], &over(&FOUR[1..]));
    play.until(90, |p| only(p, &FOUR[1..]) && retired(p, "east"));
}

#[test]
fn a_site_that_was_away_is_notified_and_archives_its_old_directory() {
    let mut play = Play::three(&FOUR);
    play.off("west");
    // An unreachable site proves no loss: the operator declares that its data are not needed.
    let mut spec = over(&SWAPPED);
    spec["clusters"][0]["lostMembers"] = json!([play.node("west").id]);
    play.apply(&SWAPPED, &spec);
    play.until(90, |p| only(p, &SWAPPED));
    play.on("west");
    play.until(20, |p| retired(p, "west") && p.log(Some("west"), "archives a directory: ") == ["removed"]);
    assert_eq!(play.record("west").unwrap().retired, Some(Generation(2)));
    // Its old spec changes nothing.
    play.keeps(20, |p| only(p, &SWAPPED) && retired(p, "west"));
}

#[test]
fn a_site_comes_back_while_one_leads_of_which_it_knew_no_member() {
    let all = ["centre", "east", "north", "south", "west"];
    let mut play = Play::three(&all);
    play.apply(&all, &over(&all[..3]));
    play.until(60, |p| only(p, &all[..3]) && retired(p, "west"));
    play.apply(&all[..4], &over(&SWAPPED));
    play.until(60, |p| only(p, &SWAPPED) && retired(p, "centre"));
    let (south, leader) = (play.node("south").id, play.0.clusters[0].true_leader().unwrap());
    play.0.clusters[0].call(leader, &Request::MoveLeader(south), 5_000, 0);
    play.until(20, |p| p.status("north").executor.as_deref() == Some("south"));
    // West misses the activation. Only its own old list shows from whom it may receive, and south is not in it.
    play.set("west").setup.agent_cut = true;
    play.apply(&all, &over(&THREE));
    play.until(20, |p| p.status("north").generation == Generation(4));
    play.set("west").setup.agent_cut = false;
    play.until(60, |p| only(p, &THREE) && retired(p, "south"));
}

#[test]
fn everything_moves_to_two_other_sites_and_no_second_etcd_begins() {
    let (old, new) = (["east", "west"], ["north", "south"]);
    let mut play = Play::of(&FOUR);
    play.apply(&old, &over(&old));
    play.settle(3, 30);
    // The new sites get the spec long before the old ones.
    play.apply(&new, &over(&new));
    play.until(20, |p| {
        p.status("north").reason.is_some_and(|r| r.code == Code::NameTaken && r.site.is_some())
    });
    play.apply(&old, &over(&new));
    play.until(120, |p| p.settled(3) && old.iter().all(|name| retired(p, name)));
    assert_eq!((play.bootstrap_limit(), play.running("north") + play.running("south")), (1, 3));
    assert_eq!(play.status("north").uid, play.status("east").uid);
}
