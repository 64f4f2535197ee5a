//! The types of a standby: its settings, what sites record about a promotion, and what they publish (rules I24 to I26).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{Epoch, Revision, SiteName};
use crate::reason::Reason;

/// Settings for the cluster with the role `Standby`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct StandbySpec {
    /// The condition `StandbyReady` is false while a promotion could lose the writes of more seconds than this. At
    /// least 3. Absent: 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 3), extend("format" = "int32"))]
    pub max_loss_seconds: Option<u32>,
}

impl StandbySpec {
    /// Default of `maxLossSeconds`.
    pub const MAX_LOSS_S: u32 = 5;
    /// Its lowest value: changes are sent once a second, and take a while to arrive.
    pub const LEAST_LOSS_S: u32 = 3;
}

/// A standby has started a new etcd without the consent of the sites that had the old one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promotion {
    /// The standby.
    pub site: SiteName,
    /// The epoch of the new etcd.
    pub epoch: Epoch,
    /// The last revision of the old etcd that the new one has; 0 if that is unknown.
    pub revision: Revision,
    /// The sites that were declared lost. The label in a store does not name them.
    pub lost: Vec<SiteName>,
}

/// What the promoted site records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promoted {
    /// Its promotion.
    pub promotion: Promotion,
    /// The lost sites that may still run the old etcd (rule I25).
    pub unconfirmed: Vec<SiteName>,
}

/// What a site of the old etcd records (rule I26).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Superseded {
    /// The promotion that it has learned of.
    pub promotion: Promotion,
    /// The last data of its members are backed up, or it has none.
    pub saved: bool,
}

/// What a site publishes about its part in a federation with a standby.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StandbyReport {
    /// From the standby: why a promotion would not work.
    pub problem: Option<Reason>,
    /// From the standby: an upper bound of its loss window.
    pub loss_s: Option<u64>,
    /// From a promoted site, once its etcd runs.
    pub promotion: Option<Promotion>,
    /// From a site of the old etcd: none of its members can run, because of the promotion with this epoch.
    pub stopped_for: Option<Epoch>,
    /// From the standby: a promotion needs a higher epoch than this.
    pub lapsed: Option<Epoch>,
    /// From a promoted site: `restore.minRevision` of its effective spec, which a site of the old etcd has to repeat.
    pub min_revision: Option<u64>,
}

/// The standby, and what a promotion would lose.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct StandbyStatus {
    /// The cluster that is the standby now.
    pub site: String,
    /// A promotion would lose the writes of at most so many seconds. In a Kubernetes object it is rounded up to a power
    /// of two. Absent: it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int64"))]
    pub loss_seconds: Option<u64>,
    /// The same for changes of users and roles, which only full snapshots contain.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int64"))]
    pub users_loss_seconds: Option<u64>,
    /// The standby has every write that was acknowledged before this time, in milliseconds since 1970. Only the command
    /// line and the API of the agent show it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int64"))]
    pub synced_at_ms: Option<u64>,
    /// The last revision that it has. Only the command line and the API of its own agent show it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int64"))]
    pub revision: Option<u64>,
    /// After a promotion at another cluster: the last revision of the local etcd that the new one has.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int64"))]
    pub fork_revision: Option<u64>,
    /// The folder with the later writes, once they are saved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub late_writes: Option<String>,
}

impl StandbyStatus {
    /// With numbers that stay the same while all is well: a Kubernetes object is written whenever they change.
    #[must_use]
    pub fn steady(self) -> Self {
        let rounded = |least: u64| move |seconds: u64| seconds.max(least).checked_next_power_of_two();
        Self {
            loss_seconds: self.loss_seconds.and_then(rounded(2)),
            users_loss_seconds: self.users_loss_seconds.and_then(rounded(16)),
            synced_at_ms: None,
            revision: None,
            ..self
        }
    }
}
