//! Trouble that does not end by itself. The operator of these tests does only what a status says.

use quorate_core::condition::ConditionStatus;
use quorate_core::remedy::{Action, RECOVER};

use super::*;
use crate::faults::Fault;
use crate::lasting::Lasting;

impl Play {
    /// From now on the operator reads the statuses and follows their remedies.
    fn obey(&mut self) {
        self.0.scenario.current = self.at("east").cr.clone();
        self.0.schedule(0, Event::Operator);
    }

    /// The spec of east is the one that works, and the one that faults change.
    fn strike(&mut self, fault: Lasting) {
        self.0.scenario.not_bootstrapped = false;
        (self.0.scenario.first, self.0.scenario.current) =
            (self.at("east").cr.clone(), self.at("east").cr.clone());
        assert!(self.0.apply_fault(Fault::Lasting(fault)));
    }

    fn followed(&self) -> Vec<&str> {
        let reasons = self.log(None, "OPERATOR reads ").into_iter();
        reasons.filter_map(|line| line.split(':').next()?.rsplit(' ').next()).collect()
    }

    /// Waits for the desired state: also with own certificates, the options of the spec, and no alarm.
    #[track_caller]
    fn converges(&mut self, limit_s: u64) {
        self.until(limit_s, |play| crate::invariants::unsettled(&play.0).is_none());
    }

    fn has_leader(&self) -> bool {
        self.leader().is_some()
    }
}

#[test]
fn a_rebuilt_site_comes_back_without_a_restart_of_the_two_voters() {
    let mut play = Play::three(&THREE);
    play.strike(Lasting::Rebuild(play.number("north")));
    play.until(30, |p| p.reason("east") == Some(Code::RootsDiffer));
    assert_eq!(
        play.status("east").remedies[0].command.as_deref(),
        Some("quorate mesh connect --replace north")
    );
    play.obey();
    play.until(120, |p| p.listed().len() == 3 && p.status("east").arithmetic.alive == 3);
    assert_eq!((play.log(None, "rereads").len(), play.restarts().len()), (0, 0));
    play.converges(120);
    play.settle(3, 30);
    assert_eq!(play.log(None, "rereads"), ["", ""], "once each, and none as leader");
    assert_eq!((play.log(None, "Sponsored: ").len(), play.log(None, "SponsorshipEnded: ").len()), (1, 1));
}

/// The members keep their connections to each other, so they serve reads and do not admit their new agents.
#[test]
fn members_that_outlive_the_roots_of_their_sites_read_the_new_ones() {
    for sites in 1..8 {
        let mut play = Play::three(&THREE);
        let installed: Vec<usize> = (0..3).filter(|s| sites >> s & 1 == 1).collect();
        for s in &installed {
            play.0.new_roots(*s);
            play.restart(THREE[*s]);
        }
        play.wait(120);
        assert!(play.has_leader() && play.log(None, "rereads").is_empty(), "{sites}: {}", play.story());
        let status = play.status(THREE[installed[0]]);
        assert!(!format!("{status:?}").contains("quorate recover"), "{sites}: {status:?}");
        let quorate = play.condition(THREE[installed[0]], ConditionType::Quorate);
        assert_eq!((quorate.status, quorate.reason.as_str()), (ConditionStatus::Unknown, "RootsUnread"));
        for s in &installed {
            play.0.connect(Some(*s));
        }
        play.settle(3, 120);
        play.converges(60);
        assert_eq!(play.log(None, "rereads").len(), 3, "{sites}: once each");
        assert!(!play.calls().contains(&"Remove"), "{sites}: no member is replaced");
    }
}

/// Its restart waits for a majority of the agents, so the status has to name them.
#[test]
fn a_member_that_outlives_its_roots_and_the_other_agents_has_a_way_out() {
    for members_are_lost in [false, true] {
        let mut play = Play::three(&THREE);
        play.0.new_roots(play.number("east"));
        for name in ["west", "north"] {
            play.set(name).gone = true;
            play.set(name).agents.clear();
            if members_are_lost {
                play.off(name);
            }
        }
        play.restart("east");
        play.wait(120);
        let status = play.status("east");
        let reason = status.reason.unwrap();
        assert_eq!((reason.code, reason.site), (Code::PeerUnreachable, Some(site("north"))));
        assert!(reason.have > 100_000, "the age of the silence: {}", status.decision);
        assert_eq!(play.condition("east", ConditionType::Quorate).status, ConditionStatus::Unknown);
        let last = status.remedies.last().unwrap();
        assert_eq!((last.command.as_deref(), last.only_if.is_some()), (Some(RECOVER), true));
        if members_are_lost {
            for name in ["west", "north"] {
                let (_, at) = play.volume(name).node.unwrap();
                play.0.lose_disk_of(at);
            }
            play.0.scenario.current = play.at("east").cr.clone();
            assert!(play.0.recover(play.number("east")));
            let mut spec = json!(play.0.scenario.current.as_ref().unwrap().spec);
            play.wait(10);
            spec["restore"]["lostSites"] = json!(["west", "north"]);
            play.apply(&["east"], &spec);
            play.until(300, |p| p.record("east").unwrap().seeded.is_some_and(|new| new.epoch.0 == 2));
        } else {
            for name in ["west", "north"] {
                play.set(name).gone = false;
                play.restart(name);
            }
            play.0.connect(Some(play.number("east")));
            play.settle(3, 120);
        }
    }
}

#[test]
fn a_single_voter_grows_to_sites_that_were_set_up_later_without_a_pause() {
    let mut play = Play::of(&THREE);
    play.introduce(&["east"], &["east"]);
    play.apply(&["east"], &single());
    play.settle(1, 30);
    play.introduce(&["east"], &THREE);
    play.apply(&THREE, &over(&THREE));
    play.until(90, |p| p.status("east").arithmetic.alive == 3);
    assert_eq!(play.restarts(), [""; 0]);
    play.settle(3, 120);
    assert_eq!(play.restarts(), ["100 1000 []"]);
}

#[test]
fn without_a_sponsor_the_plan_asks_for_an_override_with_its_pause() {
    let mut play = Play::three(&THREE);
    // As agents of an earlier version, which have no means to sign.
    play.set("north").setup.old_agent = true;
    play.strike(Lasting::Rebuild(play.number("north")));
    assert!(play.0.connect(Some(play.number("north"))));
    play.until(90, |p| p.reason("east") == Some(Code::RestartPausesWrites));
    play.keeps(120, |p| p.has_leader() && p.log(None, "rereads").is_empty());
    assert_eq!(play.status("east").remedies[0].action, Action::Override);
    play.obey();
    play.until(600, |p| p.settled(3));
    assert_eq!(play.followed(), ["RestartPausesWrites"; 2]);
}

#[test]
fn a_member_that_exits_with_a_new_flag_goes_back_and_no_other_one_gets_it() {
    for (sites, spec) in [(THREE.as_slice(), over(&THREE)), (&["east"], single())] {
        let mut play = Play::of(sites);
        play.apply(sites, &spec);
        play.settle(sites.len(), 60);
        play.strike(Lasting::BadFlag(None));
        play.until(90, |p| p.reason("east") == Some(Code::OptionsRejected));
        assert!(play.status("east").decision.contains("invalid auth options"));
        for name in sites {
            play.restart(name);
        }
        play.wait(120);
        assert_eq!((play.restarts().len(), play.status("east").arithmetic.alive), (1, sites.len()));
        play.obey();
        play.until(90, |p| {
            p.settled(sites.len())
                && p.0.sites.iter().all(|site| site.store.record.as_ref().unwrap().served.is_none())
        });
        assert_eq!(play.restarts().len(), 1);
    }
}

#[test]
fn a_member_that_hangs_with_a_change_goes_back_soon_after_the_spec() {
    let causes =
        [("etcd", json!({"flags": {"max-wals": "9"}}), "max-wals=9"), ("version", json!("3.6.17"), "3.6.17")];
    for (sites, spec) in [(THREE.as_slice(), over(&THREE)), (&["east"], single())] {
        for ((field, value, cause), images) in causes.iter().flat_map(|one| [(one, false), (one, true)]) {
            let (mut play, mut changed) = (Play::of(sites), spec.clone());
            play.0.setup.images = images;
            play.apply(sites, &spec);
            play.settle(sites.len(), 60);
            play.0.sites.iter_mut().for_each(|site| site.setup.hangs_with = Some(cause));
            changed[field] = value.clone();
            play.apply(sites, &changed);
            let is_down = |p: &Play| p.status("east").arithmetic.alive < sites.len();
            play.until(90, is_down);
            // It may only be slow.
            play.keeps(300, is_down);
            play.apply(sites, &spec);
            play.until(60, |p| p.settled(sites.len()) && p.reason("east").is_none());
        }
    }
}

#[test]
fn a_crash_loop_is_reported_with_its_line_and_ends_with_a_corrected_spec() {
    let (mut play, mut spec) = (Play::of(&THREE), over(&THREE));
    spec["etcd"] = json!({"flags": {"auth-token": "jwt,priv-key=/key"}});
    play.apply(&THREE, &spec);
    play.settle(3, 60);
    play.set("west").setup.lacks_key_file = true;
    assert!(play.0.apply_fault(Fault::Kill(play.number("west"), 0)));
    play.until(30, |p| p.reason("east") == Some(Code::EtcdExits));
    assert!(play.status("east").decision.ends_with("invalid auth options"));
    play.keeps(120, |p| p.calls().len() == 4);
    play.apply(&THREE, &over(&THREE));
    play.settle(3, 180);
}

#[test]
fn a_new_member_gets_the_quota_that_serves() {
    let mut play = Play::three(&THREE);
    let old = play.listed();
    play.strike(Lasting::SmallQuota);
    play.until(30, |p| p.reason("east") == Some(Code::QuotaTooSmall));
    play.wipe("north");
    play.until(90, |p| p.listed() != old && p.status("east").arithmetic.alive == 3);
}

#[test]
fn nospace_and_a_lost_disk_end_with_one_command() {
    let mut play = Play::three(&THREE);
    play.0.setup.data = 1 << 30;
    play.wipe("north");
    play.strike(Lasting::Full);
    play.until(60, |p| p.listed().len() == 2 && p.reason("east") == Some(Code::AlarmActive));
    play.keeps(60, Play::has_leader);
    play.obey();
    play.converges(600);
    assert!(play.followed().iter().all(|reason| *reason == "AlarmActive"));
}

#[test]
fn a_voter_whose_disk_stalls_is_not_alive() {
    let mut play = Play::three(&THREE);
    play.strike(Lasting::Stall(play.number("west")));
    play.until(20, |p| p.reason("east") == Some(Code::MemberStalled));
    play.keeps(60, |p| p.status("east").arithmetic.can_lose_members == 0);
    play.obey();
    play.settle(3, 60);
}

#[test]
fn a_learner_that_only_raft_reaches_is_dropped_although_it_keeps_up() {
    let mut play = Play::three(&THREE);
    play.wipe("north");
    play.until(60, |p| p.listed().len() == 2);
    play.0.setup.unreachable.push(play.at("north").volumes[0].url.clone());
    play.until(60, |p| p.reason("east") == Some(Code::LearnerUnreachable));
    let (stuck, applied) = (play.listed(), play.node("north").applied());
    play.keeps(200, |p| p.listed() == stuck);
    assert!(play.node("north").applied() > applied);
    play.until(200, |p| p.listed() != stuck);
    play.0.setup.unreachable.clear();
    play.settle(3, 120);
}

#[test]
fn a_member_with_a_damaged_database_is_replaced() {
    let mut play = Play::three(&THREE);
    let old = play.listed();
    play.strike(Lasting::Damage(play.number("west")));
    play.until(90, |p| p.listed() != old && p.settled(3));
}

#[test]
fn a_majority_that_is_lost_just_after_a_promotion_can_be_recovered() {
    let (mut grown, mut moved) = (over(&THREE), over(&THREE));
    (grown["members"], moved["clusters"][1]["zones"]) = (json!(5), json!(["moved"]));
    let pairs = [[0, 1], [0, 3], [1, 2], [1, 3], [2, 3]];
    for (spec, lost) in [&grown, &moved].into_iter().flat_map(|spec| pairs.map(|lost| (spec, lost))) {
        for (after_ms, restarts) in [(0, false), (0, true), (300, false), (300, true)] {
            let mut play = Play::three(&THREE);
            play.apply(&THREE, spec);
            let promoted = (0..60_000).any(|_| {
                play.0.run_until(play.0.now + 1);
                play.0.truth.conf.as_ref().is_some_and(|conf| conf.voter_count() == 4)
            });
            assert!(promoted, "{}", play.story());
            play.0.run_until(play.0.now + after_ms);
            for at in lost {
                play.0.lose_disk_of(at);
            }
            THREE.iter().filter(|_| restarts).for_each(|name| play.restart(name));
            play.0.scenario.first = play.at("east").cr.clone();
            play.obey();
            play.until(300, |p| p.record("east").unwrap().seeded.is_some_and(|new| new.epoch.0 == 2));
        }
    }
}

#[test]
fn an_agent_that_starts_without_quorum_counts_the_voters_of_its_record() {
    let mut play = Play::three(&THREE);
    play.off("west");
    play.off("north");
    play.restart("east");
    play.wait(15);
    let status = play.status("east");
    assert_eq!((status.arithmetic.voters, status.arithmetic.quorum), (3, 2));
    let reason = status.reason.unwrap();
    assert_eq!((reason.code, reason.need, reason.site), (Code::QuorumLost, 2, Some(site("north"))));
    assert!(status.conditions.iter().all(|condition| !condition.message.contains("0/0")));
}
