//! Restores objects that other clients have deleted or changed. The agent watches the metadata of everything that it
//! creates, and a change that it did not make itself triggers a reconcile of the federation. That applies the current
//! desired state, so an object that is no longer desired does not come back.

mod objects;
mod schedule;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{self, BoxFuture, FutureExt as _};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::{NamespaceResourceScope, Resource as _};
use kube::Client;
use kube::api::{Api, DynamicObject, PartialObjectMeta};
use kube::runtime::watcher;
use parking_lot::Mutex;
use quorate_agent::registry::Registry;
use quorate_api::config::Kubernetes;
use quorate_core::id::{FederationKey, ObjectName};
use quorate_link::clock::Clock;
use tokio::sync::Notify;

use self::objects::{ObjectKey, Objects, Strayed};
use self::schedule::{Object, Schedule};
use super::index::PAGE;
use crate::names;
use crate::objects::route;
use crate::watch::events_of;

/// The sleep while no reconcile is scheduled.
const IDLE: Duration = Duration::from_hours(1);

/// Reconciles a federation when another client changes or deletes one of its objects; cheap to clone.
#[derive(Clone)]
pub(crate) struct Healing(Arc<State>);

struct State {
    clock: Clock,
    schedule: Mutex<Schedule>,
    /// Objects that the agent itself deletes: that triggers no reconcile.
    deleting: Mutex<BTreeSet<Object>>,
    wake: Notify,
}

/// The label selector for the objects of federations, with further requirements for some kinds.
fn ours(more: &str) -> String {
    format!("{}={},{}{more}", names::MANAGED_BY, names::QUORATE, names::FEDERATION)
}

impl Healing {
    pub(crate) fn new() -> Self {
        Self(Arc::new(State {
            clock: Clock::start(),
            schedule: Mutex::default(),
            deleting: Mutex::default(),
            wake: Notify::new(),
        }))
    }

    /// Announces that the agent deletes an object.
    pub(crate) fn deletes(&self, kind: &'static str, namespace: &str, name: &str) {
        self.0.deleting.lock().insert((kind, namespace.into(), name.into()));
    }

    /// Withdraws the announcement: the deletion failed or is complete. Returns whether there was one.
    pub(crate) fn stays(&self, kind: &'static str, namespace: &str, name: &str) -> bool {
        self.0.deleting.lock().remove(&(kind, namespace.into(), name.into()))
    }

    /// Processes the deletion of a record, which the record watch has seen.
    pub(crate) fn record_deleted(&self, record: ObjectKey, federation: &str) {
        self.strayed(Secret::KIND, Strayed { place: record, federation: federation.into(), deleted: true });
    }

    /// Schedules a reconcile after another client has changed or deleted an object of a federation.
    fn strayed(&self, kind: &'static str, strayed: Strayed) {
        let Strayed { place: (namespace, name), federation, deleted } = strayed;
        if deleted && self.stays(kind, &namespace, &name) {
            return;
        }
        let (Ok(of), Ok(federation)) = (ObjectName::new(&namespace), ObjectName::new(&federation)) else {
            return;
        };
        let key = FederationKey { namespace: of, name: federation };
        let why = format!("{kind} {name} was {}", if deleted { "deleted" } else { "changed" });
        let now = self.0.clock.now_ms();
        self.0.schedule.lock().ask(now, key, (kind, namespace, name), why);
        self.0.wake.notify_one();
    }

    /// Watches the configured namespaces and triggers reconciles, until dropped.
    pub(crate) async fn follow(&self, client: &Client, section: &Kubernetes, registry: &Registry) {
        // The record watch reads the records, with their content.
        let no_record = format!(",{}!=record", names::KIND);
        let theirs = ",endpointslice.kubernetes.io/managed-by!=endpointslice-controller.k8s.io";
        let mut all = vec![
            self.kind::<StatefulSet>(client, section, ""),
            self.kind::<Service>(client, section, ""),
            self.kind::<Secret>(client, section, &no_record),
            self.kind::<PodDisruptionBudget>(client, section, ""),
            self.kind::<EndpointSlice>(client, section, theirs),
            self.reconcile(registry).boxed(),
        ];
        if section.network_policy {
            all.push(self.kind::<NetworkPolicy>(client, section, ""));
        }
        if let Some((resource, _)) = route::resource(&section.exposure) {
            let config = watcher::Config::default().labels(&ours("")).page_size(PAGE);
            let apis =
                crate::client::dynamic_apis::<PartialObjectMeta<DynamicObject>>(client, section, &resource);
            all.extend(apis.into_iter().map(|api| self.one(route::KIND, api, config.clone()).boxed()));
        }
        future::join_all(all).await;
    }

    fn kind<'a, K>(&'a self, client: &Client, section: &Kubernetes, more: &str) -> BoxFuture<'a, ()>
    where
        K: k8s_openapi::Resource
            + kube::Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Clone
            + std::fmt::Debug
            + Send
            + Sync
            + 'static,
    {
        let config = watcher::Config::default().labels(&ours(more)).page_size(PAGE);
        let apis = crate::client::apis::<PartialObjectMeta<K>>(client, section).into_iter();
        let all: Vec<_> = apis.map(|(_, api)| self.one(K::KIND, api, config.clone())).collect();
        future::join_all(all).map(drop).boxed()
    }

    async fn one<K>(&self, kind: &'static str, api: Api<PartialObjectMeta<K>>, config: watcher::Config)
    where
        K: kube::Resource + Clone + std::fmt::Debug + Send + Sync + 'static,
    {
        let (mut events, mut objects) =
            (events_of(api, config, "deleted objects are restored later"), Objects::default());
        while let Some(event) = events.next().await {
            let strayed = match event {
                watcher::Event::Init => {
                    objects.list_begins();
                    Vec::new()
                }
                watcher::Event::Apply(object) | watcher::Event::InitApply(object) => {
                    Vec::from_iter(objects.applied(&object.metadata))
                }
                watcher::Event::Delete(object) => Vec::from_iter(objects.deleted(&object.metadata)),
                watcher::Event::InitDone => objects.list_ends(),
            };
            for strayed in strayed {
                self.strayed(kind, strayed);
            }
        }
    }

    /// Triggers the scheduled reconciles when they are due.
    async fn reconcile(&self, registry: &Registry) {
        loop {
            let now = self.0.clock.now_ms();
            let (due, next) = {
                let mut schedule = self.0.schedule.lock();
                (schedule.take(now), schedule.next())
            };
            for (federation, due) in due {
                tracing::info!(%federation, why = due.why.join(", "), "reconciling changes by other clients");
                registry.reconcile(&federation).await;
            }
            let wait = next.map_or(IDLE, |at| Duration::from_millis(at.saturating_sub(now)));
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                () = self.0.wake.notified() => {}
            }
        }
    }
}
