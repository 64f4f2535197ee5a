use std::sync::Arc;

use super::*;
use crate::federation::observed::{Alarm, AlarmKind, Installed};
use crate::federation::view::{Liveness, Update};
use crate::membership::scenario::Story;
use crate::membership::{plan, preview};

fn version(text: &str) -> Version {
    let patch = text.split('.').nth(2).map_or(16, |patch| patch.parse().unwrap());
    Version { major: 3, minor: minor(text), patch }
}

/// Members 1 (the leader), 2 and 3 with these versions, data of the oldest one, and every check passed.
struct Case {
    view: View,
    desired: Desired,
}

fn case(runs: [&str; 3], wanted: &str) -> Case {
    let story = Story::read("wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north");
    let (mut view, mut desired) = (story.view(), story.desired());
    for (m, own) in view.members.iter_mut().zip(runs) {
        m.options.as_mut().unwrap().version = own.into();
        (m.version, m.storage) = (Some(version(own)), runs.map(version).into_iter().min());
    }
    desired.options.version = wanted.into();
    desired.update = Update { soak_ms: 60_000, stable_ms: 60_000, ..Update::default() };
    let mut case = Case { view, desired };
    for site in 0..3 {
        case.finds(site, Ok(version(wanted)));
    }
    case
}

#[test]
fn a_downgrade_is_not_enabled_without_a_place() {
    use crate::restart::rollout::{Stage, due};
    let Case { view, mut desired } = case(["3.6"; 3], "3.5");
    (desired.update.allow_downgrade, desired.max_backup_age_s) = (true, None);
    assert_eq!(due(&view, &desired, false).unwrap().stage, Stage::Ready);
    desired.maintenance.held = Some(Code::RolloutWaits.into());
    assert_eq!(next(&view, &desired), Some(Err(Code::RolloutWaits.into())));
}

impl Case {
    /// The sites are east, north, west.
    fn finds(&mut self, site: usize, found: Result<Version, Reason>) {
        let version = self.desired.options.version.clone();
        let observation = Arc::make_mut(self.view.sites[site].observation.as_mut().unwrap());
        observation.installed = Some(Box::new(Installed { version, found, asks: false }));
    }

    fn format(&mut self, minor: u16, downgrading: bool) {
        for m in &mut self.view.members {
            (m.storage, m.downgrading) = (Some(Version { major: 3, minor, patch: 0 }), downgrading);
        }
    }

    fn stop(&mut self, at: usize, liveness: Liveness) {
        let m = &mut self.view.members[at];
        (m.liveness, m.options, m.version, m.storage, m.downgrading) = (liveness, None, None, None, false);
    }

    fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    /// The move, or the reason with its member.
    fn next(&self) -> String {
        match next(&self.view, &self.desired) {
            None => "nothing".to_owned(),
            Some(Ok(step)) => format!("{step:?}"),
            Some(Err(reason)) => format!("{:?} {}", reason.code, reason.member.map_or(0, |id| id.0)),
        }
    }
}

const OLD: [&str; 3] = ["3.6"; 3];
const AWAY: Liveness = Liveness::Unknown(Code::Starting);

#[test]
fn a_standby_that_answers_needs_the_program_too() {
    let at_standby = |change: fn(&mut Case)| {
        let mut case = case(OLD, "3.7");
        let mut standby = case.view.sites[2].clone();
        standby.name = crate::id::SiteName::new("x").unwrap();
        case.desired.standby = Some(standby.name.clone());
        case.view.sites.push(standby);
        change(&mut case);
        installed_at_standby(&case.view, &case.desired).map_err(|reason| reason.code)
    };
    assert_eq!(at_standby(|_| {}), Ok(()));
    assert_eq!(at_standby(|case| case.finds(3, Err(Code::EtcdMissing.into()))), Err(Code::EtcdMissing));
    assert_eq!(at_standby(|case| case.desired.options.version = "3.7.9".into()), Err(Code::VersionUnchecked));
    let mut missing = case(OLD, "3.7");
    let mut standby = missing.view.sites[2].clone();
    standby.name = crate::id::SiteName::new("x").unwrap();
    missing.view.sites.push(standby);
    missing.finds(3, Err(Code::EtcdMissing.into()));
    assert_eq!(missing.next(), case(OLD, "3.7").next());
    missing.desired.standby = Some(missing.view.sites[3].name.clone());
    assert_eq!(missing.next(), "EtcdMissing 0");
}

#[test]
fn each_check_alone_holds_up_the_first_restart() {
    let reported = |change: fn(&mut Case)| case(OLD, "3.7").with(change).next();
    assert_eq!(reported(|_| {}), "Restart(2)");
    assert_eq!(reported(|c| c.desired.options.version = "3.7.9".into()), "VersionUnchecked 1");
    assert_eq!(reported(|c| c.finds(1, Err(Code::EtcdMissing.into()))), "EtcdMissing 3");
    assert_eq!(reported(|c| c.finds(2, Ok(version("3.7.3")))), "VersionUnsafe 2");
    assert_eq!(reported(|c| c.finds(2, Ok(version("3.7.4")))), "Restart(2)");
    assert_eq!(reported(|c| c.view.members[2].slot = None), "AdoptUnfinished 3");
    assert_eq!(reported(|c| c.stop(2, AWAY)), "HealthUnproven 3");
    assert_eq!(reported(|c| c.view.checks[2].equal = false), "DivergentData 3");
    assert_eq!(
        reported(|c| c.view.alarms.push(Alarm { member: MemberId(3), kind: AlarmKind::NoSpace })),
        "AlarmActive 3"
    );
    assert_eq!(reported(|c| drop(c.desired.slots.pop())), "StepsFirst 0");
    assert_eq!(reported(|c| c.desired.slots[0].ordinal = 1), "StepsFirst 0");
    assert_eq!(reported(|c| c.desired.slots.push(c.desired.slots[0].clone())), "StepsFirst 0");
    assert_eq!(
        reported(|c| c.desired.pending = Story::read("pending east").desired().pending),
        "StepsFirst 0"
    );
    assert_eq!(reported(|c| c.format(5, false)), "StorageVersionPending 1");
    let begun = case(["3.6", "3.7", "3.6"], "3.7").with(|c| c.format(5, false));
    assert_eq!(begun.next(), "StorageVersionPending 1", "also if a member has the new program already");
    assert_eq!(reported(|c| c.view.members[1].downgrading = true), "CancelDowngrade");
    assert_eq!(reported(|c| c.desired.update.pause = true), "UpdatePaused 2");
    assert_eq!(reported(|c| c.desired.update.stable_ms = c.view.settle_ms - 1), "Soaking 2");
    assert_eq!(reported(|c| c.desired.update.stable_ms = c.view.settle_ms), "Restart(2)");
    let backed = |age_s| {
        let change = |c: &mut Case| {
            c.desired.max_backup_age_s = Some(900);
            Arc::make_mut(c.view.sites[0].observation.as_mut().unwrap()).backup_age_s = Some(age_s);
        };
        case(OLD, "3.7").with(change).next()
    };
    assert_eq!([backed(900), backed(901)], ["Restart(2)", "BackupTooOld 0"]);
}

#[test]
fn a_check_in_advance_skips_the_waits_and_keeps_the_refusals() {
    let asked = |version, allow_downgrade| {
        let mut case = case(OLD, version);
        case.desired.options.version = "3.6".into();
        case.desired.max_backup_age_s = Some(900);
        case.desired.update = Update { pause: true, allow_downgrade, ..Update::default() };
        case.desired.maintenance.hibernates = true;
        case.desired = preview::with_version(&case.desired, version);
        case.next()
    };
    assert_eq!(asked("3.7", false), "Restart(2)");
    assert_eq!(asked("3.5", false), "DowngradeNotAllowed 1");
    assert_eq!(asked("3.5", true), "EnableDowngrade");
}

#[test]
fn the_soak_time_follows_the_first_member_and_precedes_the_point_of_no_return() {
    let reported = |runs, wanted| case(runs, wanted).with(|c| c.desired.update.stable_ms -= 1).next();
    assert_eq!(reported(["3.6", "3.6.17", "3.6"], "3.6.17"), "Soaking 3");
    assert_eq!(reported(["3.6", "3.6.17", "3.6.17"], "3.6.17"), "Restart(1)");
    assert_eq!(reported(["3.6", "3.7", "3.7"], "3.7"), "Soaking 1");
    assert_eq!(reported(["3.6", "3.7", "3.7"], "3.6"), "Restart(2)", "a rollback does not wait");
    let lowered = case(["3.7", "3.6", "3.7"], "3.6").with(|c| c.format(6, true));
    assert_eq!(lowered.with(|c| c.desired.update.stable_ms -= 1).next(), "Soaking 3");
    let last = |case: Case| is_last_chance(&case.view, &case.desired);
    assert!(!last(case(["3.6", "3.7", "3.6"], "3.7").with(|c| c.stop(2, AWAY))));
}

#[test]
fn a_change_is_over_when_every_voter_is_back_with_the_new_format() {
    let reported =
        |change: fn(&mut Case)| case(OLD, "3.6").with(|c| c.desired.update.begun = true).with(change).next();
    assert_eq!(reported(|_| {}), "nothing");
    assert_eq!(reported(|c| c.view.members[2].liveness = AWAY), "HealthUnproven 3");
    assert_eq!(reported(|c| c.format(5, false)), "StorageVersionPending 1");
    assert_eq!(reported(|c| c.format(6, true)), "StorageVersionPending 1");
    assert_eq!(case(OLD, "3.6").with(|c| c.stop(2, AWAY)).next(), "nothing");
    let away = case(OLD, "3.6").with(|c| c.view.members[2].liveness = AWAY);
    assert_eq!(done(&away.view, &away.desired), 2);
}

#[test]
fn a_downgrade_needs_the_permission_and_lowered_data() {
    let allowed = |runs, wanted| case(runs, wanted).with(|c| c.desired.update.allow_downgrade = true);
    assert_eq!(case(OLD, "3.5").next(), "DowngradeNotAllowed 1");
    assert_eq!(case(["3.6", "3.7", "3.6"], "3.7").with(|c| c.format(6, true)).next(), "CancelDowngrade");
    assert_eq!(allowed(["3.6.1"; 3], "3.5").next(), "EnableDowngrade");
    assert_eq!(allowed(["3.7.2", "3.7.1", "3.7.2"], "3.6").next(), "VersionUnsafe 2");
    assert_eq!(allowed(["3.7.2"; 3], "3.6").next(), "EnableDowngrade");
    assert_eq!(allowed(OLD, "3.5").with(|c| c.format(6, true)).next(), "StorageVersionPending 1");
    let lowered =
        |wanted, change: fn(&mut Case)| allowed(OLD, wanted).with(|c| c.format(5, true)).with(change).next();
    assert_eq!(lowered("3.5", |_| {}), "Restart(2)");
    assert_eq!(lowered("3.6", |_| {}), "CancelDowngrade");
    assert_eq!(lowered("3.6", |c| c.desired.update.allow_downgrade = false), "CancelDowngrade");
    assert_eq!(lowered("3.5", |c| c.stop(2, Liveness::DeadAttested)), "CancelDowngrade");
    assert_eq!(lowered("3.5", |c| drop(c.view.members.pop())), "CancelDowngrade");
    assert_eq!(allowed(OLD, "3.5").with(|c| c.stop(2, Liveness::DeadAttested)).next(), "HealthUnproven 3");
    assert_eq!(case(["3.7.3", "3.7.4", "3.7.3"], "3.7.3").next(), "Restart(2)", "back to what others run");
}

#[test]
fn a_preview_refuses_only_what_no_wait_can_end() {
    let refused = |case: Case| refusal(&case.view, &case.desired).map(|reason| reason.code);
    assert_eq!(refused(case(["3.5"; 3], "3.7")), Some(Code::UpgradeSkipsMinor));
    assert_eq!(refused(case(OLD, "3.5")), Some(Code::DowngradeNotAllowed));
    assert_eq!(refused(case(OLD, "3.7").with(|c| c.format(5, false))), None);
    assert_eq!(refused(case(OLD, "3.6").with(|c| c.format(5, true))), None);
}

#[test]
fn a_new_member_gets_no_version_that_could_not_join_or_was_not_wanted_yet() {
    let given = |wanted, change: fn(&mut Case)| {
        let Case { view, desired } = case(OLD, wanted).with(|c| c.stop(2, AWAY)).with(change);
        for_new_member(&view, &desired, &view.members[2])
    };
    assert_eq!([given("3.7", |_| {}), given("3.6.17", |_| {})], ["3.6", "3.6.17"]);
    assert_eq!(given("3.6.17", |c| c.desired.update.pause = true), "3.6");
    assert_eq!(given("3.6.17", |c| c.finds(1, Err(Code::EtcdMissing.into()))), "3.6");
    assert_eq!(given("3.6.17", |c| c.finds(1, Err(Code::VersionUnchecked.into()))), "3.6.17");
    assert_eq!(given("3.6.17", |c| c.view.sites[1].observation = None), "3.6.17");
}

#[test]
fn an_exited_member_gets_the_version_of_the_spec_only_if_that_starts_and_was_checked() {
    let given = |runs, granted, wanted, change: fn(&mut Case)| {
        let Case { view, desired } = case(runs, wanted).with(change).with(|c| c.stop(2, AWAY));
        for_exited_member(&view, &desired, &view.members[2], granted).unwrap_or_default()
    };
    assert_eq!(given(OLD, "3.7", "3.6", |_| {}), "3.6");
    let outdated = |c: &mut Case| (c.view.members[1].liveness, c.view.members[1].downgrading) = (AWAY, true);
    assert_eq!(given(OLD, "3.7", "3.6", outdated), "3.6", "only alive members tell the format");
    assert_eq!(given(OLD, "3.5", "3.5", |_| {}), "3.6", "the format was raised without it");
    assert_eq!(given(OLD, "3.6", "3.7", |_| {}), "3.7");
    let last = ["3.7", "3.7", "3.6"];
    assert_eq!(given(last, "3.6", "3.7", |c| c.desired.update.allow_downgrade = true), "3.7");
    let none = [
        given(OLD, "3.6", "3.6", |_| {}),
        given(OLD, "3.6", "3.5", |_| {}),
        given(["3.5"; 3], "3.5", "3.7", |_| {}),
        given(last, "3.6", "3.7", |_| {}),
        given(OLD, "3.7", "3.6", |c| c.desired.update.pause = true),
        given(OLD, "3.7", "3.6", |c| c.format(6, true)),
        given(OLD, "3.7", "3.6", |c| c.finds(1, Err(Code::EtcdMissing.into()))),
        given(OLD, "3.6", "3.7", |c| c.finds(0, Err(Code::EtcdMissing.into()))),
        given(OLD, "3.6", "3.7", |c| drop(c.desired.slots.pop())),
    ];
    assert_eq!(none, [""; 9]);
}

/// The membership waits for the upgrade then, so the upgrade must not wait for the membership.
#[test]
fn two_minors_freeze_neither_the_hand_over_nor_the_backup_of_the_upgrade() {
    let step = |change: fn(&mut Case)| {
        let leaving = |c: &mut Case| {
            (c.desired.slots, c.desired.allow_single_voter) = (c.desired.slots[..1].to_vec(), true);
        };
        let Case { view, desired } = case(["3.6", "3.7", "3.7"], "3.7").with(leaving).with(change);
        plan::next(&view, &desired).step().map(|step| step.kind.name())
    };
    assert_eq!(step(|_| {}), Some("MoveLeader"));
    assert_eq!(step(|c| c.desired.max_backup_age_s = Some(900)), Some("Snapshot"));
    assert_eq!(step(|c| c.desired.update.pause = true), None);
}

#[test]
fn a_pause_of_the_upgrade_does_not_hide_why_the_membership_waits() {
    let Case { view, mut desired } = case(["3.6", "3.7", "3.7"], "3.7");
    (desired.slots, desired.allow_single_voter, desired.update.pause) =
        (desired.slots[..1].to_vec(), true, true);
    assert_eq!(plan::next(&view, &desired).reason().map(|reason| reason.code), Some(Code::MixedVersions));
}

#[test]
fn the_plan_shows_that_a_restart_waits_for_a_missing_voter() {
    let name = |name| crate::id::ObjectName::new(name).unwrap();
    let key = crate::id::FederationKey { namespace: name("etcd"), name: name("main") };
    let held = |case: Case| -> Vec<bool> {
        let lines = crate::progress::plan(&key, &case.view, &case.desired);
        lines.iter().map(|line| line.remarks.iter().any(|text| text.contains("missing voter"))).collect()
    };
    let patch = || case(["3.6.16"; 3], "3.6.17");
    assert_eq!(held(patch()), [false; 3]);
    assert_eq!(held(patch().with(|case| case.stop(2, AWAY))), [true; 2]);
}
