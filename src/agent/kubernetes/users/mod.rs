//! `EtcdUser`s. One watch for the site fills a cache, from which each federation reconciles its own.

pub(super) mod reconcile;
mod secrets;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, future};
use kube::api::ListParams;
use kube::runtime::watcher;
use kube::{Api, Client, ResourceExt as _};
use parking_lot::Mutex;
use quorate_api::config::Kubernetes;
use quorate_api::crd::user::EtcdUser;
use quorate_core::id::FederationKey;

use self::status::Problem;
use super::index::{Changes, PAGE};
use super::watch::events_of;
use crate::registry::Registry;

/// Interval of checks for users without a federation, and for the CRD.
const CHECK: Duration = Duration::from_secs(2);

/// The objects by namespace and federation, and then by name.
type Objects = BTreeMap<(String, String), BTreeMap<String, Arc<EtcdUser>>>;

#[derive(Default)]
struct Cache {
    objects: Objects,
    /// The namespaces that were listed; none stands for all.
    listed: BTreeSet<Option<String>>,
    /// The CRD, or the permission for it, was missing when the agent started.
    unserved: bool,
}

/// The `EtcdUser`s of this Kubernetes cluster; cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Users {
    cache: Arc<Mutex<Cache>>,
    pub(super) changes: Changes,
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

/// Asks until the API server gives a definite answer.
async fn is_served(api: &Api<EtcdUser>) -> bool {
    loop {
        match api.list(&ListParams::default().limit(1)).await {
            Ok(_) | Err(kube::Error::SerdeError(_)) => return true,
            Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => return false,
            Err(error) => tracing::debug!(%error, "cannot list EtcdUsers"),
        }
        tokio::time::sleep(CHECK).await;
    }
}

impl Users {
    /// Those of a federation. None before the first complete list, since a missing object deletes its user.
    pub(super) fn of(&self, federation: &FederationKey) -> Option<Vec<Arc<EtcdUser>>> {
        let (cache, namespace) = (self.cache.lock(), federation.namespace.to_string());
        let listed = cache.listed.contains(&None) || cache.listed.contains(&Some(namespace.clone()));
        let found = cache.objects.get(&(namespace, federation.name.to_string()));
        listed.then(|| found.into_iter().flat_map(BTreeMap::values).cloned().collect())
    }

    /// Whether the first list may never come, so that nothing should wait for it.
    pub(super) fn is_unserved(&self) -> bool {
        self.cache.lock().unserved
    }

    /// Watches the configured namespaces until dropped.
    pub(super) async fn follow(&self, client: &Client, section: &Kubernetes, registry: &Registry) {
        let watches =
            super::apis(client, section).into_iter().map(|(namespace, api)| self.watch(namespace, api));
        future::join(future::join_all(watches), self.report_orphans(client, registry)).await;
    }

    async fn watch(&self, namespace: Option<String>, api: Api<EtcdUser>) {
        if !is_served(&api).await {
            self.cache.lock().unserved = true;
            self.changes.tell(None);
        }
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
                    cache.listed.insert(namespace.clone());
                    self.changes.tell(None);
                }
                watcher::Event::Apply(object) => {
                    self.changes.tell(Some(&federation(&object)));
                    insert(&mut cache.objects, object);
                }
                watcher::Event::Delete(object) => {
                    self.changes.tell(Some(&federation(&object)));
                    cache.objects.entry(federation(&object)).or_default().remove(&object.name_any());
                    cache.objects.retain(|_, all| !all.is_empty());
                }
            }
        }
    }

    /// Writes the status of the users that no federation reconciles. Never ends.
    async fn report_orphans(&self, client: &Client, registry: &Registry) {
        let runs = |(namespace, name): &(String, String)| {
            let key = namespace.parse().ok().zip(name.parse().ok());
            key.is_some_and(|(namespace, name)| {
                registry.snapshot(&FederationKey { namespace, name }).is_some()
            })
        };
        loop {
            tokio::time::sleep(CHECK).await;
            // An agent that is starting does not know all its federations yet.
            if !registry.awaited().is_empty() {
                continue;
            }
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
                let api = Api::namespaced(client.clone(), &object.namespace().unwrap_or_default());
                status::write(&api, &object, None, Some(&Problem::NoFederation)).await;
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
            assert_eq!(is_served(&Api::all(Client::new(server, "default"))).await, served, "{last}");
        }
    }
}
