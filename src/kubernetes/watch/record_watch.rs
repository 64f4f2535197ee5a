//! Tracks the latest record in each Secret, from a watch without gaps. An agent that writes a deleted record again has
//! to know that no other client has written since.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use kube::runtime::watcher;
use kube::{Client, ResourceExt as _};
use parking_lot::Mutex;
use quorate_api::config::Kubernetes;
use quorate_core::id::Digest;
use tokio::sync::watch;

use super::index::PAGE;
use super::objects::ObjectCache;
use crate::names::{self, RECORD_KEY};
use crate::watch::events_of;

/// Namespace and name of a Secret.
type ObjectKey = (Box<str>, Box<str>);

/// One record's Secret.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
struct Entry {
    /// The federation, from the label.
    federation: Box<str>,
    /// The uid of the Secret that exists now.
    uid: Option<Box<str>>,
    /// The uid of the Secret that was deleted last.
    deleted: Option<Box<str>>,
    /// The digest of the record that was written last, to any Secret of this name; none if that is uncertain.
    text: Option<Digest>,
    /// The list that is being read contains it.
    listed: bool,
}

/// The latest content of each Secret with a record, also after its deletion; cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct RecordWatch {
    entries: Arc<Mutex<BTreeMap<ObjectKey, Entry>>>,
    changes: watch::Sender<()>,
}

fn text(secret: &Secret) -> Option<Digest> {
    let ByteString(text) = secret.data.as_ref()?.get(RECORD_KEY)?;
    Some(Digest::of(text))
}

fn object_key(secret: &Secret) -> ObjectKey {
    (secret.namespace().unwrap_or_default().into(), secret.name_any().into())
}

fn federation(secret: &Secret) -> Box<str> {
    secret.labels().get(names::FEDERATION).map_or_default(String::as_str).into()
}

fn uid(secret: &Secret) -> Option<Box<str>> {
    secret.metadata.uid.as_deref().map(Into::into)
}

impl RecordWatch {
    /// Processes a new or changed Secret. After a `gap` in the watch earlier versions are unknown. Returns whether
    /// another Secret of this name was deleted meanwhile.
    pub(crate) fn applied(&self, secret: &Secret, gap: bool) -> bool {
        let mut entries = self.entries.lock();
        let entry = entries.entry(object_key(secret)).or_default();
        let now = uid(secret);
        let before = entry.text.filter(|_| !gap || entry.uid == now);
        entry.federation = federation(secret);
        // A Secret without a record is only a placeholder.
        entry.text = text(secret).or(before);
        entry.listed = true;
        let another = entry.uid.is_some() && entry.uid != now;
        let old = std::mem::replace(&mut entry.uid, now);
        if another {
            entry.deleted = old;
        }
        drop(entries);
        self.changes.send_replace(());
        another
    }

    /// Processes a deletion; `secret` is the last state.
    pub(crate) fn deleted(&self, secret: &Secret) {
        let mut entries = self.entries.lock();
        let entry = entries.entry(object_key(secret)).or_default();
        entry.text = text(secret).or(entry.text);
        (entry.uid, entry.deleted) = (None, uid(secret));
        drop(entries);
        self.changes.send_replace(());
    }

    fn list_begins(&self, namespace: Option<&str>) {
        let mut entries = self.entries.lock();
        let ours = entries.iter_mut().filter(|((of, _), _)| namespace.is_none_or(|name| name == &**of));
        ours.for_each(|(_, entry)| entry.listed = false);
    }

    /// Secrets missing from the list were deleted while the watch was interrupted, perhaps after further writes.
    fn list_ends(&self, namespace: Option<&str>) -> Vec<(ObjectKey, Box<str>)> {
        let mut entries = self.entries.lock();
        let ours = entries.iter_mut().filter(|((of, _), _)| namespace.is_none_or(|name| name == &**of));
        let mut gone = Vec::new();
        for (place, entry) in ours.filter(|(_, entry)| !entry.listed) {
            entry.text = None;
            if let Some(uid) = entry.uid.take() {
                entry.deleted = Some(uid);
                gone.push((place.clone(), entry.federation.clone()));
            }
        }
        drop(entries);
        self.changes.send_replace(());
        gone
    }

    /// Whether the Secret with this uid was deleted.
    pub(crate) fn is_deleted(&self, namespace: &str, name: &str, uid: &str) -> bool {
        let entries = self.entries.lock();
        let entry = entries.get(&(namespace.into(), name.into()));
        entry.is_some_and(|entry| entry.deleted.as_deref() == Some(uid))
    }

    /// The digest of the last record that was written before this Secret was created, or to it; none if that is
    /// uncertain, or not known within `timeout`.
    pub(crate) async fn last(
        &self,
        namespace: &str,
        name: &str,
        uid: &str,
        timeout: Duration,
    ) -> Option<Digest> {
        let place: ObjectKey = (namespace.into(), name.into());
        let mut changes = self.changes.subscribe();
        let seen = async {
            loop {
                changes.mark_unchanged();
                let found = self
                    .entries
                    .lock()
                    .get(&place)
                    .filter(|entry| entry.uid.as_deref() == Some(uid))
                    .cloned();
                if let Some(entry) = found {
                    return entry.text;
                }
                // Never fails: `self` holds the sender.
                let _ = changes.changed().await;
            }
        };
        tokio::time::timeout(timeout, seen).await.ok().flatten()
    }

    /// Watches the records in the configured namespaces until dropped.
    pub(crate) async fn follow(&self, client: &Client, section: &Kubernetes, objects: &ObjectCache) {
        let apis = crate::client::apis::<Secret>(client, section).into_iter();
        futures::future::join_all(apis.map(|(namespace, api)| self.one(namespace, api, objects))).await;
    }

    async fn one(&self, namespace: Option<String>, api: Api<Secret>, objects: &ObjectCache) {
        let records = format!("{}={},{}=record", names::MANAGED_BY, names::QUORATE, names::KIND);
        let config = watcher::Config::default().labels(&records).page_size(PAGE);
        let mut events = events_of(api, config, "the deletion of a record is noticed only at the next write");
        while let Some(event) = events.next().await {
            match event {
                watcher::Event::Init => self.list_begins(namespace.as_deref()),
                watcher::Event::InitApply(secret) => {
                    if self.applied(&secret, true) {
                        objects.record_deleted(&object_key(&secret).0, &federation(&secret));
                    }
                }
                watcher::Event::Apply(secret) => {
                    self.applied(&secret, false);
                }
                watcher::Event::Delete(secret) => {
                    self.deleted(&secret);
                    objects.record_deleted(&object_key(&secret).0, &federation(&secret));
                }
                watcher::Event::InitDone => {
                    for (place, federation) in self.list_ends(namespace.as_deref()) {
                        objects.record_deleted(&place.0, &federation);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use kube::api::ObjectMeta;

    use super::*;

    fn secret(uid: &str, record: Option<&str>) -> Secret {
        let content = |text: &str| BTreeMap::from([(RECORD_KEY.to_owned(), ByteString(text.into()))]);
        let labels = BTreeMap::from([(names::FEDERATION.to_owned(), "main".to_owned())]);
        let metadata = ObjectMeta {
            namespace: Some("etcd".to_owned()),
            name: Some("r".to_owned()),
            uid: Some(uid.to_owned()),
            labels: Some(labels),
            ..ObjectMeta::default()
        };
        Secret { metadata, data: record.map(content), ..Secret::default() }
    }

    async fn last(record_watch: &RecordWatch, uid: &str) -> Option<Digest> {
        record_watch.last("etcd", "r", uid, Duration::from_secs(1)).await
    }

    #[tokio::test(start_paused = true)]
    async fn what_lay_there_last_is_known_only_without_a_gap() {
        let (record_watch, newest) = (RecordWatch::default(), Some(Digest::of(b"2")));
        assert_eq!(last(&record_watch, "a").await, None, "nothing was told");
        record_watch.applied(&secret("a", Some("1")), true);
        record_watch.applied(&secret("a", Some("2")), false);
        assert_eq!(last(&record_watch, "a").await, newest);
        record_watch.deleted(&secret("a", Some("2")));
        assert!(record_watch.is_deleted("etcd", "r", "a") && !record_watch.is_deleted("etcd", "r", "b"));
        assert_eq!(last(&record_watch, "b").await, None, "not there yet");
        record_watch.applied(&secret("b", None), false);
        assert_eq!(last(&record_watch, "b").await, newest, "an empty one only keeps the place");

        // Deleted and created again while the watch was interrupted.
        record_watch.list_begins(None);
        assert!(record_watch.applied(&secret("c", None), true), "another one is gone");
        assert_eq!(record_watch.list_ends(None), []);
        assert_eq!(last(&record_watch, "c").await, None);
        assert!(record_watch.is_deleted("etcd", "r", "b"));
        record_watch.applied(&secret("c", Some("3")), false);
        record_watch.list_begins(Some("other"));
        assert_eq!(record_watch.list_ends(Some("other")), [], "another namespace");
        record_watch.list_begins(Some("etcd"));
        assert_eq!(record_watch.list_ends(Some("etcd")), [(("etcd".into(), "r".into()), "main".into())]);
        record_watch.applied(&secret("d", None), false);
        assert_eq!(last(&record_watch, "d").await, None, "who knows what was written before the end");
    }

    #[tokio::test(start_paused = true)]
    async fn a_watch_that_is_behind_is_waited_for() {
        let record_watch = RecordWatch::default();
        record_watch.applied(&secret("a", Some("1")), true);
        let later = async {
            tokio::time::sleep(Duration::from_millis(500)).await;
            record_watch.deleted(&secret("a", Some("2")));
            record_watch.applied(&secret("b", None), false);
        };
        let (found, ()) = futures::future::join(last(&record_watch, "b"), later).await;
        assert_eq!(found, Some(Digest::of(b"2")));
    }
}
