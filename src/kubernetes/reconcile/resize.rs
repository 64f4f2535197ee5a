//! Other resources for a running member. A StatefulSet would only give them to the next pod.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams};
use quorate_agent::fault::Fault;
use quorate_core::id::FederationKey;
use serde_json::json;

use super::Context;
use super::act::unless_missing;
use super::desired::sizing::{differs, shrinks};
use crate::client::refusal;
use crate::names;
use crate::objects::{self, set::resources_of};

/// Whether the API server has refused a resize because the node of the pod is too small.
fn exceeds_node(status: &kube::core::Status) -> bool {
    status.details.iter().flat_map(|details| &details.causes).any(|cause| cause.reason == "NodeCapacity")
}

impl Context {
    /// Resizes the pod of a slot in place, or marks it for a planned restart. To be called before its StatefulSet
    /// becomes `next`: the template tells what was asked for, whatever an autoscaler has made of the pod. Returns
    /// whether the template may have the resources of `next`.
    pub(super) async fn resize(&self, of: &FederationKey, next: &StatefulSet) -> Result<bool, Fault> {
        let Some(pod) = self.api.pod(of, &next.name_any()).await? else { return Ok(true) };
        // No pod is given up for one that cannot be created.
        let (sets, trial) =
            (self.api.api::<StatefulSet>(of), PatchParams::apply(names::MANAGER).force().dry_run());
        let admitted = sets
            .patch(&next.name_any(), &trial, &Patch::Apply(next))
            .await
            .map_err(|error| refusal(&error))?;
        // Admission may change the amounts, as that of GKE Autopilot does. The pod is to be like the next one.
        let wanted = &resources_of(admitted.spec.as_ref().and_then(|spec| spec.template.spec.as_ref()));
        let differs = differs(&resources_of(pod.spec.as_ref()), wanted);
        let (pods, name) = (self.api.api::<Pod>(of), pod.name_any());
        let patch =
            Patch::Strategic(json!({"spec": {"containers": [{"name": objects::ETCD, "resources": wanted}]}}));
        // A pod that fits no node runs nothing, and only lower amounts let it start.
        let scheduled = pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some());
        let shrinks = scheduled && shrinks(&resources_of(pod.spec.as_ref()), wanted);
        let parameters = PatchParams { dry_run: shrinks, ..PatchParams::default() };
        let resized = if differs {
            pods.patch_subresource("resize", &name, &parameters, &patch).await.map(drop)
        } else {
            Ok(())
        };
        let restart = match resized {
            Ok(()) => shrinks.then(|| "its memory limit falls".to_owned()),
            // A Kubernetes without this subresource, another QoS class, or a resource that cannot be resized.
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 422) || exceeds_node(&status) => {
                Some(status.message.clone())
            }
            // Outside a quota or a limit range: the next pod would be refused too.
            Err(kube::Error::Api(status)) if status.code == 403 => {
                tracing::warn!(federation = %of, pod = name, error = status.message, "the pod keeps its resources");
                return Ok(false);
            }
            Err(error) => return Err(refusal(&error)),
        };
        tracing::info!(federation = %of, pod = name, restart, "other resources for a member");
        let mark = json!({"metadata": {"annotations": {names::OUTDATED: restart.map(|_| "true")}}});
        unless_missing(pods.patch_metadata(&name, &PatchParams::default(), &Patch::Merge(mark)).await)
            .map(|_| true)
    }
}
