//! Space (docs/operate/space.md): which voter is defragmented next, and whether another quota fits. Nothing of it is
//! stored: every agent derives the same from the view, and each restart takes the token of [`super::token`].

use super::{token, window};
use crate::federation::observed::{Alarm, AlarmKind};
use crate::federation::view::{Desired, MemberView, View};
use crate::membership::alarm;
use crate::reason::{Code, Reason};
use crate::restart;

/// A smaller database is not worth a restart while the quota is far.
const WORTH: u64 = 100_000_000;
/// Time between two defragmentations of a member: a database that is compacted every few minutes has many free pages
/// each time, and would be restarted as often. A failed one is not repeated earlier either.
const REST_S: u64 = 86_400;
/// Time between two defragmentations of a member whose database is near the quota.
const FULL_REST_S: u64 = 3_600;
/// Free space beside the copy, for two files of the log: 128 MiB.
pub(crate) const LOG: u64 = 134_217_728;

/// The NOSPACE alarms.
pub fn alarms(view: &View) -> impl Iterator<Item = &Alarm> {
    view.alarms.iter().filter(|alarm| alarm.kind == AlarmKind::NoSpace)
}

/// Whether etcd refuses writes because a database has reached its quota.
pub fn is_full(view: &View) -> bool {
    alarms(view).next().is_some()
}

fn about(code: Code, m: &MemberView) -> Reason {
    Reason::new(code).member(m.id).maybe_site(m.site())
}

/// Whether a part is at least so many percent of a whole.
fn at_least(part: u64, percent: u8, whole: u64) -> bool {
    u128::from(part) * 100 >= u128::from(whole) * u128::from(percent)
}

/// Whether an operator has asked for the defragmentation of a member, and it has had none since.
pub fn requested(view: &View, m: &MemberView) -> bool {
    let mut requests = view
        .sites
        .iter()
        .filter_map(|site| view.reachable(&site.name))
        .flat_map(|observation| &observation.reclaims);
    requests.any(|request| *request == (m.id, m.space.defragmented_s()))
}

/// Whether its file is worth a defragmentation if so much of it holds data.
fn fragmented(desired: &Desired, m: &MemberView, in_use: u64) -> bool {
    let size = m.space.size;
    let free = size.saturating_sub(in_use);
    let rested = |rest_s| {
        m.space.defragmented_s().is_none_or(|at| desired.maintenance.unix_s.saturating_sub(at) >= rest_s)
    };
    let full = m.options.as_ref().is_some_and(|options| at_least(size, 80, options.quota_bytes));
    (full && at_least(free, 20, size) && rested(FULL_REST_S))
        || (size >= WORTH && at_least(free, 45, size) && rested(REST_S))
}

/// Whether a follower is going to be due once it reports as little data as the leader. All compact at the same time, but
/// the leader's agent sees its own member first. Leadership would move at once, and again for the last of the others.
fn follower_is_late(view: &View, desired: &Desired, leader: &MemberView) -> bool {
    let mut all = view.voters().filter(|m| m.space.volume.is_some());
    all.any(|m| fragmented(desired, m, leader.space.in_use) && !fragmented(desired, m, m.space.in_use))
}

/// The voters that are to be defragmented, in the order of their restarts.
pub fn due<'a>(view: &'a View, desired: &Desired) -> Vec<&'a MemberView> {
    // The restart of a single voter stops writes: only a window says when that is acceptable.
    let automatic =
        desired.maintenance.defragments && (desired.slots.len() > 1 || desired.maintenance.opening.is_some());
    let early = |m: &MemberView| view.leader == Some(m.id) && follower_is_late(view, desired, m);
    let due = |m: &&MemberView| {
        m.space.volume.is_some()
            && (requested(view, m) || automatic && fragmented(desired, m, m.space.in_use) && !early(m))
    };
    restart::leader_last(view, view.voters().filter(due))
}

/// What blocks the defragmentation of a voter. While etcd refuses writes, a requested one does not wait for missing voters.
pub(crate) fn gate(view: &View, desired: &Desired, m: &MemberView) -> Result<(), Reason> {
    room(m)?;
    if !requested(view, m) {
        window::open(view, desired)?;
    }
    if let Some(raised) = view.alarms.iter().find(|alarm| alarm.kind == AlarmKind::Corrupt) {
        return Err(alarm::reason(view, *raised));
    }
    if is_full(view) && requested(view, m) {
        view.voters().filter(|m| m.liveness.alive()).try_for_each(|m| token::sound(view, m))?;
    } else {
        token::stable(view)?;
    }
    token::nothing_in_flight(view, false)
}

/// etcd writes the smaller file beside the old one.
fn room(m: &MemberView) -> Result<(), Reason> {
    let (free, need) = (m.space.volume.map_or(0, |volume| volume.free), m.space.in_use.saturating_add(LOG));
    if free < need { Err(about(Code::NoRoomToDefragment, m).numbers(free, need)) } else { Ok(()) }
}

/// Whether all voters may get this quota. Only a change is judged.
pub fn quota(view: &View, wanted: u64) -> Result<(), Reason> {
    for m in view.voters() {
        let Some(own) = m.options.as_ref().map(|options| options.quota_bytes) else { continue };
        // A defragmentation, and a snapshot from the leader, write a second file.
        let missing = m.space.volume.map_or(0, |volume| wanted.saturating_mul(2).saturating_sub(volume.size));
        if wanted > own && missing > 0 {
            return Err(about(Code::QuotaTooLarge, m).numbers(missing, wanted));
        }
        // The lowest quota raises the alarm for all.
        if wanted < own && !at_least(wanted, 125, m.space.size) {
            return Err(about(Code::QuotaTooSmall, m).numbers(m.space.size, wanted));
        }
    }
    Ok(())
}

/// Whether a NOSPACE alarm would stay off: every alive voter has a tenth of its quota left.
pub fn relieved(view: &View) -> Result<(), Reason> {
    view.voters().filter(|m| m.liveness.alive()).try_for_each(|m| {
        let quota = m.options.as_ref().map_or(0, |options| options.quota_bytes);
        let full = at_least(m.space.size, 90, quota);
        if full { Err(about(Code::DatabaseFull, m).numbers(m.space.size, quota)) } else { Ok(()) }
    })
}

#[cfg(test)]
mod tests;
