use std::sync::Arc;

use super::*;
use crate::federation::member::VolumeUse;
use crate::federation::view::{Opening, Space};
use crate::id::MemberId;
use crate::membership::plan;
use crate::membership::scenario::Story;
use crate::membership::step::Decision;

const MB: u64 = 1_000_000;
const NOW_S: u64 = 1_000_000;
const THREE: &str = "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north";

struct Case {
    view: View,
    desired: Desired,
}

/// Every member has a database of this size, a quota of 1,000 MB, and a large volume.
fn case(facts: &str, size: u64, in_use: u64) -> Case {
    let story = Story::read(facts);
    let (mut view, mut desired) = (story.view(), story.desired());
    let volume = Some(VolumeUse { size: 10_000 * MB, free: 9_000 * MB, defragmented_s: None, sync_ms: None });
    for m in &mut view.members {
        m.space = Space { size, in_use, volume };
        m.options.iter_mut().for_each(|options| options.quota_bytes = 1_000 * MB);
    }
    (desired.options.quota_bytes, desired.maintenance.defragments, desired.maintenance.unix_s) =
        (1_000 * MB, true, NOW_S);
    Case { view, desired }
}

impl Case {
    fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    fn volume(&mut self, at: usize) -> &mut VolumeUse {
        self.view.members[at].space.volume.as_mut().unwrap()
    }

    fn request(&mut self, member: u64) {
        Arc::make_mut(self.view.sites[1].observation.as_mut().unwrap()).reclaims =
            vec![(MemberId(member), None)];
    }

    fn close(&mut self) {
        self.desired.maintenance.opening = Some(Opening { unix_s: NOW_S + 1, text: "soon".into() });
    }

    fn next(&self) -> String {
        let queue = crate::restart::queue(&self.view, &self.desired);
        let next = queue.iter().find(|restart| restart.cause == crate::restart::Cause::Defragmentation);
        next.map_or_else(String::new, |next| {
            next.blocked_by.as_ref().map_or_else(|| next.member.to_string(), words)
        })
    }

    fn plan(&self) -> String {
        match plan::next(&self.view, &self.desired) {
            Decision::Step(step) => step.kind.to_string(),
            decision => decision.reason().map_or_else(String::new, words),
        }
    }
}

fn words(reason: &Reason) -> String {
    format!("{:?} {}", reason.code, reason.member.map_or(0, |id| id.0))
}

#[test]
fn many_free_pages_make_it_due_and_fewer_do_near_the_quota() {
    let due = |size, in_use| !case(THREE, size, in_use).next().is_empty();
    assert_eq!(
        [due(100 * MB, 55 * MB), due(100 * MB, 55 * MB + 1), due(100 * MB - 1, 0)],
        [true, false, false]
    );
    assert_eq!(
        [due(800 * MB, 640 * MB), due(800 * MB, 640 * MB + 1), due(800 * MB - 1, 600 * MB)],
        [true, false, false]
    );
}

#[test]
fn a_member_rests_after_a_defragmentation() {
    let next =
        |size, ago_s| case(THREE, size, 0).with(|c| c.volume(1).defragmented_s = Some(NOW_S - ago_s)).next();
    assert_eq!([next(100 * MB, 86_399), next(100 * MB, 86_400)], ["3", "2"]);
    assert_eq!([next(800 * MB, 3_599), next(800 * MB, 3_600)], ["3", "2"]);
}

#[test]
fn nothing_is_restarted_while_a_check_fails() {
    let next = |facts: &str| case(&format!("{THREE} {facts}"), 100 * MB, 0).next();
    let text = ["unknown", "lag=101", "corrupt", "different", "\nmember 4 south learner", "alarm"].map(next);
    assert_eq!(
        text,
        ["HealthUnproven 3", "HealthUnproven 3", "AlarmActive 3", "DivergentData 3", "LearnerPresent 4", "2"]
    );
    assert_eq!(next("unknown alarm"), "HealthUnproven 3", "only a requested one goes on without a voter");
    let with = |change: fn(&mut Case)| case(THREE, 100 * MB, MB).with(change).next();
    assert_eq!(with(Case::close), "OutsideWindow 0");
    assert_eq!(with(|c| c.desired.maintenance.defragments = false), "");
    assert_eq!(with(|c| c.view.members[1].space.volume = None), "3", "an older supervisor");
    assert_eq!(with(|c| c.volume(1).free = MB + (128 << 20)), "2");
    assert_eq!(with(|c| c.volume(1).free = MB + (128 << 20) - 1), "3");
    assert_eq!(with(|c| (0..3).for_each(|at| c.volume(at).free = 0)), "NoRoomToDefragment 2");
}

#[test]
fn a_request_needs_neither_free_pages_nor_a_window_and_counts_once() {
    let asked = || case(THREE, MB, MB).with(Case::close).with(|c| c.request(3));
    assert_eq!(asked().with(|c| c.desired.maintenance.defragments = false).next(), "3");
    assert_eq!(asked().with(|c| c.volume(2).defragmented_s = Some(1)).next(), "");
    assert_eq!(asked().with(|c| c.view.sites[1].age_ms = Some(60_000)).next(), "");
}

#[test]
fn a_single_voter_is_defragmented_only_in_a_window() {
    let single = || case("wish east\nsingle\nmember 1 east leader", 100 * MB, 0);
    assert_eq!(single().next(), "");
    assert_eq!(single().with(Case::close).with(|c| c.desired.maintenance.unix_s += 1).next(), "1");
}

#[test]
fn the_leader_hands_over_last_even_if_the_alarm_blocks_another_step() {
    assert_eq!(case(THREE, 100 * MB, 0).plan(), "DefragmentationPending 2");
    assert_eq!(case(THREE, 100 * MB, 0).with(Case::close).plan(), "");
    assert_eq!(case(THREE, MB, MB).with(|c| c.request(1)).plan(), "MoveLeader 2");
    let blocked = || case(&format!("{THREE} alarm\nwish east west south\noffer south"), MB, MB);
    assert_eq!(
        [blocked().plan(), blocked().with(|c| c.request(1)).plan()],
        ["AlarmActive 3", "MoveLeader 2"]
    );
}

#[test]
fn another_quota_has_to_fit_every_volume_and_every_database() {
    let reported = |wanted, change: fn(&mut Case)| {
        let case =
            case(THREE, 400 * MB, 400 * MB).with(change).with(|c| c.desired.options.quota_bytes = wanted);
        let restarts = token::due(&case.view, &case.desired.options, MemberId(2)).is_some();
        (case.plan(), restarts)
    };
    let (fits, small) = ((String::new(), true), |c: &mut Case| c.volume(2).size = 1_000 * MB);
    assert_eq!(
        [reported(5_000 * MB, |_| {}), reported(500 * MB, |_| {}), reported(600 * MB, small)],
        [(); 3].map(|()| fits.clone())
    );
    assert_eq!(reported(1_000 * MB + 1, small), ("QuotaTooLarge 3".to_owned(), false));
    assert_eq!(reported(500 * MB - 1, |_| {}), ("QuotaTooSmall 1".to_owned(), false));
    let outgrown = case(THREE, 999 * MB, 999 * MB).with(small);
    assert_eq!(quota(&outgrown.view, 1_000 * MB), Ok(()), "it is no change");
    assert_eq!(quota(&outgrown.view, 1_100 * MB).unwrap_err().have, 1_200 * MB);
}

#[test]
fn the_alarm_ends_only_with_room_at_every_voter() {
    let verdict = |size| {
        relieved(&case(THREE, MB, MB).with(|c| c.view.members[2].space.size = size).view)
            .map_err(|r| words(&r))
    };
    assert_eq!([verdict(900 * MB - 1), verdict(900 * MB)], [Ok(()), Err("DatabaseFull 3".to_owned())]);
}

#[test]
fn the_leader_waits_for_followers_that_have_not_reported_the_same_compaction_yet() {
    let others = |size| {
        case(THREE, 500 * MB, 10 * MB).with(|case| {
            for m in &mut case.view.members[1..] {
                (m.space.size, m.space.in_use) = (size, size);
            }
        })
    };
    let late = others(500 * MB);
    assert_eq!((late.next(), late.plan()), (String::new(), String::new()));
    assert_eq!(late.with(|case| case.request(1)).next(), "1");
    assert_eq!(others(10 * MB).next(), "1", "their files are small");
    let rest = |case: &mut Case| (1..3).for_each(|at| case.volume(at).defragmented_s = Some(NOW_S));
    assert_eq!(others(500 * MB).with(rest).next(), "1", "they will not be due today");
}
