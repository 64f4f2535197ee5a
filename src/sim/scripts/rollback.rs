//! The rollback of an etcd that serves. That no old voter runs beside the new seed is an invariant of the world.

use quorate_core::backup::FileState;

use super::hibernation::saving;
use super::*;

fn want(play: &mut Play, at: &[&str], revision: u64) {
    let (mut spec, uid) = (over(&THREE), play.record("east").unwrap().uid.unwrap());
    spec["restore"] = json!({"mode": "Snapshot", "confirm": format!("{uid}/2"), "revision": revision});
    play.apply(at, &spec);
}

fn untouched(play: &Play) -> bool {
    THREE.iter().all(|name| {
        let record = play.record(name).unwrap();
        play.running(name) == 1
            && record.epoch.0 == 1
            && record.effective.as_ref().unwrap().spec.restore.is_none()
    })
}

#[test]
fn nothing_stops_without_the_data_a_last_backup_and_every_site() {
    let mut play = saving();
    want(&mut play, &THREE, 1 << 40);
    play.keeps(60, untouched);
    assert_eq!(play.reason("west"), Some(Code::SourceUnusable));
    want(&mut play, &["east", "north"], 1);
    play.keeps(60, untouched);
    play.0.setup.unsaved = true;
    want(&mut play, &THREE, 1);
    play.keeps(60, untouched);
    assert_eq!(play.reason("west"), Some(Code::BackupFailed));
    play.apply(&THREE, &over(&THREE));
    play.0.setup.unsaved = false;
    play.keeps(120, untouched);
    play.settle(3, 60);
}

#[test]
fn nothing_stops_for_data_that_no_seed_could_run() {
    use quorate_core::backup::Needs;
    let unfit = [(Some(7), 0, Code::BackupNewer), (None, 1 << 40, Code::RestoreTooLarge)];
    for (minor, size, code) in unfit {
        let mut play = saving();
        play.0.setup.needs = Needs { minor, size };
        want(&mut play, &THREE, 1);
        play.keeps(60, untouched);
        assert_eq!(play.reason("west"), Some(code));
    }
}

#[test]
fn a_request_at_one_site_is_shown_at_all() {
    use quorate_core::condition::RestorePhase;
    let mut play = saving();
    want(&mut play, &["east"], 1);
    play.keeps(20, untouched);
    for name in THREE {
        let restore = play.published(name).status.restore.unwrap();
        assert_eq!(
            (restore.phase, restore.missing_at.join(" ")),
            (RestorePhase::Requested, "north west".to_owned())
        );
        assert_eq!(play.reason(name), Some(Code::RestoreRequested));
    }
}

#[test]
fn it_ends_whenever_an_agent_is_restarted() {
    for (after_ms, name) in (0..8_000).step_by(350).chain((50..1_000).step_by(50)).zip(THREE.iter().cycle()) {
        let mut play = saving();
        play.wait(20);
        (play.0.truth.disaster, play.0.truth.rolls_back) = (true, true);
        want(&mut play, &THREE, 1);
        play.run(after_ms, |_| false);
        play.restart(name);
        play.until(120, |p| {
            THREE.iter().all(|name| p.record(name).unwrap().seeded.is_some_and(|new| new.epoch.0 == 2))
        });
        play.settle(3, 120);
    }
}

#[test]
fn another_site_seeds_if_the_chosen_one_loses_its_backups_after_the_vote() {
    let mut play = saving();
    play.wait(20);
    (play.0.truth.disaster, play.0.truth.rolls_back) = (true, true);
    want(&mut play, &THREE, 1);
    // The seed starts a few milliseconds after the vote.
    let voted = (0..60_000).any(|_| {
        play.0.run_until(play.0.now + 1);
        play.record("east").unwrap().epoch.0 == 2
    });
    assert!(voted, "{}", play.story());
    let now = play.0.now;
    for folder in play.set("east").backups.values_mut() {
        folder.deleted_at = Some(now);
        folder.files.iter_mut().for_each(|file| file.state = FileState::Missing);
    }
    play.restart("east");
    play.until(120, |p| p.record("east").unwrap().seeded.is_some_and(|new| new.epoch.0 == 3));
    play.settle(3, 120);
}

#[test]
fn a_rollback_that_is_given_up_after_a_vote_is_reported_at_every_site() {
    use quorate_core::condition::RestorePhase;
    for voters in 1..=2 {
        let mut play = saving();
        play.wait(20);
        (play.0.truth.disaster, play.0.truth.rolls_back) = (true, true);
        want(&mut play, &THREE, 1);
        let voted = (0..60_000).any(|_| {
            play.0.run_until(play.0.now + 1);
            THREE.iter().filter(|name| play.record(name).unwrap().epoch.0 == 2).count() >= voters
        });
        assert!(voted, "{}", play.story());
        // The seed must not start meanwhile.
        play.apply(&THREE, &over(&THREE));
        play.restart("east");
        play.wait(30);
        for name in THREE {
            let phase = play.status(name).restore.map(|restore| restore.phase);
            let expected = (Some(RestorePhase::Interrupted), Some(Code::RestoreInterrupted));
            assert_eq!((phase, play.reason(name)), expected, "{name}: {}", play.story());
        }
    }
}
