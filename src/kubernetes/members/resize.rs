//! Other resources for a running member. A StatefulSet would only give them to the next pod.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{LimitRange, Pod, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;
use kube::api::{ListParams, Patch, PatchParams};
use quorate_agent::fault::Fault;
use quorate_api::workload::Resources;
use quorate_core::federation::quantity::amount;
use quorate_core::id::FederationKey;
use serde_json::json;

use super::MemberObjects;
use crate::client::refusal;
use crate::{names, objects};

/// From what the init container needs to the default requests of a member.
const INIT_RANGE: [(&str, &str, &str); 2] = [("cpu", "10m", "100m"), ("memory", "32Mi", "256Mi")];

/// The set with the amounts of its init container within [`INIT_RANGE`].
fn with_small_init(mut set: StatefulSet) -> StatefulSet {
    let pod = set.spec.as_mut().and_then(|spec| spec.template.spec.as_mut());
    let init = pod.and_then(|pod| pod.init_containers.as_mut()?.first_mut()?.resources.as_mut());
    let Some(all) = init else { return set };
    for (name, Quantity(text)) in all.requests.iter_mut().chain(&mut all.limits).flatten() {
        let Some((_, least, most)) = INIT_RANGE.into_iter().find(|(of, ..)| of == name) else { continue };
        if amount(text) > amount(most) {
            most.clone_into(text);
        } else if amount(text) < amount(least) {
            least.clone_into(text);
        }
    }
    set
}

fn of_etcd(pod: Option<&PodSpec>) -> ResourceRequirements {
    let etcd =
        pod.into_iter().flat_map(|pod| &pod.containers).find(|container| container.name == objects::ETCD);
    etcd.and_then(|etcd| etcd.resources.clone()).unwrap_or_default()
}

/// The resources that a member was given last.
pub(super) fn of_template(set: &StatefulSet) -> Resources {
    let found = of_etcd(set.spec.as_ref().and_then(|spec| spec.template.spec.as_ref()));
    let texts = |all: Option<BTreeMap<String, Quantity>>| {
        all.into_iter().flatten().map(|(name, Quantity(text))| (name, text)).collect()
    };
    Resources { requests: texts(found.requests), limits: texts(found.limits) }
}

/// Whether the API server has refused a resize because the node of the pod is too small.
fn exceeds_node(status: &kube::core::Status) -> bool {
    status.details.iter().flat_map(|details| &details.causes).any(|cause| cause.reason == "NodeCapacity")
}

fn has(all: Option<&BTreeMap<String, Quantity>>, name: &str) -> Option<f64> {
    amount(&all?.get(name)?.0)
}

/// Whether a desired amount is another one. The API server rewrites quantities; one that is no longer desired stays.
fn differs(now: &ResourceRequirements, wanted: &Resources) -> bool {
    let other = |now: Option<&BTreeMap<String, Quantity>>, wanted: &BTreeMap<String, String>| {
        wanted.iter().any(|(name, text)| {
            has(now, name).zip(amount(text)).is_none_or(|(a, b)| (a - b).abs() > b * 1e-9)
        })
    };
    other(now.requests.as_ref(), &wanted.requests) || other(now.limits.as_ref(), &wanted.limits)
}

/// Whether the memory limit falls: the running etcd may use more, and would be killed at a time that is not planned.
fn shrinks(now: &ResourceRequirements, wanted: &Resources) -> bool {
    let wanted = wanted.limits.get("memory").and_then(|text| amount(text));
    wanted.is_some_and(|wanted| has(now.limits.as_ref(), "memory").is_none_or(|now| wanted < now))
}

impl MemberObjects {
    /// Applies a set with a small init container: a pod reserves the larger amount of its two containers, and only etcd
    /// can be resized. Beside a LimitRange it keeps the amounts of etcd, which the operator has chosen to fit.
    pub(super) async fn apply_set(&self, federation: &FederationKey, set: StatefulSet) -> Result<(), Fault> {
        let small = with_small_init(set.clone());
        let admitted = small == set || {
            let ranges = self.api::<LimitRange>(federation).list(&ListParams::default().limit(1)).await;
            ranges.is_ok_and(|ranges| ranges.items.is_empty())
        };
        self.apply(federation, if admitted { &small } else { &set }).await.map(drop)
    }

    /// Resizes the pod of a slot in place, or marks it for a planned restart. To be called before its StatefulSet
    /// becomes `next`: the template tells what was asked for, whatever an autoscaler has made of the pod. Returns the
    /// resources for the template.
    pub(crate) async fn resize(
        &self,
        federation: &FederationKey,
        set: &StatefulSet,
        next: impl FnOnce() -> StatefulSet,
        wanted: &Resources,
    ) -> Result<Resources, Fault> {
        let before = of_etcd(set.spec.as_ref().and_then(|spec| spec.template.spec.as_ref()));
        if !differs(&before, wanted) {
            return Ok(wanted.clone());
        }
        let Some(pod) = self.pod(federation, &set.name_any()).await? else { return Ok(wanted.clone()) };
        let trial = PatchParams::apply(names::MANAGER).force().dry_run();
        match self.api::<StatefulSet>(federation).patch(&set.name_any(), &trial, &Patch::Apply(next())).await
        {
            Ok(_) => {}
            // No pod is given up for one that cannot be created. The caller gets the same refusal, and reports it.
            Err(kube::Error::Api(status)) if matches!(status.code, 400 | 403 | 422) => {
                return Ok(wanted.clone());
            }
            Err(error) => return Err(refusal(&error)),
        }
        let (pods, name) = (self.api::<Pod>(federation), pod.name_any());
        let patch =
            Patch::Strategic(json!({"spec": {"containers": [{"name": objects::ETCD, "resources": wanted}]}}));
        // A pod that fits no node runs nothing, and only lower amounts let it start.
        let scheduled = pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some());
        let shrinks = scheduled && shrinks(&of_etcd(pod.spec.as_ref()), wanted);
        let parameters = PatchParams { dry_run: shrinks, ..PatchParams::default() };
        let restart = match pods.patch_subresource("resize", &name, &parameters, &patch).await {
            Ok(_) => shrinks.then(|| "its memory limit falls".to_owned()),
            // A Kubernetes without this subresource, another QoS class, or a resource that cannot be resized.
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 422) || exceeds_node(&status) => {
                Some(status.message.clone())
            }
            // Outside a quota or a limit range: the next pod would be refused too.
            Err(kube::Error::Api(status)) if status.code == 403 => {
                tracing::warn!(%federation, pod = name, error = status.message, "the pod keeps its resources");
                return Ok(of_template(set));
            }
            Err(error) => return Err(refusal(&error)),
        };
        tracing::info!(%federation, pod = name, restart, "other resources for a member");
        let mark = json!({"metadata": {"annotations": {names::OUTDATED: restart.map(|_| "true")}}});
        let marked = pods.patch_metadata(&name, &PatchParams::default(), &Patch::Merge(mark)).await;
        marked.map(|_| wanted.clone()).map_err(|error| refusal(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_init_container_gets_neither_large_nor_tiny_amounts() {
        let set = |resources| {
            let pod =
                json!({"containers": [], "initContainers": [{"name": "quorate", "resources": resources}]});
            serde_json::from_value(json!({"spec": {"template": {"spec": pod}}})).unwrap()
        };
        assert_eq!(
            with_small_init(set(
                json!({"requests": {"cpu": "1m", "memory": "64Mi"}, "limits": {"memory": "2G"}})
            )),
            set(json!({"requests": {"cpu": "10m", "memory": "64Mi"}, "limits": {"memory": "256Mi"}}))
        );
    }

    #[test]
    fn only_another_amount_is_a_change_and_only_a_lower_memory_limit_a_restart() {
        let now = json!({"requests": {"cpu": "1", "memory": "512Mi"}, "limits": {"memory": "1Gi"}});
        let now: ResourceRequirements = serde_json::from_value(now).unwrap();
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
        assert!(shrinks(&ResourceRequirements::default(), &first));
    }
}
