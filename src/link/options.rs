//! The options of a supervisor: `member.json`, written by the agent. On Kubernetes it is in the Secret of the member.

use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use quorate_core::federation::member::MemberPorts;
use quorate_core::id::{FederationKey, PeerUrl, Slot, Uid};
use serde::{Deserialize, Serialize};

use crate::pki::Pair;
use crate::tls::provided;

/// The format that this version reads and writes.
pub const FORMAT: &str = "quorate.member/1";
/// The file in the member volume.
pub const FILE: &str = "member.json";

/// Why the options cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read.
    #[error("cannot read {}; the agent writes it before it starts the member", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The file is not a valid member configuration.
    #[error("{} is no member configuration; let the agent write it again", path.display())]
    Parse {
        /// The file.
        path: PathBuf,
        /// The error of the parser.
        #[source]
        source: serde_json::Error,
    },
    /// Another format, usually of a newer version.
    #[error("{} has format {found:?}, this version reads {FORMAT:?}; use the version that wrote it", path.display())]
    Format {
        /// The file.
        path: PathBuf,
        /// The format in the file.
        found: String,
    },
}

/// The certificates of one member. Most are created after the ballot, so they may appear after the supervisor has
/// started. The member API needs its own certificate from the beginning.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Certificates {
    /// Leaf of the member API: certificate.
    pub api_cert: PathBuf,
    /// Leaf of the member API: key.
    pub api_key: PathBuf,
    /// The agent root of the local site, the only one that the member API trusts.
    pub agent_roots: PathBuf,
    /// etcd's client port: certificate.
    pub client_cert: PathBuf,
    /// etcd's client port: key.
    pub client_key: PathBuf,
    /// The roots that etcd's client port trusts.
    pub client_roots: PathBuf,
    /// etcd's peer port: certificate.
    pub peer_cert: PathBuf,
    /// etcd's peer port: key.
    pub peer_key: PathBuf,
    /// etcd's client certificate for the peer ports of other members.
    pub peer_client_cert: PathBuf,
    /// The key of that certificate.
    pub peer_client_key: PathBuf,
    /// The roots that etcd's peer port trusts.
    pub peer_roots: PathBuf,
}

impl Certificates {
    /// The file names that the agent uses below `<member volume>/pki`.
    pub fn in_folder(folder: &Path) -> Self {
        let file = |name: &str| folder.join(name);
        Self {
            api_cert: file("api.crt"),
            api_key: file("api.key"),
            agent_roots: file("agent-roots.crt"),
            client_cert: file("client.crt"),
            client_key: file("client.key"),
            client_roots: file("client-roots.crt"),
            peer_cert: file("peer.crt"),
            peer_key: file("peer.key"),
            peer_client_cert: file("peer-client.crt"),
            peer_client_key: file("peer-client.key"),
            peer_roots: file("peer-roots.crt"),
        }
    }

    /// The leaf of the member API.
    pub fn api(&self) -> Pair {
        Pair { cert: self.api_cert.clone(), key: self.api_key.clone() }
    }

    /// The leaf of etcd's client port.
    pub fn client(&self) -> Pair {
        Pair { cert: self.client_cert.clone(), key: self.client_key.clone() }
    }

    /// The leaf of etcd's peer port.
    pub fn peer(&self) -> Pair {
        Pair { cert: self.peer_cert.clone(), key: self.peer_key.clone() }
    }

    /// etcd's client certificate for the peer ports of other members.
    pub fn peer_client(&self) -> Pair {
        Pair { cert: self.peer_client_cert.clone(), key: self.peer_client_key.clone() }
    }
}

/// The options of a supervisor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Options {
    /// The format of this file.
    pub format: String,
    /// The federation that the slot belongs to.
    pub federation: FederationKey,
    /// Its uid.
    pub uid: Uid,
    /// The slot; its site is the site whose agent is admitted.
    pub slot: Slot,
    /// The folder that this supervisor owns.
    pub volume: PathBuf,
    /// A folder with `etcd-<minor>/etcd` or `etcd`.
    pub etcd_dir: PathBuf,
    /// The address on which all ports listen.
    pub bind: IpAddr,
    /// The ports.
    pub ports: MemberPorts,
    /// The one peer URL of the slot.
    pub peer_url: PeerUrl,
    /// The client URLs that etcd advertises.
    pub client_urls: Vec<String>,
    /// The certificates.
    pub certificates: Certificates,
    /// Whether to accept peers of an external etcd, whose certificates have other common names than those of quorate.
    #[serde(rename = "foreign_peers", default, skip_serializing_if = "std::ops::Not::not")]
    pub external_peers: bool,
    /// The trust domain of the mesh.
    pub trust_domain: String,
    /// The high-water mark from outside the volume.
    pub outside_mark: PathBuf,
    /// The level of the log.
    pub log_level: String,
}

impl Options {
    /// Reads the options from a file.
    pub fn load(path: &Path) -> Result<Self, Error> {
        let text = fs::read(path).map_err(|source| Error::Read { path: path.to_owned(), source })?;
        let parse = |source| Error::Parse { path: path.to_owned(), source };
        let value: serde_json::Value = serde_json::from_slice(&text).map_err(parse)?;
        // The format is checked first: a newer file would otherwise only fail with an unknown field.
        let found = value.get("format").and_then(serde_json::Value::as_str).unwrap_or_default();
        if found != FORMAT {
            return Err(Error::Format { path: path.to_owned(), found: found.to_owned() });
        }
        serde_json::from_value(value).map_err(parse)
    }

    /// The slot's name, as in the peer URL and the certificates.
    pub fn slot_name(&self) -> String {
        self.slot.name(&self.federation.name).into()
    }

    /// The URL whose host is in the certificate of etcd's client port, and the roots that verify that certificate.
    pub fn server(&self) -> Option<(String, PathBuf)> {
        let FederationKey { namespace, name } = &self.federation;
        match provided::server_roots(&self.certificates) {
            // Only on Kubernetes, where agents accept no certificate without the name of the client Service.
            Some(roots) => {
                Some((format!("https://{name}-client.{namespace}.svc:{}", self.ports.client), roots))
            }
            None => Some((self.client_urls.first()?.clone(), self.certificates.client_roots.clone())),
        }
    }

    /// A port of this member, with the address on which it listens.
    pub fn address(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.bind, port)
    }
}
