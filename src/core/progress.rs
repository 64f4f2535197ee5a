//! A change of etcd's version as users see it: its progress, and its lines of the plan. Pure.

use crate::federation::status::{PlanLine, UpdateStatus};
use crate::federation::view::{MemberView, View, Wish};
use crate::id::FederationKey;
use crate::membership::quorum::arithmetic;
use crate::membership::upgrade;

fn kind(view: &View, wish: &Wish) -> &'static str {
    if upgrade::goes_down(view, wish) { UpdateStatus::DOWNGRADE } else { UpdateStatus::UPGRADE }
}

fn name(key: &FederationKey, m: &MemberView) -> String {
    m.slot.as_ref().map_or_else(|| m.id.to_string(), |slot| slot.name(&key.name).to_string())
}

/// The progress; none if there is nothing to change.
pub fn status(key: &FederationKey, view: &View, wish: &Wish) -> Option<UpdateStatus> {
    let next = upgrade::next(view, wish)?;
    let away = view.voters().find(|m| !m.life.alive());
    Some(UpdateStatus {
        kind: kind(view, wish).to_owned(),
        version: wish.options.version.to_string(),
        done: upgrade::done(view, wish),
        of: view.voters().count(),
        member: away.or_else(|| upgrade::behind(view, wish).first().copied()).map(|m| name(key, m)),
        waits_for: next.err().map(|reason| reason.to_string()),
    })
}

/// One line for each restart that is left.
pub fn plan(key: &FederationKey, view: &View, wish: &Wish) -> Vec<PlanLine> {
    let (behind, version) = (upgrade::behind(view, wish), &wish.options.version);
    let older = |m: &MemberView| {
        m.options.as_ref().is_some_and(|o| upgrade::minor(&o.version) < upgrade::minor(version))
    };
    let last = behind.iter().rfind(|m| older(m)).map(|m| m.id);
    let line = |m: &&MemberView| {
        let remarks = [
            (view.leader == Some(m.id) && view.voters().count() > 1, "leadership is moved away first"),
            (last == Some(m.id), "point of no return: afterwards only a downgrade can undo the upgrade"),
        ];
        PlanLine {
            step: format!("Restart {} with etcd {version}", name(key, m)),
            operation: kind(view, wish).to_owned(),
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
    behind.iter().map(line).collect()
}
