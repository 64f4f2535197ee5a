//! The resources of a member. A StatefulSet gives other ones only to its next pod, so the running one is resized first.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;
use quorate_api::workload::Resources;
use quorate_core::federation::quantity::amount;
use quorate_core::id::Slot;

use super::Common;
use crate::names;
use crate::reconcile::calls::{Call, Reply, Timer};
use crate::reconcile::inputs::Inputs;
use crate::reconcile::plan::{Need, Plan, Subject};
use crate::watch::autoscaling::Sizing;
use crate::watch::objects::{History, Set};
use crate::watch::pod_problems;

/// From what the init container needs to the default requests of a member.
const INIT_RANGE: [(&str, &str, &str); 2] = [("cpu", "10m", "100m"), ("memory", "32Mi", "256Mi")];
/// How long a member waits for room with recommended resources: an autoscaler of nodes may add one.
const NO_ROOM_MS: u64 = 5 * 60_000;

/// The StatefulSet of a slot, which `build` makes for some resources; none while a call for it is open.
pub(super) fn set(
    plan: &mut Plan<'_>,
    common: &Common<'_>,
    (slot, now, need): (&Slot, Option<&Set>, Need),
    build: impl Fn(Resources) -> StatefulSet,
) -> Option<StatefulSet> {
    let Inputs { federation, requested, cluster, .. } = plan.inputs;
    let (name, subject, checks) =
        (slot.name(&federation.name), Subject::Member(slot.clone()), requested.renewals);
    let (mut wanted, mut history) = match now {
        Some(now) => resources(plan, common, slot, now),
        None => (cluster.sizing.resources(&common.section.resources, None), History::default()),
    };
    if let Some(now) = now.filter(|_| common.manifest.is_some() && cluster.pod(&name).is_some())
        && differs(&now.resources, &wanted)
    {
        let resize = Call::Resize { set: Box::new(build(wanted.clone())), need, checks };
        if matches!(plan.call(&subject, resize)?, Reply::Whether(false)) {
            (wanted, history) = (now.resources.clone(), now.history.clone());
        }
    }
    let mut set = build(wanted);
    if history != History::default() {
        set.annotations_mut().insert(names::RESOURCES.to_owned(), serde_json::to_string(&history).ok()?);
    }
    // A pod reserves the larger amount of its two containers, and only etcd can be resized. Beside a LimitRange the init
    // container keeps the amounts of etcd, which the operator has chosen to fit.
    let pod = set.spec.as_mut().and_then(|spec| spec.template.spec.as_mut());
    if let Some(init) = pod.and_then(|pod| pod.init_containers.as_mut()?.first_mut()?.resources.as_mut()) {
        let small = for_init(init.clone());
        let find = Call::FindLimitRange { refusal: cluster.refusal(&name).map(str::to_owned), checks };
        if small != *init && !matches!(plan.call(&subject, find)?, Reply::Whether(true)) {
            *init = small;
        }
    }
    Some(set)
}

/// A recommendation beyond every node or a quota would keep the member down, so it goes back to what it had.
fn resources(plan: &mut Plan<'_>, common: &Common<'_>, slot: &Slot, now: &Set) -> (Resources, History) {
    let Inputs { federation, cluster, .. } = plan.inputs;
    let (configured, mut history) = (&common.section.resources, now.history.clone());
    let wanted = cluster.sizing.resources(configured, Some(&now.resources));
    match cluster.sizing {
        Sizing::Configured => return (wanted, History::default()),
        Sizing::Unknown => return (wanted, history),
        Sizing::Recommended(_) => {}
    }
    let name = slot.name(&federation.name);
    let is_down = cluster
        .pod(&name)
        .map_or_else(|| cluster.refusal(&name).is_some(), |pod| pod_problems::unscheduled(pod).is_some());
    let generation = cluster.objects.declared.as_ref().and_then(|declared| declared.generation).unwrap_or(0);
    let previous =
        history.previous.as_ref().filter(|previous| exceeds(&now.resources, previous)).unwrap_or(configured);
    if is_down
        && exceeds(&now.resources, previous)
        && plan.has_lasted(Timer::NoRoom(slot.clone()), NO_ROOM_MS)
    {
        return (
            previous.clone(),
            History { previous: None, refused: Some((now.resources.clone(), generation)) },
        );
    }
    history.refused.take_if(|(_, refused_at)| *refused_at != generation);
    let is_refused = history.refused.as_ref().is_some_and(|(refused, _)| !exceeds(refused, &wanted));
    if is_refused || (is_down && exceeds(&wanted, &now.resources)) {
        return (now.resources.clone(), history);
    }
    if differs(&now.resources, &wanted) && !is_down {
        history.previous = Some(now.resources.clone());
    }
    (wanted, history)
}

/// The nearest amounts within [`INIT_RANGE`].
fn for_init(mut all: ResourceRequirements) -> ResourceRequirements {
    for (name, Quantity(text)) in all.requests.iter_mut().chain(&mut all.limits).flatten() {
        let Some((_, least, most)) = INIT_RANGE.into_iter().find(|(of, ..)| of == name) else { continue };
        if amount(text) > amount(most) {
            most.clone_into(text);
        } else if amount(text) < amount(least) {
            least.clone_into(text);
        }
    }
    all
}

fn has(all: &BTreeMap<String, String>, name: &str) -> Option<f64> {
    amount(all.get(name)?)
}

/// Whether any request is higher than the other one.
fn exceeds(one: &Resources, other: &Resources) -> bool {
    one.requests
        .iter()
        .any(|(name, text)| amount(text).map(|own| own * (1.0 - 1e-9)) > has(&other.requests, name))
}

/// Whether a desired amount is another one. The API server rewrites quantities; one that is no longer desired stays.
pub(crate) fn differs(now: &Resources, wanted: &Resources) -> bool {
    let other = |now: &BTreeMap<String, String>, wanted: &BTreeMap<String, String>| {
        wanted.iter().any(|(name, text)| {
            has(now, name).zip(amount(text)).is_none_or(|(a, b)| (a - b).abs() > b * 1e-9)
        })
    };
    other(&now.requests, &wanted.requests) || other(&now.limits, &wanted.limits)
}

/// Whether the memory limit falls: the running etcd may use more, and would be killed at a time that is not planned.
pub(crate) fn shrinks(now: &Resources, wanted: &Resources) -> bool {
    has(&wanted.limits, "memory")
        .is_some_and(|wanted| has(&now.limits, "memory").is_none_or(|now| wanted < now))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_init_container_gets_neither_large_nor_tiny_amounts() {
        let of = |resources| serde_json::from_value(resources).unwrap();
        assert_eq!(
            for_init(of(json!({"requests": {"cpu": "1m", "memory": "64Mi"}, "limits": {"memory": "2G"}}))),
            of(json!({"requests": {"cpu": "10m", "memory": "64Mi"}, "limits": {"memory": "256Mi"}}))
        );
    }

    #[test]
    fn only_another_amount_is_a_change_and_only_a_lower_memory_limit_a_restart() {
        let now = json!({"requests": {"cpu": "1", "memory": "512Mi"}, "limits": {"memory": "1Gi"}});
        let now: Resources = serde_json::from_value(now).unwrap();
        for (wanted, expected) in [
            (json!({"requests": {"cpu": "1000m", "memory": "0.5Gi"}}), (false, false)),
            (json!({"requests": {"cpu": "500m"}, "limits": {"memory": "1024Mi"}}), (true, false)),
            (json!({"limits": {"cpu": "2", "memory": "2Gi"}}), (true, false)),
            (json!({"limits": {"memory": "900Mi"}}), (true, true)),
        ] {
            let resources: Resources = serde_json::from_value(wanted.clone()).unwrap();
            assert_eq!((differs(&now, &resources), shrinks(&now, &resources)), expected, "{wanted}");
        }
        let first = serde_json::from_value(json!({"limits": {"memory": "8Gi"}})).unwrap();
        assert!(shrinks(&Resources::default(), &first));
    }
}
