//! Planned work as users see it: its progress, and its lines of the plan. Pure.

use crate::backup;
use crate::federation::status::{MaintenanceStatus, PlanLine, WorkStatus};
use crate::federation::view::{Desired, MemberView, View};
use crate::id::FederationKey;
use crate::membership::quorum::arithmetic;
use crate::reason::Reason;
use crate::restart::{self, Cause, Restart, upgrade, window};

const DEFRAGMENTATION: &str = "Defragmentation";
const BACKUP_MOVE: &str = "BackupMove";
const RESTART: &str = "Restart";
/// The operations of the lines of [`plan`]. No exception applies to them.
pub const OPERATIONS: [&str; 5] = ["Upgrade", "Downgrade", DEFRAGMENTATION, BACKUP_MOVE, RESTART];

fn operation(view: &View, desired: &Desired, cause: Cause) -> &'static str {
    match cause {
        Cause::Version => OPERATIONS[usize::from(upgrade::goes_down(view, desired))],
        Cause::Defragmentation => DEFRAGMENTATION,
        Cause::Site | Cause::Options => RESTART,
    }
}

fn name(key: &FederationKey, m: &MemberView) -> String {
    m.slot.as_ref().map_or_else(|| m.id.to_string(), |slot| slot.name(&key.name).to_string())
}

/// The progress. `refused`: why the executor has not permitted the restart of a local member.
pub fn status(
    key: &FederationKey,
    view: &View,
    desired: &Desired,
    refused: Option<&Reason>,
) -> Option<MaintenanceStatus> {
    let queue = restart::queue(view, desired);
    let work = |kind: &str, waits: Option<Reason>| {
        let left = || queue.iter().filter(|restart| operation(view, desired, restart.cause) == kind);
        let waits = waits.or_else(|| left().next()?.blocked_by.clone());
        let first = || view.member(left().next()?.member);
        WorkStatus {
            kind: kind.to_owned(),
            version: None,
            done: view
                .voters()
                .filter(|m| m.liveness.alive() && left().all(|restart| restart.member != m.id))
                .count(),
            of: view.voters().count(),
            member: view.voters().find(|m| !m.liveness.alive()).or_else(first).map(|m| name(key, m)),
            waits_for: waits.as_ref().or(refused).map(ToString::to_string),
        }
    };
    // A change of the version lasts beyond its last restart.
    let update = upgrade::next(view, desired).map(|next| WorkStatus {
        version: Some(desired.options.version.to_string()),
        ..work(operation(view, desired, Cause::Version), next.err())
    });
    let mut due: Vec<_> = update.into_iter().collect();
    for kind in queue.iter().map(|restart| operation(view, desired, restart.cause)) {
        if due.iter().all(|work| work.kind != kind) {
            due.push(work(kind, None));
        }
    }
    let closed = window::open(view, desired).err();
    let next = closed.and_then(|reason| reason.detail).map(String::from);
    (!due.is_empty() || next.is_some()).then_some(MaintenanceStatus { due, next })
}

/// One line for each restart that is left, in their order, and one for a copy of backups.
pub fn plan(key: &FederationKey, view: &View, desired: &Desired) -> Vec<PlanLine> {
    let queue = restart::queue(view, desired);
    let raises = |restart: &&Restart| {
        restart.cause == Cause::Version
            && view.member(restart.member).is_some_and(|m| upgrade::is_older(m, desired))
    };
    let last = queue.iter().rfind(raises);
    let line = |restart: &Restart| {
        let m = view.member(restart.member)?;
        let what = match restart.cause {
            Cause::Site => "for its CA roots, its peer ports or its host".to_owned(),
            Cause::Version => format!("with etcd {}", desired.options.version),
            Cause::Options => "with the settings of the spec".to_owned(),
            Cause::Defragmentation => "to defragment it".to_owned(),
        };
        let lacks_spare =
            arithmetic(view).margin() == 0 && view.voters().any(|other| !other.liveness.alive());
        let held = lacks_spare && m.liveness.alive() && !restart::may_pause_writes(view, desired, m);
        let remarks = [
            (held, "not before a missing voter is back or replaced"),
            (view.leader == Some(m.id) && view.voters().count() > 1, "leadership is moved away first"),
            (view.voters().count() == 1, "writes pause until it is back"),
            (last == Some(restart), "point of no return: afterwards only a downgrade can undo the upgrade"),
        ];
        Some(PlanLine {
            step: format!("Restart {} {what}", name(key, m)),
            operation: operation(view, desired, restart.cause).to_owned(),
            before: arithmetic(view).to_string(),
            after: arithmetic(view).to_string(),
            waits: restart
                .blocked_by
                .iter()
                .filter(|_| restart.postponed())
                .map(ToString::to_string)
                .collect(),
            remarks: remarks
                .into_iter()
                .filter(|(holds, _)| *holds)
                .map(|(_, text)| text.to_owned())
                .collect(),
        })
    };
    let moving = backup::moving(view).filter(|moving| !moving.done).map(|moving| PlanLine {
        step: format!("Copy the backups from {} to {}", moving.from, moving.to),
        operation: BACKUP_MOVE.to_owned(),
        before: arithmetic(view).to_string(),
        after: arithmetic(view).to_string(),
        waits: moving.waits_for.iter().cloned().collect(),
        remarks: Vec::new(),
    });
    queue.iter().filter_map(line).chain(moving).collect()
}
