//! The API group of etcd-druid, and the names that quorate reads and writes in its objects.

use kube::ResourceExt as _;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use quorate_kubernetes::names;
use serde_json::{Value, json};

pub(crate) const GROUP: &str = "druid.gardener.cloud";
pub(crate) const VERSION: &str = "v1alpha1";
/// The field manager of everything that is written here.
pub(crate) const MANAGER: &str = "quorate-gardener";
/// gardenlet sets it with each change, and waits until it is gone.
pub(crate) const OPERATION: &str = "gardener.cloud/operation";
pub(crate) fn resource(kind: &str) -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk(GROUP, VERSION, kind))
}

/// On the namespace in both seeds: the [`Phase`](crate::phase::Phase), and the names of the two in the mesh.
pub(crate) const MOVE: &str = "quorate.dev/move";
/// The code of all refusals of a move.
pub(crate) const REFUSED: &str = "ERR_MOVE";

/// [`names::KIND`] of the objects that belong to an `Etcd`.
pub(crate) const KIND: &str = "gardener";
/// The metadata of an object that is deleted together with the `Etcd`.
pub(crate) fn metadata(etcd: &DynamicObject, name: &str) -> Value {
    let owner = json!({
        "apiVersion": format!("{GROUP}/{VERSION}"), "kind": "Etcd", "name": etcd.name_any(), "uid": etcd.uid(),
        "controller": true,
    });
    json!({"name": name, "namespace": etcd.namespace(), "labels": {names::KIND: KIND}, "ownerReferences": [owner]})
}

pub(crate) const OURS: &str = "quorate.dev/etcd";
pub(crate) fn is_up(etcd: &DynamicObject) -> bool {
    etcd.finalizers().iter().any(|finalizer| finalizer == OURS)
}
