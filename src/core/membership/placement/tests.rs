use std::sync::Arc;

use super::*;
use crate::backup::Copies;
use crate::federation::member::VolumeUse;
use crate::federation::observed::SiteObservation;
use crate::membership::links::tests::view;
use crate::membership::scenario::Story;

/// The better voters among those at a, b and c.
fn moves(view: &View, prefer: &str) -> Vec<(u64, Cause)> {
    let prefer: Vec<_> = prefer.chars().map(|site| SiteName::new(&site.to_string()).unwrap()).collect();
    let desired = Story::read("wish a b c\nmember 1 a").desired();
    better(view, &desired, &prefer).into_iter().map(|one| (one.to.0, one.cause)).collect()
}

fn with_disks(mut view: View, sync_ms: [u32; 3]) -> View {
    for (m, ms) in view.members.iter_mut().zip(sync_ms) {
        m.space.volume = Some(VolumeUse { size: 1, free: 1, defragmented_s: None, sync_ms: Some(ms) });
    }
    view
}

fn report(view: &mut View, site: usize) -> &mut SiteObservation {
    Arc::make_mut(view.sites[site].observation.as_mut().unwrap())
}

#[test]
fn a_disk_is_slow_above_50_ms_and_five_times_another_one() {
    let judged = |sync_ms| moves(&with_disks(view("abc", &[]), sync_ms), "");
    assert_eq!(judged([400, 400, 400]), []);
    assert_eq!(judged([50, 1, 1]), []);
    assert_eq!(judged([51, 10, 11]), [(2, Cause::Disk)]);
    assert_eq!(judged([400, 80, 79]), [(3, Cause::Disk)]);
    assert_eq!(
        judged([400, 60, 10]),
        [(3, Cause::Disk), (2, Cause::Disk)],
        "the one that is not slow itself"
    );
    let mut view = with_disks(view("abc", &[]), [400, 10, 400]);
    assert_eq!(slow(&view.members).map(|id| id.0).collect::<Vec<_>>(), [1, 3]);
    view.members[1].liveness = Liveness::Unknown(Code::PeerUnreachable);
    assert_eq!(slow(&view.members).count(), 0);
}

#[test]
fn reach_outranks_a_disk_and_that_a_preference() {
    assert_eq!(moves(&view("abc", &[]), "cb"), [(3, Cause::Preferred), (2, Cause::Preferred)]);
    assert_eq!(moves(&view("abc", &[]), "ab"), []);
    assert_eq!(moves(&with_disks(view("abc", &[]), [10, 10, 400]), "c"), []);
    assert_eq!(moves(&with_disks(view("abc", &[('a', 2)]), [10, 10, 400]), "a"), [(3, Cause::Reach)]);
    assert_eq!(moves(&with_disks(view("abc", &[('b', 3)]), [400, 10, 10]), "b"), []);
}

#[test]
fn a_leader_that_misses_probes_beside_a_slow_disk_is_moved_for_the_disk() {
    let due = |cause| Placement::Due(Move { from: MemberId(1), to: MemberId(3), cause });
    let explained = |cause, sync_ms| due(cause).explained(&with_disks(view("abc", &[('a', 2)]), sync_ms));
    assert_eq!(explained(Cause::Reach, [400, 10, 10]), due(Cause::Disk));
    assert_eq!(explained(Cause::Reach, [400, 10, 400]), due(Cause::Reach));
    assert_eq!(explained(Cause::Backups, [400, 10, 10]), due(Cause::Backups));
}

#[test]
fn a_tiebreaker_leads_only_for_a_fault_of_the_others() {
    let judged = |tiebreaker: usize, mut view: View| {
        view.members[tiebreaker].tiebreaker = true;
        moves(&view, "")
    };
    assert_eq!(judged(0, view("abc", &[])), [(2, Cause::Tiebreaker), (3, Cause::Tiebreaker)]);
    assert_eq!(judged(0, view("abc", &[('b', 3)])), []);
    assert_eq!(judged(2, view("abc", &[])), []);
    assert_eq!(judged(2, view("abc", &[('a', 2)])), [(3, Cause::Reach)]);
    assert_eq!(judged(1, with_disks(view("abc", &[]), [400, 10, 10])), [(3, Cause::Disk), (2, Cause::Disk)]);
}

#[test]
fn a_voter_that_is_about_to_stop_does_not_take_over() {
    let changes: [fn(&mut MemberView); 3] =
        [|m| m.admitted = true, |m| m.lag = Some(101), |m| m.slot.as_mut().unwrap().ordinal = 9];
    for change in changes {
        let mut view = view("abc", &[('a', 2)]);
        change(&mut view.members[2]);
        assert_eq!(moves(&view, ""), []);
    }
}

#[test]
fn a_voter_that_waits_for_a_restart_takes_over_only_for_a_fault() {
    for (cuts, expected) in [(&[('a', 2)][..], &[(3, Cause::Reach)][..]), (&[], &[])] {
        let mut view = view("abc", cuts);
        view.members[2].restart = true;
        assert_eq!(moves(&view, "c"), expected);
    }
}

#[test]
fn an_agent_is_away_only_if_a_majority_of_agents_misses_it() {
    let mut view = view("abc", &[]);
    (view.me, view.sites[0].age_ms) = (view.sites[1].name.clone(), None);
    assert_eq!(moves(&view, ""), [], "c receives its messages");
    report(&mut view, 2).unreachable = vec![SiteName::new("a").unwrap()];
    assert_eq!(moves(&view, ""), [(2, Cause::Agent), (3, Cause::Agent)]);
    view.sites[2].age_ms = None;
    assert_eq!(moves(&view, ""), []);
}

#[test]
fn leadership_follows_the_backups_only_to_where_they_work() {
    let mut view = view("abc", &[]);
    report(&mut view, 0).backup = Some(Copies::default().with_problem(Some(Code::BackupFailed.into())));
    assert_eq!(moves(&view, ""), []);
    report(&mut view, 2).backup_age_s = Some(0);
    assert_eq!(moves(&view, ""), [(3, Cause::Backups)]);
    view.leader = Some(MemberId(3));
    assert_eq!(moves(&view, "a"), []);
}

#[test]
fn each_attempt_doubles_the_wait_and_begins_it_again() {
    let one = |cause| Move { from: MemberId(1), to: MemberId(2), cause };
    let waits = Cause::ALL.map(|cause| Hysteresis::default().note(&[one(cause)], 0, 7_000, 0));
    assert_eq!(waits.map(|one| matches!(one, Placement::Waits(_, ms) if ms > 0)), [true; 7]);
    assert_eq!(Cause::ALL.map(|cause| cause.wait_ms(7_000, 1) / 1_000), [20, 120, 120, 60, 20, 14, 14]);
    let (mut hysteresis, reach) = (Hysteresis::default(), one(Cause::Reach));
    let mut at = |now, moves| hysteresis.note(&[reach], now, 0, moves);
    assert_eq!([at(0, 0), at(9_999, 0)], [Placement::Waits(reach, 10_000); 2]);
    assert_eq!(at(10_000, 0), Placement::Due(reach));
    assert_eq!([at(11_000, 1), at(30_999, 1)], [Placement::Waits(reach, 20_000); 2]);
    assert_eq!(at(31_000, 1), Placement::Due(reach));
    assert_eq!(hysteresis.note(&[], 32_000, 0, 1), Placement::Stays);
}

#[test]
fn a_slow_disk_keeps_its_time_across_a_short_break_and_behind_a_more_important_cause() {
    let one = |to, cause| Move { from: MemberId(1), to: MemberId(to), cause };
    let is_due = |first: Move, between: &[Move], break_ms: u64| {
        let mut hysteresis = Hysteresis::default();
        hysteresis.note(&[first], 0, 0, 0);
        hysteresis.note(between, 1_000, 0, 0);
        hysteresis.note(between, 1_000 + break_ms, 0, 0);
        hysteresis.note(&[first], 30_000, 0, 0) == Placement::Due(first)
    };
    let (disk, reach) = (one(2, Cause::Disk), one(2, Cause::Reach));
    assert_eq!(
        [is_due(disk, &[], 4_999), is_due(disk, &[], 5_000), is_due(reach, &[], 0)],
        [true, false, false]
    );
    let behind = [reach, one(3, Cause::Reach), one(2, Cause::Preferred)];
    assert_eq!(behind.map(|other| is_due(disk, &[other], 20_000)), [true, false, false]);
}
