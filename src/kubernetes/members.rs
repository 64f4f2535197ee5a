//! Reads, applies and deletes the Kubernetes objects of a federation's members.

pub(crate) mod image;
mod resize;
pub(crate) mod version_check;
mod volume;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use k8s_openapi::{ByteString, NamespaceResourceScope};
use kube::api::{
    Api, DeleteParams, DynamicObject, ListParams, ObjectMeta, Patch, PatchParams, PostParams, Preconditions,
};
use kube::core::Resource;
use kube::{Client, ResourceExt as _};
use quorate_agent::fault::Fault;
use quorate_api::config::{Cidr, Kubernetes};
use quorate_api::crd::{self, ClientTlsStatus};
use quorate_api::workload::Workloads;
use quorate_core::federation::observed::MemberEndpoint;
use quorate_core::federation::spec;
use quorate_core::id::{FederationKey, SiteName, Slot, ZoneName};
use quorate_link::repeats::Repeats;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::client::{refusal, resource};
use crate::names;
use crate::objects::{self, Owner};
use crate::watch::autoscaling::Sizing;
use crate::watch::healing::Healing;

/// The client for the StatefulSets, Services, Secrets and budgets of members; cheap to clone.
#[derive(Clone)]
pub struct MemberObjects {
    pub(crate) client: Client,
    healing: Healing,
    /// Suppresses repeated log messages about objects that cannot be updated.
    pub(crate) repeats: Arc<Repeats>,
}

/// One member whose objects are applied.
pub(crate) struct Workload<'a> {
    pub(crate) federation: &'a FederationKey,
    pub(crate) slot: &'a Slot,
    pub(crate) described: &'a Described,
    /// The result of [`Described::section`] for it.
    pub(crate) section: &'a Kubernetes,
    pub(crate) sizing: Sizing,
}

/// The parts of a `FederatedEtcd` that the objects of its members depend on.
#[derive(Default)]
pub(crate) struct Described {
    pub(crate) owner: Option<OwnerReference>,
    pub(crate) version: Option<String>,
    /// None if the object is missing or invalid: then existing workloads stay unchanged.
    workloads: Option<Workloads>,
    pub(crate) backup: Option<Box<spec::BackupSpec>>,
    pub(crate) client_tls: Option<Box<ClientTlsStatus>>,
    /// See [`names::INITIAL`]; none if `spec.restore` decides instead.
    pub(crate) initial: Option<String>,
    /// The roots of the peers of an external etcd, if one is adopted.
    pub(crate) peer_ca: Option<String>,
    /// The spec asks for one member.
    pub(crate) single: bool,
}

/// Whether the operator wants to delete a `FederatedEtcd` without its members.
pub(crate) fn orphans(object: &DynamicObject) -> bool {
    object.annotations().get(names::ORPHAN).is_some_and(|value| value == "true")
}

impl Described {
    fn of(object: &DynamicObject) -> Self {
        let metadata = &object.metadata;
        // With an owner reference, members that are to keep running would be deleted together with the object.
        let leaves = metadata.deletion_timestamp.is_some() && orphans(object);
        let named = metadata.uid.clone().zip(metadata.name.clone()).filter(|_| !leaves);
        let owner = named.map(|(uid, name)| OwnerReference {
            api_version: crd::API_VERSION.to_owned(),
            kind: crd::KIND.to_owned(),
            name,
            uid,
            controller: Some(true),
            block_owner_deletion: Some(true),
        });
        let version = object.data.pointer("/spec/version").and_then(|version| version.as_str());
        let spec = object.data.get("spec").cloned().unwrap_or_default();
        let workloads = serde_json::from_value(spec).ok().map(|spec| crd::workloads(&spec));
        let at = |path| object.data.pointer(path).cloned().unwrap_or_default();
        let backup = serde_json::from_value(at("/spec/backup")).ok();
        let client_tls = serde_json::from_value(at("/status/clientTls")).ok();
        let initial =
            object.annotations().get(names::INITIAL).filter(|_| at("/spec/restore").is_null()).cloned();
        let peer_ca = at("/spec/adopt/peerCA").as_str().map(str::to_owned);
        Self {
            owner,
            version: version.map(crd::plain_version),
            workloads,
            backup,
            client_tls,
            initial,
            peer_ca,
            single: at("/spec/members") == 1,
        }
    }

    /// Whether the object exists and can be read.
    pub(crate) fn valid(&self) -> bool {
        self.workloads.is_some()
    }

    /// The configuration for its members at a site: that of the site, overridden by the spec.
    pub(crate) fn section(&self, site: &SiteName, section: &Kubernetes) -> Kubernetes {
        self.workloads.as_ref().map_or_else(|| section.clone(), |workloads| workloads.at(site, section))
    }
}

/// The etcd image that was requested, from the annotation; pods of earlier versions have none.
fn asked(metadata: &ObjectMeta) -> Option<String> {
    metadata.annotations.as_ref()?.get(names::IMAGE).cloned()
}

/// The etcd image that was requested in the template of a StatefulSet.
fn image(set: &StatefulSet) -> Option<String> {
    let template = &set.spec.as_ref()?.template;
    let containers = &template.spec.as_ref()?.containers;
    let etcd = containers.iter().find(|container| container.name == objects::ETCD);
    template.metadata.as_ref().and_then(asked).or_else(|| etcd?.image.clone())
}

impl MemberObjects {
    pub(crate) fn new(client: Client, healing: Healing) -> Self {
        Self { client, healing, repeats: Arc::default() }
    }

    pub(crate) fn api<K>(&self, federation: &FederationKey) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(self.client.clone(), federation.namespace.as_str())
    }

    pub(crate) async fn apply<K>(&self, federation: &FederationKey, object: &K) -> Result<K, Fault>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + std::fmt::Debug
            + Serialize
            + DeserializeOwned,
    {
        let name = object.meta().name.clone().unwrap_or_default();
        let parameters = PatchParams::apply(names::MANAGER).force();
        let applied = self.api::<K>(federation).patch(&name, &parameters, &Patch::Apply(object)).await;
        let applied = applied.map_err(|error| refusal(&error))?;
        // Changes to an object that is being deleted are lost with it, and nothing would create it again.
        if applied.meta().deletion_timestamp.is_some() {
            return Err(Fault::new(format!("{} {name} is still being deleted", K::kind(&()))));
        }
        Ok(applied)
    }

    fn federations(&self, federation: &FederationKey) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), federation.namespace.as_str(), &resource())
    }

    /// Reads the `FederatedEtcd`.
    pub(crate) async fn described(&self, federation: &FederationKey) -> Result<Described, Fault> {
        let api = self.federations(federation);
        let found = api.get_opt(federation.name.as_str()).await.map_err(|error| refusal(&error))?;
        Ok(found.as_ref().map(Described::of).unwrap_or_default())
    }

    /// Writes or removes `status.clientTls`.
    pub(crate) async fn report_tls(
        &self,
        federation: &FederationKey,
        status: Option<&ClientTlsStatus>,
    ) -> Result<(), Fault> {
        let api = self.federations(federation);
        let status = status.map_or_else(|| json!({}), |status| json!({"clientTls": status}));
        let patch =
            Patch::Apply(json!({"apiVersion": crd::API_VERSION, "kind": crd::KIND, "status": status}));
        let parameters = PatchParams::apply(names::TLS_MANAGER).force();
        let written = api.patch_status(federation.name.as_str(), &parameters, &patch).await;
        written.map(drop).map_err(|error| refusal(&error))
    }

    /// The owner reference to the `FederatedEtcd`, if it exists.
    pub(crate) async fn owner(&self, federation: &FederationKey) -> Result<Option<OwnerReference>, Fault> {
        Ok(self.described(federation).await?.owner)
    }

    /// Stores or removes the addresses of a local member with their sequence number, in an annotation of its Service.
    pub(crate) async fn store_endpoint(
        &self,
        federation: &FederationKey,
        slot: &Slot,
        endpoint: Option<&MemberEndpoint>,
    ) -> Result<(), Fault> {
        let text =
            endpoint.map(serde_json::to_string).transpose().map_err(|error| Fault::from_error(&error))?;
        let name = slot.name(&federation.name);
        let patch = json!({"metadata": {"annotations": {names::ENDPOINT: text}}});
        // A merge patch, since server-side apply would create a Service that was deleted meanwhile.
        let parameters =
            PatchParams { field_manager: Some(names::ENDPOINT_MANAGER.to_owned()), ..PatchParams::default() };
        let reported =
            self.api::<Service>(federation).patch_metadata(&name, &parameters, &Patch::Merge(patch)).await;
        reported.map(drop).map_err(|error| refusal(&error))
    }

    /// Points the name of a remote member to its current addresses only.
    pub(crate) async fn alias(
        &self,
        federation: &FederationKey,
        endpoint: &MemberEndpoint,
        service: &Service,
        slices: Vec<EndpointSlice>,
    ) -> Result<(), Fault> {
        let name = endpoint.slot.name(&federation.name);
        let api = self.api::<EndpointSlice>(federation);
        let ours = format!("{}={},{}={name}", names::KIND, names::ALIAS, names::MEMBER);
        let before = api.list(&ListParams::default().labels(&ours)).await.map_err(|error| refusal(&error))?;
        let seq =
            |slice: &EndpointSlice| slice.metadata.annotations.as_ref()?.get(names::SEQ)?.parse::<u64>().ok();
        if before.items.iter().filter_map(seq).any(|known| known > endpoint.seq) {
            return Ok(()); // newer, and published before this agent started
        }
        self.apply(federation, service).await?;
        // Cilium drops the backends of a deleted slice even if another one has them too, until that one changes.
        let overlaps = |old: &EndpointSlice| slices.iter().any(|new| objects::slices_overlap(old, new));
        let (first, last): (Vec<_>, Vec<_>) = before.items.into_iter().partition(overlaps);
        self.prune(federation, &first, &slices).await?;
        for slice in &slices {
            self.apply(federation, slice).await?;
        }
        self.prune(federation, &last, &slices).await?;
        tracing::info!(%federation, slot = %endpoint.slot, seq = endpoint.seq, addresses = ?endpoint.addresses, "endpoint updated");
        Ok(())
    }

    /// Deletes the Services that expose local members, except those in `stay`.
    pub(crate) async fn unexpose(&self, federation: &FederationKey, stay: &[Service]) -> Result<(), Fault> {
        let ours = ListParams::default().labels(&names::of_kind(&federation.name, names::EXPOSURE));
        let there = self.api::<Service>(federation).list(&ours).await.map_err(|error| refusal(&error))?;
        self.prune(federation, &there.items, stay).await
    }

    /// Deletes the Services and slices of remote members, except for the slots in `stay`.
    pub(crate) async fn unalias(&self, federation: &FederationKey, stay: &[Slot]) -> Result<(), Fault> {
        let ours = ListParams::default().labels(&names::of_kind(&federation.name, names::ALIAS));
        let stay: Vec<String> = stay.iter().map(|slot| slot.name(&federation.name).to_string()).collect();
        let gone = |name: Option<&String>| name.is_some_and(|name| !stay.contains(name));
        let services = self.api::<Service>(federation).list(&ours).await.map_err(|error| refusal(&error))?;
        for service in services.items.iter().filter(|service| gone(service.metadata.name.as_ref())) {
            let name = service.metadata.name.as_deref().unwrap_or_default();
            let slices = ListParams::default().labels(&format!("{}={name}", names::MEMBER));
            let slices = self.api::<EndpointSlice>(federation).list(&slices).await;
            self.prune(federation, &slices.map_err(|error| refusal(&error))?.items, &[]).await?;
            self.delete::<Service>(federation, name).await?;
            tracing::info!(%federation, service = name, "Service of a removed remote member deleted");
        }
        Ok(())
    }

    /// Deletes the objects in `there` that are not in `stay`.
    async fn prune<K>(&self, federation: &FederationKey, there: &[K], stay: &[K]) -> Result<(), Fault>
    where
        K: k8s_openapi::Resource
            + Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + std::fmt::Debug
            + DeserializeOwned,
    {
        let stays = |old: &&K| stay.iter().any(|new| new.meta().name == old.meta().name);
        for old in there.iter().filter(|old| !stays(old)) {
            self.delete::<K>(federation, old.meta().name.as_deref().unwrap_or_default()).await?;
        }
        Ok(())
    }

    /// The client Service, also if it is not quorate's.
    pub async fn client_service(api: &Api<Service>, federation: &str) -> kube::Result<Option<Service>> {
        let named = ListParams::default().fields(&format!("metadata.name={federation}-client"));
        Ok(api.list(&named).await?.items.pop())
    }

    /// Applies the client Service. Without a valid `FederatedEtcd` an existing one stays unchanged, and so does that of
    /// an external etcd until it is handed over; only then the result is false.
    pub(crate) async fn clients(
        &self,
        federation: &FederationKey,
        site: &SiteName,
        section: &Kubernetes,
    ) -> Result<bool, Fault> {
        let described = self.described(federation).await?;
        if !described.valid() || described.peer_ca.is_some() {
            let there = Self::client_service(&self.api(federation), federation.name.as_str()).await;
            if let Some(service) = there.map_err(|error| refusal(&error))? {
                let ours = service.labels().get(names::MANAGED_BY).is_some_and(|by| by == names::QUORATE);
                if !ours || !described.valid() {
                    return Ok(ours);
                }
            }
        }
        let owner = Owner { federation, reference: described.owner.as_ref() };
        let section = described.section(site, section);
        self.apply(federation, &objects::clients(&owner, &section)).await.map(|_| true)
    }

    /// Routes clients to the pod of a slot, or away from it before its member is stopped or removed.
    pub(crate) async fn set_serving(
        &self,
        federation: &FederationKey,
        slot: &Slot,
        here: bool,
    ) -> Result<(), Fault> {
        let component = if here { names::SERVING } else { names::LEAVING };
        let patch = json!({"metadata": {"labels": {names::COMPONENT: component}}});
        let pod = names::pod(&slot.name(&federation.name));
        let pods = self.api::<Pod>(federation);
        let patched = pods.patch_metadata(&pod, &PatchParams::default(), &Patch::Merge(patch)).await;
        match patched {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            patched => patched.map(drop).map_err(|error| refusal(&error)),
        }
    }

    /// Adds a remote member as a fallback for local clients.
    pub(crate) async fn add_fallback(
        &self,
        federation: &FederationKey,
        endpoint: &MemberEndpoint,
    ) -> Result<(), Fault> {
        let reference = self.owner(federation).await?;
        let owner = Owner { federation, reference: reference.as_ref() };
        let slices = objects::fallback_slices(&owner, endpoint);
        let (same, others): (Vec<_>, Vec<_>) = self
            .fallback_slices(federation)
            .await?
            .into_iter()
            .partition(|old| slices.iter().any(|new| objects::slices_overlap(old, new)));
        let name = endpoint.slot.name(&federation.name).to_string();
        let of_slot = |slice: &EndpointSlice| slice.labels().get(names::MEMBER) == Some(&name);
        // Cilium drops an address with any slice that has it. So the one that stays is written again afterwards.
        if !same.iter().all(of_slot) {
            self.prune(federation, &same, &[]).await?;
        }
        for slice in &slices {
            self.apply(federation, slice).await?;
        }
        let outdated: Vec<EndpointSlice> = others.into_iter().filter(of_slot).collect();
        self.prune(federation, &outdated, &slices).await?;
        tracing::info!(%federation, slot = %endpoint.slot, addresses = ?endpoint.clients, "remote member added as a fallback");
        Ok(())
    }

    /// Removes all remote members as fallbacks, except those in `stay`. A slice with the address of one of those serves
    /// until [`Self::add_fallback`] replaces it; the result is false while there is such a slice.
    pub(crate) async fn remove_fallbacks(
        &self,
        federation: &FederationKey,
        stay: &[&MemberEndpoint],
    ) -> Result<bool, Fault> {
        let owner = Owner { federation, reference: None };
        let wanted: Vec<_> =
            stay.iter().flat_map(|member| objects::fallback_slices(&owner, member)).collect();
        let mut others = self.fallback_slices(federation).await?;
        others.retain(|old| {
            wanted.iter().all(|new| new.labels().get(names::MEMBER) != old.labels().get(names::MEMBER))
        });
        let (serving, gone): (Vec<_>, Vec<_>) =
            others.into_iter().partition(|old| wanted.iter().any(|new| objects::slices_overlap(old, new)));
        self.prune(federation, &gone, &[]).await?;
        Ok(serving.is_empty())
    }

    async fn fallback_slices(&self, federation: &FederationKey) -> Result<Vec<EndpointSlice>, Fault> {
        let ours = ListParams::default().labels(&names::of_kind(&federation.name, names::FALLBACK));
        let there = self.api::<EndpointSlice>(federation).list(&ours).await;
        there.map(|list| list.items).map_err(|error| refusal(&error))
    }

    /// Applies the Service of a slot, and returns its address.
    pub(crate) async fn service(&self, federation: &FederationKey, slot: &Slot) -> Result<IpAddr, Fault> {
        let described = self.described(federation).await?;
        let owner = Owner { federation, reference: described.owner.as_ref() };
        let applied = self.apply(federation, &objects::member_service(&owner, slot)).await?;
        let address = address(&applied);
        address.ok_or_else(|| Fault::new(format!("Service {} has no address", slot.name(&federation.name))))
    }

    /// Applies the NetworkPolicy for the members of a federation.
    pub(crate) async fn policy(
        &self,
        federation: &FederationKey,
        section: &Kubernetes,
        peers: &[Cidr],
    ) -> Result<(), Fault> {
        let reference = self.owner(federation).await?;
        let owner = Owner { federation, reference: reference.as_ref() };
        let peers: Vec<String> = peers.iter().map(ToString::to_string).collect();
        self.apply(federation, &objects::members_policy(&owner, &peers, section)).await.map(drop)
    }

    /// The local slots of a federation that have a Service, with its address and the last published addresses.
    pub(crate) async fn slots(
        &self,
        federation: &FederationKey,
    ) -> kube::Result<Vec<(Slot, IpAddr, Option<MemberEndpoint>)>> {
        let label = format!("{}={},{}", names::FEDERATION, federation.name, names::MEMBER);
        let services = self.api::<Service>(federation).list(&ListParams::default().labels(&label)).await?;
        let row = |service: &Service| {
            Some((slot(federation, service)?, address(service)?, stored_endpoint(service)))
        };
        Ok(services.items.iter().filter_map(row).collect())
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

    /// Applies the Secret, the budget and the StatefulSet of a member. Without a version the image stays unchanged.
    pub(crate) async fn member(
        &self,
        workload: &Workload<'_>,
        files: BTreeMap<String, ByteString>,
        version: Option<&str>,
    ) -> Result<(), Fault> {
        let Workload { federation, slot, described, section, sizing } = workload;
        let slot_name = slot.name(&federation.name);
        let owner = Owner { federation, reference: described.owner.as_ref() };
        let before = Box::new(self.secret(federation, &names::member(&slot_name)).await?.unwrap_or_default());
        let set = self
            .api::<StatefulSet>(federation)
            .get_opt(&slot_name)
            .await
            .map_err(|error| refusal(&error))?
            .map(Box::new);
        let running = set.as_deref().and_then(image);
        let (image, chosen_for) =
            image::choose(section, version, running.as_deref(), &before, described.version.as_deref())?;
        let mut secret = objects::member_secret(&owner, slot, files);
        secret.annotations_mut().insert(names::LAST_IMAGE.to_owned(), image.clone());
        secret
            .annotations_mut()
            .extend(chosen_for.map(|version| (names::LAST_VERSION.to_owned(), version.to_owned())));
        let changed = before.data.is_some() && before.data != secret.data;
        self.apply(federation, &secret).await?;
        // The budget has to exist before a pod that could be evicted.
        self.ensure_budget(federation, &objects::member_budget(&owner, slot, false)).await?;
        let storage = set
            .as_deref()
            .and_then(super::objects::set::made_with)
            .unwrap_or_else(|| section.storage.clone());
        let resources =
            sizing.resources(&section.resources, set.as_deref().map(resize::of_template).as_ref());
        let mut made = Kubernetes { storage, resources, ..(*section).clone() };
        if let Some(set) = set.as_ref().filter(|_| described.valid()) {
            let next = || objects::member_set(&owner, &made, slot, &image);
            made.resources = Box::pin(self.resize(federation, set, next, &made.resources)).await?;
        }
        let same = running.as_ref() == Some(&image);
        if described.valid() || !same {
            let applied =
                Box::pin(self.apply_set(federation, objects::member_set(&owner, &made, slot, &image))).await;
            match applied {
                // Invalid pod settings or a failing webhook must not keep a member from restarting as before.
                Err(error) if same && version.is_some() => {
                    tracing::warn!(%federation, %slot, %error, "cannot update the StatefulSet; its old template stays");
                }
                applied => applied?,
            }
            self.grow(federation, &slot_name, &section.storage.size).await?;
        }
        // The agent may restart the pod only with a version, because then a grant follows.
        if version.is_some()
            && let Some(pod) = self.pod(federation, &slot_name).await?
            && asked(&pod.metadata).or(running).is_some_and(|runs| runs != image)
        {
            self.replace(federation, &pod).await?;
            // The grant is for the next pod.
            return Err(Fault::new(format!(
                "pod {} is replaced by one with another version of etcd",
                pod.name_any()
            )));
        }
        if changed {
            self.refresh_secrets(federation, &slot_name, &secret).await;
        }
        Ok(())
    }

    /// The pod of a slot, if there is one.
    pub(crate) async fn pod(&self, federation: &FederationKey, slot: &str) -> Result<Option<Pod>, Fault> {
        let ours = ListParams::default().labels(&format!("{}={slot}", names::MEMBER));
        let pods = self.api::<Pod>(federation).list(&ours).await.map_err(|error| refusal(&error))?;
        Ok(pods.items.into_iter().find(|pod| pod.name_any() == names::pod(slot)))
    }

    /// Permits a node drain to evict the member of `admitted`, and no other one.
    pub(crate) async fn permit_eviction(
        &self,
        federation: &FederationKey,
        slots: &[Slot],
        admitted: Option<&Slot>,
    ) -> Result<(), Fault> {
        let reference = self.owner(federation).await?;
        let owner = Owner { federation, reference: reference.as_ref() };
        // Forbid first, so that two evictions are never permitted at the same time.
        let (may, must_not): (Vec<&Slot>, Vec<&Slot>) =
            slots.iter().partition(|slot| admitted == Some(*slot));
        for slot in must_not.into_iter().chain(may) {
            self.apply(federation, &objects::member_budget(&owner, slot, admitted == Some(slot))).await?;
        }
        Ok(())
    }

    /// Creates the budget of a member if it has none. An existing one may permit an eviction at the moment.
    async fn ensure_budget(
        &self,
        federation: &FederationKey,
        budget: &PodDisruptionBudget,
    ) -> Result<(), Fault> {
        let parameters =
            PostParams { field_manager: Some(names::MANAGER.to_owned()), ..PostParams::default() };
        match self.api::<PodDisruptionBudget>(federation).create(&parameters, budget).await {
            Ok(_) => Ok(()),
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
            Err(error) => Err(refusal(&error)),
        }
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

    /// Removes the owner references to a `FederatedEtcd`, so that its objects outlive it. The agent may read
    /// NetworkPolicies only if `policies` is set.
    pub(crate) async fn disown(&self, federation: &FederationKey, policies: bool) -> Result<(), Fault> {
        self.free::<StatefulSet>(federation).await?;
        self.free::<Secret>(federation).await?;
        self.free::<Service>(federation).await?;
        self.free::<EndpointSlice>(federation).await?;
        self.free::<PodDisruptionBudget>(federation).await?;
        if policies { self.free::<NetworkPolicy>(federation).await } else { Ok(()) }
    }

    async fn free<K>(&self, federation: &FederationKey) -> Result<(), Fault>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + std::fmt::Debug
            + DeserializeOwned,
    {
        let api = self.api::<K>(federation);
        let ours = ListParams::default().labels(&format!("{}={}", names::FEDERATION, federation.name));
        let patch = Patch::Merge(json!({"metadata": {"ownerReferences": null}}));
        for object in api.list(&ours).await.map_err(|error| refusal(&error))? {
            if object.meta().owner_references.is_some() {
                let name = object.meta().name.as_deref().unwrap_or_default();
                match api.patch_metadata(name, &PatchParams::default(), &patch).await {
                    Ok(_) => {}
                    // The object was deleted meanwhile, together with its namespace.
                    Err(kube::Error::Api(status)) if status.code == 404 => {}
                    Err(error) => return Err(refusal(&error)),
                }
            }
        }
        Ok(())
    }

    /// Deletes the StatefulSet of a slot, and with it the pod.
    pub(crate) async fn suspend(&self, federation: &FederationKey, slot: &Slot) -> Result<(), Fault> {
        self.delete::<StatefulSet>(federation, &slot.name(&federation.name)).await
    }

    /// Deletes all objects of a slot except its volume.
    pub(crate) async fn retire(&self, federation: &FederationKey, slot: &Slot) -> Result<(), Fault> {
        let slot = slot.name(&federation.name);
        // The pod goes first. It stops meanwhile, and keeps what it has mounted until then.
        self.delete::<StatefulSet>(federation, &slot).await?;
        self.delete::<PodDisruptionBudget>(federation, &slot).await?;
        self.delete::<Secret>(federation, &names::member(&slot)).await?;
        self.delete::<Service>(federation, &slot).await
    }

    pub(crate) async fn delete<K>(&self, federation: &FederationKey, name: &str) -> Result<(), Fault>
    where
        K: k8s_openapi::Resource
            + Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + std::fmt::Debug
            + DeserializeOwned,
    {
        let namespace = federation.namespace.as_str();
        self.healing.deletes(K::KIND, namespace, name);
        // In the foreground an object stays until the garbage collector has seen it. A slice has to be gone at once.
        let parameters =
            if K::KIND == "EndpointSlice" { DeleteParams::background() } else { DeleteParams::foreground() };
        let Err(error) = self.api::<K>(federation).delete(name, &parameters).await else {
            return Ok(());
        };
        self.healing.stays(K::KIND, namespace, name);
        match error {
            kube::Error::Api(status) if status.code == 404 => Ok(()),
            error => Err(refusal(&error)),
        }
    }
}

/// The slot that a Service was made for.
fn slot(federation: &FederationKey, service: &Service) -> Option<Slot> {
    let (site, ordinal) = Slot::parse_name(&federation.name, service.metadata.name.as_ref()?)?;
    let zone = service.metadata.annotations.as_ref()?.get(names::ZONE)?;
    Some(Slot { site, ordinal, zone: ZoneName::new(zone).ok()? })
}

/// The last published addresses of the member behind a Service.
fn stored_endpoint(service: &Service) -> Option<MemberEndpoint> {
    serde_json::from_str(service.metadata.annotations.as_ref()?.get(names::ENDPOINT)?).ok()
}

/// The address of a Service.
fn address(service: &Service) -> Option<IpAddr> {
    service.spec.as_ref()?.cluster_ip.as_ref()?.parse().ok()
}
