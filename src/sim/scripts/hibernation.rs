//! Hibernation. That a seal is true is an invariant of the world.

use super::*;

/// Three voters with backups, and a client that writes.
pub(super) fn saving() -> Play {
    let mut play = Play::of(&THREE);
    (play.0.options.backups, play.0.setup.hibernate) = (true, Some(false));
    for name in THREE {
        play.restart(name);
    }
    play.apply(&THREE, &over(&THREE));
    play.settle(3, 60);
    play
}

fn want(play: &mut Play, at: &[&str], hibernate: bool) {
    let mut spec = over(&THREE);
    spec["hibernate"] = json!(hibernate);
    play.apply(at, &spec);
}

fn running(play: &Play) -> usize {
    THREE.iter().map(|name| play.running(name)).sum()
}

fn sealed(play: &Play) -> bool {
    THREE.iter().all(|name| play.status(name).hibernated.is_some_and(|hibernated| hibernated.sealed))
}

#[test]
fn nothing_stops_before_one_site_has_the_private_key() {
    let mut play = saving();
    play.0.setup.keyless = vec![0, 1, 2];
    want(&mut play, &THREE, true);
    play.keeps(120, |play| running(play) == 3);
    assert_eq!(THREE.map(|name| play.reason(name)), [Some(Code::BackupKeyMissing); 3]);
    play.0.setup.keyless.pop();
    assert!(play.run(60_000, sealed).is_some());
}

#[test]
fn it_is_sealed_outlives_its_agents_and_wakes_without_one_site() {
    let mut play = saving();
    let members = play.listed();
    want(&mut play, &THREE, true);
    play.until(60, sealed);
    assert_eq!(play.log(Some("east"), "Hibernated: ").len(), 1);
    for name in THREE {
        play.restart(name);
    }
    play.keeps(600, |p| running(p) == 0 && THREE.iter().all(|name| p.reason(name) == Some(Code::Hibernated)));
    assert!(sealed(&play) && play.0.sites.iter().all(|site| !site.agents[0].controller.is_active()));
    want(&mut play, &["north", "west"], false);
    play.until(10, |p| p.leader().is_some());
    play.until(30, |p| p.status("east").hibernated.is_none_or(|hibernated| !hibernated.sealed));
    want(&mut play, &THREE, false);
    play.settle(3, 60);
    assert_eq!((play.listed(), play.bootstrap_limit()), (members, 1));
}

#[test]
fn with_backups_turned_off_nothing_waits_for_one_and_nothing_is_sealed() {
    let (mut play, mut spec) = (saving(), over(&THREE));
    spec["backup"] = json!({"localCopies": "None"});
    play.apply(&THREE, &spec);
    play.until(60, |p| THREE.iter().all(|name| !p.status(name).backup.enabled));
    spec["hibernate"] = json!(true);
    play.apply(&THREE, &spec);
    play.until(60, |p| {
        THREE.iter().all(|name| p.status(name).hibernated.is_some_and(|stopped| !stopped.sealed))
    });
    want(&mut play, &THREE, false);
    play.settle(3, 60);
    play.until(120, |p| p.status("east").backup.sites.len() == 3);
}

#[test]
fn nothing_is_stopped_without_a_backup_or_while_a_site_disagrees() {
    let mut play = saving();
    play.0.setup.unsaved = true;
    play.wait(10);
    want(&mut play, &THREE, true);
    play.keeps(300, |p| running(p) == 3);
    assert_eq!(play.reason("west"), Some(Code::HibernationBackup));
    want(&mut play, &["north"], false);
    play.wait(5);
    play.0.setup.unsaved = false;
    play.keeps(300, |p| running(p) == 3);
}

#[test]
fn without_the_last_backup_it_stops_after_a_while_and_is_not_sealed() {
    let mut play = saving();
    want(&mut play, &THREE, true);
    play.until(60, |p| running(p) < 3);
    play.0.setup.unsaved = true;
    play.keeps(100, |p| p.running("east") == 1 && p.reason("east") == Some(Code::Hibernating));
    play.until(60, |p| p.status("east").hibernated.is_some());
    assert!(!sealed(&play) && running(&play) == 0);
}

#[test]
fn the_last_spec_counts_whenever_it_changes() {
    for ms in (0..40).map(|quarters| quarters * 500) {
        let mut play = saving();
        for wanted in [true, false, true] {
            want(&mut play, &THREE, wanted);
            play.run(ms, |_| false);
        }
        play.until(200, |p| THREE.iter().all(|name| p.status(name).hibernated.is_some()));
        assert_eq!(running(&play), 0, "{ms}");
        want(&mut play, &THREE, false);
        play.settle(3, 60);
    }
}

#[test]
fn a_hibernated_site_does_not_accept_that_it_was_removed() {
    let mut play = saving();
    want(&mut play, &THREE, true);
    play.until(60, sealed);
    let record = play.record("west").unwrap().clone();
    let (uid, epoch, generation) = (record.uid.unwrap(), record.epoch, quorate_core::id::Generation(99));
    let removed = play.listed().iter().map(|m| m.id).collect();
    let notice = Box::new(quorate_core::intent::retirement::Retired { uid, epoch, generation, removed });
    play.send("west", Input::Retired { site: site("east"), notice });
    play.keeps(10, |p| p.record("west") == Some(&record));
    want(&mut play, &THREE, false);
    play.settle(3, 60);
}
