//! Remembers for a short time what was applied for each `Etcd`. Each new status of its `FederatedEtcd` starts a pass, and
//! applying the same objects again would be most of the requests of a seed that starts.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use kube::ResourceExt as _;
use kube::api::DynamicObject;
use quorate_core::id::Digest;
use quorate_link::clock::Clock;
use serde_json::{Value, json};

use crate::api::OPERATION;

/// Less than the interval of the passes without an event, which put back the objects that are not watched.
const REMEMBERED: Duration = Duration::from_mins(2);

/// By the uid of the `Etcd`.
#[derive(Default)]
pub(crate) struct Applied(Mutex<HashMap<String, (Digest, Clock)>>);

/// Changes with the desired objects, and with everything that others can edit in the `FederatedEtcd` but its status.
fn digest(desired: &Value, found: &DynamicObject) -> Digest {
    let metadata = (found.uid(), found.labels(), found.annotations(), found.owner_references());
    Digest::of(json!([desired, found.data["spec"], metadata]).to_string().as_bytes())
}

impl Applied {
    /// Whether applying `desired` has led to `found` a moment ago. A request of gardenlet is always carried out.
    pub(crate) fn has(&self, etcd: &DynamicObject, desired: &Value, found: &DynamicObject) -> bool {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = etcd.uid().and_then(|uid| all.get(&uid)).filter(|(_, age)| age.elapsed() < REMEMBERED);
        !etcd.annotations().contains_key(OPERATION)
            && known.is_some_and(|(last, _)| *last == digest(desired, found))
    }

    /// Forgets what was applied before: the next write may fail half-way.
    pub(crate) fn forget(&self, etcd: &DynamicObject) {
        let (mut all, uid) = (self.0.lock().unwrap_or_else(PoisonError::into_inner), etcd.uid());
        all.retain(|known, (_, age)| Some(known) != uid.as_ref() && age.elapsed() < REMEMBERED);
    }

    /// Notes that applying `desired` has led to `written`.
    pub(crate) fn note(&self, etcd: &DynamicObject, desired: &Value, written: &DynamicObject) {
        let entry = etcd.uid().map(|uid| (uid, (digest(desired, written), Clock::start())));
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend(entry);
    }
}

#[test]
fn only_a_new_status_is_no_reason_to_apply_again() {
    let object = |value| serde_json::from_value::<DynamicObject>(value).unwrap();
    let written = json!({"metadata": {"uid": "f", "resourceVersion": "1"}, "spec": {"members": 3}});
    let edited = |path: &[&str]| {
        let mut copy = written.clone();
        *path.iter().fold(&mut copy, |value, key| &mut value[*key]) = json!("2");
        object(copy)
    };
    let (applied, etcd, desired) = (Applied::default(), object(json!({"metadata": {"uid": "e"}})), json!(1));
    let found = object(written.clone());
    assert!(!applied.has(&etcd, &desired, &found));
    applied.note(&etcd, &desired, &found);
    for path in [["status", "epoch"], ["metadata", "resourceVersion"]] {
        assert!(applied.has(&etcd, &desired, &edited(&path)), "{path:?}");
    }
    let edits: [&[&str]; 4] = [
        &["spec", "members"],
        &["metadata", "uid"],
        &["metadata", "labels", "a"],
        &["metadata", "annotations", "a"],
    ];
    for path in edits {
        assert!(!applied.has(&etcd, &desired, &edited(path)), "{path:?}");
    }
    assert!(!applied.has(&etcd, &json!(2), &found));
    for other in [json!({"uid": "another"}), json!({"uid": "e", "annotations": {OPERATION: "reconcile"}})] {
        assert!(!applied.has(&object(json!({"metadata": other})), &desired, &found));
    }
    applied.forget(&etcd);
    assert!(!applied.has(&etcd, &desired, &found));
}
