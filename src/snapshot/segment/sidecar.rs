//! The sidecar of a backup file: leases, members and other data that the rows of the keyspace do not contain.

use serde::{Deserialize, Serialize};

use crate::inspect::Member;
use crate::timeline::Timeline;

/// The format `quorate.sidecar/1`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sidecar {
    /// The name of this format.
    pub format: String,
    /// The revision at that time.
    pub rev: u64,
    /// All leases at that time.
    pub leases: Vec<Lease>,
    /// etcd's auth revision. Clients cannot read all of users and roles, so a change requires a full snapshot.
    pub auth_revision: u64,
    /// The members of the cluster.
    pub members: Vec<Member>,
    /// The version of the cluster.
    pub cluster_version: String,
    /// When revisions were seen; empty in files of older versions.
    #[serde(default, skip_serializing_if = "Timeline::is_empty")]
    pub times: Timeline,
}

impl Sidecar {
    /// The name of the current format.
    pub const FORMAT: &str = "quorate.sidecar/1";
}

/// The id of a lease, and its TTL in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Lease(pub i64, pub i64);
