//! What an agent reports to the command line beyond the status: for users and for questions such as "what if", never
//! for decisions of another agent.

use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::backup::Earlier;
use crate::condition::Status;
use crate::federation::spec::Spec;
use crate::federation::view::{Desired, View};
use crate::id::{Digest, Revision};

/// The answer to a request for a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SaveReport {
    /// Everything up to this revision will be backed up.
    pub revision: Revision,
    /// The number of the request; 0 from an older agent.
    #[serde(default)]
    pub request: u64,
}

/// What an agent reports about itself and the mesh: `/v1/site`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SiteReport {
    /// Its site.
    pub site: String,
    /// The mesh.
    pub mesh: String,
    /// Its version.
    pub version: String,
    /// The highest protocol version between agents that it supports.
    pub protocol: u32,
    /// Its state folder.
    pub state_dir: PathBuf,
    /// The folder with its `FederatedEtcd` files.
    pub manifests: PathBuf,
    /// The other agents that it is configured with.
    pub peers: Vec<PeerReport>,
    /// Its own certificate and the root certificates that it trusts.
    pub certificates: Vec<CertificateReport>,
    /// What is wrong with manifests and certificates.
    pub problems: Vec<String>,
}

/// One other agent, as the local one sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PeerReport {
    /// Its site.
    pub name: String,
    /// The address that the local agent connects to.
    pub endpoint: String,
    /// The configuration of this agent says that it runs on a machine, which no context of kubectl leads to.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub machine: bool,
    /// A root certificate of its site is trusted here.
    pub trusted: bool,
    /// Milliseconds since its last message; none if there was none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<u64>,
    /// Round-trip time of the pings of the last minute, microseconds; none until it is reliable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rtt_us: Option<u64>,
    /// Its version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The highest protocol version that it ever used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<u32>,
    /// Its wall clock minus the local one, milliseconds. Information only: no decision depends on it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_skew_ms: Option<i64>,
    /// When the certificate that it presented last expires, seconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_ends: Option<u64>,
    /// Why the last connection to it failed; none while it is connected.
    #[serde(rename = "trouble", skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The agents from which it receives messages, as it reports.
    #[serde(rename = "hears")]
    pub inbound: Vec<InboundLink>,
}

/// One link between two agents, as the receiving one reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct InboundLink {
    /// The sending site.
    pub site: String,
    /// Milliseconds since its last message; none if there was none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<u64>,
    /// Round-trip time, microseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rtt_us: Option<u64>,
}

/// When a certificate expires.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CertificateReport {
    /// Whose it is.
    pub what: String,
    /// Seconds since 1970.
    pub ends: u64,
}

/// Everything behind the status of one federation: `/v1/federations/<namespace>/<name>/view`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FederationReport {
    /// The status.
    pub status: Status,
    /// The view behind the last decision, with ages; none before the bootstrap.
    pub view: Option<View>,
    /// The desired state; none before the bootstrap.
    #[serde(rename = "wish")]
    pub desired: Option<Desired>,
    /// The effective spec.
    pub effective: Option<Arc<Spec>>,
    /// The digest of the local file.
    pub own_digest: Option<Digest>,
    /// The spec of the local file.
    pub own: Option<Arc<Spec>>,
    /// The local file.
    pub file: Option<PathBuf>,
    /// The backups of this name that a restore can use, as far as the sites have looked for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<Earlier>,
}
