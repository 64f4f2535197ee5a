//! A cache of Kubernetes objects that all federations share: read once, then kept current by a watch.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{
    Container, ContainerPort, Node, NodeCondition, NodeStatus, Pod, PodCondition, PodSpec, PodStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::Api;
use kube::runtime::watcher;
use kube::{Resource, ResourceExt as _};
use parking_lot::Mutex;
use quorate_core::id::FederationKey;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::pod_problems;
use crate::names::{self, READY, RESIZE_PENDING};
use crate::objects::port;
use crate::watch::{Namespaces, events_of};

/// Objects per page of a list.
pub const PAGE: u32 = 50;

/// Namespace (empty for cluster-wide objects) and name.
type ObjectKey = (String, String);

/// Notifies the federations that a change affects; cheap to clone. With a thousand federations it would be too
/// expensive if each checked all its objects after every change.
#[derive(Clone, Default)]
pub(crate) struct Changes(Arc<Mutex<BTreeMap<ObjectKey, watch::Sender<u64>>>>);

impl Changes {
    /// Counts the changes of objects that belong to a federation, and of those that belong to none.
    pub(crate) fn of(&self, federation: &FederationKey) -> watch::Receiver<u64> {
        let key = (federation.namespace.to_string(), federation.name.to_string());
        let mut all = self.0.lock();
        all.entry(key).or_default().subscribe()
    }

    /// Notifies the federations that an object can belong to by its name alone.
    pub(crate) fn notify_owners(&self, namespace: &str, object: &str) {
        let all = self.0.lock();
        let from = (namespace.to_owned(), String::new());
        let here = all.range(from..).take_while(|((of, _), _)| of == namespace);
        let named =
            |federation: &str| object.strip_prefix(federation).is_some_and(|rest| rest.starts_with('-'));
        for (_, changes) in here.filter(|((_, name), _)| named(name)) {
            changes.send_modify(|count| *count += 1);
        }
    }

    /// Notifies the federation that an object belongs to, or all.
    pub(crate) fn notify(&self, federation: Option<&ObjectKey>) {
        let all = self.0.lock();
        let wake = |changes: &watch::Sender<u64>| changes.send_modify(|count| *count += 1);
        match federation {
            Some(key) => all.get(key).into_iter().for_each(wake),
            None => all.values().for_each(wake),
        }
    }
}

/// The federation in the labels of an object.
fn federation<K: Resource<DynamicType = ()>>(object: &K) -> Option<ObjectKey> {
    let name = object.labels().get(names::FEDERATION)?;
    Some((object.namespace().unwrap_or_default(), name.clone()))
}

/// The objects of one kind; cheap to clone.
pub(crate) struct Index<K> {
    objects: Arc<Mutex<BTreeMap<ObjectKey, Arc<K>>>>,
    listed: Arc<Mutex<Namespaces>>,
    changes: Changes,
}

impl<K> Clone for Index<K> {
    fn clone(&self) -> Self {
        Self {
            objects: Arc::clone(&self.objects),
            listed: Arc::clone(&self.listed),
            changes: self.changes.clone(),
        }
    }
}

fn object_key<K: Resource<DynamicType = ()>>(object: &K) -> ObjectKey {
    (object.namespace().unwrap_or_default(), object.name_any())
}

/// The part of an object that is cached: a thousand complete pods would need more memory than everything else.
pub(crate) trait Trim {
    /// Drops the fields that the agent does not use.
    fn trim(&mut self);
}

impl Trim for Node {
    fn trim(&mut self) {
        let NodeStatus { addresses, conditions, .. } = self.status.take().unwrap_or_default();
        // Without its times, which change every few minutes.
        let ready = conditions.into_iter().flatten().find(|condition| condition.type_ == READY);
        let ready = ready.map(|NodeCondition { type_, status, .. }| NodeCondition {
            type_,
            status,
            ..Default::default()
        });
        let conditions = ready.map(|ready| vec![ready]);
        self.status = Some(NodeStatus { addresses, conditions, ..NodeStatus::default() });
    }
}

impl Trim for Pod {
    fn trim(&mut self) {
        let labels = self.metadata.labels.take().and_then(|mut all| all.remove_entry(names::COMPONENT));
        let leaving = labels.filter(|(_, component)| component == names::LEAVING);
        self.metadata.labels = leaving.map(|entry| BTreeMap::from([entry]));
        let PodSpec { node_name, containers, .. } = self.spec.take().unwrap_or_default();
        let containers = fitted(containers.into_iter().filter_map(remote_port).collect());
        self.spec = Some(PodSpec { node_name, containers, ..PodSpec::default() });
        // The status of a pod that does not start is kept completely, since it contains the cause.
        if pod_problems::of(self).is_none() {
            let PodStatus { pod_ip, conditions, .. } = self.status.take().unwrap_or_default();
            let used = |condition: &PodCondition| [READY, RESIZE_PENDING].contains(&condition.type_.as_str());
            let conditions = conditions.map(|all| fitted(all.into_iter().filter(used).collect()));
            self.status = Some(PodStatus { pod_ip, conditions, ..PodStatus::default() });
        }
    }
}

/// A list without unused capacity.
fn fitted<T>(mut list: Vec<T>) -> Vec<T> {
    list.shrink_to_fit();
    list
}

/// The part of a container that is cached: its port for applications of other sites, if it has one.
fn remote_port(container: Container) -> Option<Container> {
    let ours = |port: &ContainerPort| port.container_port == i32::from(port::REMOTE);
    let port = container.ports?.into_iter().find(ours)?;
    Some(Container { ports: Some(vec![port]), ..Container::default() })
}

/// Drops unused metadata and fields. The list of managed fields alone is half of an object.
fn trim<K: Resource + Trim>(object: &mut K) {
    let ObjectMeta { name, namespace, uid, annotations, labels, deletion_timestamp, .. } =
        std::mem::take(object.meta_mut());
    let used = |(name, value): (String, String)| match name.as_str() {
        names::OVN => Some((name, String::new())),
        known => (known == names::OUTDATED || names::EVICTION.contains(&known)).then_some((name, value)),
    };
    let annotations: BTreeMap<_, _> = annotations.into_iter().flatten().filter_map(used).collect();
    let annotations = Some(annotations).filter(|used| !used.is_empty());
    *object.meta_mut() =
        ObjectMeta { name, namespace, uid, annotations, labels, deletion_timestamp, ..ObjectMeta::default() };
    object.trim();
}

impl<K> Index<K>
where
    K: Resource<DynamicType = ()> + Trim + PartialEq + Clone + Debug + DeserializeOwned + Send + 'static,
{
    /// An empty cache.
    pub(crate) fn new(changes: Changes) -> Self {
        Self { objects: Arc::default(), listed: Arc::default(), changes }
    }

    fn put(&self, mut object: K) {
        let concerned = federation(&object);
        trim(&mut object);
        let (key, object) = (object_key(&object), Arc::new(object));
        let before = self.objects.lock().insert(key, Arc::clone(&object));
        if before != Some(object) {
            self.changes.notify(concerned.as_ref());
        }
    }

    /// The objects of a namespace whose names have a prefix; none before the first list.
    pub(crate) fn named(&self, namespace: &str, prefix: &str) -> Option<Vec<Arc<K>>> {
        let (listed, objects) = (self.listed.lock().contains(namespace), self.objects.lock());
        let found = objects.range((namespace.to_owned(), prefix.to_owned())..);
        let found = found.take_while(|((of, name), _)| of == namespace && name.starts_with(prefix));
        listed.then(|| found.map(|(_, object)| Arc::clone(object)).collect())
    }

    /// One object.
    pub(crate) fn get(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        let objects = self.objects.lock();
        objects.get(&(namespace.to_owned(), name.to_owned())).cloned()
    }

    /// Watches the objects of some namespaces, or of the whole Kubernetes cluster, until dropped.
    pub(crate) async fn follow(&self, apis: Vec<(Option<String>, Api<K>)>, labels: Option<&str>) {
        // Small pages, because the memory for a large response is not released afterwards.
        let config = watcher::Config::default().page_size(PAGE);
        let config = match labels {
            Some(labels) => config.labels(labels),
            None => config,
        };
        let followed = apis.into_iter().map(|(namespace, api)| self.one(namespace, api, config.clone()));
        futures::future::join_all(followed).await;
    }

    async fn one(&self, namespace: Option<String>, api: Api<K>, config: watcher::Config) {
        let (mut events, mut named) = (events_of(api, config, "their changes are not seen"), BTreeSet::new());
        while let Some(event) = events.next().await {
            match event {
                watcher::Event::Init => named.clear(),
                watcher::Event::InitApply(object) => {
                    named.insert(object_key(&object));
                    self.put(object);
                }
                watcher::Event::InitDone => {
                    // Objects missing from the new list were deleted while the watch was interrupted.
                    let ours = |of: &str| namespace.as_deref().is_none_or(|namespace| namespace == of);
                    let mut all = self.objects.lock();
                    all.retain(|key, _| !ours(&key.0) || named.contains(key));
                    drop(all);
                    self.listed.lock().insert(namespace.as_deref());
                    self.changes.notify(None);
                }
                watcher::Event::Apply(object) => self.put(object),
                watcher::Event::Delete(object) => {
                    self.objects.lock().remove(&object_key(&object));
                    self.changes.notify(federation(&object).as_ref());
                }
            }
        }
    }
}
