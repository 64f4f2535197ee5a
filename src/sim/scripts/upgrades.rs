//! Changes of etcd's version. That no member is stopped for a program that cannot start is an invariant of the world.

use super::*;
use crate::faults::Fault;

/// Three restarts, by an executor that may first wait as long as a token is valid.
const LIMIT_S: u64 = 120;

fn with(version: &str, update: &Value) -> Value {
    let mut spec = over(&THREE);
    (spec["version"], spec["update"]) = (json!(version), update.clone());
    spec
}

fn at_once() -> Value {
    json!({"soakSeconds": 0})
}

/// How many members run this version.
fn running(play: &Play, version: &str) -> usize {
    let volumes = play.0.sites.iter().flat_map(|site| &site.volumes);
    volumes
        .filter(|v| v.process == Process::Running && v.running.as_ref().is_some_and(|o| o.version == version))
        .count()
}

fn reach(play: &mut Play, version: &str, limit_s: u64) {
    play.until(limit_s, |p| running(p, version) == 3 && p.settled(3) && p.status("east").update().is_none());
}

fn waits(play: &mut Play, code: Code) {
    let before = play.restarts().len();
    play.until(60, |p| THREE.iter().all(|name| p.reason(name) == Some(code)));
    play.keeps(60, |p| p.restarts().len() == before);
}

#[test]
fn a_patch_shares_its_restart_with_other_settings_and_a_minor_does_not() {
    let mut play = Play::three(&THREE);
    let mut spec = with("3.6.17", &at_once());
    spec["etcd"] = json!({"quotaBytes": 3_u64 << 30});
    play.apply(&THREE, &spec);
    reach(&mut play, "3.6.17", LIMIT_S);
    assert_eq!(play.restarts(), ["100 1000 []"; 3], "once each, and nobody as leader");
    assert_eq!(play.calls()[4..], ["MoveLeader"]);
    assert_eq!([play.log(None, "UpdateStarted").len(), play.log(None, "UpdateFinished").len()], [3, 3]);
    (spec["version"], spec["etcd"]) = (json!("3.7"), json!({"quotaBytes": 4_u64 << 30}));
    play.apply(&THREE, &spec);
    reach(&mut play, "3.7", 3 * LIMIT_S);
    play.until(LIMIT_S, |p| p.restarts().len() == 9);
    assert!(play.log(None, "Restarting: ").iter().all(|text| !text.contains("to 3.7,")));
}

#[test]
fn other_settings_wait_for_the_soak_time_of_a_patch_but_not_for_its_pause() {
    let mut play = Play::three(&THREE);
    let mut spec = with("3.6.17", &json!({"soakSeconds": 45}));
    spec["etcd"] = json!({"quotaBytes": 3_u64 << 30});
    play.apply(&THREE, &spec);
    reach(&mut play, "3.6.17", 2 * LIMIT_S);
    assert_eq!(play.restarts().len(), 3);
    spec = with("3.6.18", &json!({"pause": true}));
    play.apply(&THREE, &spec);
    play.until(LIMIT_S, |p| p.restarts().len() == 6 && running(p, "3.6.17") == 3);
}

#[test]
fn nothing_is_restarted_before_every_check_has_passed() {
    let mut play = Play::three(&THREE);
    play.set("west").setup.lacks_etcd = true;
    play.apply(&THREE, &with("3.7", &json!({"pause": true})));
    waits(&mut play, Code::EtcdMissing);
    assert_eq!(play.status("east").reason.unwrap().site, Some(site("west")));
    play.set("west").setup.lacks_etcd = false;
    waits(&mut play, Code::UpdatePaused);
    play.until(60, |p| p.0.sites.iter().all(|site| !site.agents[0].controller.is_active()));
    let lines = play.status("north").plan;
    assert!(lines.len() == 3 && lines[2].step.contains("east") && lines[2].remarks.len() == 2, "{lines:?}");
    for (version, code) in [("3.7.3", Code::VersionUnsafe), ("3.5", Code::DowngradeNotAllowed)] {
        play.apply(&THREE, &with(version, &at_once()));
        waits(&mut play, code);
    }
    play.apply(&THREE, &over(&THREE));
    reach(&mut play, "3.6", 30);
    assert_eq!([play.restarts(), play.log(None, "UpdateStarted")].concat(), [""; 0]);
}

#[test]
fn all_sites_check_a_version_that_one_is_asked_about_and_then_forget_it() {
    let reported = |p: &Play| {
        let view = p.at("east").agents[0].controller.view().unwrap();
        view.sites.iter().filter(|site| site.observation.as_ref().unwrap().installed.is_some()).count()
    };
    let mut play = Play::three(&THREE);
    play.send("west", Input::Check("3.7./../other".into()));
    play.keeps(10, |p| reported(p) == 0);
    play.send("west", Input::Check("3.7".into()));
    play.until(5, |p| reported(p) == 3);
    play.until(30, |p| reported(p) == 0);
    play.keeps(60, |p| reported(p) == 0 && p.restarts().is_empty());
}

#[test]
fn the_first_member_and_the_point_of_no_return_have_their_soak_time() {
    let mut play = Play::three(&THREE);
    play.apply(&THREE, &with("3.7", &json!({"soakSeconds": 100})));
    play.until(60, |p| running(p, "3.7") == 1);
    assert!(play.until(LIMIT_S, |p| running(p, "3.7") == 2) >= 100_000);
    play.until(5, |p| !p.log(Some("east"), "PointOfNoReturn").is_empty());
    play.keeps(95, |p| running(p, "3.7") == 2);
    // Until then a rollback needs no downgrade.
    play.apply(&THREE, &over(&THREE));
    reach(&mut play, "3.6", LIMIT_S);
    assert_eq!((play.0.clusters[0].format, play.log(None, "Downgrade").len()), (6, 0));
}

#[test]
fn a_member_that_does_not_start_stops_the_upgrade_and_is_taken_back() {
    // The first or second member, and the last one.
    for (name, version) in
        ["west", "east"].into_iter().flat_map(|name| ["3.7", "3.6.17", "3.5"].map(|v| (name, v)))
    {
        let mut play = Play::three(&THREE);
        play.set(name).setup.broken_etcd = Some(version);
        play.apply(&THREE, &with(version, &json!({"soakSeconds": 0, "allowDowngrade": true})));
        play.until(LIMIT_S, |p| p.at(name).volumes[0].process == Process::Exited);
        let restarts = play.restarts().len();
        play.keeps(LIMIT_S, |p| p.restarts().len() == restarts);
        let update = play.status("north").update().cloned().unwrap();
        assert_eq!(update.member, Some(format!("main-{name}-0")), "{update:?}");
        play.apply(&THREE, &over(&THREE));
        reach(&mut play, "3.6", 3 * LIMIT_S);
    }
}

#[test]
fn a_downgrade_lowers_the_data_first_and_can_be_cancelled() {
    let allowed = json!({"soakSeconds": 0, "allowDowngrade": true});
    let mut play = Play::three(&THREE);
    play.apply(&THREE, &with("3.5", &allowed));
    play.until(60, |p| running(p, "3.5") == 1);
    play.apply(&THREE, &with("3.6", &allowed));
    reach(&mut play, "3.6", LIMIT_S);
    assert_eq!((play.0.clusters[0].format, play.log(None, "DowngradeCancelled").len()), (6, 1));
    play.apply(&THREE, &with("3.5", &allowed));
    reach(&mut play, "3.5", LIMIT_S);
    play.apply(&THREE, &with("3.7", &allowed));
    waits(&mut play, Code::UpgradeSkipsMinor);
}

#[test]
fn one_exception_replaces_a_member_that_is_lost_between_two_minors() {
    let mut play = Play::three(&THREE);
    let mut spec = with("3.7", &at_once());
    play.apply(&THREE, &spec);
    play.until(60, |p| running(p, "3.7") == 1);
    let old = if play.log(Some("west"), "restarts").is_empty() { "west" } else { "north" };
    let lost = play.node(old).id;
    assert!(play.0.apply_fault(Fault::Wipe(play.number(old))));
    waits(&mut play, Code::MixedVersions);
    spec["override"] = json!({"rule": "I13", "operation": format!("ReplaceDead/{lost}"), "by": "ann"});
    play.apply(&THREE, &spec);
    play.until(60, |p| p.calls().len() == 7);
    assert_eq!(running(&play, "3.6"), 2, "it joins with the older minor");
    reach(&mut play, "3.7", LIMIT_S);
}

#[test]
fn a_single_voter_gets_another_patch_but_no_other_minor() {
    let (mut play, mut spec) = (Play::of(&["east"]), single());
    play.apply(&["east"], &spec);
    play.settle(1, 60);
    spec["version"] = json!("3.7");
    play.apply(&["east"], &spec);
    play.until(60, |p| p.reason("east") == Some(Code::UpgradeOfSingleVoter));
    spec["version"] = json!("3.6.17");
    play.apply(&["east"], &spec);
    play.until(60, |p| running(p, "3.6.17") == 1 && p.settled(1));
}

fn with_images() -> Play {
    let mut play = Play::three(&THREE);
    play.0.setup.images = true;
    play
}

#[test]
fn each_pod_is_replaced_once_on_the_way_up_and_once_on_the_way_down() {
    let mut play = with_images();
    for version in ["3.7", "3.6"] {
        play.apply(&THREE, &with(version, &json!({"soakSeconds": 0, "allowDowngrade": true})));
        play.until(LIMIT_S, |p| {
            assert!(THREE.iter().all(|name| p.reason(name) != Some(Code::EtcdOtherVersion)), "a false alarm");
            running(p, version) == 3
        });
        reach(&mut play, version, LIMIT_S);
    }
    assert_eq!(play.log(None, "replaces its pod for "), ["3.7", "3.7", "3.7", "3.6", "3.6", "3.6"]);
}

#[test]
fn a_pod_gets_its_old_image_back_if_the_new_one_is_no_longer_wanted() {
    for (broken, forgets) in [(None, false), (None, true), (Some("3.7"), false)] {
        let mut play = with_images();
        for name in THREE {
            play.set(name).setup.broken_image = broken;
        }
        play.apply(&THREE, &with("3.7", &at_once()));
        play.until(60, |p| !p.log(None, "replaces its pod").is_empty());
        if broken.is_some() {
            play.keeps(60, |p| p.log(None, "replaces its pod").len() == 1 && !p.settled(3));
        }
        if forgets {
            for name in THREE {
                play.restart(name);
            }
        }
        play.apply(&THREE, &over(&THREE));
        reach(&mut play, "3.6", LIMIT_S);
    }
}
