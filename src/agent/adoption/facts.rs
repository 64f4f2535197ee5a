//! What `quorate adopt` has found out about an external etcd.

use std::collections::BTreeMap;

use quorate_core::comparison;
use quorate_core::federation::observed::Alarm;
use quorate_link::etcd::client;

/// The results.
#[derive(Debug, Default)]
pub struct Facts {
    /// PEM of the root that was given for the peer ports.
    pub peer_ca: String,
    /// Client URLs that did not respond, and why.
    pub silent: Vec<(String, String)>,
    /// The etcd according to the other URLs; none if no URL responded.
    pub seen: Option<ExaminedEtcd>,
    /// Result of the probe of each peer port, by peer URL.
    pub peer_ports: BTreeMap<String, PeerAnswer>,
    /// Why a site cannot reach a peer port, by peer URL and site; none = it can.
    pub reach: BTreeMap<String, BTreeMap<String, Option<String>>>,
    /// Why this site's agent did not respond.
    pub agent: Option<String>,
    /// Why this site has no etcd of that minor version; none = it has one, or the check was not possible.
    pub no_binary: Option<String>,
    /// What its clients use.
    pub clients: super::clients::Clients,
}

/// An external etcd.
#[derive(Debug, Default)]
pub struct ExaminedEtcd {
    /// The cluster id.
    pub cluster: u64,
    /// The members by id; the list is linearizable.
    pub members: Vec<ExaminedMember>,
    /// Why there is no linearizable list; `members` is then the local list of one member.
    pub stale: Option<String>,
    /// Alarms that are raised.
    pub alarms: Vec<Alarm>,
    /// Authentication: whether it is enabled, and whether the agents' user has full access.
    pub auth: Option<(bool, bool)>,
}

/// One member.
#[derive(Debug)]
pub struct ExaminedMember {
    /// Its row in the member list.
    pub listed: client::Member,
    /// The client URL at which it responds.
    pub endpoint: Option<String>,
    /// The command line that started it; none if it is not available.
    pub command_line: Option<Vec<String>>,
    /// Its status; none if it does not respond.
    pub status: Option<client::Status>,
    /// HashKV and compact revision, at the same revision for all members; none if not available.
    pub hash: Option<(u32, i64)>,
}

/// Result of the probe of a peer port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerAnswer {
    /// It accepted a certificate of its CA.
    Open,
    /// Its certificate is trusted. Whether it accepts ours cannot be tested without the CA's key.
    Vouched,
    /// It rejects certificates of this CA, or its own certificate is not from --peer-ca.
    Closed(String),
    /// It does not respond.
    Silent(String),
}

/// Whether the database is small enough to hash it without an effect on clients.
pub fn is_small(status: &client::Status) -> bool {
    comparison::is_small(status.db_size.cast_unsigned())
}
