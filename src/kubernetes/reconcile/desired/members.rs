//! The objects of the local members: for each a Service, a budget, a Secret and a StatefulSet.

use quorate_agent::fault::Fault;
use quorate_api::config::{ClientScope, Kubernetes};
use quorate_core::controller::Supervised;
use quorate_core::id::Slot;

use super::{Common, image, sizing};
use crate::names;
use crate::objects::{self, Kind};
use crate::reconcile::calls::{Call, MemberFiles, Reply, Work};
use crate::reconcile::inputs::{Inputs, Member};
use crate::reconcile::plan::{Need, Object, Plan, Step, Subject};
use crate::watch::objects::{Role, Set};

/// Returns the digest of the files of each member that runs.
pub(super) fn plan(plan: &mut Plan<'_>, common: &Common<'_>, local: &[(Slot, Member)]) -> Vec<(Slot, u64)> {
    let Inputs { federation, config, site, .. } = plan.inputs;
    if site.network_policy && !common.slots.is_empty() {
        let peers: Vec<String> = config.peer_cidrs.iter().map(ToString::to_string).collect();
        let id = Kind::NetworkPolicy.named(&names::policy(&federation.name));
        plan.apply(&Subject::Policy, id, &objects::members_policy(federation, &peers, site));
    }
    let mut files = Vec::new();
    for (slot, member) in local {
        let (name, subject) = (slot.name(&federation.name), Subject::Member(slot.clone()));
        if matches!(member, Member::Suspended | Member::Retired) {
            plan.push(&subject, Step::Delete(Kind::StatefulSet.named(&name)));
        }
        if *member == Member::Retired {
            let secret = Kind::Secret.named(&names::member(&name));
            for id in [Kind::PodDisruptionBudget.named(&name), secret, Kind::Service.named(&name)] {
                plan.push(&subject, Step::Delete(id));
            }
            continue;
        }
        service(plan, slot);
        budget(plan, common, slot);
        if let Member::Runs { uid, version, checks } = member
            && let Some(digest) = issue(plan, common, Supervised { uid: *uid, slot: slot.clone() }, *checks)
        {
            files.push((slot.clone(), digest));
            if let Err(fault) = workload(plan, common, slot, version.as_deref(), digest) {
                plan.push(&subject, Step::Fail(fault));
            }
        }
    }
    files
}

fn service(plan: &mut Plan<'_>, slot: &Slot) {
    let Inputs { federation, cluster, memory, .. } = plan.inputs;
    let (id, subject) = (Kind::Service.named(&slot.name(&federation.name)), Subject::Service(slot.clone()));
    plan.apply(&subject, id.clone(), &objects::member_service(federation, slot));
    let address = match cluster.objects.role(&id) {
        Some(Role::Slot { address: Some(address), .. }) => Some(*address),
        Some(_) => return plan.push(&subject, Step::Fail(Fault::new(format!("{id} has no address")))),
        None => memory.facts.address(slot),
    };
    plan.facts.addresses.extend(address.map(|address| (slot.clone(), address)));
}

/// A single voter may be evicted at any time while its spec calls that safe: no later moment is better.
fn is_unguarded(Common { manifest, section, slots, .. }: &Common<'_>, inputs: &Inputs<'_>) -> bool {
    let safe = section.pods.annotations.as_ref().and_then(|all| all.get(names::SAFE_TO_EVICT));
    safe.is_some_and(|safe| safe == "true")
        && manifest.is_some_and(|manifest| manifest.spec.members == Some(1))
        && slots.len() == 1
        && inputs.requested.others.slots.as_ref().is_none_or(|all| all.len() <= 1)
}

fn budget(plan: &mut Plan<'_>, common: &Common<'_>, slot: &Slot) {
    let Inputs { federation, requested, cluster, .. } = plan.inputs;
    let open = requested.evictable.as_ref() == Some(slot) || is_unguarded(common, &plan.inputs);
    let subject = Subject::Budget(slot.clone());
    // Two evictions are never permitted at the same time.
    for other in common.slots.iter().filter(|other| open && *other != slot) {
        plan.push(&subject, Step::After(Subject::Budget(other.clone())));
    }
    let id = Kind::PodDisruptionBudget.named(&slot.name(&federation.name));
    let need = if cluster.objects.role(&id) == Some(&Role::Budget { open: !open }) {
        Need::Urgent
    } else {
        Need::Usual
    };
    let budget = Object::new(id, &objects::member_budget(federation, slot, open));
    plan.push(&subject, Step::Apply(Object { need, ..budget }));
}

/// The further names in the certificate of a member. Without a valid spec they stay as they are.
fn further_names(
    Inputs { federation, cluster, .. }: &Inputs<'_>,
    common: &Common<'_>,
    slot: &Slot,
) -> Vec<String> {
    match cluster.objects.role(&Kind::Secret.named(&names::member(&slot.name(&federation.name)))) {
        Some(Role::Member { names: Some(last), .. }) if common.manifest.is_none() => {
            last.split(',').map(str::to_owned).collect()
        }
        _ => common.section.client_service.names.clone().unwrap_or_default(),
    }
}

/// The digest of the certificates and the `member.json` of a member.
fn issue(plan: &mut Plan<'_>, common: &Common<'_>, member: Supervised, checks: u64) -> Option<u64> {
    let Inputs { site, requested, .. } = plan.inputs;
    let subject = Subject::Member(member.slot.clone());
    let (Some(address), Some(certificate)) = (plan.facts.address(&member.slot), common.certificate) else {
        let first =
            if common.certificate.is_some() { Subject::Service(member.slot) } else { Subject::Secrets };
        plan.push(&subject, Step::Wait(first));
        return None;
    };
    let files = MemberFiles {
        names: further_names(&plan.inputs, common, &member.slot),
        member,
        address,
        provided: certificate.provided.cloned(),
        shared: match site.exposure.clients {
            ClientScope::Federation => Some(requested.sites.clone()).filter(|sites| !sites.is_empty()),
            ClientScope::Local => Some(Vec::new()),
        },
        checks: checks + requested.renewals,
    };
    match plan.call(&subject, Call::Local(Work::IssueMember(Box::new(files))))? {
        Reply::Files(digest) => Some(*digest),
        _ => None,
    }
}

/// The Secret and the StatefulSet of a member. Without a `granted` version the image stays unchanged.
fn workload(
    plan: &mut Plan<'_>,
    common: &Common<'_>,
    slot: &Slot,
    granted: Option<&str>,
    files: u64,
) -> Result<(), Fault> {
    let Inputs { federation, cluster, .. } = plan.inputs;
    let (name, subject) = (slot.name(&federation.name), Subject::Member(slot.clone()));
    let (set_id, secret_id) = (Kind::StatefulSet.named(&name), Kind::Secret.named(&names::member(&name)));
    let set: Option<&Set> = match cluster.objects.role(&set_id) {
        Some(Role::Set(set)) => Some(set),
        _ => None,
    };
    let last = match cluster.objects.role(&secret_id) {
        Some(Role::Member { image, version, .. }) => (image.as_deref(), version.as_deref()),
        _ => (None, None),
    };
    let running = set.and_then(|set| set.image.as_deref());
    let desired = common.manifest.and_then(|manifest| manifest.spec.version.as_deref());
    let (image, version) = image::choose(&common.section, granted, running, last, desired)?;
    let mut secret = objects::member_secret(federation, slot, [].into());
    let further = Some(further_names(&plan.inputs, common, slot).join(",")).filter(|all| !all.is_empty());
    let notes = [
        (names::LAST_IMAGE, Some(image.as_str())),
        (names::LAST_VERSION, version),
        (names::LAST_NAMES, further.as_deref()),
    ];
    let notes = notes.into_iter().filter_map(|(name, text)| Some((name.to_owned(), text?.to_owned())));
    secret.metadata.annotations = Some(notes.collect());
    plan.push(&subject, Step::Apply(Object::secret(secret_id, secret, Some(slot), files)));

    let same_image = running == Some(&image);
    if common.manifest.is_none() && same_image {
        return Ok(());
    }
    if set.is_none() {
        // What protects a pod exists before it.
        for first in [Subject::Policy, Subject::Budget(slot.clone())] {
            plan.push(&subject, Step::After(first));
        }
    }
    // The API server rejects another claim template.
    let storage = set.and_then(|set| set.storage.clone()).unwrap_or_else(|| common.section.storage.clone());
    let build = |resources| {
        let section = Kubernetes { storage: storage.clone(), resources, ..common.section.clone() };
        objects::member_set(federation, &section, slot, &image)
    };
    let need = if same_image { Need::Optional } else { Need::Usual };
    if let Some(next) = sizing::set(plan, common, (slot, set, need), build) {
        plan.push(&subject, Step::Apply(Object { need, ..Object::new(set_id, &next) }));
    }
    Ok(())
}
