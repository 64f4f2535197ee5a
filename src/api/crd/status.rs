//! The status of a `FederatedEtcd`, the same in every cluster. It contains no values that change all the time: ages and
//! indices are only in the JSON API of the agent.

use quorate_core::condition::{
    ArithmeticStatus, BackupStatus, Condition, ConditionStatus, MemberStatus, PlanLine, SiteStatus, Status,
    TimingStatus,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The status of a federation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct FederatedEtcdStatus {
    /// The generation of the object that this status belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// What the printer columns show.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub summary: Option<Summary>,
    /// Namespace of the federation.
    pub namespace: String,
    /// Name of the federation.
    pub name: String,
    /// The site that reports this status.
    pub observed_from: String,
    /// The federation's uid, created by the bootstrap ballot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uid: Option<String>,
    /// The epoch. It increases only with a restore or a forced recovery.
    #[schemars(extend("format" = "int64"))]
    pub epoch: u64,
    /// The number of the effective spec; not metadata.generation, which differs per cluster.
    #[schemars(extend("format" = "int64"))]
    pub generation: u64,
    /// Digest of the effective spec.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// etcd's cluster id, hexadecimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// Conditions by type.
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<ConditionEntry>,
    /// Quorum and fault tolerance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub arithmetic: Option<ArithmeticStatus>,
    /// etcd's timers, the same in every site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timing: Option<TimingStatus>,
    /// The members of the etcd.
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub members: Vec<MemberStatus>,
    /// The id of the raft leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The site whose agent currently changes the membership: the one beside the raft leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub executor: Option<String>,
    /// The pending intent, or the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub intent: Option<String>,
    /// The running operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// The planned steps.
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub plan: Vec<PlanLine>,
    /// The current decision, or why quorate waits.
    pub decision: String,
    /// The reason of a wait or refusal, for `quorate explain`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// The sites as seen from this cluster.
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub sites: Vec<SiteStatus>,
    /// Backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,
    /// Client endpoints of the voters; those that will be removed come last.
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub endpoints: Vec<String>,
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

/// One condition, as `metav1.Condition`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConditionEntry {
    /// Its type.
    #[serde(rename = "type")]
    pub kind: String,
    /// True, False or Unknown.
    pub status: String,
    /// The reason code, never empty.
    pub reason: String,
    /// The explanation.
    pub message: String,
    /// The generation of the object that it belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// When `status` last changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    pub last_transition_time: Option<String>,
}

/// Why quorate waits or refuses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Reason {
    /// The reason code, for `quorate explain`.
    pub code: String,
    /// The affected member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// The affected site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
    /// The current number.
    #[schemars(extend("format" = "int64"))]
    pub have: u64,
    /// The required number.
    #[schemars(extend("format" = "int64"))]
    pub need: u64,
    /// The affected place on the host of that site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub place: Option<String>,
}

impl FederatedEtcdStatus {
    /// Converts the status of `core`. Conditions whose status has not changed keep their time from `previous`; the
    /// others get `now` (RFC 3339).
    pub fn from_core(status: &Status, generation: Option<i64>, previous: Option<&Self>, now: &str) -> Self {
        // Without `..`, so that a new field is a compile error here.
        let Status {
            namespace,
            name,
            observed_from,
            uid,
            epoch,
            generation: effective,
            digest,
            cluster_id,
            conditions,
            arithmetic,
            timing,
            members,
            leader,
            executor,
            intent,
            operation,
            plan,
            decision,
            reason,
            sites,
            backup,
            endpoints,
        } = status.clone();
        let old = previous.map(|status| status.conditions.as_slice()).unwrap_or_default();
        let summary = Summary {
            clusters: sites.iter().map(|site| site.name.as_str()).collect::<Vec<_>>().join(","),
            voters: format!("{}/{}", arithmetic.alive, arithmetic.voters),
            leader: members.iter().find(|m| m.leader).map(|m| m.name.clone()).unwrap_or_default(),
        };
        Self {
            observed_generation: generation,
            summary: Some(summary),
            namespace,
            name,
            observed_from,
            uid: uid.map(|uid| uid.to_string()),
            epoch: epoch.0,
            generation: effective.0,
            digest: digest.map(|digest| digest.to_string()),
            cluster_id,
            conditions: conditions.iter().map(|c| condition(c, generation, old, now)).collect(),
            arithmetic: Some(arithmetic),
            timing,
            members,
            leader,
            executor,
            intent,
            operation,
            plan,
            decision,
            reason: reason.map(|reason| {
                let quorate_core::reason::Reason { code, member, site, have, need, place } = reason;
                Reason {
                    code: code.name().to_owned(),
                    member: member.map(|member| member.to_string()),
                    site: site.map(|site| site.to_string()),
                    have,
                    need,
                    place: place.map(|place| place.to_string()),
                }
            }),
            sites,
            backup: Some(backup),
            endpoints,
        }
    }
}

fn condition(new: &Condition, generation: Option<i64>, old: &[ConditionEntry], now: &str) -> ConditionEntry {
    let Condition { kind, status, reason, message } = new;
    let kind = format!("{kind:?}");
    let status = match status {
        ConditionStatus::True => "True",
        ConditionStatus::False => "False",
        ConditionStatus::Unknown => "Unknown",
    };
    let same = old.iter().find(|old| old.kind == kind && old.status == status);
    ConditionEntry {
        last_transition_time: same
            .and_then(|old| old.last_transition_time.clone())
            .or_else(|| Some(now.to_owned())),
        kind,
        status: status.to_owned(),
        reason: reason.clone(),
        message: message.clone(),
        observed_generation: generation,
    }
}
