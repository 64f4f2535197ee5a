//! `EtcdSnapshot`: an on-demand backup, whose status shows when it is complete.

use kube::CustomResource;
use quorate_core::condition::Condition;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Requests a backup of everything that an etcd holds at this moment. Apply it in one cluster; copies are kept in
/// several. It can be deleted at any time: the copies are pruned when they are old.
#[derive(CustomResource, Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "quorate.dev",
    version = "v1alpha1",
    kind = "EtcdSnapshot",
    plural = "etcdsnapshots",
    namespaced,
    category = "quorate",
    status = "EtcdSnapshotStatus",
    derive = "PartialEq",
    doc = "Asks for everything that an etcd holds at this moment to be saved at several sites.",
    printcolumn = r#"{"name": "Federation", "type": "string", "jsonPath": ".spec.federation"}"#,
    printcolumn = r#"{"name": "Revision", "type": "integer", "jsonPath": ".status.revision"}"#,
    printcolumn = r#"{"name": "Saved", "type": "string", "jsonPath": ".status.conditions[?(@.type==\"Saved\")].status"}"#,
    printcolumn = r#"{"name": "Sites", "type": "string", "jsonPath": ".status.sites"}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#
)]
pub struct EtcdSnapshotSpec {
    /// The name of the `FederatedEtcd`, in the same namespace. Create another EtcdSnapshot for a later moment.
    #[schemars(
        length(min = 1, max = 63),
        extend("x-kubernetes-validations" = [{"rule": "self == oldSelf", "message": "make another EtcdSnapshot"}])
    )]
    pub federation: String,
}

/// The progress of the backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct EtcdSnapshotStatus {
    /// The revision that the backup must reach: that of the etcd at the time of the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
    /// The sites that hold the backup.
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub sites: Vec<String>,
    /// `Saved` is True once enough sites hold it.
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition<String>>,
}
