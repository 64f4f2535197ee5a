//! Defragmentation, the way out of NOSPACE, and maintenance windows.

use quorate_core::federation::observed::{Alarm, AlarmKind};

use super::*;

fn defragmented(play: &Play) -> Vec<&str> {
    play.log(None, "defragments")
}

fn with(maintenance: &Value) -> Value {
    let mut spec = over(&THREE);
    spec["maintenance"] = maintenance.clone();
    spec
}

/// Fragmented databases that only a request defragments, and the alarm.
fn full(data: u64) -> Play {
    let mut play = Play::three(&THREE);
    play.apply(&THREE, &with(&json!({"defragmentation": "Off"})));
    play.wait(40);
    play.0.fragment(None);
    (play.0.setup.data, play.0.setup.alarm) =
        (data, Some(Alarm { member: play.node("west").id, kind: AlarmKind::NoSpace }));
    play.keeps(60, |p| defragmented(p).is_empty());
    assert_eq!(play.status("north").alarms, ["NOSPACE"]);
    play
}

#[test]
fn each_voter_is_defragmented_once_and_none_as_leader() {
    let mut play = Play::three(&THREE);
    play.0.fragment(None);
    play.until(5, |p| p.status("north").plan.len() == 3);
    play.until(120, |p| p.log(None, "Defragmented").len() == 3);
    assert_eq!((defragmented(&play), &play.calls()[4..]), (vec![""; 3], &["MoveLeader"][..]));
    play.0.fragment(None);
    play.keeps(600, |p| defragmented(p).len() == 3 && p.status("east").maintenance.is_none());
}

#[test]
fn one_request_at_any_site_ends_the_alarm_within_a_minute() {
    for name in ["east", "north"] {
        let mut play = full(1 << 20);
        play.send(name, Input::Reclaim);
        play.until(60, |p| !p.log(Some(name), "SpaceReclaimed").is_empty());
        assert_eq!((defragmented(&play), play.0.setup.alarm), (vec![""; 3], None));
        play.keeps(120, |p| defragmented(p).len() == 3);
    }
}

#[test]
fn the_alarm_stays_while_the_data_fill_the_quota() {
    let mut play = full(2 << 30);
    play.send("west", Input::Reclaim);
    play.until(90, |p| !p.log(None, "SpaceNotReclaimed: DatabaseFull").is_empty());
    assert!(play.0.setup.alarm.is_some());
}

#[test]
fn a_request_under_nospace_goes_on_with_the_voters_that_live() {
    let mut play = full(1 << 20);
    play.end("north", Process::Exited);
    play.wait(10);
    play.send("west", Input::Reclaim);
    play.until(180, |p| !p.log(None, "SpaceReclaimed").is_empty());
    assert_eq!((defragmented(&play).len(), play.0.setup.alarm), (2, None));
}

#[test]
fn a_request_without_the_alarm_is_refused_while_a_voter_is_down() {
    let mut play = full(1 << 20);
    play.0.setup.alarm = None;
    play.end("north", Process::Exited);
    play.wait(20);
    play.send("west", Input::Reclaim);
    play.until(15, |p| !p.log(None, "SpaceNotReclaimed: HealthUnproven").is_empty());
    assert_eq!(play.log(None, "ReclaimingSpace"), [""; 0]);
}

#[test]
fn a_request_waits_for_a_voter_that_is_just_coming_back() {
    let mut play = full(1 << 20);
    play.end("north", Process::Exited);
    play.wait(10);
    play.send("west", Input::Reclaim);
    play.wait(1);
    play.returns("north");
    play.until(120, |p| !p.log(None, "SpaceReclaimed").is_empty());
}

#[test]
fn a_request_waits_as_long_as_an_etcd_takes_to_start() {
    let mut play = full(1 << 20);
    play.end("north", Process::Starting);
    play.wait(10);
    play.send("west", Input::Reclaim);
    play.keeps(90, |p| p.log(None, "SpaceNotReclaimed").is_empty());
    play.returns("north");
    play.until(120, |p| !p.log(None, "SpaceReclaimed").is_empty());
}

#[test]
fn a_request_names_the_voter_whose_etcd_never_ends_its_start() {
    let mut play = full(1 << 20);
    play.end("north", Process::Starting);
    play.wait(10);
    play.send("west", Input::Reclaim);
    play.until(16 * 60, |p| !p.log(None, "SpaceNotReclaimed").is_empty());
    assert_eq!(play.log(None, "at site north is not healthy").len(), 1, "{}", play.story());
    assert_eq!(play.log(None, "ReclaimingSpace"), [""; 0]);
}

#[test]
fn planned_work_waits_until_the_window_is_open_by_every_clock_that_matters() {
    let mut play = Play::three(&THREE);
    let opens = play.0.now / 1_000 + 600;
    let mut spec = with(&json!({"windows": [{"start": opens.to_string(), "hours": 1}]}));
    (spec["version"], spec["etcd"]) = (json!("3.6.17"), json!({"quotaBytes": 3_u64 << 30}));
    play.apply(&THREE, &spec);
    play.wait(20);
    play.0.fragment(None);
    let untouched = |p: &Play| p.restarts().is_empty() && defragmented(p).is_empty() && p.calls().len() == 4;
    play.keeps(100, untouched);
    let maintenance = play.status("west").maintenance.unwrap();
    assert_eq!((maintenance.due.len(), maintenance.next), (3, Some(opens.to_string())));
    assert!(play.0.sites.iter().all(|site| !site.agents[0].controller.is_active()));
    // The followers alone, then the executor alone.
    for ahead in [[0, 900, 900], [900, 0, 0]] {
        for (name, ahead_s) in THREE.into_iter().zip(ahead) {
            play.set(name).setup.ahead_s = ahead_s;
        }
        play.keeps(200, untouched);
    }
    play.until(600, |p| defragmented(p).len() == 3 && p.status("east").maintenance.is_none());
}

#[test]
fn no_restart_begins_that_would_not_fit_into_the_rest_of_the_window() {
    let mut play = Play::three(&THREE);
    for name in THREE {
        play.set(name).setup.ahead_s = 3_600;
    }
    let opened = play.0.now / 1_000 + 70;
    play.apply(&THREE, &with(&json!({"windows": [{"start": opened.to_string(), "hours": 1}]})));
    play.wait(20);
    play.0.fragment(None);
    play.keeps(120, |p| defragmented(p).is_empty());
}

#[test]
fn only_stolen_roots_are_replaced_outside_a_window_and_no_voter_is_restarted_twice_or_as_leader() {
    let mut play = Play::three(&THREE);
    play.apply(&THREE, &with(&json!({"windows": [{"start": "100000", "hours": 1}]})));
    play.wait(40);
    play.0.rotate(false);
    play.keeps(120, |p| p.log(None, "rereads").is_empty() && p.calls().len() == 4);
    play.0.rotate(true);
    play.until(120, |p| p.log(None, "rereads").len() == 3);
    play.keeps(120, |p| p.log(None, "rereads") == [""; 3]);
}

#[test]
fn a_request_does_not_repeat_a_defragmentation_that_its_compaction_has_made_due() {
    let mut play = Play::three(&THREE);
    play.send("east", Input::Reclaim);
    play.until(10, |p| !p.log(None, "ReclaimingSpace").is_empty());
    play.0.fragment(None);
    play.until(120, |p| !p.log(None, "SpaceReclaimed").is_empty());
    play.keeps(120, |p| defragmented(p).len() == 3);
}
