use super::*;
use crate::federation::member::{Process, VolumeUse};
use crate::federation::observed::{Alarm, AlarmKind, Rejected};
use crate::federation::spec::Override;
use crate::federation::view::{Liveness, Opening, Space};
use crate::membership::scenario::Story;

const THREE: &str = "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north";

/// Three healthy voters with the options of the spec; 1 leads.
pub(super) fn three() -> (View, Desired) {
    let story = Story::read(THREE);
    let (view, mut desired) = (story.view(), story.desired());
    desired.options = view.members[0].options.clone().unwrap();
    (desired.maintenance.defragments, desired.maintenance.unix_s, desired.max_backup_age_s) =
        (true, 1_000_000, None);
    (view, desired)
}

fn fragment(m: &mut MemberView) {
    let volume = Some(VolumeUse { size: 1 << 40, free: 1 << 39, defragmented_s: None, sync_ms: None });
    m.space = Space { size: 200 << 20, in_use: 0, volume };
}

pub(super) fn close_window(desired: &mut Desired) {
    desired.maintenance.opening = Some(Opening { unix_s: u64::MAX, text: "later".into() });
}

fn words(view: &View, desired: &Desired) -> Vec<String> {
    let entry = |r: &Restart| {
        let waits = r.blocked_by.as_ref().map_or_default(|reason| format!(" {}", reason.code.name()));
        format!("{} {:?}{waits}", r.member, r.cause)
    };
    queue(view, desired).iter().map(entry).collect()
}

#[test]
fn followers_go_by_priority_and_the_leader_is_the_last() {
    let (mut view, mut desired) = three();
    assert_eq!(next(&view, &desired), None);
    desired.options.flags = vec!["log-level=debug".into()];
    view.members.iter_mut().for_each(fragment);
    view.members[0].restart = true;
    view.members[2].restart = true;
    let followers = ["3 Site", "2 Options", "3 Options", "2 Defragmentation", "3 Defragmentation"];
    assert_eq!(
        words(&view, &desired),
        [followers.as_slice(), &["1 Site", "1 Options", "1 Defragmentation"]].concat()
    );
}

#[test]
fn a_closed_window_holds_back_only_what_is_not_urgent() {
    let (mut view, mut desired) = three();
    desired.options.flags = vec!["log-level=debug".into()];
    close_window(&mut desired);
    assert_eq!(next(&view, &desired), None);
    view.members[0].restart = true;
    assert_eq!(words(&view, &desired)[..2], ["1 Site", "2 Options OutsideWindow"]);
    assert_eq!(next(&view, &desired).map(|next| next.member), Some(MemberId(1)));
}

#[test]
fn a_voter_that_is_not_alive_goes_first_and_one_that_does_not_answer_is_passed_over() {
    let (mut view, desired) = three();
    view.members.iter_mut().for_each(|m| m.restart = true);
    view.members[2].liveness = Liveness::Unknown(Code::LearnerUnreachable);
    assert_eq!(next(&view, &desired).map(|next| next.member), Some(MemberId(3)));
    view.members[2].version = None;
    assert_eq!(next(&view, &desired).map(|next| next.member), Some(MemberId(2)));
}

#[test]
fn the_soak_time_of_an_upgrade_holds_back_planned_work_behind_it() {
    let entry = |cause, urgent, blocked_by: Option<Code>| Restart {
        member: MemberId(2),
        cause,
        urgent,
        blocked_by: blocked_by.map(Into::into),
    };
    let (soaks, planned) =
        (entry(Cause::Version, false, Some(Code::Soaking)), entry(Cause::Options, false, None));
    let urgent = entry(Cause::Site, true, None);
    assert_eq!(head(&[soaks.clone(), planned.clone()]), None);
    assert_eq!(head(&[planned.clone(), soaks.clone()]), Some(&planned));
    assert_eq!(head(&[soaks, planned.clone(), urgent.clone()]), Some(&urgent));
    assert_eq!(
        head(&[entry(Cause::Version, false, Some(Code::UpdatePaused)), planned.clone()]),
        Some(&planned)
    );
}

#[test]
fn a_patch_brings_the_other_options_and_another_minor_does_not() {
    let (view, mut desired) = three();
    desired.options.flags = vec!["log-level=debug".into()];
    desired.options.version = "3.6.99".into();
    assert!(words(&view, &desired).iter().all(|entry| entry.contains("Version")));
    desired.options.version = "3.7".into();
    assert_eq!(words(&view, &desired).len(), 6);
}

#[test]
fn options_with_which_a_voter_has_exited_reach_no_other_one() {
    let (mut view, mut desired) = three();
    desired.options.flags = vec!["auth-token=jwt".into()];
    let west = view.sites.iter_mut().find(|site| site.name.as_str() == "west").unwrap();
    let west = std::sync::Arc::make_mut(west.observation.as_mut().unwrap());
    west.rejected = Some(Box::new(Rejected { member: MemberId(2), line: "no key".into() }));
    assert_eq!(
        words(&view, &desired),
        ["2 Options OptionsRejected", "3 Options OptionsRejected", "1 Options OptionsRejected"]
    );
    // A site reports only on its own members.
    view.members[1].slot = view.members[2].slot.clone();
    assert!(next(&view, &desired).is_some());
}

#[test]
fn writes_pause_only_by_an_override_or_for_space_under_nospace() {
    let (mut view, mut desired) = three();
    view.members[2].liveness = Liveness::DeadAttested;
    let may = |view: &View, desired: &Desired| has_margin(view, desired, &view.members[1]);
    assert!(!may(&view, &desired));
    let overriding =
        |rule, id| Some(Override { rule, operation: operation(MemberId(id)), by: "ann".to_owned() });
    for (exception, permitted) in
        [(overriding(Rule::I3, 2), true), (overriding(Rule::I3, 1), false), (overriding(Rule::I13, 2), false)]
    {
        assert_eq!(may(&view, &Desired { exception, ..desired.clone() }), permitted);
    }
    view.alarms = vec![Alarm { member: MemberId(1), kind: AlarmKind::NoSpace }];
    assert!(!may(&view, &desired), "reads go on, and this restart gains no space");
    desired.options.quota_bytes += 1;
    assert!(may(&view, &desired));
    view.alarms.clear();
    assert!(!may(&view, &desired));
}

#[test]
fn under_nospace_a_restart_that_lacks_the_margin_lets_the_others_pass() {
    let (mut view, desired) = three();
    view.members[1].restart = true;
    view.alarms.push(Alarm { member: MemberId(1), kind: AlarmKind::NoSpace });
    assert_eq!(words(&view, &desired), ["2 Site"]);
    view.members[1].liveness = Liveness::Unknown(Code::LearnerLagging);
    assert_eq!(words(&view, &desired), ["2 Site"], "its restart costs nothing");
    view.members[1].liveness = Liveness::Alive;
    view.members.pop();
    assert_eq!(words(&view, &desired), ["2 Site AlarmActive"]);
    view.members.pop();
    view.members[0].restart = true;
    assert_eq!(words(&view, &desired), ["1 Site"]);
}

#[test]
fn writes_do_not_pause_while_another_voter_is_starting() {
    let (mut view, mut desired) = three();
    view.alarms.push(Alarm { member: MemberId(1), kind: AlarmKind::NoSpace });
    desired.options.quota_bytes += 1;
    std::sync::Arc::make_mut(view.sites[0].observation.as_mut().unwrap()).members[0].process =
        Process::Starting;
    assert_eq!([0, 1].map(|at| may_pause_writes(&view, &desired, &view.members[at])), [true, false]);
}

#[test]
fn the_outdated_pod_of_the_leader_waits_for_those_of_the_others() {
    let all = [(false, 0), (true, 0), (true, 4_999), (true, 5_000)];
    assert_eq!(all.map(|(leads, outdated_ms)| joins_queue(leads, outdated_ms)), [true, false, false, true]);
}
