//! Other resources for a running member. A StatefulSet would only give them to the next pod.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams};
use quorate_agent::fault::Fault;
use quorate_api::workload::Resources;
use quorate_core::federation::quantity::amount;
use quorate_core::id::FederationKey;
use serde_json::json;

use super::MemberObjects;
use crate::client::refusal;
use crate::{names, objects};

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
