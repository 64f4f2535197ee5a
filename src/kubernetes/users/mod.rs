//! `EtcdUser`s. One watch for the site fills a cache, from which each federation reconciles its own.

pub(crate) mod reconcile;
mod secrets;
mod status;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, future};
use kube::api::ListParams;
use kube::runtime::watcher;
use kube::{Api, Client, ResourceExt as _};
use parking_lot::Mutex;
use quorate_agent::registry::Registry;
use quorate_api::config::Kubernetes;
use quorate_api::crd::user::EtcdUser;
use quorate_core::id::FederationKey;

use self::status::Problem;
use crate::resources::spec_watcher::SpecWatcher;
use crate::watch::index::{Changes, PAGE};
use crate::watch::{Namespaces, events_of};

/// Interval of checks for users without a federation, and for the CRD.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The objects by namespace and federation, and then by name.
type Objects = BTreeMap<(String, String), BTreeMap<String, Arc<EtcdUser>>>;

#[derive(Default)]
struct Cache {
    objects: Objects,
    listed: Namespaces,
    /// Where the CRD, or the permission for it, was missing when the agent started.
    unserved: Namespaces,
}

/// The `EtcdUser`s of this Kubernetes cluster; cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Users {
    cache: Arc<Mutex<Cache>>,
    pub(crate) changes: Changes,
}

fn federation(object: &EtcdUser) -> (String, String) {
    (object.namespace().unwrap_or_default(), object.spec.federation.clone())
}

fn insert(objects: &mut Objects, mut object: EtcdUser) {
    (object.metadata.managed_fields, object.metadata.annotations) = (None, None);
    let all = objects.entry(federation(&object)).or_default();
    // A finalizer of another program must not prolong the access.
    if object.metadata.deletion_timestamp.is_some() {
        all.remove(&object.name_any());
    } else {
        all.insert(object.name_any(), Arc::new(object));
    }
}

impl Users {
    /// The users of a federation. None before the first complete list, since a missing object deletes its user.
    pub(crate) fn of(&self, federation: &FederationKey) -> Option<Vec<Arc<EtcdUser>>> {
        let (cache, namespace) = (self.cache.lock(), federation.namespace.to_string());
        let listed = cache.listed.contains(&namespace);
        let found = cache.objects.get(&(namespace, federation.name.to_string()));
        listed.then(|| found.into_iter().flat_map(BTreeMap::values).cloned().collect())
    }

    /// Whether the first list may never come, so that nothing should wait for it.
    pub(crate) fn is_unserved(&self, federation: &FederationKey) -> bool {
        self.cache.lock().unserved.contains(federation.namespace.as_str())
    }

    /// Watches the configured namespaces until dropped.
    pub(crate) async fn follow(
        &self,
        client: &Client,
        section: &Kubernetes,
        registry: &Registry,
        spec_watcher: &SpecWatcher,
    ) {
        let watches = super::client::apis(client, section)
            .into_iter()
            .map(|(namespace, api)| future::join(self.probe(api.clone()), self.watch(namespace, api)));
        future::join(future::join_all(watches), self.report_orphans(client, registry, spec_watcher)).await;
    }

    /// Asks whether the objects are served, until the answer is definite. The watch logs the failures.
    async fn probe(&self, api: Api<EtcdUser>) {
        loop {
            match api.list(&ListParams::default().limit(1)).await {
                Ok(_) | Err(kube::Error::SerdeError(_)) => return,
                Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => break,
                Err(_) => tokio::time::sleep(CHECK_INTERVAL).await,
            }
        }
        self.cache.lock().unserved.insert(api.namespace());
        self.changes.notify(None);
    }

    async fn watch(&self, namespace: Option<String>, api: Api<EtcdUser>) {
        let config = watcher::Config::default().page_size(PAGE);
        let (mut events, mut list) =
            (events_of(api, config, "is the chart quorate-crds up to date?"), Objects::new());
        while let Some(event) = events.next().await {
            let mut cache = self.cache.lock();
            match event {
                watcher::Event::Init => list.clear(),
                watcher::Event::InitApply(object) => insert(&mut list, object),
                watcher::Event::InitDone => {
                    cache.objects.retain(|(of, _), _| namespace.as_ref().is_some_and(|listed| listed != of));
                    cache.objects.append(&mut list);
                    cache.listed.insert(namespace.as_deref());
                    self.changes.notify(None);
                }
                watcher::Event::Apply(object) => {
                    self.changes.notify(Some(&federation(&object)));
                    insert(&mut cache.objects, object);
                }
                watcher::Event::Delete(object) => {
                    self.changes.notify(Some(&federation(&object)));
                    cache.objects.entry(federation(&object)).or_default().remove(&object.name_any());
                    cache.objects.retain(|_, all| !all.is_empty());
                }
            }
        }
    }

    /// Writes the status of the users that no federation reconciles. Never ends.
    async fn report_orphans(&self, client: &Client, registry: &Registry, spec_watcher: &SpecWatcher) {
        let runs = |(namespace, name): &(String, String)| {
            let key = namespace.parse().ok().zip(name.parse().ok());
            key.is_some_and(|(namespace, name)| {
                registry.published(&FederationKey { namespace, name }).is_some()
            })
        };
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let orphans: Vec<_> = {
                let cache = self.cache.lock();
                cache
                    .objects
                    .iter()
                    .filter(|(of, _)| !runs(of))
                    .flat_map(|(_, all)| all.values().cloned())
                    .collect()
            };
            for object in orphans {
                // An agent that is starting does not know all its federations yet.
                let of = federation(&object);
                if spec_watcher.has_listed(&of.0).await && !runs(&of) {
                    let api = Api::namespaced(client.clone(), &of.0);
                    status::write(&api, &object, None, Some(&Problem::NoFederation)).await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::http::{Request, Response};
    use kube::client::Body;
    use serde_json::json;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_failing_api_server_is_not_taken_for_a_missing_crd() {
        for (last, served) in [(200, true), (404, false), (403, false)] {
            let mut codes = [500, 500, last].into_iter();
            let server = tower::service_fn(move |_: Request<Body>| {
                let code: u16 = codes.next().unwrap();
                let body = json!({"code": code, "metadata": {}, "items": []}).to_string();
                future::ready(Response::builder().status(code).body(Body::from(body.into_bytes())))
            });
            let users = Users::default();
            users.probe(Api::namespaced(Client::new(server, "default"), "asked")).await;
            let unserved =
                ["asked", "other"].map(|namespace| users.cache.lock().unserved.contains(namespace));
            assert_eq!(unserved, [!served, false], "{last}");
        }
    }
}
