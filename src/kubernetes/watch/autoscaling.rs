//! Watches the VerticalPodAutoscalers of federations. Their own updater knows one cluster and no quorum, so the agent
//! applies what they recommend.

mod recommendation;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::runtime::watcher::{self, Event};
use kube::{Client, ResourceExt as _};
use parking_lot::Mutex;
use quorate_api::config::Kubernetes;
use quorate_api::workload::Resources;
use quorate_core::id::FederationKey;

use crate::client::dynamic_apis;
use crate::watch::index::{Changes, PAGE};
use crate::watch::{Namespaces, events_of};
use recommendation::Recommendation;

/// Delay after a list that has failed for a passing reason.
const LIST_RETRY: Duration = Duration::from_secs(5);

/// Asks until the API server tells whether the kind exists and may be read.
async fn can_be_listed(api: &Api<DynamicObject>) -> bool {
    loop {
        match api.list(&ListParams::default().limit(1)).await {
            Ok(_) => return true,
            Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => return false,
            Err(error) => tracing::warn!(%error, "cannot list the autoscalers; members keep their resources"),
        }
        tokio::time::sleep(LIST_RETRY).await;
    }
}

/// What decides the resources of a federation's members.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Sizing {
    /// The spec and the configuration.
    Configured,
    /// The autoscalers are not listed yet. A restarted agent must not shrink members meanwhile.
    Unknown,
    Recommended(Arc<Recommendation>),
}

impl Sizing {
    /// The resources for a member; `current` are those that it was given last.
    pub(crate) fn resources(&self, configured: &Resources, current: Option<&Resources>) -> Resources {
        match self {
            Self::Configured => configured.clone(),
            Self::Unknown => current.unwrap_or(configured).clone(),
            Self::Recommended(recommendation) => recommendation.resources(configured, current),
        }
    }

    /// Whether a member may be restarted to get its resources.
    pub(crate) fn may_restart(&self) -> bool {
        match self {
            Self::Configured => true,
            Self::Unknown => false,
            Self::Recommended(recommendation) => recommendation.policy.may_restart,
        }
    }
}

#[derive(Default)]
struct Known {
    listed: Namespaces,
    /// By the namespace and the name of the autoscaler.
    all: BTreeMap<(String, String), Arc<Recommendation>>,
}

/// The recommendations for all federations of the site; cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Autoscalers(Arc<Mutex<Known>>);

impl Autoscalers {
    /// Of several autoscalers with one target, the first by name counts.
    pub(crate) fn sizing(&self, federation: &FederationKey, section: &Kubernetes) -> Sizing {
        let (known, namespace) = (self.0.lock(), federation.namespace.as_str());
        if section.vertical_autoscaling && !known.listed.contains(namespace) {
            return Sizing::Unknown;
        }
        let here = known
            .all
            .range((namespace.to_owned(), String::new())..)
            .take_while(|((of, _), _)| of == namespace);
        let found = here.map(|(_, one)| one).find(|one| one.policy.federation == federation.name.as_str());
        found.cloned().map_or(Sizing::Configured, Sizing::Recommended)
    }

    /// Watches the configured namespaces, until dropped.
    pub(crate) async fn follow(&self, client: &Client, section: &Kubernetes, changes: &Changes) {
        if section.vertical_autoscaling {
            let kind = GroupVersionKind::gvk("autoscaling.k8s.io", "v1", "VerticalPodAutoscaler");
            let apis = dynamic_apis(client, section, &ApiResource::from_gvk(&kind)).into_iter();
            futures::future::join_all(apis.map(|api| self.watch(api, section.gardener.is_some(), changes)))
                .await;
        }
    }

    async fn watch(&self, api: Api<DynamicObject>, gardener: bool, changes: &Changes) {
        let namespace = api.namespace().map(str::to_owned);
        let listed = |named: &BTreeSet<(String, String)>| {
            let mut known = self.0.lock();
            known.all.retain(|key, _| {
                namespace.as_ref().is_some_and(|ours| *ours != key.0) || named.contains(key)
            });
            known.listed.insert(namespace.as_deref());
            drop(known);
            changes.notify(None);
        };
        let mut named = BTreeSet::new();
        // Without the CRD or the permission the spec decides. The watch logs the cause.
        if !can_be_listed(&api).await {
            listed(&named);
        }
        let key = |object: &DynamicObject| (object.namespace().unwrap_or_default(), object.name_any());
        let put = |object: &DynamicObject| {
            self.put(&key(object), Recommendation::of(&object.data, gardener), changes);
        };
        let mut events =
            events_of(api, watcher::Config::default().page_size(PAGE), "new recommendations are not applied");
        while let Some(event) = events.next().await {
            match event {
                Event::Init => named.clear(),
                Event::InitApply(object) => {
                    named.insert(key(&object));
                    put(&object);
                }
                Event::InitDone => listed(&std::mem::take(&mut named)),
                Event::Apply(object) => put(&object),
                Event::Delete(object) => self.put(&key(&object), None, changes),
            }
        }
    }

    fn put(&self, key: &(String, String), next: Option<Recommendation>, changes: &Changes) {
        let (mut known, next) = (self.0.lock(), next.map(Arc::new));
        let before = match &next {
            Some(next) if known.all.get(key).is_some_and(|before| before.is_close_to(next)) => return,
            Some(next) => known.all.insert(key.clone(), Arc::clone(next)),
            None => known.all.remove(key),
        };
        drop(known);
        for one in before.iter().chain(&next) {
            changes.notify(Some(&(key.0.clone(), one.policy.federation.clone())));
        }
    }
}
