//! The volume of a member. The claim template of a StatefulSet is immutable; the claim itself can still grow.

use k8s_openapi::api::core::v1::{
    Node, NodeSelectorRequirement, PersistentVolume, PersistentVolumeClaim, Pod,
};
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use quorate_agent::fault::Fault;
use quorate_core::federation::quantity::amount;
use quorate_core::id::FederationKey;
use quorate_link::causes::chain;
use serde_json::json;

use super::Context;
use super::calls::BoundNode;
use crate::client::refusal;
use crate::names;
use crate::objects::set::{STORAGE, requested};
use crate::watch::pod_problems;

const HOSTNAME: &str = "kubernetes.io/hostname";
/// On a claim, the node for which its volume was provisioned.
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// Whether a claim has to grow. One with an unreadable size stays unchanged, and none ever shrinks.
fn grows(now: &str, wanted: &str) -> bool {
    amount(now).zip(amount(wanted)).is_some_and(|(now, wanted)| wanted > now)
}

/// None if several nodes can use the volume, such as those of a zone: another one may come at any time.
fn bound_node(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Option<BoundNode> {
    let required = volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()?;
    let [term] = required.node_selector_terms.as_slice() else { return None };
    let only = |one: &NodeSelectorRequirement| match one.values.as_deref() {
        Some([value]) if one.operator == "In" => Some(value.clone()),
        _ => None,
    };
    // Drivers of local volumes have labels of their own, with the name of the node.
    let by_label = term.match_expressions.iter().flatten().find_map(|one| {
        let value = only(one)?;
        let is_node = one.key == HOSTNAME || claim.annotations().get(SELECTED_NODE) == Some(&value);
        is_node.then(|| (Some(one.key.clone()), value))
    });
    let (label, value) =
        by_label.or_else(|| Some((None, term.match_fields.iter().flatten().find_map(only)?)))?;
    Some(BoundNode { claim_uid: claim.uid()?, label, value })
}

impl Context {
    async fn claim(&self, of: &FederationKey, slot: &str) -> Result<Option<PersistentVolumeClaim>, Fault> {
        self.api.api(of).get_opt(&names::claim(slot)).await.map_err(|error| refusal(&error))
    }

    /// Expands the volume of a slot to the configured size; false if that is refused. Its member needs no restart for
    /// that, and keeps running if the storage class does not permit it.
    pub(super) async fn grow(&self, of: &FederationKey, slot: &str, size: &str) -> Result<bool, Fault> {
        let found = self.claim(of, slot).await?;
        let now = found.as_ref().and_then(|claim| requested(claim.spec.as_ref()));
        if !now.is_some_and(|now| grows(now, size)) {
            return Ok(true);
        }
        let patch = Patch::Merge(json!({"spec": {"resources": {"requests": {STORAGE: size}}}}));
        match self
            .api
            .api::<PersistentVolumeClaim>(of)
            .patch(&names::claim(slot), &PatchParams::default(), &patch)
            .await
        {
            Ok(_) => {
                tracing::info!(federation = %of, slot, from = now, to = size, "volume expansion requested");
            }
            Err(kube::Error::Api(status)) if matches!(status.code, 400 | 403 | 422) => {
                tracing::warn!(federation = %of, slot, from = now, to = size, error = chain(&status), "cannot expand the volume");
                return Ok(false);
            }
            Err(error) => return Err(refusal(&error)),
        }
        Ok(true)
    }

    /// The one node that can use the volume of a slot.
    pub(super) async fn bound_node(
        &self,
        of: &FederationKey,
        slot: &str,
    ) -> Result<Option<BoundNode>, Fault> {
        let Some(claim) = self.claim(of, slot).await? else { return Ok(None) };
        let Some(name) = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_ref()) else {
            return Ok(None);
        };
        let volume = Api::<PersistentVolume>::all(self.api.client.clone()).get_opt(name).await;
        Ok(volume.map_err(|error| refusal(&error))?.and_then(|volume| bound_node(&claim, &volume)))
    }

    async fn pending_pod(&self, of: &FederationKey, slot: &str) -> Result<Option<Pod>, Fault> {
        Ok(self.api.pod(of, slot).await?.filter(|pod| pod_problems::unscheduled(pod).is_some()))
    }

    async fn is_node_gone(&self, of: &FederationKey, slot: &str) -> Result<bool, Fault> {
        let named = match self.bound_node(of, slot).await? {
            Some(BoundNode { label: Some(label), value, .. }) => {
                ListParams::default().labels(&format!("{label}={value}"))
            }
            Some(BoundNode { value, .. }) => ListParams::default().fields(&format!("metadata.name={value}")),
            None => return Ok(false),
        };
        let nodes = Api::<Node>::all(self.api.client.clone()).list_metadata(&named).await;
        Ok(nodes.map_err(|error| refusal(&error))?.items.is_empty())
    }

    /// Deletes the claim with this uid, and the pod that waits for it.
    pub(super) async fn abandon(&self, of: &FederationKey, slot: &str, uid: &str) -> Result<(), Fault> {
        // Read again, because the cache may be behind.
        if self.pending_pod(of, slot).await?.is_none() || !self.is_node_gone(of, slot).await? {
            return Ok(());
        }
        let this = Preconditions { uid: Some(uid.to_owned()), resource_version: None };
        let parameters = DeleteParams { preconditions: Some(this), ..DeleteParams::default() };
        match self.api.api::<PersistentVolumeClaim>(of).delete(&names::claim(slot), &parameters).await {
            Ok(_) => {
                tracing::warn!(federation = %of, slot, "deleted the claim of a volume whose node does not exist");
            }
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {}
            Err(error) => return Err(refusal(&error)),
        }
        // Its StatefulSet may have given it a new claim meanwhile, and does so after any change of a pending pod.
        let Some(pod) = self.pending_pod(of, slot).await? else { return Ok(()) };
        let unchanged = Preconditions { uid: pod.uid(), resource_version: pod.resource_version() };
        let parameters = DeleteParams { preconditions: Some(unchanged), ..DeleteParams::default() };
        match self.api.api::<Pod>(of).delete(&pod.name_any(), &parameters).await {
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
            deleted => deleted.map(drop).map_err(|error| refusal(&error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_grows_and_never_shrinks() {
        for (now, wanted, expected) in [
            ("1Gi", "2Gi", true),
            ("1Gi", "1Gi", false),
            ("2Gi", "1Gi", false),
            ("1024Mi", "1Gi", false),
            ("1G", "1Gi", true),
            ("900M", "0.5Gi", false),
            ("1000000000", "1e9", false),
            ("1e9", "1E10", true),
            ("8Gi", "a lot", false),
            ("1P", "1E", true),
        ] {
            assert_eq!(grows(now, wanted), expected, "{now} {wanted}");
        }
    }

    #[test]
    fn only_a_volume_of_one_node_can_be_stranded() {
        let claim = json!({"metadata": {"uid": "1", "annotations": {SELECTED_NODE: "node-a"}}});
        let term = |kind: &str, key: &str, values: serde_json::Value| json!({kind: [{"key": key, "operator": "In", "values": values}]});
        let label = |key, values| term("matchExpressions", key, values);
        for (terms, expected) in [
            (json!([label(HOSTNAME, json!(["host-a"]))]), Some("host-a")),
            (json!([label("topology.topolvm.io/node", json!(["node-a"]))]), Some("node-a")),
            (json!([term("matchFields", "metadata.name", json!(["node-b"]))]), Some("node-b")),
            (json!([label(names::NODE_ZONE, json!(["zone-a"]))]), None),
            (json!([label(HOSTNAME, json!(["node-a", "node-b"]))]), None),
            (json!([label(HOSTNAME, json!(["node-a"])), label(HOSTNAME, json!(["node-b"]))]), None),
        ] {
            let volume = json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": terms}}}});
            let (claim, volume) =
                (serde_json::from_value(claim.clone()).unwrap(), serde_json::from_value(volume).unwrap());
            assert_eq!(bound_node(&claim, &volume).map(|node| node.value).as_deref(), expected, "{terms}");
        }
    }
}
