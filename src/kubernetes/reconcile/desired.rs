//! Which objects a federation should have. Pure.

mod clients;
pub(crate) mod image;
mod members;
mod peers;
mod pods;
pub(super) mod sizing;

use std::sync::Arc;

use quorate_api::config::Kubernetes;
use quorate_api::manifest::Manifest;
use quorate_core::id::Slot;
use quorate_link::tls::provided::Provided;

use super::calls::{Adoption, Call, Reply, Work};
use super::inputs::{Inputs, Member};
use super::plan::{Plan, Step, Subject};
use crate::declared;
use crate::watch::objects::Role;

/// What several parts of a plan depend on.
struct Common<'a> {
    /// The last valid spec; without one the workloads that exist stay unchanged.
    manifest: Option<&'a Manifest>,
    /// The settings of the site, overridden by the spec.
    section: Kubernetes,
    /// The local slots that should have a Service.
    slots: Vec<Slot>,
    /// None until the Secrets that the spec names are read.
    certificate: Option<Certificate<'a>>,
}

/// The certificate of the client ports.
#[derive(Clone, Copy)]
struct Certificate<'a> {
    /// None if it is quorate's own.
    provided: Option<&'a Arc<Provided>>,
    /// Why the one that the spec names cannot be used.
    problem: Option<&'a String>,
}

/// The objects of a federation, for one state of its inputs.
pub(crate) fn desired(inputs: Inputs<'_>) -> Plan<'_> {
    let (mut plan, objects) = (Plan::new(inputs), &inputs.cluster.objects);
    let has_ended = has_ended(&inputs);
    finalizer(&mut plan, has_ended);
    if has_ended {
        let all = objects.roles().filter(|(_, role)| **role != Role::Kept);
        // In the order of their kinds, so the pods go first. They keep what they have mounted until they have stopped.
        all.for_each(|(id, _)| plan.push(&Subject::Unused, Step::Delete(id.clone())));
        return plan;
    }
    let is_declared = objects.declared.as_ref().is_some_and(|one| !one.deleting);
    plan.facts.namespace_ended = inputs.memory.facts.namespace_ended.clone().filter(|_| !is_declared);
    let (manifest, local) = (objects.manifest.as_deref(), local_members(&inputs));
    let slots = local.iter().filter(|(_, member)| *member != Member::Retired).map(|(slot, _)| slot.clone());
    let common = Common {
        manifest,
        section: declared::section(inputs.config, inputs.site, manifest),
        slots: slots.collect(),
        certificate: None,
    };
    let common = Common { certificate: certificate(&mut plan, &common), ..common };
    // First, because the removal of a member does not wait for the clients to leave it.
    pods::plan(&mut plan, &common);
    let files = members::plan(&mut plan, &common, &local);
    peers::plan(&mut plan, &common);
    clients::plan(&mut plan, &common, files);
    let of_controller = objects.disturbances.iter().filter(|one| one.digest.is_none()).map(|one| one.due_ms);
    plan.facts.restore_ms =
        of_controller.filter(|at_ms| plan.is_due(*at_ms)).fold(inputs.memory.facts.restore_ms, u64::max);
    plan
}

/// Whether the `FederatedEtcd` is deleted, and no site needs a member here.
fn has_ended(Inputs { requested, cluster, .. }: &Inputs<'_>) -> bool {
    let is_empty = || {
        !cluster.objects.roles().any(|(_, role)| matches!(role, Role::Set(_)))
            && !requested.members.iter().any(|(_, member)| matches!(member, Member::Runs { .. }))
    };
    // A missing object may have been released, so only the controller can end its members.
    requested.gone
        && cluster.objects.declared.as_ref().map_or_else(is_empty, |one| one.deleting && !one.orphan)
}

/// The finalizer keeps the `FederatedEtcd` until its objects are deleted, or released.
fn finalizer(plan: &mut Plan<'_>, has_ended: bool) {
    let objects = &plan.inputs.cluster.objects;
    for (id, _) in objects.all.iter().filter(|(_, seen)| seen.dependent && !seen.deleting && !has_ended) {
        plan.push(&Subject::Owners, Step::Disown(id.clone()));
    }
    let Some(declared) = &objects.declared else { return };
    let due = match declared.finalizer {
        None => !declared.deleting && declared.valid().is_some(),
        Some(_) => has_ended || (declared.deleting && declared.orphan),
    };
    if due {
        if declared.deleting {
            plan.push(
                &Subject::Finalizer,
                Step::After(if has_ended { Subject::Unused } else { Subject::Owners }),
            );
        }
        plan.call(&Subject::Finalizer, Call::Hold { uid: declared.uid.clone(), remove: declared.finalizer });
    }
}

/// The slots that the controller has named, and those that an earlier agent has left.
fn local_members(Inputs { requested, cluster, memory, .. }: &Inputs<'_>) -> Vec<(Slot, Member)> {
    let mut all = requested.members.clone();
    let existing = cluster.objects.roles().filter_map(|(_, role)| match role {
        Role::Slot { slot, .. } => Some(slot),
        _ => None,
    });
    for slot in existing.chain(memory.facts.addresses.iter().map(|(slot, _)| slot)) {
        if all.iter().all(|(known, _)| (&known.site, known.ordinal) != (&slot.site, slot.ordinal)) {
            all.push((slot.clone(), if requested.is_at_rest() { Member::Retired } else { Member::Placed }));
        }
    }
    // The objects of an ended federation may be deleted already, and must not come back before the controller's command.
    for (_, member) in all.iter_mut().filter(|_| requested.gone && requested.is_at_rest()) {
        *member = Member::Retired;
    }
    all.sort_by(|(one, _), (other, _)| one.cmp(other));
    all
}

/// Has the Secrets read that the spec names.
fn certificate<'a>(
    plan: &mut Plan<'a>,
    Common { manifest, section, .. }: &Common<'a>,
) -> Option<Certificate<'a>> {
    let Inputs { requested, cluster, .. } = plan.inputs;
    let adoption = match manifest {
        _ if cluster.objects.declared.is_none() => Adoption::Remove,
        None => Adoption::Keep,
        Some(manifest) if manifest.spec.adopt.is_some() => Adoption::Copy,
        Some(_) => Adoption::CopyWhileActive,
    };
    let (tls, checks) =
        (section.client_service.tls.clone(), requested.renewals + cluster.objects.reference_changes);
    let read = Work::ReadSecrets { tls, keep: manifest.is_none(), adoption, checks };
    match plan.call(&Subject::Secrets, Call::Local(read))? {
        Reply::Certificate(provided, problem) => {
            Some(Certificate { provided: provided.as_ref(), problem: problem.as_ref() })
        }
        _ => None,
    }
}
