//! Planned work as users see it: its progress, and its lines of the plan. Pure.

use crate::backup;
use crate::federation::status::{MaintenanceStatus, PlanLine, WorkStatus};
use crate::federation::view::{MemberView, View, Wish};
use crate::id::FederationKey;
use crate::membership::quorum::arithmetic;
use crate::membership::{disruption, space, upgrade, window};
use crate::reason::Reason;

const DEFRAGMENTATION: &str = "Defragmentation";
const BACKUP_MOVE: &str = "BackupMove";
/// The operations of the lines of [`plan`]. No exception applies to them.
pub const OPERATIONS: [&str; 4] = ["Upgrade", "Downgrade", DEFRAGMENTATION, BACKUP_MOVE];

fn direction(view: &View, wish: &Wish) -> &'static str {
    OPERATIONS[usize::from(upgrade::goes_down(view, wish))]
}

fn name(key: &FederationKey, m: &MemberView) -> String {
    m.slot.as_ref().map_or_else(|| m.id.to_string(), |slot| slot.name(&key.name).to_string())
}

/// The progress. `refused`: why the executor has not permitted the restart of a local member.
pub fn status(
    key: &FederationKey,
    view: &View,
    wish: &Wish,
    refused: Option<&Reason>,
) -> Option<MaintenanceStatus> {
    let work = |kind: &str, left: Vec<&MemberView>, waits: Option<Reason>| WorkStatus {
        kind: kind.to_owned(),
        version: None,
        done: view.voters().filter(|m| m.life.alive() && !left.contains(m)).count(),
        of: view.voters().count(),
        member: view
            .voters()
            .find(|m| !m.life.alive())
            .or_else(|| left.first().copied())
            .map(|m| name(key, m)),
        waits_for: waits.as_ref().or(refused).map(ToString::to_string),
    };
    let closed = window::open(view, wish).err();
    let update = upgrade::next(view, wish).map(|next| WorkStatus {
        version: Some(wish.options.version.to_string()),
        ..work(direction(view, wish), upgrade::behind(view, wish), next.err())
    });
    let defragmentation =
        space::next(view, wish).map(|next| work(DEFRAGMENTATION, space::due(view, wish), next.err()));
    let mut outdated: Vec<_> = view.voters().filter(|m| disruption::is_outdated(m, &wish.options)).collect();
    outdated.sort_by_key(|m| (!m.restart, view.leader == Some(m.id)));
    let restart = outdated.first().map(|first| {
        let waits = space::quota(view, wish.options.quota_bytes).err().or_else(|| closed.clone());
        work("Restart", outdated.clone(), waits.filter(|_| !first.restart))
    });
    let due: Vec<_> = [update, defragmentation, restart].into_iter().flatten().collect();
    let next = closed.and_then(|reason| reason.place).map(String::from);
    (!due.is_empty() || next.is_some()).then_some(MaintenanceStatus { due, next })
}

/// One line for each restart that is left, and one for a copy of backups.
pub fn plan(key: &FederationKey, view: &View, wish: &Wish) -> Vec<PlanLine> {
    let (behind, version) = (upgrade::behind(view, wish), &wish.options.version);
    let line = |m: &MemberView, operation: &str, what: String, last: bool| {
        let remarks = [
            (view.leader == Some(m.id) && view.voters().count() > 1, "leadership is moved away first"),
            (last, "point of no return: afterwards only a downgrade can undo the upgrade"),
        ];
        PlanLine {
            step: format!("Restart {} {what}", name(key, m)),
            operation: operation.to_owned(),
            before: arithmetic(view).to_string(),
            after: arithmetic(view).to_string(),
            waits: Vec::new(),
            remarks: remarks
                .into_iter()
                .filter(|(holds, _)| *holds)
                .map(|(_, text)| text.to_owned())
                .collect(),
        }
    };
    let last = behind.iter().rfind(|m| upgrade::is_older(m, wish)).map(|m| m.id);
    let updates = behind
        .iter()
        .map(|m| line(m, direction(view, wish), format!("with etcd {version}"), last == Some(m.id)));
    let moving = backup::moving(view).filter(|moving| !moving.done).map(|moving| PlanLine {
        step: format!("Copy the backups from {} to {}", moving.from, moving.to),
        operation: BACKUP_MOVE.to_owned(),
        before: arithmetic(view).to_string(),
        after: arithmetic(view).to_string(),
        waits: moving.waits_for.iter().cloned().collect(),
        remarks: Vec::new(),
    });
    let due = space::due(view, wish);
    due.iter()
        .map(|m| line(m, DEFRAGMENTATION, "to defragment it".to_owned(), false))
        .chain(updates)
        .chain(moving)
        .collect()
}
