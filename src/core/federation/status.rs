//! The parts of a federation's status. The JSON API and the CRD have the same ones, so their comments are shown to users.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Quorum and fault tolerance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ArithmeticStatus {
    /// Voters.
    #[schemars(extend("format" = "int32"))]
    pub voters: usize,
    /// Alive voters.
    #[schemars(extend("format" = "int32"))]
    pub alive: usize,
    /// The majority that writes need.
    #[schemars(extend("format" = "int32"))]
    pub quorum: usize,
    /// `alive` minus `quorum`. If it is negative, writes have stopped.
    pub margin: i64,
    /// How many more members can fail without stopping writes, over the links that work.
    #[schemars(extend("format" = "int32"))]
    pub can_lose_members: usize,
    /// Zones whose loss now would not stop writes.
    pub can_lose_zones: Vec<String>,
    /// Clusters whose loss now would not stop writes.
    pub can_lose_clusters: Vec<String>,
}

/// etcd's timers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TimingStatus {
    /// Heartbeat interval in milliseconds.
    #[schemars(extend("format" = "int32"))]
    pub heartbeat_ms: u32,
    /// Election timeout in milliseconds.
    #[schemars(extend("format" = "int32"))]
    pub election_ms: u32,
    /// The measured round-trip time for which they were chosen, in milliseconds; absent if the spec sets both.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int32"))]
    pub rtt_ms: Option<u32>,
}

/// One member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct MemberStatus {
    /// The name of its slot.
    pub name: String,
    /// etcd's id, hexadecimal.
    pub id: String,
    /// Its site.
    pub site: String,
    /// Its zone.
    pub zone: String,
    /// `voter` or `learner`.
    pub role: String,
    /// `alive`, `unknown` or `dead`.
    pub state: String,
    /// Why it is not alive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Its peer URL, as etcd lists it.
    #[serde(rename = "peerURL")]
    pub peer_url: String,
    /// Size of its database in bytes.
    #[schemars(extend("format" = "int64"))]
    pub db_size: u64,
    /// The part of that which holds data, rounded up to a hundredth of it.
    #[schemars(extend("format" = "int64"))]
    pub db_in_use: u64,
    /// The quota that it runs with, in bytes.
    #[schemars(extend("format" = "int64"))]
    pub quota: u64,
    /// Free bytes on its volume, within an eighth.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int64"))]
    pub volume_free: Option<u64>,
    /// Its etcd's version.
    pub version: String,
    /// Whether it is the raft leader.
    pub leader: bool,
    /// Its disk is much slower than that of another voter.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub slow: bool,
    /// It serves no application, because its cluster has the role `Tiebreaker`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub tiebreaker: bool,
    /// The exits of its etcd that were not planned; absent if there was none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts: Option<Box<RestartsStatus>>,
}

/// The exits of an etcd that were not planned.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RestartsStatus {
    /// How many there have been on this data directory.
    #[schemars(extend("format" = "int32"))]
    pub count: u32,
    /// When the last one was, in seconds since 1970.
    #[schemars(extend("format" = "int64"))]
    pub last_at: u64,
    /// The cause of the last one.
    pub last_cause: String,
}

/// Why the leader leads.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct LeadershipStatus {
    /// How it became the leader, and why a better or preferred voter does not lead yet.
    pub message: String,
    /// The last changes that this agent has seen since its start, the oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub changes: Vec<LeaderChangeStatus>,
}

/// One change of the leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct LeaderChangeStatus {
    /// When it was seen, in seconds since 1970.
    #[schemars(extend("format" = "int64"))]
    pub at: u64,
    /// The name of the new leader, or its id if it is no member any more.
    pub member: String,
    /// `LeaderDown` or `Election`; `Planned` for a restart or a removal; or in what the new leader was better: `Reach`,
    /// `Agent`, `Backups`, `Disk`, `Preferred` or `Distance`.
    pub reason: String,
}

/// Something that works badly, or is about to fail.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Warning {
    /// The reason code, for `quorate explain`.
    pub reason: String,
    /// What is wrong, and where.
    pub message: String,
    /// What helps.
    pub remedy: String,
}

/// A hibernation at this site.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct HibernatedStatus {
    /// When the members here were stopped, in seconds since 1970.
    #[schemars(extend("format" = "int64"))]
    pub since: u64,
    /// The last backup is proven to have every acknowledged write. Otherwise the volumes may be the only complete copy.
    pub sealed: bool,
    /// The revision of that backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int64"))]
    pub revision: Option<u64>,
    /// The public key of that backup, if no site has its private key. The volumes do not need it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub needs_key: Option<String>,
}

/// How far a restore is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestorePhase {
    /// Some sites have its lines, and others lack them.
    #[default]
    Requested,
    /// All sites have them, and the data are built and checked.
    Staging,
    /// A site could start with the data.
    Staged,
    /// Old members are stopped permanently.
    MembersStopped,
    /// The sites have voted, and the first member starts.
    Seeding,
    /// The first member serves, and the others join it.
    Growing,
    /// The members match the spec.
    Finished,
    /// Old members are stopped permanently, and the lines are gone.
    Interrupted,
    /// It has happened without this site.
    Missed,
}

/// A recovery or a rollback.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RestoreStatus {
    /// Requested, Staging, Staged, MembersStopped, Seeding, Growing or Finished. Interrupted: members were stopped, and
    /// `spec.restore` is gone. Missed: the other sites have restored without this one.
    #[schemars(with = "String")]
    pub phase: RestorePhase,
    /// The epoch that it begins.
    #[schemars(extend("format" = "int64"))]
    pub epoch: u64,
    /// The revision of a rollback.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int64"))]
    pub revision: Option<u64>,
    /// The sites that need its lines, and are not known to have them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub missing_at: Vec<String>,
    /// The ids of the members that were stopped permanently. Their data are kept.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub stopped_members: Vec<String>,
    /// What has happened, and the ways on.
    pub message: String,
}

/// Planned work.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct MaintenanceStatus {
    /// What is under way, or waits.
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub due: Vec<WorkStatus>,
    /// When the next maintenance window opens; absent while one is open, and without windows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// One kind of planned work.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct WorkStatus {
    /// `Upgrade`, `Downgrade`, `Defragmentation`, or `Restart` for other settings and for drains.
    pub kind: String,
    /// The version that an upgrade or downgrade leads to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Voters that are alive and do not need it.
    #[schemars(extend("format" = "int32"))]
    pub done: usize,
    /// All voters.
    #[schemars(extend("format" = "int32"))]
    pub of: usize,
    /// The member that is away, or else the next one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// What blocks the next restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
}

impl WorkStatus {
    /// Whether it waits for this reason.
    pub fn is_waiting(&self, code: crate::reason::Code) -> bool {
        self.waits_for.as_ref().is_some_and(|text| text.contains(code.name()))
    }
}

/// One line of the plan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PlanLine {
    /// The step.
    pub step: String,
    /// Its operation, as an override names it.
    pub operation: String,
    /// Quorum and fault tolerance before the step.
    pub before: String,
    /// Quorum and fault tolerance after the step.
    pub after: String,
    /// What it waits for.
    pub waits: Vec<String>,
    /// Properties of the state after the step: an even number of voters, sites whose loss would stop writes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<String>,
}

/// One site as seen from this cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SiteStatus {
    /// The name of the site.
    pub name: String,
    /// Whether its agent is reachable.
    pub reachable: bool,
    /// Digest of the spec that it holds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spec_digest: Option<String>,
}

/// Backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupStatus {
    /// Whether backups are made.
    pub enabled: bool,
    /// Each of `sites` has a backup up to this revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int64"))]
    pub revision: Option<u64>,
    /// When it was made, in seconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int64"))]
    pub saved_at: Option<u64>,
    /// The reachable sites that hold it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub sites: Vec<String>,
    /// `spec.backup.store` has a backup up to this revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int64"))]
    pub store_revision: Option<u64>,
    /// The copy of `spec.backup.previousStore`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moving: Option<Box<Moving>>,
    /// The sites that have reported a backup and are unreachable now. They are not counted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub unreachable: Vec<UnreachableBackup>,
}

/// What an unreachable site has reported last about its backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct UnreachableBackup {
    /// The site.
    pub site: String,
    /// It had a backup up to this revision.
    #[schemars(extend("format" = "int64"))]
    pub revision: u64,
    /// The age of that report in seconds, rounded down to whole minutes.
    #[schemars(extend("format" = "int64"))]
    pub report_age_seconds: u64,
}

/// The copy of the backups from one store to another.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Moving {
    /// The previous store.
    pub from: String,
    /// The present one.
    pub to: String,
    /// The files of the previous store that are in the present one.
    #[schemars(extend("format" = "int32"))]
    pub copied: u32,
    /// All its files.
    #[schemars(extend("format" = "int32"))]
    pub of: u32,
    /// The present store can restore all that the previous one can.
    pub done: bool,
    /// What blocks the copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
}

impl std::fmt::Display for Moving {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { from, to, copied, of, done, waits_for } = self;
        match waits_for {
            _ if *done => write!(f, "{to} has all backups of {from}; remove spec.backup.previousStore"),
            Some(why) => write!(f, "the copy from {from} to {to} waits: {why}"),
            None => write!(f, "{copied} of {of} files are copied from {from} to {to}"),
        }
    }
}
