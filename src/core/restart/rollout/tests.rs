use std::sync::Arc;

use super::*;
use crate::federation::observed::{Rejected, SiteObservation};
use crate::federation::view::Liveness;
use crate::id::{Generation, MemberId};
use crate::membership::plan;
use crate::reason::Reason;
use crate::restart::tests::{close_window, three};

/// Three healthy voters without the flag of the spec.
fn flagged() -> (View, Desired) {
    let (mut view, mut desired) = three();
    desired.options.flags = vec!["log-level=debug".into()];
    for site in 0..3 {
        let report = report(&mut view, site);
        Arc::make_mut(&mut report.record).generation = desired.generation;
    }
    (view, desired)
}

/// The sites are east, which is the local one, north and west.
fn report(view: &mut View, site: usize) -> &mut SiteObservation {
    Arc::make_mut(view.sites[site].observation.as_mut().unwrap())
}

fn stage(change: impl FnOnce(&mut View, &mut Desired)) -> Stage {
    let (mut view, mut desired) = flagged();
    change(&mut view, &mut desired);
    due(&view, &desired, false).unwrap().stage
}

fn lose(view: &mut View, member: usize) {
    view.members[member].liveness = Liveness::Unknown(Code::PeerUnreachable);
}

#[test]
fn a_change_consists_of_what_differs() {
    let items = |change: fn(&mut EtcdOptions)| {
        let (mut view, mut desired) = three();
        desired.options.flags = vec!["old".into()];
        view.members.iter_mut().for_each(|m| m.options = Some(desired.options.clone()));
        change(&mut desired.options);
        due(&view, &desired, false).map(|due| Vec::from_iter(due.items).join(", "))
    };
    assert_eq!(items(|_| {}), None);
    assert_eq!(items(|wanted| wanted.flags = vec!["new".into()]).unwrap(), "--new, no --old");
    assert_eq!(items(|wanted| wanted.version = "3.9".into()).unwrap(), "etcd 3.9");
    assert_eq!(items(|wanted| wanted.quota_bytes = 7).unwrap(), "a quota of 7 bytes");
    assert_eq!(
        items(|wanted| (wanted.heartbeat_ms, wanted.election_ms) = (1, 9)).unwrap(),
        "timers of 1 and 9 ms"
    );
}

#[test]
fn it_is_ready_only_at_the_executor_and_only_if_a_token_would_be_granted() {
    assert_eq!(stage(|_, _| {}), Stage::Ready);
    assert_eq!(stage(|view, _| view.own_leads = false), Stage::Waiting);
    assert_eq!(stage(|_, desired| close_window(desired)), Stage::Waiting);
    assert_eq!(stage(|view, _| view.members.truncate(1)), Stage::Ready, "a single voter");
    assert_eq!(stage(|view, _| lose(view, 2)), Stage::Ready, "that voter goes first");
    let without_margin = stage(|view, _| {
        lose(view, 2);
        (view.members[2].options, view.members[1].restart) = (None, true);
    });
    assert_eq!(without_margin, Stage::Waiting);
}

#[test]
fn every_site_sees_that_it_has_begun() {
    let admit = |view: &mut View, site, generation| {
        report(view, site).rollout = Some(Box::new(Verdict::Admitted(generation)));
    };
    assert_eq!(stage(|view, desired| admit(view, 1, desired.generation)), Stage::Trying);
    assert_eq!(stage(|view, _| admit(view, 1, Generation(99))), Stage::Ready);
    assert_eq!(stage(|view, desired| admit(view, 0, desired.generation)), Stage::Ready, "its own last word");
    assert_eq!(stage(|view, _| view.members[1].downgrading = true), Stage::Trying);
    assert_eq!(
        stage(|view, desired| view.members[1].options = Some(desired.options.clone())),
        Stage::Running
    );
    let starting = stage(|view, desired| {
        view.members[1].options = Some(desired.options.clone());
        lose(view, 1);
    });
    assert_eq!(starting, Stage::Starting);
    let (view, desired) = flagged();
    assert_eq!(due(&view, &desired, true).unwrap().stage, Stage::Trying);
    assert_eq!([Stage::Waiting, Stage::Ready, Stage::Rejected].map(Stage::has_begun), [false, false, true]);
}

#[test]
fn a_rejection_counts_while_its_site_is_away_and_not_for_another_spec() {
    let reject = |view: &mut View| {
        report(view, 2).rejected = Some(Box::new(Rejected { member: MemberId(2), line: "no".into() }));
        view.sites[2].age_ms = None;
    };
    assert_eq!(stage(|view, _| reject(view)), Stage::Rejected);
    let corrected = stage(|view, desired| {
        reject(view);
        desired.generation = Generation(99);
    });
    assert_eq!(corrected, Stage::Ready);
}

#[test]
fn a_place_is_given_back_only_before_the_first_restart() {
    let (mut view, mut desired) = flagged();
    assert!(!gives_place_back(&view, &desired) && !gives_place_back(&three().0, &three().1));
    close_window(&mut desired);
    assert!(gives_place_back(&view, &desired));
    view.members[1].options = Some(desired.options.clone());
    assert!(!gives_place_back(&view, &desired));
}

#[test]
fn a_hold_stops_the_change_but_no_drain() {
    let (mut view, mut desired) = flagged();
    view.members[0].restart = true;
    for (code, next) in [(Code::RolloutWaits, 1), (Code::RolloutHalted, 1), (Code::UpdatePaused, 2)] {
        desired.maintenance.held = Some(code.into());
        assert_eq!(crate::restart::next(&view, &desired).unwrap().member, MemberId(next), "{code:?}");
    }
    view.members[0].restart = false;
    let shown = [Code::RolloutWaits, Code::RolloutHalted].map(|code| {
        desired.maintenance.held = Some(code.into());
        plan::next(&view, &desired).reason().cloned()
    });
    assert_eq!(shown, [None, Some(Reason::new(Code::RolloutHalted))]);
}

#[test]
fn only_what_was_rejected_and_is_still_wanted_stays_rejected() {
    let (served, wanted) = (three().1.options, flagged().1.options);
    let change = |stage| Change { items: differences(&served, &wanted).into_iter().collect(), stage };
    let rejected = change(Stage::Rejected);
    assert_eq!(still_rejected(&rejected, &served, &wanted).as_ref(), Some(&rejected));
    assert_eq!(still_rejected(&rejected, &served, &served), None);
    assert_eq!(still_rejected(&change(Stage::Waiting), &served, &wanted), None);
}

#[test]
fn without_a_quorum_a_change_has_begun_unless_something_shows_that_it_has_not() {
    let (served, wanted) = (three().1.options, flagged().1.options);
    let seen = Change { items: differences(&served, &wanted).into_iter().collect(), stage: Stage::Ready };
    let stage = |own: &[&EtcdOptions], before, is_rejected| {
        without_quorum((&served, &wanted), own, before, is_rejected).unwrap().stage
    };
    assert_eq!([stage(&[&served], None, false), stage(&[], Some(&seen), false)], [Stage::Waiting; 2]);
    assert_eq!(
        [stage(&[], None, false), stage(&[&served, &wanted], Some(&seen), false)],
        [Stage::Starting; 2]
    );
    assert_eq!(stage(&[&served], None, true), Stage::Rejected);
    assert_eq!(without_quorum((&served, &served), &[], None, false), None);
}
