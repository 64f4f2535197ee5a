//! The `FederatedEtcd`s and the objects that the agent writes for them, kept current by one watch for each kind.

mod known;
mod seen;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::{self, FutureExt as _};
use futures::stream::BoxStream;
use futures::{StreamExt as _, channel::mpsc};
use kube::api::{ApiResource, DynamicObject, PartialObjectMeta};
use kube::runtime::watcher::{Config, Event};
use kube::{Client, ResourceExt as _};
use parking_lot::Mutex;
use quorate_api::config::{Kubernetes, SiteConfig};
use quorate_core::id::{FederationKey, ObjectName};
use quorate_link::clock::Clock;

pub(crate) use self::known::Objects;
pub(crate) use self::seen::{Applied, History, Role, Seen, Set};
use super::index::{Changes, PAGE};
use super::{Namespaces, events_of};
use crate::client::{dynamic_apis, resource};
use crate::declared::{self, Declared};
use crate::names;
use crate::objects::{Id, Kind};

/// What happens to the `FederatedEtcd`s, in order.
pub(crate) enum News {
    Applied(FederationKey, Arc<Declared>),
    /// With its last state.
    Deleted(FederationKey, Arc<Declared>),
    /// A list of a namespace, or of all, is complete.
    Listed(Option<String>),
}

#[derive(Default)]
struct State {
    federations: BTreeMap<FederationKey, Arc<Objects>>,
    /// Where each kind was listed; none stands for the `FederatedEtcd`s.
    listed: BTreeMap<Option<Kind>, Namespaces>,
}

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct ObjectCache {
    state: Arc<Mutex<State>>,
    changes: Changes,
    /// The clock of all times in [`Objects`].
    pub(crate) clock: Clock,
}

/// The federation in the labels of an object that the agent manages.
fn federation(object: &DynamicObject) -> Option<FederationKey> {
    let labels = object.labels();
    labels.get(names::MANAGED_BY).filter(|by| *by == names::QUORATE)?;
    let name = ObjectName::new(labels.get(names::FEDERATION)?).ok()?;
    Some(FederationKey { namespace: ObjectName::new(&object.namespace()?).ok()?, name })
}

/// The Secrets of other programs that the agent reads for a spec.
fn references(config: &SiteConfig, site: &Kubernetes, objects: &Objects) -> Vec<String> {
    let manifest = objects.manifest.as_deref();
    let adoption = manifest.filter(|manifest| manifest.spec.adopt.is_some());
    let mut all = Vec::from_iter(adoption.map(|manifest| names::adopt(manifest.key.name.as_str())));
    if let Some(tls) = declared::section(config, site, manifest).client_service.tls {
        all.extend([tls.server_ca, tls.client_ca].into_iter().flatten().map(|at| at.secret_name));
        all.push(tls.secret_name);
    }
    all
}

/// The events of a kind in each watched namespace.
fn watches(
    client: &Client,
    site: &Kubernetes,
    (kind, resource): (Kind, &ApiResource),
) -> Vec<(Option<String>, BoxStream<'static, Event<DynamicObject>>)> {
    const MEANWHILE: &str = "deleted objects are restored later";
    let ours = format!("{}={},{}", names::MANAGED_BY, names::QUORATE, names::FEDERATION);
    let labels = match kind {
        // Also those of other programs, so that no federation has to poll them. Records have a watch of their own.
        Kind::Secret => format!("{}!=record", names::KIND),
        Kind::EndpointSlice => format!("{ours},endpointslice.kubernetes.io/managed-by={}", names::QUORATE),
        _ => ours,
    };
    let config = Config::default().labels(&labels).page_size(PAGE);
    if kind != Kind::Secret {
        let apis = dynamic_apis::<DynamicObject>(client, site, resource).into_iter();
        return apis
            .map(|api| (api.namespace().map(Into::into), events_of(api, config.clone(), MEANWHILE)))
            .collect();
    }
    let dynamic =
        |PartialObjectMeta { metadata, .. }| DynamicObject { types: None, metadata, data: ().into() };
    let convert = move |event| match event {
        Event::Init => Event::Init,
        Event::InitApply(object) => Event::InitApply(dynamic(object)),
        Event::InitDone => Event::InitDone,
        Event::Apply(object) => Event::Apply(dynamic(object)),
        Event::Delete(object) => Event::Delete(dynamic(object)),
    };
    let apis = dynamic_apis::<PartialObjectMeta<DynamicObject>>(client, site, resource).into_iter();
    apis.map(|api| {
        (api.namespace().map(Into::into), events_of(api, config.clone(), MEANWHILE).map(convert).boxed())
    })
    .collect()
}

impl ObjectCache {
    pub(super) fn new(changes: Changes) -> Self {
        Self { state: Arc::default(), changes, clock: Clock::start() }
    }

    pub(crate) fn of(&self, federation: &FederationKey) -> Arc<Objects> {
        self.state.lock().federations.get(federation).cloned().unwrap_or_default()
    }

    /// Whether an object that is not known does not exist.
    pub(super) fn has_listed(&self, namespace: &str) -> bool {
        let state = self.state.lock();
        let mut kinds = Kind::BASIC.into_iter().map(Some).chain([None]);
        kinds.all(|kind| state.listed.get(&kind).is_some_and(|listed| listed.contains(namespace)))
    }

    /// Edits the objects of a federation at the present time. If that returns true, the federation is notified.
    pub(crate) fn edit(&self, federation: &FederationKey, edit: impl FnOnce(&mut Objects, u64) -> bool) {
        let mut state = self.state.lock();
        let objects = Arc::make_mut(state.federations.entry(federation.clone()).or_default());
        let matters = edit(objects, self.clock.now_ms());
        if objects.declared.is_none() && objects.all.is_empty() {
            state.federations.remove(federation);
        }
        drop(state);
        if matters {
            self.changes.notify(Some(&(federation.namespace.to_string(), federation.name.to_string())));
        }
    }

    /// Edits the federations of a namespace, or of all, that meet a condition.
    fn edit_where(
        &self,
        namespace: Option<&str>,
        condition: impl Fn(&Objects) -> bool,
        mut edit: impl FnMut(&mut Objects, u64) -> bool,
    ) {
        for federation in self.find(namespace, condition) {
            self.edit(&federation, &mut edit);
        }
    }

    fn find(&self, namespace: Option<&str>, condition: impl Fn(&Objects) -> bool) -> Vec<FederationKey> {
        let state = self.state.lock();
        let here =
            |key: &FederationKey| namespace.is_none_or(|namespace| key.namespace.as_str() == namespace);
        let found = state.federations.iter().filter(|(key, objects)| here(key) && condition(objects));
        found.map(|(key, _)| key.clone()).collect()
    }

    /// Has all objects of a federation applied again.
    pub(crate) fn distrust(&self, federation: &FederationKey) {
        self.edit(federation, |objects, _| {
            objects.all.values_mut().for_each(|seen| seen.applied = Applied::Unsure);
            objects.disturbances.clear();
            true
        });
    }

    /// Takes the deletion of a record, which the record watch has seen.
    pub(super) fn record_deleted(&self, namespace: &str, federation: &str) {
        if let (Ok(namespace), Ok(name)) = (ObjectName::new(namespace), ObjectName::new(federation)) {
            let id = Kind::Secret.named(&names::record(&name));
            self.edit(&FederationKey { namespace, name }, |objects, now_ms| {
                objects.disturb(&id, None, now_ms);
                true
            });
        }
    }

    /// Watches the configured namespaces until dropped.
    pub(super) async fn follow(
        &self,
        client: &Client,
        (config, site): (&SiteConfig, &Kubernetes),
        news: &mpsc::UnboundedSender<News>,
    ) {
        let mut all = Vec::new();
        for kind in Kind::BASIC.into_iter().chain([Kind::NetworkPolicy, Kind::TlsRoute]) {
            let found = kind.resource(site).map(|resource| watches(client, site, (kind, &resource)));
            for (namespace, mut events) in found.into_iter().flatten() {
                let follow = async move {
                    while let Some(event) = events.next().await {
                        self.take(kind, site, namespace.as_deref(), event);
                    }
                };
                all.push(follow.boxed());
            }
        }
        for api in dynamic_apis::<DynamicObject>(client, site, &resource()) {
            let namespace = api.namespace().map(str::to_owned);
            let events = events_of(api, Config::default().page_size(PAGE), "changes of specs are not seen");
            all.push(self.follow_specs((config, site), namespace, events, news).boxed());
        }
        future::join_all(all).await;
    }

    fn take(&self, kind: Kind, site: &Kubernetes, namespace: Option<&str>, event: Event<DynamicObject>) {
        let referenced = |objects: &mut Objects, _| {
            objects.reference_changes += 1;
            true
        };
        let is_listed = matches!(event, Event::InitApply(_));
        let (object, exists) = match event {
            Event::Apply(object) | Event::InitApply(object) => (object, true),
            Event::Delete(object) => (object, false),
            Event::Init => {
                return self.edit_where(
                    namespace,
                    |_| true,
                    |objects, _| {
                        let all = objects.all.iter_mut().filter(|(id, _)| id.kind == kind);
                        all.for_each(|(_, seen)| seen.listed = false);
                        false
                    },
                );
            }
            Event::InitDone => {
                // Objects that the list lacks were deleted while the watch was interrupted.
                self.edit_where(
                    namespace,
                    |_| true,
                    |objects, now_ms| {
                        let missing = objects.all.iter().filter(|(id, seen)| id.kind == kind && !seen.listed);
                        let missing: Vec<Id> = missing.map(|(id, _)| id.clone()).collect();
                        missing.iter().filter(|id| objects.remove(id, u64::MAX, now_ms)).count() > 0
                    },
                );
                self.edit_where(
                    namespace,
                    |objects| kind == Kind::Secret && !objects.references.is_empty(),
                    referenced,
                );
                return self.listed(Some(kind), namespace);
            }
        };
        let (name, namespace) = (object.name_any(), object.metadata.namespace.as_deref());
        let (id, version) = (kind.named(&name), seen::version(&object.metadata));
        if kind == Kind::Secret && !is_listed {
            self.edit_where(namespace, |objects| objects.references.contains(&name), referenced);
        }
        let of = federation(&object).filter(|_| exists);
        match of.and_then(|of| Some((Seen::of(kind, &object, &of.name, site)?, of))) {
            Some((seen, of)) => self.edit(&of, |objects, now_ms| objects.put(&id, seen, now_ms)),
            None if is_listed => {}
            // It may have lost its labels.
            None => self.edit_where(
                namespace,
                |objects| objects.all.contains_key(&id),
                |objects, now_ms| objects.remove(&id, version, now_ms),
            ),
        }
    }

    fn listed(&self, kind: Option<Kind>, namespace: Option<&str>) {
        if self.state.lock().listed.entry(kind).or_default().insert(namespace) {
            self.changes.notify(None);
        }
    }

    async fn follow_specs(
        &self,
        (config, site): (&SiteConfig, &Kubernetes),
        namespace: Option<String>,
        mut events: BoxStream<'static, Event<DynamicObject>>,
        news: &mpsc::UnboundedSender<News>,
    ) {
        // The receiver is gone only when the agent stops.
        let send = |one| drop(news.unbounded_send(one));
        let delete = |key: FederationKey, last: Option<Declared>| {
            self.edit(&key, |objects, _| {
                let known = objects.declared.take();
                last.map(Arc::new)
                    .or(known)
                    .into_iter()
                    .for_each(|last| send(News::Deleted(key.clone(), last)));
                true
            });
        };
        let mut unlisted = BTreeSet::new();
        while let Some(event) = events.next().await {
            match event {
                Event::Init => {
                    unlisted =
                        BTreeSet::from_iter(self.find(namespace.as_deref(), |one| one.declared.is_some()));
                }
                Event::Apply(object) | Event::InitApply(object) => {
                    let Some(key) = declared::key(&object) else { continue };
                    unlisted.remove(&key);
                    let before = self.of(&key).declared.clone();
                    let now = Arc::new(Declared::read(&object, config, before.as_deref()));
                    if before.as_ref() != Some(&now) {
                        self.edit(&key, |objects, _| {
                            objects.manifest = now.valid().cloned().or_else(|| objects.manifest.take());
                            objects.references = references(config, site, objects);
                            objects.declared = Some(Arc::clone(&now));
                            true
                        });
                        send(News::Applied(key, now));
                    }
                }
                Event::Delete(object) => {
                    if let Some(key) = declared::key(&object) {
                        delete(key, Some(Declared::read(&object, config, None)));
                    }
                }
                Event::InitDone => {
                    for key in std::mem::take(&mut unlisted) {
                        delete(key, None);
                    }
                    self.listed(None, namespace.as_deref());
                    send(News::Listed(namespace.clone()));
                }
            }
        }
    }
}
