//! Changes of etcd's version (docs/operate/upgrade-etcd.md): whether one may go on, and with which member. Nothing of it
//! is stored: every agent derives the same from the view, and each restart takes the token of [`super::token`].

use smol_str::SmolStr;

use super::{token, window};
use crate::federation::observed::Version;
use crate::federation::view::{Desired, MemberView, View};
use crate::id::MemberId;
use crate::membership::{alarm, safety};
use crate::reason::{Code, Reason};
use crate::{backup, restart, served};

/// Before this patch, 3.7 panics at its start on a log that still has entries of 3.5, and nothing shows whether one has.
const FIRST_TARGET_3_7: Version = Version { major: 3, minor: 7, patch: 4 };
/// Before this patch, 3.7 cannot be downgraded.
const FIRST_SOURCE_3_7: Version = Version { major: 3, minor: 7, patch: 2 };

/// What happens next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Move {
    /// This voter is restarted with the version of the spec.
    Restart(MemberId),
    /// etcd is asked to convert its data to the older minor of the spec.
    EnableDowngrade,
    /// That is taken back.
    CancelDowngrade,
}

/// Whether only the operator can end this wait.
pub const fn lasts(code: Code) -> bool {
    matches!(
        code,
        Code::UpgradeSkipsMinor
            | Code::UpgradeOfSingleVoter
            | Code::SupervisorOutdated
            | Code::VersionUnsafe
            | Code::V2Data
            | Code::MemberRowsDiffer
            | Code::DowngradeNotAllowed
            | Code::EtcdMissing
            | Code::EtcdOtherVersion
            | Code::EtcdTooOld
            | Code::OptionsRejected
            | Code::RolloutHalted
    )
}

/// The minor of `3.6` or `3.6.16`.
pub fn minor(version: &str) -> u16 {
    version.split('.').nth(1).and_then(|minor| minor.parse().ok()).unwrap_or_default()
}

/// The version that a member was started with; its supervisor has checked the program.
fn runs(m: &MemberView) -> Option<&SmolStr> {
    m.options.as_ref().map(|options| &options.version)
}

fn program(m: &MemberView) -> Option<u16> {
    runs(m).map(|version| minor(version))
}

/// The oldest minor that starts on a member's data. 3.5 does not report it.
fn storage(m: &MemberView) -> Option<u16> {
    m.storage.map(|version| version.minor).or_else(|| program(m))
}

fn about(code: Code, m: &MemberView) -> Reason {
    Reason::new(code).member(m.id).maybe_site(m.site())
}

/// The voters that are known to run another version than the spec names, in the order of their restarts.
pub fn behind<'a>(view: &'a View, desired: &Desired) -> Vec<&'a MemberView> {
    let other = |m: &&MemberView| runs(m).is_some_and(|version| *version != desired.options.version);
    restart::leader_last(view, view.voters().filter(other))
}

/// Whether the spec names the minor that a member runs.
pub fn is_patch(m: &MemberView, desired: &Desired) -> bool {
    program(m) == Some(minor(&desired.options.version))
}

/// How many voters are alive with the version of the spec.
pub fn done(view: &View, desired: &Desired) -> usize {
    view.voters().filter(|m| m.liveness.alive() && runs(m) == Some(&desired.options.version)).count()
}

/// Whether a voter runs a newer minor than the spec names.
pub fn goes_down(view: &View, desired: &Desired) -> bool {
    view.voters().filter_map(program).any(|own| own > minor(&desired.options.version))
}

/// Whether a member runs an older minor than the spec names.
pub fn is_older(m: &MemberView, desired: &Desired) -> bool {
    program(m).is_some_and(|own| own < minor(&desired.options.version))
}

/// Whether the next restart is the point of no return of an upgrade: etcd raises the format of its data after the last one.
pub fn is_last_chance(view: &View, desired: &Desired) -> bool {
    let older = view.voters().filter(|m| is_older(m, desired));
    older.count() == 1 && done(view, desired) + 1 == view.voters().count()
}

/// The next move, or what blocks it; none if there is nothing to change.
pub fn next(view: &View, desired: &Desired) -> Option<Result<Move, Reason>> {
    let (target, update) = (minor(&desired.options.version), &desired.update);
    let unwanted = |m: &MemberView| m.downgrading && storage(m) < Some(target);
    // No member can join while a downgrade is enabled. It is enabled again when that one is there.
    let gap = view.voters().any(|m| m.liveness.dead()) || view.voters().count() < desired.slots.len();
    let in_the_way = |m: &MemberView| m.downgrading && gap;
    // That of an external etcd is left to its owner.
    if !view.voters().any(MemberView::external) && view.voters().any(|m| unwanted(m) || in_the_way(m)) {
        return Some(agreed(view, desired).map(|()| Move::CancelDowngrade));
    }
    if let Some(first) = behind(view, desired).first() {
        return Some(gate(view, desired, first));
    }
    let settled = |m: &MemberView| storage(m) == Some(target) && !m.downgrading;
    let waits = view.voters().find(|m| !m.liveness.alive() || !settled(m)).filter(|_| update.begun)?;
    Some(token::sound(view, waits).and_then(|()| Err(about(Code::StorageVersionPending, waits))))
}

/// Refusals that need the operator come before waits, and the pause after both: a paused change shows them all.
fn gate(view: &View, desired: &Desired, first: &MemberView) -> Result<Move, Reason> {
    way(view, desired)?;
    served::accepted(view)?;
    agreed(view, desired)?;
    view.voters().try_for_each(|m| installed(view, desired, m))?;
    installed_at_standby(view, desired)?;
    let step = direction(view, desired)?.unwrap_or(Move::Restart(first.id));
    stable(view, desired)?;
    // Before the backup, which has to be recent only when the window opens.
    window::open(view, desired).map_err(|reason| reason.member(first.id).maybe_site(first.site()))?;
    if let Some(limit) = desired.max_backup_age_s {
        let age = backup::age_s(view).unwrap_or(u64::MAX);
        if age > limit {
            return Err(Reason::new(Code::BackupTooOld).numbers(age, limit));
        }
        backup::restorable(view)?;
    }
    if desired.update.pause {
        return Err(about(Code::UpdatePaused, first));
    }
    let retreats = goes_down(view, desired) && !view.voters().any(|m| m.downgrading);
    let soaks = (done(view, desired) == 1 || is_last_chance(view, desired)) && !retreats;
    let need_ms = view.settle_ms.max(if soaks { desired.update.soak_ms } else { 0 });
    if desired.update.stable_ms < need_ms {
        return Err(about(Code::Soaking, first).numbers(0, need_ms.div_ceil(1_000)));
    }
    desired.maintenance.held.clone().map_or(Ok(step), Err)
}

/// What refuses the change whatever the sites have installed.
pub fn refusal(view: &View, desired: &Desired) -> Option<Reason> {
    let lasting = direction(view, desired).err().filter(|reason| reason.code != Code::StorageVersionPending);
    way(view, desired).err().or(lasting).filter(|_| !behind(view, desired).is_empty())
}

/// Whether any order of restarts leads to the version of the spec.
fn way(view: &View, desired: &Desired) -> Result<(), Reason> {
    let version = &desired.options.version;
    for m in view.voters() {
        if m.external() {
            return Err(about(Code::AdoptUnfinished, m));
        }
        let Some(own) = runs(m) else { continue };
        match minor(own).abs_diff(minor(version)) {
            // Its data may be converted before it fails, and no other member has them.
            1 if view.voters().count() == 1 && desired.max_backup_age_s.is_none() => {
                return Err(about(Code::UpgradeOfSingleVoter, m));
            }
            0 | 1 => {}
            _ => return Err(about(Code::UpgradeSkipsMinor, m).detail(format!("{own} to {version}"))),
        }
    }
    Ok(())
}

fn agreed(view: &View, desired: &Desired) -> Result<(), Reason> {
    safety::i13_spec_drift(view, desired)?;
    if desired.pending.is_some() { Err(Code::StepsFirst.into()) } else { Ok(()) }
}

/// Whether the site of a voter has run the program of the spec, and that is a version to which members may change.
fn installed(view: &View, desired: &Desired, m: &MemberView) -> Result<(), Reason> {
    let installed = m.site().and_then(|site| view.reachable(site)?.installed.as_ref());
    let Some(installed) = installed.filter(|installed| installed.version == desired.options.version) else {
        return Err(about(Code::VersionUnchecked, m).detail(desired.options.version.clone()));
    };
    let found = installed.found.clone().map_err(|reason| reason.member(m.id).maybe_site(m.site()))?;
    let in_use = view.voters().any(|other| other.version == Some(found));
    if found.minor == FIRST_TARGET_3_7.minor && found < FIRST_TARGET_3_7 && !in_use {
        let why = format!("{found} does not start on data that 3.5 has written; {FIRST_TARGET_3_7} does");
        return Err(about(Code::VersionUnsafe, m).detail(why));
    }
    Ok(())
}

/// The standby gets a new program first: it has to read the backups of the new version. One that is unreachable holds
/// up nothing, and is not ready anyway.
fn installed_at_standby(view: &View, desired: &Desired) -> Result<(), Reason> {
    let Some(standby) = desired.standby.as_ref().and_then(|site| view.reachable(site)) else { return Ok(()) };
    let version = &desired.options.version;
    let found = match standby.installed.as_ref().filter(|installed| installed.version == *version) {
        Some(installed) => installed.found.clone().map(drop),
        None => Err(Reason::new(Code::VersionUnchecked).detail(version.clone())),
    };
    found.map_err(|reason| reason.site(&standby.site))
}

/// Whether the data of all voters suit the program of the spec; else the move that makes them.
fn direction(view: &View, desired: &Desired) -> Result<Option<Move>, Reason> {
    let target = minor(&desired.options.version);
    let downgrading = view.voters().find(|m| m.downgrading);
    let Some(newer) = view.voters().find(|m| program(m) > Some(target)) else {
        if let Some(m) = downgrading {
            return Err(about(Code::MixedVersions, m));
        }
        // The upgrade before this one is not over.
        let early = view.voters().find(|m| storage(m).is_some_and(|storage| storage + 1 < target));
        return early.map_or(Ok(None), |m| Err(about(Code::StorageVersionPending, m)));
    };
    // etcd keeps the older format only while a voter runs the older program, or a downgrade is enabled.
    if downgrading.is_some() || view.voters().any(|m| program(m) == Some(target)) {
        let raised = view.voters().find(|m| storage(m) > Some(target));
        return raised.map_or(Ok(None), |m| Err(about(Code::StorageVersionPending, m)));
    }
    if !desired.update.allow_downgrade {
        return Err(about(Code::DowngradeNotAllowed, newer).detail(desired.options.version.clone()));
    }
    let stuck = |v: &Version| v.minor == FIRST_SOURCE_3_7.minor && *v < FIRST_SOURCE_3_7;
    match view.voters().find_map(|m| Some((m, m.version.filter(stuck)?))) {
        Some((m, own)) => Err(about(Code::VersionUnsafe, m)
            .detail(format!("{own} cannot be downgraded; {FIRST_SOURCE_3_7} can"))),
        None => Ok(Some(Move::EnableDowngrade)),
    }
}

/// Whether every voter is healthy, and nothing else is under way.
fn stable(view: &View, desired: &Desired) -> Result<(), Reason> {
    if let Some(raised) = view.alarms.first() {
        return Err(alarm::reason(view, *raised));
    }
    token::stable(view)?;
    membership_rests(view, desired)
}

/// Two minors freeze the membership (rule I13): its changes come before the first restart, or after the last.
fn membership_rests(view: &View, desired: &Desired) -> Result<(), Reason> {
    let up_to_date =
        view.voters().count() == desired.slots.len() && safety::leaving(view, desired).next().is_none();
    token::nothing_in_flight(view, !up_to_date && safety::mixed_versions(view).is_none())
}

/// The version for a member that has none yet: that of the oldest voter, and the change reaches it in its turn. Within
/// the same minor it gets that of the spec at once, unless that is paused or its site has found it unfit.
pub fn for_new_member(view: &View, desired: &Desired, m: &MemberView) -> SmolStr {
    let wanted = &desired.options.version;
    let oldest = view.voters().filter(|m| m.liveness.alive()).filter_map(runs).min_by_key(|own| minor(own));
    let waits = desired.update.pause
        || served::accepted(view).is_err()
        || installed(view, desired, m).is_err_and(|reason| lasts(reason.code));
    oldest.filter(|own| minor(own) != minor(wanted) || waits).unwrap_or(wanted).clone()
}

/// Another version for a voter whose etcd keeps exiting with the `granted` one: the rollback of a member that does not
/// start. It is down already, so it needs no token.
pub fn for_exited_member(view: &View, desired: &Desired, m: &MemberView, granted: &str) -> Option<SmolStr> {
    let wanted = &desired.options.version;
    let alive = || view.voters().filter(|other| other.liveness.alive() && other.id != m.id);
    // During a downgrade its data may have missed the lower format.
    let format = alive().filter_map(storage).max().filter(|_| !alive().any(|m| m.downgrading))?;
    if minor(granted) < format {
        return Some(for_new_member(view, desired, m));
    }
    let checked = match minor(wanted).checked_sub(format)? {
        0 => installed(view, desired, m).is_ok(),
        1 => {
            let reversible =
                desired.update.allow_downgrade || alive().any(|other| program(other) == Some(format));
            let ready = agreed(view, desired).and_then(|()| membership_rests(view, desired)).is_ok();
            reversible && ready && view.voters().all(|m| installed(view, desired, m).is_ok())
        }
        _ => false,
    };
    (checked && granted != wanted && !desired.update.pause && served::accepted(view).is_ok())
        .then(|| wanted.clone())
}

#[cfg(test)]
mod tests;
