//! Which events of a watch mean that an object has to be applied again. Pure.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};

use crate::names;

/// Namespace and name.
pub(super) type ObjectKey = (Box<str>, Box<str>);

/// The fields of an object that the agent owns, from its entry in `managedFields`.
///
/// The API server updates the entry's time only when its owner writes. A change by another client removes the changed
/// fields from the entry and keeps the time, so both are distinguished without knowing what was applied. Status
/// updates, annotations of clouds and other fields that the agent does not set leave the entry unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Owned {
    /// Made by server-side apply; a plain write has an entry of its own.
    applied: bool,
    /// Seconds since 1970.
    written: i64,
    /// A hash of the fields.
    fields: u64,
}

impl Owned {
    fn of(metadata: &ObjectMeta) -> Option<Self> {
        let ours = |entry: &&ManagedFieldsEntry| {
            entry.manager.as_deref() == Some(names::MANAGER) && entry.subresource.is_none()
        };
        let applied = |entry: &&ManagedFieldsEntry| entry.operation.as_deref() == Some("Apply");
        let entries = || metadata.managed_fields.iter().flatten().filter(ours);
        let entry = entries().find(applied).or_else(|| entries().next())?;
        let mut hasher = DefaultHasher::new();
        entry.fields_v1.as_ref().map(|fields| fields.0.to_string()).hash(&mut hasher);
        Some(Self {
            applied: applied(&entry),
            written: entry.time.as_ref().map_or(0, |time| time.0.as_second()),
            fields: hasher.finish(),
        })
    }

    /// Whether another client has changed fields that were owned `before`.
    fn lost(before: Self, now: Option<Self>) -> bool {
        now.is_none_or(|now| {
            (now.applied, now.written) == (before.applied, before.written) && now.fields != before.fields
        })
    }
}

/// An object that the agent has created.
#[derive(Debug)]
struct Tracked {
    /// The name of its federation.
    federation: Box<str>,
    owned: Owned,
    /// The list that is being read contains it.
    listed: bool,
}

/// An object that has to be applied again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Strayed {
    pub(super) place: ObjectKey,
    /// The name of its federation.
    pub(super) federation: Box<str>,
    pub(super) deleted: bool,
}

/// The objects of one watch. Only those that the agent has created are tracked: controllers copy the labels of a
/// Service to the `EndpointSlice`s that they create for it.
#[derive(Debug, Default)]
pub(super) struct Objects(BTreeMap<ObjectKey, Tracked>);

fn object_key(metadata: &ObjectMeta) -> ObjectKey {
    let word = |word: &Option<String>| word.as_deref().unwrap_or_default().into();
    (word(&metadata.namespace), word(&metadata.name))
}

impl Objects {
    /// A new list begins: objects missing from it were deleted while the watch was interrupted.
    pub(super) fn list_begins(&mut self) {
        self.0.values_mut().for_each(|known| known.listed = false);
    }

    /// The list is complete. Returns the objects that were missing from it.
    pub(super) fn list_ends(&mut self) -> Vec<Strayed> {
        let gone = self.0.extract_if(.., |_, known| !known.listed);
        gone.map(|(place, known)| Strayed { place, federation: known.federation, deleted: true }).collect()
    }

    /// Processes a new or changed object. Returns it if another client has changed it.
    pub(super) fn applied(&mut self, metadata: &ObjectMeta) -> Option<Strayed> {
        let federation = metadata.labels.as_ref()?.get(names::FEDERATION)?;
        let (now, leaves) = (Owned::of(metadata), metadata.deletion_timestamp.is_some());
        match self.0.entry(object_key(metadata)) {
            Entry::Vacant(entry) => {
                let owned = now.filter(|_| !leaves)?;
                entry.insert(Tracked { federation: federation.as_str().into(), owned, listed: true });
                None
            }
            Entry::Occupied(mut entry) => {
                let known = entry.get_mut();
                known.listed = true;
                let lost = Owned::lost(known.owned, now);
                known.owned = now.unwrap_or(known.owned);
                // An object that is being deleted can be restored only after it is gone.
                let federation = (lost && !leaves).then(|| known.federation.clone())?;
                Some(Strayed { place: entry.key().clone(), federation, deleted: false })
            }
        }
    }

    /// Processes the end of an object: it was deleted, or has lost the labels of the watch.
    pub(super) fn deleted(&mut self, metadata: &ObjectMeta) -> Option<Strayed> {
        let (place, known) = self.0.remove_entry(&object_key(metadata))?;
        Some(Strayed { place, federation: known.federation, deleted: true })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn entry(manager: &str, operation: &str, second: u32, fields: &Value) -> Value {
        json!({
            "manager": manager, "operation": operation, "time": format!("2026-01-01T00:00:{second:02}Z"),
            "fieldsType": "FieldsV1", "fieldsV1": fields,
        })
    }

    fn object(entries: &[Value]) -> ObjectMeta {
        serde_json::from_value(json!({
            "namespace": "etcd", "name": "main-client", "labels": {"quorate.dev/federation": "main"},
            "managedFields": entries,
        }))
        .unwrap()
    }

    fn ours(second: u32, fields: &Value) -> Value {
        entry(names::MANAGER, "Apply", second, fields)
    }

    fn strayed(deleted: bool) -> Strayed {
        Strayed { place: ("etcd".into(), "main-client".into()), federation: "main".into(), deleted }
    }

    #[test]
    fn only_what_another_client_changes_is_put_back() {
        let (full, less) =
            (json!({"f:spec": {"f:ports": {}, "f:type": {}}}), json!({"f:spec": {"f:type": {}}}));
        let mut objects = Objects::default();
        assert_eq!(objects.applied(&object(&[ours(1, &full)])), None, "new");
        let cloud = entry("cloud-controller-manager", "Update", 2, &json!({"f:status": {}}));
        assert_eq!(objects.applied(&object(&[ours(1, &full), cloud])), None, "a field that is not ours");
        assert_eq!(objects.applied(&object(&[ours(3, &less)])), None, "the agent itself applies less");
        assert_eq!(objects.applied(&object(&[ours(4, &full)])), None, "and more");
        let edit = entry("kubectl-edit", "Update", 5, &json!({"f:spec": {"f:ports": {}}}));
        assert_eq!(objects.applied(&object(&[ours(4, &less), edit.clone()])), Some(strayed(false)));
        assert_eq!(objects.applied(&object(&[ours(4, &less), edit.clone()])), None, "asked for once");
        assert_eq!(objects.applied(&object(&[ours(6, &full)])), None, "put back");
        assert_eq!(objects.applied(&object(&[edit])), Some(strayed(false)), "nothing of it is ours any more");
    }

    #[test]
    fn a_deletion_is_noticed_also_without_a_watch() {
        let fields = json!({"f:data": {}});
        let mut objects = Objects::default();
        let there = object(&[ours(1, &fields)]);
        assert_eq!(objects.deleted(&there), None, "never seen");
        objects.applied(&there);
        assert_eq!(objects.deleted(&there), Some(strayed(true)));
        assert_eq!(objects.deleted(&there), None);
        objects.applied(&there);
        objects.list_begins();
        assert_eq!(objects.applied(&there), None);
        assert_eq!(objects.list_ends(), []);
        objects.list_begins();
        assert_eq!(objects.list_ends(), [strayed(true)]);
        assert_eq!(objects.list_ends(), []);
    }

    #[test]
    fn what_others_made_and_what_is_being_deleted_is_left_alone() {
        let mut objects = Objects::default();
        let copy = object(&[entry("kube-controller-manager", "Update", 1, &json!({"f:endpoints": {}}))]);
        objects.applied(&copy);
        assert_eq!(objects.deleted(&copy), None, "a controller's EndpointSlice with copied labels");
        let (full, less) = (json!({"f:a": {}, "f:b": {}}), json!({"f:a": {}}));
        objects.applied(&object(&[ours(1, &full)]));
        let leaves = ObjectMeta {
            deletion_timestamp: serde_json::from_value(json!("2026-01-01T00:00:02Z")).unwrap(),
            ..object(&[ours(1, &less)])
        };
        assert_eq!(objects.applied(&leaves), None, "its deletion is what counts");
        assert_eq!(objects.deleted(&leaves), Some(strayed(true)));
    }
}
