//! Why a member has no pod: the refusal of a quota, a policy or a webhook to create it. Only events contain it.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Event;
use kube::api::Api;
use kube::runtime::watcher;
use parking_lot::Mutex;

use super::index::{Changes, PAGE};
use crate::watch::events_of;

/// The events of controllers that could not make the pod of a StatefulSet.
const FIELDS: &str = "involvedObject.kind=StatefulSet,reason=FailedCreate";

/// The message of an event, which lasts as long as that event.
struct Refusal {
    event: Option<String>,
    message: String,
}

/// The newest refusal for each StatefulSet, by namespace and name; cheap to clone. That of an unknown one is
/// kept too: an agent that starts lists the events before it has opened its federations.
#[derive(Clone)]
pub(crate) struct Refusals {
    all: Arc<Mutex<BTreeMap<(String, String), Refusal>>>,
    changes: Changes,
}

impl Refusals {
    pub(crate) fn new(changes: Changes) -> Self {
        Self { all: Arc::default(), changes }
    }

    /// The StatefulSets with a prefix whose pods were refused, each with the cause.
    pub(crate) fn named(&self, namespace: &str, prefix: &str) -> Vec<(String, String)> {
        let all = self.all.lock();
        let found = all.iter().filter(|((of, set), _)| of == namespace && set.starts_with(prefix));
        found.map(|((_, set), refusal)| (set.clone(), refusal.message.clone())).collect()
    }

    /// Forgets the refusal, because the pod exists now.
    pub(crate) fn over(&self, namespace: &str, set: &str) {
        self.all.lock().remove(&(namespace.to_owned(), set.to_owned()));
    }

    fn take(&self, event: Event) {
        let about = event.involved_object;
        let (Some(namespace), Some(set), Some(message)) = (about.namespace, about.name, event.message) else {
            return;
        };
        let refusal = Refusal { event: event.metadata.uid, message };
        self.all.lock().insert((namespace.clone(), set.clone()), refusal);
        self.changes.notify_owners(&namespace, &set);
    }

    /// Forgets the refusal of an event that has expired, unless a newer event has replaced it.
    fn expired(&self, event: &Event) {
        self.all.lock().retain(|_, refusal| refusal.event != event.metadata.uid);
    }

    /// Forgets the refusals of a namespace, or all, before its events are listed again: nothing reports those that
    /// expired while the watch was down.
    fn relisted(&self, namespace: Option<&str>) {
        self.all.lock().retain(|(of, _), _| namespace.is_some_and(|namespace| namespace != of));
    }

    /// Watches the events of some namespaces, or of the whole Kubernetes cluster, until dropped.
    pub(crate) async fn follow(&self, apis: Vec<(Option<String>, Api<Event>)>) {
        futures::future::join_all(apis.into_iter().map(|(namespace, api)| self.one(namespace, api))).await;
    }

    async fn one(&self, namespace: Option<String>, api: Api<Event>) {
        let config = watcher::Config::default().page_size(PAGE).fields(FIELDS);
        let mut events = events_of(api, config, "the causes of refused pods are unknown");
        while let Some(event) = events.next().await {
            match event {
                watcher::Event::InitApply(event) | watcher::Event::Apply(event) => self.take(event),
                watcher::Event::Delete(event) => self.expired(&event),
                watcher::Event::Init => self.relisted(namespace.as_deref()),
                watcher::Event::InitDone => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::id::{FederationKey, ObjectName};
    use serde_json::json;

    use super::*;

    impl Refusals {
        fn of(&self, namespace: &str, set: &str) -> Option<String> {
            self.named(namespace, set).pop().map(|(_, why)| why)
        }
    }

    fn event(set: &str, message: &str) -> Event {
        let about = json!({"kind": "StatefulSet", "namespace": "etcd", "name": set});
        let metadata = json!({"uid": format!("{set}: {message}")});
        serde_json::from_value(json!({"metadata": metadata, "involvedObject": about, "message": message}))
            .unwrap()
    }

    #[test]
    fn a_refusal_from_before_the_federation_was_opened_stands_until_its_event_expires() {
        let refusals = Refusals::new(Changes::default());
        let (old, new) =
            (event("main-east-0", "violates PodSecurity"), event("main-east-0", "exceeded quota"));
        refusals.take(old.clone());
        refusals.take(new.clone());
        refusals.expired(&old);
        assert_eq!(refusals.of("etcd", "main-east-0").as_deref(), Some("exceeded quota"));
        refusals.expired(&new);
        assert_eq!(refusals.of("etcd", "main-east-0"), None);
    }

    #[test]
    fn a_new_list_of_events_replaces_the_refusals_of_its_namespace_only() {
        let refusals = Refusals::new(Changes::default());
        for (listed, stands) in [(Some("other"), true), (Some("etcd"), false), (None, false)] {
            refusals.take(event("main-east-0", "exceeded quota"));
            refusals.relisted(listed);
            assert_eq!(refusals.of("etcd", "main-east-0").is_some(), stands, "{listed:?}");
        }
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
        refusals.over("etcd", "main-east-0");
        assert_eq!(refusals.of("etcd", "main-east-0"), None);
    }
}
