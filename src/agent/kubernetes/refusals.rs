//! Why a member has no pod: the refusal of a quota, a policy or a webhook to create it. Only events contain it.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::TryStreamExt as _;
use k8s_openapi::api::core::v1::Event;
use kube::api::Api;
use kube::runtime::{WatchStreamExt as _, watcher};
use quorate_link::repeats::Failing;

use super::index::{Changes, PAGE};

/// The events of controllers that could not make the pod of a StatefulSet.
const FIELDS: &str = "involvedObject.kind=StatefulSet,reason=FailedCreate";

/// The newest refusal for each StatefulSet, by namespace and name; cheap to clone.
#[derive(Clone)]
pub(super) struct Refusals {
    all: Arc<Mutex<BTreeMap<(String, String), String>>>,
    changes: Changes,
}

impl Refusals {
    pub(super) fn new(changes: Changes) -> Self {
        Self { all: Arc::default(), changes }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(String, String), String>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Why the pod of this StatefulSet was refused.
    pub(super) fn of(&self, namespace: &str, set: &str) -> Option<String> {
        self.lock().get(&(namespace.to_owned(), set.to_owned())).cloned()
    }

    /// Forgets the refusal, because the pod exists now.
    pub(super) fn over(&self, namespace: &str, set: &str) {
        self.lock().remove(&(namespace.to_owned(), set.to_owned()));
    }

    fn take(&self, event: Event) {
        let about = event.involved_object;
        let (Some(namespace), Some(set), Some(message)) = (about.namespace, about.name, event.message) else {
            return;
        };
        // Ignore the StatefulSets of others, of which there may be many.
        if self.changes.tell_owner(&namespace, &set) {
            self.lock().insert((namespace, set), message);
        }
    }

    /// Watches the events of some namespaces, or of the whole Kubernetes cluster, until dropped.
    pub(super) async fn follow(&self, apis: Vec<(Option<String>, Api<Event>)>) {
        futures::future::join_all(apis.into_iter().map(|(_, api)| self.one(api))).await;
    }

    async fn one(&self, api: Api<Event>) {
        let config = watcher::Config::default().page_size(PAGE).fields(FIELDS);
        let (mut events, failing) = (pin!(watcher(api, config).default_backoff()), Failing::default());
        loop {
            match events.try_next().await {
                Ok(Some(watcher::Event::InitApply(event) | watcher::Event::Apply(event))) => self.take(event),
                Ok(Some(_)) => {}
                Ok(None) => return,
                Err(error) => {
                    let error = crate::chain(&error);
                    if failing.is_new(&error) {
                        tracing::warn!(error, "cannot watch events; the causes of refused pods are unknown");
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::id::{FederationKey, ObjectName};
    use serde_json::json;

    use super::*;

    fn event(set: &str, message: &str) -> Event {
        let about = json!({"kind": "StatefulSet", "namespace": "etcd", "name": set});
        serde_json::from_value(json!({"metadata": {}, "involvedObject": about, "message": message})).unwrap()
    }

    #[test]
    fn a_refusal_stands_until_there_is_a_pod() {
        let changes = Changes::default();
        let key = |name: &str| FederationKey {
            namespace: ObjectName::new("etcd").unwrap(),
            name: ObjectName::new(name).unwrap(),
        };
        let (ours, others) = (changes.of(&key("main")), changes.of(&key("other")));
        let refusals = Refusals::new(changes);
        refusals.take(event("main-east-0", "exceeded quota: small"));
        refusals.take(event("database", "exceeded quota: small"));
        assert!(ours.has_changed().unwrap() && !others.has_changed().unwrap());
        assert_eq!(refusals.of("etcd", "main-east-0").as_deref(), Some("exceeded quota: small"));
        assert_eq!(refusals.of("etcd", "database"), None, "nobody here asks for it");
        refusals.over("etcd", "main-east-0");
        assert_eq!(refusals.of("etcd", "main-east-0"), None);
    }
}
