//! The configuration of one site: `quorate.yaml`, read by the agent and by the commands that talk to it.
//!
//! Precedence: flags > environment `QUORATE_*` > file > default. [`SiteConfig::to_yaml`] shows the result.

mod cidr;
mod discovery;
mod duration;
mod file;
mod kubernetes;
mod ports;
mod rollouts;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use quorate_core::id::{FederationKey, PeerUrl, SiteName, Slot, ZoneName};
use quorate_core::restart::rollout::queue::Limits;
use serde::Serialize;

pub use cidr::Cidr;
pub use discovery::Discovery;
pub use file::{Key, is_endpoint};
pub use kubernetes::{
    ClientScope, Exposure, ExposureMode, Gardener, Gateway, GatewayRef, Kubernetes, PullPolicy, Storage,
    TrafficPolicy,
};
pub use ports::Ports;
pub use quorate_core::federation::member::MemberPorts;

use crate::problem::{Problem, joined};

/// The `peerDomain` with which the members of a machine are named like those of clusters, where a Service has that name.
pub const CLUSTER_DOMAIN: &str = "NAMESPACE.svc";

/// All mistakes in a configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", joined(problems))]
pub struct ConfigError {
    /// One entry per mistake, in the order of the file.
    pub problems: Vec<Problem>,
}

/// The configuration of one site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteConfig {
    /// This site's name; fixed once in `<stateDir>/site.json`.
    pub site: SiteName,
    /// The region, for information only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The zones of this site.
    pub zones: Vec<ZoneName>,
    /// The trust domain of the mesh.
    pub trust_domain: String,
    /// The mesh id, a UUID that all sites share.
    pub mesh: String,
    /// The folder for persistent data.
    pub state_dir: PathBuf,
    /// The folder with the `FederatedEtcd` files.
    pub manifests: PathBuf,
    /// The address on which agent, members and etcd listen.
    pub address: IpAddr,
    /// The address at which other sites reach this machine, if it is another one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_address: Option<IpAddr>,
    /// Peer URLs are `https://<slot name>.<peerDomain>:<peer port>`; see [`CLUSTER_DOMAIN`].
    pub peer_domain: String,
    /// The ports of the agent and of the first federation's member with ordinal 0.
    pub ports: Ports,
    /// The folder with etcd's binary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd_dir: Option<PathBuf>,
    /// The agents of the other sites.
    pub peers: Vec<Peer>,
    /// If present, each further site whose roots are trusted is a peer too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub discovery: Option<Discovery>,
    /// The addresses that peers may have; empty = any.
    #[serde(rename = "peerCIDRs")]
    pub peer_cidrs: Vec<Cidr>,
    /// How long other timers, or another leader, must have fitted the round-trip times better before they are applied.
    #[serde(serialize_with = "duration::write")]
    pub placement_after: Duration,
    /// How long the backups of a deleted federation stay; none = until their room is needed.
    #[serde(serialize_with = "duration::write_some", skip_serializing_if = "Option::is_none")]
    pub keep_deleted_backups: Option<Duration>,
    /// How many etcds change at a time, and when a change is halted.
    pub rollouts: Limits,
    /// A level, or a list of `target=level`.
    pub log_level: String,
    /// Settings for an agent in a Kubernetes cluster; none = members are processes on this machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<Kubernetes>,
}

/// The agent of another site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Peer {
    /// Its site.
    pub site: SiteName,
    /// The address of its agent: `host:port`.
    pub endpoint: String,
    /// Further addresses of that agent, for the time when the first one does not answer.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub alternatives: Vec<String>,
    /// Whether it runs on a machine, which no context of kubectl leads to.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub machine: bool,
}

impl Peer {
    /// All its addresses, in the order in which they are tried.
    pub fn endpoints(&self) -> Vec<String> {
        [std::slice::from_ref(&self.endpoint), &self.alternatives].concat()
    }
}

/// Reads a configuration file, ignoring the environment.
pub fn parse(text: &str) -> Result<SiteConfig, ConfigError> {
    load(text, &|_| None, &[])
}

/// Reads a configuration file, and lets the environment and then the flags override it.
pub fn load(
    text: &str,
    environment: &dyn Fn(&str) -> Option<String>,
    flags: &[(Key, String)],
) -> Result<SiteConfig, ConfigError> {
    file::load(text, environment, flags)
}

/// The unspecified address of the same family, which means all interfaces.
pub fn everywhere(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    }
}

impl SiteConfig {
    /// The one peer URL of a slot of this site, by its peer port.
    pub fn peer_url(&self, federation: &FederationKey, slot: &Slot, port: u16) -> PeerUrl {
        let domain = self.peer_domain.replace("NAMESPACE", federation.namespace.as_str());
        PeerUrl(format!("https://{}.{domain}:{port}", slot.name(&federation.name)).into())
    }

    /// The address at which other sites reach this machine.
    pub fn reached_at(&self) -> IpAddr {
        self.public_address.unwrap_or(self.address)
    }

    /// Whether a peer may be at this address.
    pub fn admits(&self, address: IpAddr) -> bool {
        self.peer_cidrs.is_empty() || self.peer_cidrs.iter().any(|cidr| cidr.contains(address))
    }

    /// The address of the agent's HTTP port, for probes and metrics. In a pod it listens on all addresses, since
    /// `kubectl port-forward` connects from inside the pod.
    pub fn http(&self) -> SocketAddr {
        let address = if self.kubernetes.is_some() { everywhere(self.address) } else { self.address };
        SocketAddr::new(address, self.ports.http)
    }

    /// The socket on which the agent answers the command line.
    pub fn socket(&self) -> PathBuf {
        self.state_dir.join("agent.sock")
    }

    /// The effective configuration, as a file that produces the same one.
    pub fn to_yaml(&self) -> String {
        serde_saphyr::to_string(self).unwrap_or_default()
    }

    /// The JSON schema of the file, for the reference documentation.
    pub fn schema() -> serde_json::Value {
        file::schema()
    }
}

#[cfg(test)]
mod tests;
