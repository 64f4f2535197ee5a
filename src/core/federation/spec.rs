//! The `spec` of a `FederatedEtcd`: the desired state, identical at every site. The CRD has the same types
//! where they have a `JsonSchema`, so their comments are shown to users.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::federation::layout::{self, Layout};
use crate::federation::source::{BootstrapSource, EncryptionSpec};
use crate::federation::standby::StandbySpec;
use crate::id::{ClusterId, Confirmed, Digest, FederationKey, MemberId, SiteName, Uid, ZoneName};
use crate::reason::Rule;

/// The etcd version that is used if the spec names none.
pub const DEFAULT_VERSION: &str = "3.6";

/// The `spec` of a `FederatedEtcd`, without the settings that concern only one site. It must be the same at every site.
/// Defaults are never written into it: the sites compare a digest of the fields that are set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Spec {
    /// Total number of voters: odd, at most 7. Default: the sum of `clusters[].members`, and at least 3 (from five
    /// sites on 5) if any site does not set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<u32>,
    /// The sites that share this etcd cluster.
    pub clusters: Vec<ClusterSpec>,
    /// The failure that the layout must survive. A layout that cannot survive it is rejected. Default: no requirement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survive: Option<Survive>,
    /// Version of etcd: a minor (`3.6`) or an exact version (`3.6.16`). Default: 3.6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// How another version reaches the members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update: Option<UpdateSpec>,
    /// Defragmentation, and when members may be restarted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<MaintenanceSpec>,
    /// Stops all members after a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hibernate: Option<bool>,
    /// Where the raft leader should be.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<LeaderSpec>,
    /// Settings for the site with the role `Standby`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbySpec>,
    /// The site that was promoted last. If it has the role `Standby`, it has all voters, and another site is the standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary: Option<SiteName>,
    /// Settings of etcd itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd: Option<EtcdSettings>,
    /// Allows a single voter, which has no fault tolerance, and scaling down to one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_single_voter: Option<bool>,
    /// How the etcd cluster is bootstrapped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<BootstrapSpec>,
    /// An existing etcd cluster to adopt. Default: a new etcd cluster is bootstrapped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopt: Option<AdoptSpec>,
    /// An additional store for backups, and how often they run. By default the sites keep copies themselves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupSpec>,
    /// Restores the etcd cluster after a disaster. `quorate recover` writes this section.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreSpec>,
    /// An exception from one rule for one operation. It takes effect immediately, without activation of the spec.
    #[serde(default, rename = "override", skip_serializing_if = "Option::is_none")]
    pub exception: Option<Override>,
}

/// One site of the federation: a Kubernetes cluster, or a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClusterSpec {
    /// Name of the site in the mesh.
    pub name: SiteName,
    /// Number of voters at this site. Default: an even share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<u32>,
    /// Zones over which its voters are spread, in this order. Default: one zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zones: Option<Vec<ZoneName>>,
    /// This site gets the extra voter if they cannot be spread evenly, and the first member of a new etcd cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preferred: Option<bool>,
    /// Ids of members that are permanently lost, for example with their disks. Such a member can never come back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_members: Option<Vec<MemberId>>,
    /// A special purpose of this site. Default: its voters serve applications.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
}

/// A special purpose of a site. `Tiebreaker`: it has one voter, which stores all data, serves no application, and leads
/// only while that keeps more sites writing. `Standby`: it has no voter, gets all changes within about a second, and
/// can be promoted. Absent: its voters serve applications.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Role {
    /// Rule I23.
    Tiebreaker,
    /// Rules I24 to I26.
    Standby,
}

impl ClusterSpec {
    /// Whether its voter only completes a majority (rule I23).
    pub fn is_tiebreaker(&self) -> bool {
        self.role == Some(Role::Tiebreaker)
    }

    /// Whether it has the role `Standby`. See [`Spec::standby`] for the site that is the standby now.
    pub fn is_standby(&self) -> bool {
        self.role == Some(Role::Standby)
    }
}

/// The failure that must not stop writes: the loss of any one member, zone or cluster. A spec that cannot guarantee
/// this is refused. Absent: the best that the number of clusters and zones allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum Survive {
    /// Any one member.
    Member,
    /// Any one zone.
    Zone,
    /// Any one cluster.
    Cluster,
}

/// Where the raft leader should be.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct LeaderSpec {
    /// The clusters with most writers, the best first. A voter there leads unless it has a fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Vec<String>>", length(max = 16), extend("x-kubernetes-list-type" = "atomic"))]
    pub prefer: Option<Vec<SiteName>>,
}

/// How another version reaches the members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct UpdateSpec {
    /// Stops before the next member. All checks still run, so the status shows whether the change could go on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<bool>,
    /// Seconds for which all voters must be healthy after the first member, and again before the last member of an
    /// upgrade to another minor. Absent: 60.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int32"))]
    pub soak_seconds: Option<u32>,
    /// Permits the previous minor after all members have run the newer one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_downgrade: Option<bool>,
}

impl UpdateSpec {
    /// Default of `soakSeconds`.
    pub const SOAK_S: u32 = 60;
}

/// Defragmentation, and when members may be restarted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct MaintenanceSpec {
    /// Whether a member with many free pages is defragmented without a request. Absent: Auto.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub defragmentation: Option<Defragmentation>,
    /// The times in which members are restarted for another version, other settings or a defragmentation. Absent:
    /// at any time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16), extend("x-kubernetes-list-type" = "atomic"))]
    pub windows: Option<Vec<WindowSpec>>,
}

/// Whether a member with many free pages is defragmented without a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Defragmentation {
    /// When it is due.
    Auto,
    /// Only on request.
    Off,
}

/// A maintenance window that repeats.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct WindowSpec {
    /// When it opens, in the five fields of a CronJob: `0 2 * * sat`; or a macro such as `@weekly`.
    #[schemars(length(max = 128))]
    pub start: String,
    /// How long it stays open.
    #[schemars(range(min = 1, max = 168), extend("format" = "int32"))]
    pub hours: u32,
    /// The time zone of `start`, by its IANA name: `Europe/Berlin`. Absent: UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub time_zone: Option<String>,
}

/// Settings of etcd itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct EtcdSettings {
    /// Maximum size of the database: a number of bytes, or a size such as `8Gi`. Absent: 2 GiB.
    #[serde(
        default,
        deserialize_with = "super::quantity::optional_bytes",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(extend("format" = "int64"))]
    pub quota_bytes: Option<u64>,
    /// Heartbeat interval in milliseconds. Absent: 100 to 500, depending on the measured round-trip times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int32"))]
    pub heartbeat_ms: Option<u32>,
    /// Election timeout in milliseconds: at least five heartbeats, at most 50000. Absent: 1000 to 10000, depending on
    /// the measured round-trip times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int32"))]
    pub election_ms: Option<u32>,
    /// How etcd compacts old revisions, together with autoCompactionRetention.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_compaction_mode: Option<CompactionMode>,
    /// The history to keep: a duration such as 30m, or a number of hours, with mode periodic; a number of revisions
    /// with mode revision. 0: everything.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub auto_compaction_retention: Option<String>,
    /// Maximum size of a request in bytes, at most 100 MiB. Absent: 1.5 MiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 104_857_600), extend("format" = "int32"))]
    pub max_request_bytes: Option<u32>,
    /// Maximum number of operations in a transaction. Absent: 128.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100_000), extend("format" = "int32"))]
    pub max_txn_ops: Option<u32>,
    /// Number of raft entries between two raft snapshots, at least 1000. Absent: the default of etcd, 100000 in 3.5 and
    /// 10000 later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1_000, max = 10_000_000), extend("format" = "int32"))]
    pub snapshot_count: Option<u32>,
    /// Enables or disables etcd's authentication, which an `EtcdUser` needs. quorate and the Secret `<name>-client-tls`
    /// keep all rights; every other client needs a user. Absent: it stays as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authentication: Option<bool>,
    /// Additional flags of etcd, without `--`, with their names in 3.6 and later: auth-token, auth-token-ttl,
    /// backend-batch-interval, backend-batch-limit, backend-bbolt-freelist-type, bcrypt-cost,
    /// bootstrap-defrag-threshold-megabytes, compaction-batch-limit, compaction-sleep-interval, cors,
    /// distributed-tracing-address, distributed-tracing-instance-id, distributed-tracing-sampling-rate,
    /// distributed-tracing-service-name, enable-distributed-tracing, enable-pprof, grpc-keepalive-interval,
    /// grpc-keepalive-min-time, grpc-keepalive-timeout, host-whitelist, max-concurrent-streams, max-snapshots,
    /// max-wals, memory-mlock, raft-read-timeout, raft-write-timeout, socket-reuse-address, socket-reuse-port,
    /// warning-apply-duration, watch-progress-notify-interval. quorate sets all other flags itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("maxProperties" = 32))]
    pub flags: Option<BTreeMap<String, String>>,
}

/// How etcd compacts old revisions: by time (periodic) or by their number (revision), together with
/// autoCompactionRetention. Absent: the clients compact, as Kubernetes does every five minutes. If no client does,
/// quorate removes revisions older than an hour once the database is half full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum CompactionMode {
    /// Time.
    Periodic,
    /// Revisions.
    Revision,
}

impl CompactionMode {
    /// The value of etcd's `--auto-compaction-mode`.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Periodic => "periodic",
            Self::Revision => "revision",
        }
    }
}

/// How the etcd cluster of a federation is bootstrapped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BootstrapSpec {
    /// Sites that need not agree before the etcd cluster is bootstrapped. They cannot vote later either, so list a site
    /// only if it does not exist yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skip_clusters: Option<Vec<SiteName>>,
    /// Earlier federations of this name whose backups do not keep an empty etcd from being bootstrapped (rule I20).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub abandon: Option<Vec<Uid>>,
    /// The backup to start with. Default: etcd starts empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<Box<BootstrapSource>>,
}

/// An existing etcd cluster that quorate did not create and that it adopts (docs/operate/adopt.md).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AdoptSpec {
    /// The site whose agent connects to the external members and reports their state.
    pub cluster: SiteName,
    /// Id of the etcd cluster to adopt. An endpoint that leads to any other cluster has no effect.
    pub cluster_id: ClusterId,
    /// Client URLs of the external members, one for each. Only the site in `cluster` needs to reach them.
    pub endpoints: Vec<String>,
    /// PEM with the root certificates for the external members' peer ports. All sites trust them while this is set.
    #[serde(rename = "peerCA")]
    pub peer_ca: String,
    /// What happens to the external members. Default: `Replace`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<AdoptMode>,
}

/// What happens to the members of an external etcd.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AdoptMode {
    /// All new members join, then the external ones are removed.
    #[default]
    Replace,
    /// The same, but each is removed only once it is in `lostMembers`: for members that would add themselves again.
    ReplaceStopped,
    /// Two new members join, and the external ones stay.
    Extend,
    /// The new members are removed again, and the external ones stay.
    Return,
}

/// Backups beside the copies in the clusters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct BackupSpec {
    /// The URL of an additional bucket or folder for backups: `s3://bucket/path`, `gs://`, `az://`, `file:///`. Absent:
    /// only the clusters keep copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub store: Option<String>,
    /// The name of the Secret with the credentials for this store, as environment variables such as AWS_ACCESS_KEY_ID.
    /// It must exist in the namespace of this object, in every cluster. On machines it is the file
    /// `<stateDir>/credentials/<namespace>.<name>.env`. It is read again after each failure. Absent: the credentials of
    /// the agents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub credentials: Option<String>,
    /// The store that was used before this one. Its backups are copied to `store`; it is only read. Remove this when
    /// `status.backup.moving.done` is true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub previous_store: Option<String>,
    /// The credentials for `previousStore`, like `credentials`. Absent: the credentials of the agents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub previous_credentials: Option<String>,
    /// Maximum age in seconds of changes that no verified backup contains: while older ones exist, no voter is removed.
    /// Absent: 900.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int32"))]
    pub max_age_seconds: Option<u32>,
    /// Seconds between two full backups, at least 600. Absent: 43200, twice a day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 600), extend("format" = "int32"))]
    pub full_interval_seconds: Option<u32>,
    /// Seconds between two incremental backups, at least 10. Absent: 60.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 10), extend("format" = "int32"))]
    pub changes_interval_seconds: Option<u32>,
    /// Hours for which every change is kept, so that any second can be restored. The clusters keep less if their room
    /// is used up. Absent: 24.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int32"))]
    pub keep_changes_hours: Option<u32>,
    /// Which backups the clusters keep.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local_copies: Option<LocalCopies>,
    /// Encrypts the backups in the clusters and in the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Box<EncryptionSpec>>,
}

/// What the clusters keep. `Newest`: one full snapshot with its changes, while the store has the earlier ones.
/// `None`: no backups are made. Absent: `All`, as far as there is room.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum LocalCopies {
    /// Those within the retention.
    All,
    /// The newest verified set.
    Newest,
    /// There are no backups.
    None,
}

impl BackupSpec {
    /// Default of `maxAgeSeconds`: 15 minutes.
    pub const MAX_AGE_S: u32 = 900;
    /// Default of `fullIntervalSeconds`: twice a day.
    pub const FULL_S: u32 = 12 * 3_600;
    /// Default of `changesIntervalSeconds`: if only one site survives, at most the writes of this time are lost.
    pub const CHANGES_S: u32 = 60;
    /// Default of `keepChangesHours`.
    pub const KEEP_CHANGES_H: u32 = 24;

    /// The public keys for new files; none if they are not encrypted.
    pub fn recipients(&self) -> &[String] {
        self.encryption.as_ref().and_then(|encryption| encryption.recipients.as_deref()).unwrap_or_default()
    }

    /// The name of the private keys.
    pub fn identity_secret(&self) -> Option<&str> {
        self.encryption.as_ref()?.identity_secret.as_deref()
    }
}

/// The URL schemes that [`BackupSpec::store`] accepts.
pub const STORES: [&str; 4] = ["s3://", "gs://", "az://", "file:///"];

/// How to restore the etcd cluster after a disaster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RestoreSpec {
    /// The data to restore.
    pub mode: RestoreMode,
    /// The federation and the epoch that the restore starts, `<uid>/<epoch>` as `quorate plan` prints it.
    pub confirm: Confirmed,
    /// Sites that are permanently lost, or unreachable and serve nothing. They do not vote, and join if they return.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_sites: Option<Vec<SiteName>>,
    /// Rolls back to this revision, even if etcd has quorum. The present state is backed up first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The epoch of that revision. Absent: the latest one that has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision_epoch: Option<u64>,
    /// A rollback also takes users and roles back. Absent: they stay as they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_users: Option<bool>,
    /// The newest backup is not restored if it ends before this revision. `quorate promote` sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_revision: Option<u64>,
}

impl RestoreSpec {
    /// The restore of the most recent data of a kind, without these sites.
    pub fn new(mode: RestoreMode, confirm: Confirmed, lost_sites: &[SiteName]) -> Self {
        Self {
            mode,
            confirm,
            lost_sites: (!lost_sites.is_empty()).then(|| lost_sites.to_vec()),
            revision: None,
            revision_epoch: None,
            earlier_users: None,
            min_revision: None,
        }
    }

    /// Whether the newest backup is restored.
    pub fn takes_newest(&self) -> bool {
        self.mode == RestoreMode::Snapshot && self.revision.is_none()
    }
}

/// The initial data of a restored federation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RestoreMode {
    /// The newest backup.
    Snapshot,
    /// The most recent data of the members whose disks are left: as a rule nothing is lost.
    Survivors,
    /// None: all data are given up.
    Empty,
}

/// An exception for one operation, decided by the operator. Only the rules I3, I13, I17 and I25 can be overridden.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Override {
    /// The rule to override.
    pub rule: Rule,
    /// The operation as `quorate plan` prints it, for example `ReplaceDead/8e9e05c52164694d`.
    pub operation: String,
    /// Who decided it, for the record.
    pub by: String,
}

/// An error in a spec.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {message}")]
pub struct SpecError {
    /// Path of the field, for example `spec.clusters[1].name`.
    pub path: String,
    /// What is wrong and what would be right. The CRD's CEL rules use the same wording.
    pub message: String,
}

impl Spec {
    /// Whether etcd's authentication is to be enabled; none if it stays as it is.
    pub fn authentication(&self) -> Option<bool> {
        self.etcd.as_ref()?.authentication
    }

    /// Checks everything that can be checked without other sites, and returns the layout that the spec asks for.
    ///
    /// # Errors
    /// All errors at once, each with the path of its field.
    pub fn layout(&self) -> Result<Layout, Vec<SpecError>> {
        layout::of(self)
    }

    /// SHA-256 over the RFC 8785 JSON of everything that must be identical at every site.
    pub fn digest(&self, key: &FederationKey) -> Digest {
        let document = serde_json::json!({
            "apiVersion": "quorate.dev/v1alpha1",
            "kind": "FederatedEtcd",
            "namespace": key.namespace.as_str(),
            "name": key.name.as_str(),
            "spec": self.sorted(),
        });
        // A value made of maps, strings and integers always has a canonical form.
        Digest::of(&serde_json_canonicalizer::to_vec(&document).unwrap_or_default())
    }

    /// Sorts the lists whose order has no meaning, so that it does not matter in the file either.
    fn sorted(&self) -> Self {
        let mut spec = self.clone();
        spec.clusters.sort_by(|a, b| a.name.cmp(&b.name));
        for cluster in &mut spec.clusters {
            if let Some(lost) = &mut cluster.lost_members {
                lost.sort_unstable();
            }
        }
        if let Some(skip) = spec.bootstrap.as_mut().and_then(|b| b.skip_clusters.as_mut()) {
            skip.sort();
        }
        if let Some(abandon) = spec.bootstrap.as_mut().and_then(|b| b.abandon.as_mut()) {
            abandon.sort_unstable();
        }
        if let Some(lost) = spec.restore.as_mut().and_then(|restore| restore.lost_sites.as_mut()) {
            lost.sort();
        }
        if let Some(adopt) = &mut spec.adopt {
            adopt.endpoints.sort();
        }
        spec
    }

    /// The sites that the spec names, in its order.
    pub fn sites(&self) -> impl Iterator<Item = &SiteName> {
        self.clusters.iter().map(|cluster| &cluster.name)
    }

    /// The sites with the role `Tiebreaker`, unless a promoted standby has all voters.
    pub fn tiebreakers(&self) -> Vec<SiteName> {
        let all = self.clusters.iter().filter(|one| one.is_tiebreaker() && self.promoted().is_none());
        all.map(|one| one.name.clone()).collect()
    }

    /// The site with the role `Standby`, if `primary` has exchanged the roles.
    pub fn promoted(&self) -> Option<&ClusterSpec> {
        self.clusters.iter().find(|one| one.is_standby() && Some(&one.name) == self.primary.as_ref())
    }

    /// The site that is the standby now. After an exchange of the roles that is the preferred one among those that had
    /// voters, or else the first of them by name.
    pub fn standby(&self) -> Option<&SiteName> {
        let found = if self.promoted().is_some() {
            let former = self.clusters.iter().filter(|one| one.role.is_none() && one.members != Some(0));
            former.min_by_key(|one| (one.preferred != Some(true), &one.name))
        } else {
            self.clusters.iter().find(|one| one.is_standby())
        };
        found.map(|one| &one.name)
    }

    /// The standby of a spec that says nothing about a promotion.
    pub fn unpromoted(&self) -> Option<SiteName> {
        self.standby().filter(|_| self.primary.is_none()).cloned()
    }

    /// The sites whose distances decide etcd's timers.
    pub fn timed_sites(&self) -> Vec<SiteName> {
        let is_near = |site: &&SiteName| match self.promoted() {
            Some(promoted) => promoted.name == **site,
            None => self.standby() != Some(*site),
        };
        self.sites().filter(is_near).cloned().collect()
    }

    /// The longest loss window with which the standby is ready, s.
    pub fn max_loss_s(&self) -> u64 {
        let given = self.standby.as_ref().and_then(|standby| standby.max_loss_seconds);
        given.unwrap_or(StandbySpec::MAX_LOSS_S).into()
    }

    /// Whether the spec names a site.
    pub fn has_site(&self, site: &SiteName) -> bool {
        self.clusters.iter().any(|cluster| cluster.name == *site)
    }

    /// Sites of the spec that need not vote for the bootstrap.
    pub fn skip_clusters(&self) -> &[SiteName] {
        self.bootstrap.as_ref().and_then(|b| b.skip_clusters.as_deref()).unwrap_or_default()
    }

    /// All sites that are excused from a ballot: they cannot vote in its epoch, only join.
    pub fn skipped(&self) -> Vec<SiteName> {
        let lost = self.restore.as_ref().and_then(|restore| restore.lost_sites.as_ref());
        let mut all: Vec<_> =
            self.skip_clusters().iter().chain(lost.into_iter().flatten()).cloned().collect();
        all.sort();
        all.dedup();
        all
    }

    /// The earlier federations of this name that the operator has given up.
    pub fn abandoned(&self) -> &[Uid] {
        self.bootstrap.as_ref().and_then(|bootstrap| bootstrap.abandon.as_deref()).unwrap_or_default()
    }

    /// The site whose agent reports the external members of an adopted etcd cluster.
    pub fn adopts(&self) -> Option<&SiteName> {
        self.adopt.as_ref().map(|adopt| &adopt.cluster)
    }

    /// What happens to the external members.
    pub fn adopt_mode(&self) -> AdoptMode {
        self.adopt.as_ref().and_then(|adopt| adopt.mode).unwrap_or_default()
    }

    /// The sites at which the leader should be, the best first.
    pub fn preferred_leaders(&self) -> &[SiteName] {
        self.leader.as_ref().and_then(|leader| leader.prefer.as_deref()).unwrap_or_default()
    }

    /// Whether all members are to be stopped.
    pub fn hibernates(&self) -> bool {
        self.hibernate.unwrap_or(false)
    }

    /// The maintenance windows; none = members may be restarted at any time.
    pub fn windows(&self) -> &[WindowSpec] {
        self.maintenance.as_ref().and_then(|maintenance| maintenance.windows.as_deref()).unwrap_or_default()
    }

    /// Member ids that the operator declared lost.
    pub fn lost_members(&self) -> impl Iterator<Item = MemberId> {
        self.clusters.iter().flat_map(|cluster| cluster.lost_members.iter().flatten().copied())
    }

    /// Heartbeat and election timeout in milliseconds as written in the spec, with etcd's defaults for absent values,
    /// to check that both fit. What etcd gets is [`crate::timing::timers`].
    pub fn timers(&self) -> (u32, u32) {
        let etcd = self.etcd.as_ref();
        (etcd.and_then(|e| e.heartbeat_ms).unwrap_or(100), etcd.and_then(|e| e.election_ms).unwrap_or(1000))
    }
}
