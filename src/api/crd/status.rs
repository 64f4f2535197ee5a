//! The status of a `FederatedEtcd`, the same in every cluster. It contains no values that change all the time: ages and
//! indices are only in the JSON API of the agent.

use quorate_core::condition::Status;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::workload::ProvidedTls;

/// The status of a federation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FederatedEtcdStatus {
    /// The generation of the object that this status belongs to; -1 until an agent has read the object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// When the agent has written this status, RFC 3339. It does so at least every 15 minutes, so an older status has no
    /// agent and may be wrong.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_heartbeat_time: Option<String>,
    /// What the printer columns show.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub summary: Option<Summary>,
    /// The state of `clientService.tls` in this cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_tls: Option<Box<ClientTlsStatus>>,
    /// What the agent reports.
    #[serde(flatten)]
    pub federation: Status,
}

/// The state of provided certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientTlsStatus {
    /// The setting that this status belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed: Option<Box<ProvidedTls>>,
    /// `Ready`: the running members admit exactly the given clients. `Pending`: one has not read the roots yet.
    /// `Invalid`: a Secret cannot be used, and members keep their certificates.
    pub reason: String,
    /// The explanation.
    pub message: String,
}

impl ClientTlsStatus {
    /// A value of `reason`.
    pub const READY: &str = "Ready";
    /// A value of `reason`.
    pub const PENDING: &str = "Pending";
    /// A value of `reason`.
    pub const INVALID: &str = "Invalid";
}

/// What the printer columns show.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Summary {
    /// The clusters by name.
    pub clusters: String,
    /// Alive voters of all voters.
    pub voters: String,
    /// The name of the raft leader.
    pub leader: String,
}

impl FederatedEtcdStatus {
    /// The `observedGeneration` of a new object. Without one, tools would take the object for finished.
    pub const UNOBSERVED: i64 = -1;

    /// The status for one generation of the object. Conditions whose status has not changed keep their time from
    /// `previous`; the others get `now` (RFC 3339).
    pub fn new(mut federation: Status, generation: Option<i64>, previous: Option<&Self>, now: &str) -> Self {
        let old = previous.map_or_default(|previous| previous.federation.conditions.as_slice());
        for new in &mut federation.conditions {
            let same = old.iter().find(|old| (old.kind, old.status) == (new.kind, new.status));
            let since = same.and_then(|old| old.last_transition_time.as_deref()).unwrap_or(now);
            (new.observed_generation, new.last_transition_time) = (generation, Some(since.to_owned()));
        }
        let Status { sites, arithmetic, members, .. } = &federation;
        let summary = Summary {
            clusters: sites.iter().map(|site| site.name.as_str()).collect::<Vec<_>>().join(","),
            voters: format!("{}/{}", arithmetic.alive, arithmetic.voters),
            leader: members.iter().find(|m| m.leader).map_or_default(|m| m.name.clone()),
        };
        let last_heartbeat_time = previous.and_then(|previous| previous.last_heartbeat_time.clone());
        Self {
            observed_generation: generation,
            last_heartbeat_time,
            summary: Some(summary),
            client_tls: None,
            federation,
        }
    }
}
