//! Which steps of a plan are due, given the objects that exist. Pure.

use quorate_agent::fault::Fault;

use super::calls::{CONFIRM_MS, Call, Work};
use super::plan::{Need, Object, Plan, Step, Subject};
use crate::objects::Id;
use crate::queue::Priority;
use crate::watch::objects::{Applied, Objects};

/// What a subject waits for after the steps that can be taken now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Obstacle {
    Subject(Subject),
    Fault(Fault),
}

/// The work of one subject.
pub(crate) struct Due {
    pub(crate) subject: Subject,
    pub(crate) steps: Vec<Step>,
    pub(crate) obstacle: Option<Obstacle>,
    pub(crate) priority: Priority,
    /// Its member can run without any of it.
    pub(crate) optional: bool,
}

/// A step that changes something, or what holds it back.
enum Item {
    Step(Step, Priority),
    After(Subject),
    Obstacle(Obstacle),
}

/// None if the object is as desired. It is `deleted` by an earlier step.
fn write(plan: &mut Plan<'_>, objects: &Objects, object: Object, deleted: bool) -> Option<Item> {
    let seen = objects.all.get(&object.id).filter(|_| !deleted);
    if let Some(refusal) = plan.facts.namespace_ended.as_deref().filter(|_| seen.is_none()) {
        return Some(Item::Obstacle(Obstacle::Fault(refusal.clone())));
    }
    // Changes to an object that is being deleted are lost with it.
    if seen.is_some_and(|seen| seen.deleting) {
        return Some(Item::Obstacle(Obstacle::Fault(Fault::new(format!(
            "{} is still being deleted",
            object.id
        )))));
    }
    let priority = match seen.map(|seen| (seen.applied, seen.unconfirmed_ms)) {
        Some((Applied::As(digest), written_ms)) if digest == object.digest => {
            written_ms.filter(|at_ms| plan.is_due(at_ms + CONFIRM_MS)).map(|_| Priority::Routine)?
        }
        Some((Applied::Never, _)) if object.need != Need::Urgent => Priority::Routine,
        _ => Priority::Urgent,
    };
    let mut fights = objects.disturbances.iter().filter(|_| object.need != Need::Urgent);
    let fight = fights.find(|one| one.id == object.id && one.digest == Some(object.digest));
    Some(match fight {
        Some(fight) if !plan.is_due(fight.due_ms) => {
            let text =
                format!("another client has changed or deleted {}; it is restored after a delay", object.id);
            Item::Obstacle(Obstacle::Fault(Fault::new(text)))
        }
        _ => Item::Step(Step::Apply(object), priority),
    })
}

const fn priority(call: &Call) -> Priority {
    match call {
        Call::Local(Work::Probe { .. } | Work::Resolve(_) | Work::Survey { .. } | Work::Release { .. })
        | Call::Grow { .. } => Priority::Routine,
        _ => Priority::Urgent,
    }
}

/// The subjects that have work, in the order of the plan. Requests of those that are `running` may be on their way.
pub(crate) fn difference(plan: &mut Plan<'_>, running: &[Subject]) -> Vec<Due> {
    let objects = &plan.inputs.cluster.objects;
    let (mut all, mut needed) = (Vec::<(Subject, Vec<Item>)>::new(), Vec::new());
    for (subject, step) in std::mem::take(&mut plan.steps) {
        let at = all.iter().position(|(known, _)| *known == subject).unwrap_or_else(|| {
            all.push((subject.clone(), Vec::new()));
            all.len() - 1
        });
        let items = &mut all[at].1;
        let deletes =
            |id: &Id| items.iter().any(|item| matches!(item, Item::Step(Step::Delete(of), _) if of == id));
        let optional = matches!(
            step,
            Step::Apply(Object { need: Need::Optional, .. })
                | Step::Call(Call::Resize { need: Need::Optional, .. })
        );
        let item = match step {
            Step::Apply(object) => {
                let is_gone = deletes(&object.id);
                write(plan, objects, object, is_gone)
            }
            Step::Delete(ref id) if deletes(id) || objects.all.get(id).is_none_or(|seen| seen.deleting) => {
                None
            }
            Step::Delete(_) | Step::Disown(_) | Step::Publish(..) => Some(Item::Step(step, Priority::Urgent)),
            Step::Call(ref call) => Some(priority(call)).map(|priority| Item::Step(step, priority)),
            Step::After(other) => Some(Item::After(other)),
            Step::Wait(other) => Some(Item::Obstacle(Obstacle::Subject(other))),
            Step::Fail(fault) => Some(Item::Obstacle(Obstacle::Fault(fault))),
        };
        needed.extend((item.is_some() && !optional).then_some(subject));
        items.extend(item);
    }
    for (_, items) in &mut all {
        while items.pop_if(|item| matches!(item, Item::After(_))).is_some() {}
    }
    all.retain(|(_, items)| !items.is_empty());
    let busy: Vec<Subject> = all.iter().map(|(subject, _)| subject).chain(running).cloned().collect();
    all.into_iter().map(|(subject, items)| due(!needed.contains(&subject), subject, items, &busy)).collect()
}

fn due(optional: bool, subject: Subject, items: Vec<Item>, busy: &[Subject]) -> Due {
    let mut due = Due { subject, steps: Vec::new(), obstacle: None, priority: Priority::Routine, optional };
    for item in items {
        match item {
            Item::Step(step, priority) => {
                due.steps.push(step);
                due.priority = due.priority.min(priority);
            }
            Item::After(other) => due.obstacle = busy.contains(&other).then_some(Obstacle::Subject(other)),
            Item::Obstacle(obstacle) => due.obstacle = Some(obstacle),
        }
        if due.obstacle.is_some() {
            break;
        }
    }
    due
}
