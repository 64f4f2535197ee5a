//! Probes the peer port of one member, with the probe certificate (docs/internals/networking.md).
//!
//! It answers where the client API does not: across sites, and for learners. Only read requests are sent.

mod http;

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use ::http::{StatusCode, Uri};
use parking_lot::Mutex;
use quorate_core::id::PeerUrl;
use rustls_pki_types::ServerName;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use super::client::Member;
use crate::clock::Clock;
use crate::tls::EtcdTls;
use crate::transport::way::{Permits, Way};
use crate::transport::{DialError, dial};

/// How long one request may take.
const DEADLINE: Duration = Duration::from_secs(5);

/// Why the peer port gave no answer.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The URL is not a valid peer URL.
    #[error("{url:?} is not a peer URL of the form https://host:port")]
    Url {
        /// The URL as it was given.
        url: String,
    },
    /// No connection.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The connection broke. In TLS 1.3 this is also the error if the member rejects the client certificate.
    #[error("the connection broke, or the member rejected the client certificate")]
    Connection(#[source] std::io::Error),
    /// It took too long.
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    /// etcd refused.
    #[error("etcd answered {status}: {message}")]
    Answer {
        /// The status.
        status: StatusCode,
        /// The message of etcd.
        message: String,
    },
    /// The member belongs to another cluster than the one that was asked for.
    #[error("the member belongs to another cluster")]
    OtherCluster,
    /// The revision was compacted.
    #[error("the revision was compacted")]
    Compacted,
    /// The revision is not there yet.
    #[error("the member does not have the revision yet")]
    FutureRevision,
    /// An answer that cannot be parsed.
    #[error("the answer is unreadable: {0}")]
    Unreadable(String),
}

/// The result of a probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerProbe {
    /// The cluster of the member.
    pub cluster_id: u64,
    /// The members as it has them, sorted by id; may be stale.
    pub members: Vec<Member>,
    /// Its version.
    pub server_version: String,
    /// The version of the cluster; `not_decided` at first.
    pub cluster_version: String,
    /// The time of one request and its answer on an open connection.
    pub rtt: Duration,
    /// The local address of that connection.
    pub local: SocketAddr,
}

/// The hash of a member's keyspace, from its peer port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerHashKv {
    /// The cluster of the member.
    pub cluster_id: u64,
    /// The revision of its data when it answered.
    pub revision: i64,
    /// The hash.
    pub hash: u32,
    /// The compacted revision when it was made; hashes compare only if this is equal.
    pub compact_revision: i64,
    /// The revision that was hashed; zero below 3.6.
    pub hash_revision: i64,
}

/// The peer port of one member. The connection of the last probe is kept for the next one. Concurrent calls get their
/// own connections, and so does a hash, which takes long and is requested once an hour.
pub struct PeerPort {
    authority: String,
    address: String,
    permits: Option<Permits>,
    way: Option<Box<dyn Fn() -> Way + Send + Sync>>,
    name: ServerName<'static>,
    tls: EtcdTls,
    clock: Clock,
    idle: Mutex<Option<Box<TlsStream<TcpStream>>>>,
}

struct Answer<T> {
    cluster_id: Option<u64>,
    body: T,
    local: SocketAddr,
}

impl PeerPort {
    /// The member with this peer URL. `tls` contains the peer root of its site and the probe certificate.
    pub fn new(url: &str, tls: EtcdTls) -> Result<Self, Error> {
        let bad = || Error::Url { url: url.to_owned() };
        let uri: Uri = url.parse().map_err(|_| bad())?;
        let authority = uri.authority().filter(|_| PeerUrl(url.into()).is_plain()).ok_or_else(bad)?;
        Ok(Self {
            name: dial::server_name(authority.host()).ok_or_else(bad)?,
            address: authority.to_string(),
            permits: None,
            way: None,
            authority: authority.to_string(),
            tls,
            clock: Clock::start(),
            idle: Mutex::new(None),
        })
    }

    /// Dials `address` (host:port) instead of what the host resolves to.
    #[must_use]
    pub fn at(mut self, address: impl Into<String>) -> Self {
        self.address = address.into();
        self
    }

    /// Dials only permitted addresses, because another site chose the URL.
    #[must_use]
    pub fn only(mut self, permits: Permits) -> Self {
        self.permits = Some(permits);
        self
    }

    /// Tries the published addresses first, which `way` returns for each new connection.
    #[must_use]
    pub fn by(mut self, way: impl Fn() -> Way + Send + Sync + 'static) -> Self {
        self.way = Some(Box::new(way));
        self
    }

    /// Reads the cluster id, the members and the versions, and measures the round-trip time.
    pub async fn probe(&self) -> Result<PeerProbe, Error> {
        let Answer { cluster_id, body, .. } =
            self.get::<Vec<MemberBody>>(http::LARGE_PATH, None, "", DEADLINE).await?;
        let mut members: Vec<_> = body.into_iter().map(Member::from).collect();
        members.sort_by_key(|member| member.id);
        let start = self.clock.elapsed();
        // On the connection of the request before, unless it was lost in between.
        let version = self.get::<VersionBody>("/version", None, "", DEADLINE).await?;
        let rtt = self.clock.elapsed().saturating_sub(start);
        Ok(PeerProbe {
            cluster_id: cluster_id.ok_or_else(|| Error::Unreadable("it names no cluster".into()))?,
            members,
            server_version: version.body.etcdserver,
            cluster_version: version.body.etcdcluster,
            rtt,
            local: version.local,
        })
    }

    /// The hash of the keyspace up to `revision` (0: all of it). If `cluster_id` is given, a member of another cluster
    /// refuses.
    pub async fn hash_kv(
        &self,
        revision: i64,
        cluster_id: Option<u64>,
        limit: Duration,
    ) -> Result<PeerHashKv, Error> {
        let body = serde_json::json!({ "revision": revision }).to_string();
        let answer = self.get::<HashBody>("/members/hashkv", cluster_id, &body, limit).await?;
        let HashBody { header, hash, compact_revision, hash_revision } = answer.body;
        Ok(PeerHashKv {
            cluster_id: answer.cluster_id.ok_or_else(|| Error::Unreadable("it names no cluster".into()))?,
            revision: header.revision,
            hash,
            compact_revision,
            hash_revision,
        })
    }

    /// The command line of the etcd process. Only its client port serves that, so this needs the URL of that port.
    pub async fn command_line(&self) -> Result<Vec<String>, Error> {
        Ok(self.get::<Variables>("/debug/vars", None, "", DEADLINE).await?.body.cmdline)
    }

    /// The text at a path, such as `/metrics` of the client port.
    pub async fn text(&self, path: &str) -> Result<String, Error> {
        Ok(String::from_utf8_lossy(&self.bytes(path, None, "", DEADLINE).await?.body).into_owned())
    }

    async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        cluster_id: Option<u64>,
        body: &str,
        deadline: Duration,
    ) -> Result<Answer<T>, Error> {
        let Answer { cluster_id, body, local } = self.bytes(path, cluster_id, body, deadline).await?;
        let body = serde_json::from_slice(&body).map_err(|error| Error::Unreadable(error.to_string()))?;
        Ok(Answer { cluster_id, body, local })
    }

    async fn bytes(
        &self,
        path: &str,
        cluster_id: Option<u64>,
        body: &str,
        deadline: Duration,
    ) -> Result<Answer<Vec<u8>>, Error> {
        let (is_probe, request) = (body.is_empty(), http::request(&self.authority, path, cluster_id, body));
        let exchange = async {
            let idle = is_probe.then(|| self.idle.lock().take());
            if let Some(mut stream) = idle.flatten() {
                // It may have been closed in the meantime.
                if let Ok(response) = http::exchange(&mut stream, &request).await {
                    return Ok((response, stream));
                }
            }
            // Boxed: most requests need no handshake.
            let mut stream = Box::pin(self.connect()).await.map(Box::new)?;
            Ok((http::exchange(&mut stream, &request).await.map_err(Error::Connection)?, stream))
        };
        let answered = tokio::time::timeout(deadline, exchange).await;
        let (response, stream) = answered.unwrap_or(Err(Error::Timeout(deadline)))?;
        let http::Response { status, cluster_id, body, stays_open } = response;
        let local = stream.get_ref().0.local_addr().map_err(Error::Connection)?;
        if is_probe {
            *self.idle.lock() = stays_open.then_some(stream);
        }
        if status != StatusCode::OK {
            return Err(refusal(status, &body));
        }
        Ok(Answer { cluster_id, body, local })
    }

    /// Opens a connection, and completes the handshake.
    pub async fn connect(&self) -> Result<TlsStream<TcpStream>, Error> {
        let way = self.way.as_ref().map_or_default(|way| way());
        let connect = way.connect(&self.address, self.permits.as_ref());
        Ok(dial::secure(&self.address, connect, self.name.clone(), self.tls.configs().http).await?)
    }
}

impl fmt::Debug for PeerPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerPort")
            .field("authority", &self.authority)
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

fn refusal(status: StatusCode, body: &[u8]) -> Error {
    let message = String::from_utf8_lossy(body).trim().to_owned();
    if status == StatusCode::PRECONDITION_FAILED && message.contains("cluster ID mismatch") {
        Error::OtherCluster
    } else if message.contains("required revision has been compacted") {
        Error::Compacted
    } else if message.contains("required revision is a future revision") {
        Error::FutureRevision
    } else {
        Error::Answer { status, message }
    }
}

// The answers of etcd. Empty fields are missing, and later versions may add fields.

#[derive(Deserialize)]
struct MemberBody {
    id: u64,
    #[serde(default)]
    name: String,
    #[serde(default, rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(default, rename = "clientURLs")]
    client_urls: Vec<String>,
    #[serde(default, rename = "isLearner")]
    is_learner: bool,
}

impl From<MemberBody> for Member {
    fn from(body: MemberBody) -> Self {
        let MemberBody { id, name, peer_urls, client_urls, is_learner } = body;
        Self { id, name, peer_urls, client_urls, is_learner }
    }
}

#[derive(Deserialize)]
struct VersionBody {
    etcdserver: String,
    etcdcluster: String,
}

#[derive(Deserialize)]
struct Variables {
    cmdline: Vec<String>,
}

#[derive(Deserialize)]
struct HashBody {
    #[serde(default)]
    header: HashHeader,
    #[serde(default)]
    hash: u32,
    #[serde(default)]
    compact_revision: i64,
    #[serde(default)]
    hash_revision: i64,
}

#[derive(Default, Deserialize)]
struct HashHeader {
    #[serde(default)]
    revision: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_distinguished() {
        let kind = |status, body: &str| refusal(StatusCode::from_u16(status).unwrap(), body.as_bytes());
        assert!(matches!(kind(412, "cluster ID mismatch\n"), Error::OtherCluster));
        assert!(matches!(kind(400, "mvcc: required revision has been compacted\n"), Error::Compacted));
        assert!(matches!(kind(400, "mvcc: required revision is a future revision\n"), Error::FutureRevision));
        assert!(
            matches!(kind(404, "404 page not found\n"), Error::Answer { message, .. } if message == "404 page not found")
        );
    }
}
