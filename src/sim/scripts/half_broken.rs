//! Something neither works nor is dead.

use super::*;
use crate::etcd::Stuck;
use crate::half_broken::HalfBroken;

const HOUR_MS: u64 = 3_600_000;
const EAST: usize = 0;
const NORTH: usize = 1;
const WEST: usize = 2;

impl Play {
    fn breaks(&mut self, fault: HalfBroken) {
        assert!(self.0.break_half(fault, HOUR_MS));
    }

    fn serves(&self, name: &str) -> bool {
        self.at(name).volumes[0]
            .node
            .is_some_and(|(c, at)| self.0.clusters[c].linearizable_list(at).is_some())
    }

    fn all_serve(&self) -> bool {
        THREE.iter().all(|name| self.serves(name))
    }

    fn moves(&self) -> usize {
        self.calls().iter().filter(|call| **call == "MoveLeader").count()
    }

    fn leadership(&self, name: &str) -> String {
        self.status(name).leadership.unwrap().message
    }

    fn warnings(&self, name: &str) -> Vec<String> {
        self.status(name).warnings.into_iter().map(|warning| warning.reason).collect()
    }

    fn advises_recovery(&self, name: &str) -> bool {
        self.status(name)
            .remedies
            .iter()
            .any(|remedy| remedy.command.as_deref() == Some(quorate_core::remedy::RECOVER))
    }
}

#[test]
fn the_agent_of_the_leader_is_missed_but_not_the_quorum() {
    let mut play = Play::three(&THREE);
    play.breaks(HalfBroken::AgentAway(EAST));
    play.wait(10);
    play.keeps(45, |play| {
        let status = play.status("west");
        status.holds(ConditionType::Quorate)
            && status.arithmetic.margin == 0
            && !play.advises_recovery("west")
            && play.leader() == Some("east")
    });
    assert_eq!(play.reason("north"), Some(Code::ExecutorUnavailable));
    play.until(20, |play| play.leader() != Some("east"));
    play.wait(600);
    assert_eq!(play.moves(), 1);
    assert!(
        play.leadership("west").contains("took over because it has an agent"),
        "{}",
        play.leadership("west")
    );
}

#[test]
fn the_leader_leaves_a_cut_link_and_the_tolerance_is_that_of_the_links() {
    for fault in [
        HalfBroken::Cut(EAST, NORTH, true),
        HalfBroken::Cut(EAST, NORTH, false),
        HalfBroken::Cut(NORTH, EAST, false),
    ] {
        let mut play = Play::three(&THREE);
        play.wait(60);
        play.breaks(fault);
        assert!(play.until(20, |play| play.leader() == Some("west") && play.all_serve()) >= 10_000);
        play.wait(600);
        let status = play.status("west");
        assert_eq!((play.moves(), status.arithmetic.can_lose_members), (1, 0));
        assert_eq!(status.arithmetic.can_lose_clusters, ["east", "north"]);
        assert!(!json!(status.remedies).to_string().contains("lostMembers"));
    }
}

#[test]
fn a_link_that_flaps_causes_at_most_three_moves_in_ten_minutes_and_is_named() {
    let mut play = Play::three(&THREE);
    play.breaks(HalfBroken::Flaps(EAST, NORTH));
    play.wait(600);
    assert!(play.moves() <= 3, "{}", play.story());
    assert!(play.warnings("west").contains(&"LinkUnreliable".to_owned()), "{:?}", play.warnings("west"));
}

#[test]
fn the_leader_leaves_a_slow_disk_unless_all_are_slow() {
    let mut play = Play::three(&THREE);
    for s in [EAST, NORTH, WEST] {
        play.breaks(HalfBroken::SlowSyncs(s));
    }
    play.keeps(600, |play| play.moves() == 0 && play.warnings("east").is_empty());
    play.0.make_whole(HalfBroken::SlowSyncs(WEST));
    play.wait(20);
    assert!(
        play.leadership("north").ends_with("has a faster disk, and takes over when that has lasted 30 s")
    );
    play.until(20, |play| play.leader() == Some("west"));
    play.wait(20);
    assert_eq!(play.warnings("west"), ["MemberSlow"; 2]);
}

#[test]
fn a_preferred_site_leads_while_it_has_no_fault() {
    let mut play = Play::three(&THREE);
    let mut spec = over(&THREE);
    spec["leader"] = json!({"prefer": ["west"]});
    play.apply(&THREE, &spec);
    assert!(play.until(90, |play| play.leader() == Some("west")) >= PLACEMENT_AFTER_MS);
    play.breaks(HalfBroken::SlowSyncs(WEST));
    assert!(play.until(80, |play| play.leader() != Some("west")) >= 60_000, "twice the first wait");
    play.wait(600);
    assert!(
        play.leadership("east").ends_with("the preferred main-west-0 has a slow disk"),
        "{}",
        play.leadership("east")
    );
    assert_eq!(play.moves(), 2);
}

#[test]
fn a_leader_that_hangs_is_restarted_and_no_recovery_is_advised() {
    let mut play = Play::three(&THREE);
    play.wait(60);
    play.breaks(HalfBroken::Stuck(EAST, Stuck::Hung));
    let took = play.until(30, |play| {
        assert!(!THREE.iter().any(|name| play.advises_recovery(name)));
        play.all_serve()
    });
    assert!(took >= 10_000);
    assert_eq!(
        play.log(None, "Restarting: "),
        ["east/default-0: it regards itself as the leader, and serves no reads"]
    );
}

#[test]
fn members_with_dead_connections_take_turns_until_a_majority_serves() {
    let mut play = Play::three(&THREE);
    play.wait(60);
    play.breaks(HalfBroken::DeadConnections);
    play.until(120, |play| play.leader().is_some());
    play.wait(300);
    assert_eq!(play.log(None, "Restarting: ").len(), 2, "{}", play.story());
    assert!(play.warnings("east").contains(&"MemberStuck".to_owned()));
}

#[test]
fn members_behind_cut_links_are_not_restarted() {
    let mut play = Play::three(&THREE);
    for s in [EAST, NORTH] {
        play.breaks(HalfBroken::Silent(s));
    }
    play.keeps(300, |play| play.log(None, "Restarting: ").is_empty());
}

#[test]
fn a_single_voter_grows_while_a_site_of_its_spec_is_silent() {
    let mut play = Play::of(&FOUR);
    let mut spec = json!({"clusters": [{"name": "east", "members": 1}, {"name": "north", "members": 0}, {"name": "south", "members": 0},
        {"name": "west", "members": 0}], "allowSingleVoter": true});
    play.apply(&FOUR, &spec);
    play.settle(1, 30);
    (spec["clusters"][1]["members"], spec["clusters"][2]["members"]) = (json!(1), json!(1));
    play.apply(&FOUR, &spec);
    play.until(30, |play| play.listed().len() == 2);
    play.breaks(HalfBroken::Silent(3));
    play.until(40, |play| play.status("east").arithmetic.alive == 3);
}

#[test]
fn a_step_that_etcd_keeps_refusing_is_a_fault_at_every_site() {
    use quorate_core::convergence::Convergence;
    let mut play = Play::three(&FOUR);
    play.0.clusters[0].max_learners = 0;
    play.apply(&FOUR, &over(&SWAPPED));
    let is_stalled = |play: &Play, name: &str| {
        let digest = play.at(name).cr.as_ref().unwrap().digest;
        matches!(Convergence::of(&play.published(name), digest), Convergence::Fault(reason) if reason.to_string().contains("too many learner"))
    };
    play.until(60, |play| SWAPPED.iter().all(|name| is_stalled(play, name)));
    play.keeps(300, |play| SWAPPED.iter().all(|name| is_stalled(play, name)));
    play.0.clusters[0].max_learners = 1;
    play.until(120, |play| play.settled(3) && play.running("south") == 1);
}
