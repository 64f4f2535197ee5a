//! Single requests for the objects of a federation, beside those of its reconcile.

pub(crate) mod version_check;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use kube::core::Resource;
use kube::{Client, ResourceExt as _};
use quorate_agent::fault::Fault;
use quorate_core::id::FederationKey;
use serde_json::json;

use crate::client::refusal;
use crate::names;

/// The client for the pods and Secrets of federations; cheap to clone.
#[derive(Clone)]
pub struct MemberObjects {
    pub(crate) client: Client,
}

impl MemberObjects {
    pub(crate) fn api<K>(&self, federation: &FederationKey) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.client.clone(), federation.namespace.as_str())
    }

    pub(crate) async fn apply_secret(
        &self,
        federation: &FederationKey,
        secret: &Secret,
    ) -> Result<(), Fault> {
        let (name, parameters) = (secret.name_any(), PatchParams::apply(names::MANAGER).force());
        let applied = self.api::<Secret>(federation).patch(&name, &parameters, &Patch::Apply(secret)).await;
        // Changes to an object that is being deleted are lost with it.
        match applied.map_err(|error| refusal(&error))?.metadata.deletion_timestamp {
            Some(_) => Err(Fault::new(format!("Secret {name} is still being deleted"))),
            None => Ok(()),
        }
    }

    pub(crate) async fn delete_secret(&self, federation: &FederationKey, name: &str) -> Result<(), Fault> {
        match self.api::<Secret>(federation).delete(name, &DeleteParams::background()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            deleted => deleted.map(drop).map_err(|error| refusal(&error)),
        }
    }

    /// The client Service, also if it is not quorate's.
    pub async fn client_service(api: &Api<Service>, federation: &str) -> kube::Result<Option<Service>> {
        let named = ListParams::default().fields(&format!("metadata.name={federation}-client"));
        Ok(api.list(&named).await?.items.pop())
    }

    /// The Secrets of all members of a federation.
    pub(crate) async fn members(&self, federation: &FederationKey) -> kube::Result<Vec<Secret>> {
        let ours = ListParams::default().labels(&names::of_kind(&federation.name, "member"));
        Ok(self.api::<Secret>(federation).list(&ours).await?.items)
    }

    /// One Secret.
    pub(crate) async fn secret(
        &self,
        federation: &FederationKey,
        name: &str,
    ) -> Result<Option<Secret>, Fault> {
        self.api::<Secret>(federation).get_opt(name).await.map_err(|error| refusal(&error))
    }

    /// The pod of a slot, if there is one.
    pub(crate) async fn pod(&self, federation: &FederationKey, slot: &str) -> Result<Option<Pod>, Fault> {
        let ours = ListParams::default().labels(&format!("{}={slot}", names::MEMBER));
        let pods = self.api::<Pod>(federation).list(&ours).await.map_err(|error| refusal(&error))?;
        Ok(pods.items.into_iter().find(|pod| pod.name_any() == names::pod(slot)))
    }

    /// Deletes a pod; its StatefulSet creates the next one.
    pub(crate) async fn replace(&self, federation: &FederationKey, pod: &Pod) -> Result<(), Fault> {
        let name = pod.name_any();
        if pod.metadata.deletion_timestamp.is_none() {
            // Delete exactly this pod: the next one has the same name.
            let this = Preconditions { uid: pod.uid(), resource_version: None };
            let parameters = DeleteParams { preconditions: Some(this), ..DeleteParams::default() };
            self.api::<Pod>(federation).delete(&name, &parameters).await.map_err(|error| refusal(&error))?;
        }
        Ok(())
    }

    /// Makes kubelet refresh a changed Secret in the pod immediately. Best effort: it takes at most two minutes anyway.
    pub(crate) async fn refresh_secrets(&self, federation: &FederationKey, slot: &str, secret: &Secret) {
        let digest = quorate_core::id::Digest::of(&serde_json::to_vec(&secret.data).unwrap_or_default());
        let patch = json!({"metadata": {"annotations": {names::REFRESH: digest.short()}}});
        let pods = self.api::<Pod>(federation);
        if let Err(error) = pods.patch(&names::pod(slot), &PatchParams::default(), &Patch::Merge(patch)).await
        {
            tracing::debug!(slot, %error, "cannot make kubelet refresh the Secret of the pod");
        }
    }
}
