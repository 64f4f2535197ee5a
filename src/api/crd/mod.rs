//! `FederatedEtcd`, version v1alpha1, for Kubernetes and for manifest files. Doc comments become the descriptions that
//! `kubectl explain` shows. Sections without names or ids are those of `core`; the others hold text here, so that
//! [`from_cr`] can report all their mistakes at once.
//!
//! The spec has no defaults: the digest of a spec is taken before defaulting, and defaults live in `quorate-core`
//! (docs/internals/agreement.md). The CEL rules check what CEL can express, with the messages of `core`; `core` repeats
//! these checks for manifest files.

mod convert;
mod rules;
mod snapshot;
mod status;
pub mod user;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSON, JSONSchemaProps, JSONSchemaPropsOrArray,
};
use kube::{CustomResource, CustomResourceExt as _};
use quorate_core::federation::source::BootstrapSource;
use quorate_core::federation::spec::{
    AdoptMode, BackupSpec, EtcdSettings, LeaderSpec, MaintenanceSpec, RestoreMode, Role, Survive, UpdateSpec,
};
use quorate_core::federation::standby::StandbySpec;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::workload::Workload;

pub use convert::{from_cr, plain_version, recipient, spec_from_cr, workloads};
pub use snapshot::{EtcdSnapshot, EtcdSnapshotSpec, EtcdSnapshotStatus};
pub use status::{ClientTlsStatus, FederatedEtcdStatus, Summary};

/// The API group.
pub const GROUP: &str = "quorate.dev";
/// The version of the API.
pub const API_VERSION: &str = "quorate.dev/v1alpha1";
/// The kind.
pub const KIND: &str = "FederatedEtcd";
/// The kind in the paths of the API.
pub const PLURAL: &str = "federatedetcds";

/// One etcd, kept quorate across Kubernetes clusters and zones. The same object, byte for byte, is applied in every
/// cluster that it names.
#[derive(CustomResource, Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "quorate.dev",
    version = "v1alpha1",
    kind = "FederatedEtcd",
    plural = "federatedetcds",
    namespaced,
    shortname = "fetcd",
    category = "quorate",
    status = "FederatedEtcdStatus",
    derive = "PartialEq",
    doc = "One etcd, kept quorate across Kubernetes clusters and zones. The same object is applied in every cluster \
           that it names.",
    scale(spec_replicas_path = ".spec.members", status_replicas_path = ".status.arithmetic.voters"),
    printcolumn = r#"{"name": "Clusters", "type": "string", "jsonPath": ".status.summary.clusters"}"#,
    printcolumn = r#"{"name": "Voters", "type": "string", "jsonPath": ".status.summary.voters"}"#,
    printcolumn = r#"{"name": "Quorate", "type": "string", "jsonPath": ".status.conditions[?(@.type==\"Quorate\")].status"}"#,
    printcolumn = r#"{"name": "Leader", "type": "string", "jsonPath": ".status.summary.leader"}"#,
    printcolumn = r#"{"name": "Epoch", "type": "integer", "jsonPath": ".status.epoch"}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#,
    printcolumn = r#"{"name": "Heartbeat", "type": "date", "jsonPath": ".status.lastHeartbeatTime"}"#,
    printcolumn = r#"{"name": "Reason", "type": "string", "jsonPath": ".status.conditions[?(@.type==\"Ready\")].reason", "priority": 1}"#
)]
#[schemars(extend("x-kubernetes-validations" = rules::spec()))]
pub struct FederatedEtcdSpec {
    /// Total number of voters: odd, at most 7. Absent: 3 for up to four clusters, 5 for more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int32"))]
    pub members: Option<u32>,
    /// The clusters (sites) that share this etcd, by their names in the mesh.
    #[schemars(
        length(max = 32),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"])
    )]
    pub clusters: Vec<Cluster>,
    /// The failure that must not stop writes. Absent: the best that the number of clusters and zones allows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survive: Option<Survive>,
    /// Version of etcd: a minor (`"3.6"`) or an exact version (`"3.6.16"`, `"v3.6.16"`), in quotes. Absent: 3.6. If it
    /// is changed, members are restarted with it, one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), extend("x-kubernetes-validations" = rules::version()))]
    pub version: Option<String>,
    /// How another version reaches the members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update: Option<UpdateSpec>,
    /// Defragmentation, and when members may be restarted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<MaintenanceSpec>,
    /// Stops all members after a verified backup. Their volumes stay, and they start again when this is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hibernate: Option<bool>,
    /// Where the raft leader should be.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<LeaderSpec>,
    /// Settings for the cluster with the role `Standby`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbySpec>,
    /// The cluster that was promoted last; `quorate promote` writes it. If that cluster has the role `Standby`, the roles
    /// are exchanged: it has all voters, and the cluster that had them is the standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub primary: Option<String>,
    /// Settings of etcd itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kubernetes-validations" = rules::timers()), transform = rules::of_etcd)]
    pub etcd: Option<EtcdSettings>,
    /// Permits a single voter, which has no fault tolerance, and scaling down to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_single_voter: Option<bool>,
    /// The first start (bootstrap) of the federation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<BootstrapSection>,
    /// An external etcd to adopt: it becomes this federation, and its members are replaced one by one. Remove this
    /// section when no external member is left. `quorate adopt` writes it. Absent: a new etcd is bootstrapped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopt: Option<AdoptSection>,
    /// Intervals of backups, and an additional store. By default the clusters keep copies themselves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kubernetes-validations" = rules::intervals()), transform = rules::of_backup)]
    pub backup: Option<BackupSpec>,
    /// Disaster recovery: restores the federation from the data of a surviving member or from the newest backup.
    /// `quorate recover` shows what would be lost and writes this section. It must be the same in every cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreSection>,
    /// Settings of the members on Kubernetes: resources, scheduling, volumes, and the Service for clients. Absent: the
    /// values of the chart in each cluster. Each cluster reads its own object, so you can change one cluster after the
    /// other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<Workload>,
    /// An exception from one rule for one operation, decided by the operator. It takes effect without activation of the
    /// spec and is used once. `quorate plan` prints the lines to paste.
    #[serde(default, rename = "override", skip_serializing_if = "Option::is_none")]
    pub exception: Option<OverrideSection>,
}

/// One cluster (site) of a federation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = rules::role()))]
pub struct Cluster {
    /// The name of the cluster in the mesh.
    #[schemars(length(max = 63), extend("x-kubernetes-validations" = rules::label()))]
    pub name: String,
    /// Number of voters in this cluster. Absent: an even share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int32"))]
    pub members: Option<u32>,
    /// Zones over which its voters are spread, in this order. Absent: one zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(max = 16),
        inner(length(max = 63)),
        extend("x-kubernetes-list-type" = "set", "x-kubernetes-validations" = rules::zones())
    )]
    pub zones: Option<Vec<String>>,
    /// Whether this cluster gets the extra voter if the voters cannot be divided evenly, and the first member at
    /// bootstrap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preferred: Option<bool>,
    /// Ids of permanently lost members (hexadecimal, in quotes). List only members whose disks are gone: a listed
    /// member can never return.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(max = 16),
        inner(length(max = 16)),
        extend("x-kubernetes-list-type" = "set", "x-kubernetes-validations" = rules::member_ids())
    )]
    pub lost_members: Option<Vec<String>>,
    /// `Tiebreaker`: this cluster or machine has one voter, which stores all data, serves no application, and leads only
    /// while that keeps more sites writing. `Standby`: it has no voter, gets all changes within about a second, and can be
    /// promoted. Absent: its voters serve applications.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
    /// Settings for this cluster that replace those of `spec.kubernetes`, such as the storage class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<Workload>,
}

/// The first start of a federation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BootstrapSection {
    /// Clusters that need not agree to the bootstrap. They cannot vote on it afterwards either, but join later. List a
    /// cluster only if it does not exist yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), inner(length(max = 63)), extend("x-kubernetes-list-type" = "set"))]
    pub skip_clusters: Option<Vec<String>>,
    /// The uids of earlier federations of this name that you give up. No empty etcd is bootstrapped beside the backups of
    /// one that was not deleted on purpose, unless it is listed here. The reason `BackupsExist` names the uid. The
    /// backups are not removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), inner(length(max = 36)), extend("x-kubernetes-list-type" = "set"))]
    pub abandon: Option<Vec<String>>,
    /// The backup to start with. Absent: etcd starts empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kubernetes-validations" = rules::source()))]
    pub from: Option<Box<BootstrapSource>>,
}

/// An external etcd, which quorate did not create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AdoptSection {
    /// The cluster (site) whose agent connects to the external members and acts for them.
    #[schemars(length(max = 63))]
    pub cluster: String,
    /// The id of the external etcd cluster (hexadecimal, in quotes). Nothing is changed if an endpoint leads to another
    /// etcd cluster.
    #[schemars(length(max = 16), extend("x-kubernetes-validations" = rules::cluster_id()))]
    pub cluster_id: String,
    /// Client URLs of the external members, one for each: `https://host:port`.
    #[schemars(
        length(max = 16),
        inner(length(max = 256)),
        extend("x-kubernetes-list-type" = "set", "x-kubernetes-validations" = rules::endpoints())
    )]
    pub endpoints: Vec<String>,
    /// Root certificates (PEM) that sign the peer certificates of the external members. Never include a key.
    #[serde(rename = "peerCA")]
    #[schemars(length(max = 65536), extend("x-kubernetes-validations" = rules::peer_ca()))]
    pub peer_ca: String,
    /// What happens to the external members. `Replace`: all new members join, then the external ones are removed.
    /// `ReplaceStopped`: each only once it is in `lostMembers`. `Extend`: two new members join, and the external ones
    /// stay. `Return`: the new members are removed again. Absent: `Replace`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<AdoptMode>,
}

/// The operator's decision after a disaster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreSection {
    /// The source of the data. `Snapshot`: the newest backup. `Survivors`: the most recent data on the remaining disks,
    /// as a rule without any loss. `Empty`: none, all data are given up.
    pub mode: RestoreMode,
    /// The uid of the federation and the new epoch, `<uid>/<epoch>`, as a confirmation.
    #[schemars(length(max = 64), extend("x-kubernetes-validations" = rules::confirmed()))]
    pub confirm: String,
    /// Clusters that are permanently lost, or that are unreachable and serve no clients. They do not vote on the
    /// restore, and join again if they return.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), inner(length(max = 63)), extend("x-kubernetes-list-type" = "set"))]
    pub lost_sites: Option<Vec<String>>,
    /// Rolls back to this revision, even if etcd has quorum. The present state is backed up first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1), extend("format" = "int64"))]
    pub revision: Option<u64>,
    /// The epoch of that revision. Absent: the latest one that has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1), extend("format" = "int64"))]
    pub revision_epoch: Option<u64>,
    /// With `revision`: users and roles go back too, so that deleted users and replaced passwords are valid again.
    /// Absent: they stay as they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_users: Option<bool>,
    /// The newest backup is not restored if it ends before this revision. `quorate promote` sets it to the revision on
    /// which its statement of the loss rests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1), extend("format" = "int64"))]
    pub min_revision: Option<u64>,
}

/// An exception by the operator: only I3, I13, I17 and I25 can be overridden, for one operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = rules::exception()))]
pub struct OverrideSection {
    /// The rule: I3, I13, I17 or I25.
    #[schemars(length(max = 8))]
    pub rule: String,
    /// The operation as `quorate plan` prints it, for example `ReplaceDead/8e9e05c52164694d`.
    #[schemars(length(max = 256))]
    pub operation: String,
    /// Who decided it, for the record.
    #[schemars(length(max = 256))]
    pub by: String,
}

/// The definition of `FederatedEtcd` as it is installed.
pub fn definition() -> CustomResourceDefinition {
    // With all fields that a status always has: programs read it with types that require them.
    let new = FederatedEtcdStatus {
        observed_generation: Some(FederatedEtcdStatus::UNOBSERVED),
        ..FederatedEtcdStatus::default()
    };
    with_first_status(installed(FederatedEtcd::crd(), &rules::object()), &new)
}

/// The definition of `EtcdSnapshot`.
pub fn snapshot_definition() -> CustomResourceDefinition {
    installed(EtcdSnapshot::crd(), &serde_json::Value::Null)
}

/// The definition of `EtcdUser`.
pub fn user_definition() -> CustomResourceDefinition {
    let new = serde_json::json!({"observedGeneration": FederatedEtcdStatus::UNOBSERVED});
    with_first_status(installed(user::EtcdUser::crd(), &serde_json::Value::Null), &new)
}

/// Sets the status that an object has until an agent writes one.
fn with_first_status(mut crd: CustomResourceDefinition, first: &impl Serialize) -> CustomResourceDefinition {
    let schemas = crd
        .spec
        .versions
        .iter_mut()
        .filter_map(|version| version.schema.as_mut()?.open_api_v3_schema.as_mut());
    for status in schemas.filter_map(|schema| schema.properties.as_mut()?.get_mut("status")) {
        status.default = serde_json::to_value(first).ok().map(JSON);
    }
    crd
}

fn installed(mut crd: CustomResourceDefinition, rules: &serde_json::Value) -> CustomResourceDefinition {
    // Neither Helm nor Gardener may delete the definition, and every etcd with it.
    let keep = [("helm.sh/resource-policy", "keep"), ("resources.gardener.cloud/keep-object", "true")];
    crd.metadata
        .annotations
        .get_or_insert_default()
        .extend(keep.map(|(name, value)| (name.into(), value.into())));
    for version in &mut crd.spec.versions {
        if let Some(schema) = version.schema.as_mut().and_then(|schema| schema.open_api_v3_schema.as_mut()) {
            without_defaults(schema);
            schema.x_kubernetes_validations = serde_json::from_value(rules.clone()).ok();
        }
    }
    crd
}

/// schemars copies the defaults of serde into the schema, and an API server would write them into the object.
fn without_defaults(schema: &mut JSONSchemaProps) {
    schema.default = None;
    schema.properties.iter_mut().flat_map(|fields| fields.values_mut()).for_each(without_defaults);
    if let Some(JSONSchemaPropsOrArray::Schema(items)) = &mut schema.items {
        without_defaults(items);
    }
}

/// A definition as YAML.
pub fn yaml(definition: &CustomResourceDefinition) -> String {
    let header = "# Generated by `make gen` from src/api/crd; do not edit.\n";
    header.to_owned() + &serde_saphyr::to_string(definition).unwrap_or_default()
}

/// The JSON schema of one part of a resource (`spec` or `status`), as it is in its definition.
pub fn schema(definition: &CustomResourceDefinition, part: &str) -> serde_json::Value {
    let json = serde_json::to_value(definition).unwrap_or_default();
    let pointer = format!("/spec/versions/0/schema/openAPIV3Schema/properties/{part}");
    json.pointer(&pointer).cloned().unwrap_or_default()
}

#[cfg(test)]
mod tests;
