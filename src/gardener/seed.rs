//! The context of all reconciles: the Gardener seed, and the requests that its controllers send to it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Namespace, Secret};
use kube::api::{Api, ApiResource, DynamicObject, Patch, PatchParams};
use kube::{Client, ResourceExt as _};
use quorate_core::id::SiteName;
use serde_json::{Value, json};

use crate::api::{MANAGER, OPERATION, is_up};
use crate::applied::Applied;
use crate::bucket::Bucket;
use crate::refusal::{Refusal, Stop};

/// Interval of passes without an event: Secrets are not watched, and namespaces only with the scope of a cluster.
pub(crate) const RESYNC: Duration = Duration::from_mins(5);
/// Delay after a failed request or a refusal.
pub(crate) const RECONCILE_RETRY: Duration = Duration::from_secs(10);
/// The Kubernetes cluster.
pub(crate) struct Seed {
    pub(crate) client: Client,
    pub(crate) site: SiteName,
    /// The label of the namespaces that have opted in; empty = all.
    pub(crate) label: String,
    /// The version of etcd for a new `Etcd`.
    pub(crate) etcd_version: Option<String>,
    /// The namespace of the agent.
    pub(crate) namespace: String,
    /// A folder in memory.
    pub(crate) scratch: PathBuf,
    pub(crate) applied: Applied,
}

impl Seed {
    pub(crate) fn api(&self, namespace: Option<&str>, resource: &ApiResource) -> Api<DynamicObject> {
        match namespace {
            Some(namespace) => Api::namespaced_with(self.client.clone(), namespace, resource),
            None => Api::all_with(self.client.clone(), resource),
        }
    }

    /// The namespace of an object, unless that object must not be touched. A fenced one has no other controller.
    pub(crate) async fn opted_in(&self, object: &DynamicObject) -> kube::Result<Option<Namespace>> {
        if object.metadata.deletion_timestamp.is_some() {
            return Ok(None);
        }
        let namespaces: Api<Namespace> = Api::all(self.client.clone());
        let found = namespaces.get_opt(&object.namespace().unwrap_or_default()).await?;
        let labelled =
            |found: &Namespace| found.labels().get(&self.label).is_some_and(|value| value == "true");
        Ok(found.filter(|found| self.label.is_empty() || labelled(found) || is_up(object)))
    }

    /// The credentials of a bucket.
    pub(crate) async fn variables(
        &self,
        namespace: &str,
        bucket: &Bucket,
    ) -> Result<BTreeMap<String, String>, Stop> {
        let missing = || Refusal::new("ERR_STORE", format!("there is no Secret {}", bucket.secret));
        let secrets: Api<Secret> = Api::namespaced(self.client.clone(), namespace);
        Ok(bucket.variables(&secrets.get_opt(&bucket.secret).await?.ok_or_else(missing)?)?)
    }

    /// Replaces the status of an object of gardenlet.
    pub(crate) async fn report(
        &self,
        resource: &ApiResource,
        object: &DynamicObject,
        status: Value,
    ) -> kube::Result<DynamicObject> {
        // If the object is outdated, the newer one starts another pass.
        if object.data.get("status") == Some(&status) {
            return Ok(object.clone());
        }
        let patch = json!({
            "apiVersion": resource.api_version, "kind": resource.kind,
            "metadata": {"name": object.name_any(), "uid": object.uid()}, "status": status,
        });
        let api = self.api(object.namespace().as_deref(), resource);
        api.patch_status(&object.name_any(), &PatchParams::apply(MANAGER).force(), &Patch::Apply(patch)).await
    }
}

/// Removes the request of gardenlet once the status is `written`, unless the object has changed since it was `read`.
pub(crate) async fn acknowledge(
    api: &Api<DynamicObject>,
    read: &DynamicObject,
    written: &DynamicObject,
) -> kube::Result<()> {
    let same = written.metadata.generation == read.metadata.generation
        && written.annotations() == read.annotations();
    if !same || !written.annotations().contains_key(OPERATION) {
        return Ok(());
    }
    let metadata = json!({"resourceVersion": written.resource_version(), "annotations": {OPERATION: null}});
    match api
        .patch(&read.name_any(), &PatchParams::default(), &Patch::Merge(json!({"metadata": metadata})))
        .await
    {
        // The change causes another pass.
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        patched => patched.map(drop),
    }
}
