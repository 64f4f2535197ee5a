//! The mesh: the agents of the other sites. An outgoing stream to each peer carries the local observations, the streams
//! of the peers carry theirs, and questions are single calls (docs/internals/networking.md).

mod client;
mod contact;
mod copies;
pub mod directory;
mod duplicates;
mod envelope;
mod issuers;
mod links;
mod locations;
mod questions;
mod reach;
mod removal_notices;
pub(crate) mod roots;
mod server;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_api::config::{Cidr, Peer};
use quorate_api::document;
use quorate_api::peer::peer_client::PeerClient;
use quorate_api::peer::{Document, Envelope};
use quorate_core::controller::{Input, Publication, Question, RemovalNotice, Reply, Sender};
use quorate_core::federation::distance::{Distance, Window};
use quorate_core::federation::observed::SiteObservation;
use quorate_core::id::{BootId, FederationKey, SiteName};
use quorate_core::isolation::Issuers;
use quorate_core::reason::{Code, Reason};
use quorate_core::report::PeerReport;
use quorate_core::trust::Roots;
use quorate_link::clock::Clock;
use quorate_link::durable;
use quorate_link::pki::SitePki;
use quorate_link::repeats::Repeats;
use quorate_link::tls::TlsStore;
use quorate_link::transport::{Channel, dial};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::handle::Handle;
use crate::metrics::Metrics;
pub use server::router;

/// The supported versions of this protocol.
pub(crate) const PROTOCOL: (u32, u32) = (1, 1);
/// Timeout of a call; the reconcile loop has a shorter one of its own.
const CALL_TIMEOUT: Duration = Duration::from_secs(6);
const HIGHEST: &str = "quorate.peers/1";

/// The settings of a mesh.
#[derive(Debug)]
pub struct Setup {
    /// The local site.
    pub site: SiteName,
    /// The id of the mesh.
    pub mesh: String,
    /// The other agents: site and `host:port`.
    pub peers: Vec<(SiteName, Vec<String>)>,
    /// Where peers may come from; empty = anywhere.
    pub from: Vec<Cidr>,
    /// A fresh random value.
    pub boot: BootId,
    /// The certificate of this agent, and the trusted roots.
    pub tls: TlsStore,
    /// The roots of this site, and the folder for those of other sites.
    pub pki: SitePki,
    /// The file with the highest protocol version of each peer.
    pub memory: PathBuf,
    /// The clock of the whole agent.
    pub clock: Clock,
}

/// The connections of this agent to all others, and the observations that they have exchanged.
pub struct Mesh {
    site: SiteName,
    id: String,
    boot: BootId,
    from: Vec<Cidr>,
    /// The replicas of this site's gateway. They hide the addresses of peers, and have checked them.
    proxies: Mutex<Vec<IpAddr>>,
    seq: AtomicU64,
    clock: Clock,
    links: Mutex<BTreeMap<SiteName, links::Link>>,
    locations: Arc<Mutex<locations::Locations>>,
    metrics: Arc<Metrics>,
    published: Mutex<BTreeMap<FederationKey, PublishedView>>,
    wake: watch::Sender<u64>,
    /// Counts the publications that changed; used only under the lock of `published`.
    changes: AtomicU64,
    federations: Mutex<BTreeMap<FederationKey, Handle>>,
    /// The last view from each peer, also for federations that are not known here yet.
    received: Mutex<BTreeMap<(SiteName, FederationKey), ReceivedView>>,
    arrivals: AtomicU64,
    received_at: Mutex<BTreeMap<SiteName, u64>>,
    /// The distance to the agents of the peers, measured by the pings on outgoing streams.
    distances: Mutex<BTreeMap<SiteName, Window>>,
    /// The standby replicas of this site.
    standbys: watch::Sender<Standbys>,
    pki: SitePki,
    /// The names of the roots in its trust folder, as last read.
    roots: Mutex<Arc<Roots>>,
    issuers: Mutex<Arc<Issuers>>,
    /// Counts the client roots that peers have sent.
    client_roots: watch::Sender<u64>,
    rotator: OnceLock<Weak<dyn roots::RootsFollower>>,
    highest: Mutex<BTreeMap<SiteName, u32>>,
    contacts: contact::Contacts,
    boots: Mutex<BTreeMap<SiteName, quorate_core::boots::Boots>>,
    memory: PathBuf,
    refusals: Repeats,
    /// Whether some records are not read yet.
    opening: AtomicBool,
}

/// The standby replicas of the local site, which keep copies of backups, by pod name.
pub type Standbys = Arc<BTreeMap<String, Standby>>;

/// A standby replica.
#[derive(Clone)]
pub struct Standby {
    /// The connection to it.
    pub channel: Channel,
    /// Its node; none if that is the node of this agent.
    pub node: Option<String>,
}

/// The local observation of one federation, ready to be sent.
struct PublishedView {
    envelope: Sender,
    body: Arc<[u8]>,
    version: u64,
    true_at: u64,
    sites: Vec<SiteName>,
    removal_notices: Vec<RemovalNotice>,
    /// The number of the last change of these fields.
    change: u64,
}

/// The last view of one peer of one federation.
struct ReceivedView {
    observation: Arc<SiteObservation>,
    version: u64,
    true_at: u64,
    arrival: u64,
}

/// Limit for the federations that a peer reports; a Gardener seed has about a thousand.
const RECEIVED_MAX: usize = 4_096;
/// A peer refreshes the view of each of its federations many times within this time.
const UNUSED_MS: u64 = 60_000;

impl Mesh {
    /// Creates the mesh without a connection.
    pub fn new(setup: Setup, metrics: Arc<Metrics>) -> Result<Arc<Self>, dial::DialError> {
        let Setup { site, mesh, peers, from, boot, tls, pki, memory, clock } = setup;
        let locations = Arc::default();
        let links = Mutex::new(links::of(peers, &locations, &tls)?);
        let highest = durable::read(&memory, HIGHEST).unwrap_or_else(|error| {
            tracing::warn!(error = crate::chain(&error), "cannot read the protocol versions of the peers");
            None
        });
        Ok(Arc::new(Self {
            site,
            id: mesh,
            boot,
            from,
            proxies: Mutex::default(),
            seq: AtomicU64::new(1),
            clock,
            links,
            locations,
            standbys: watch::Sender::default(),
            roots: Mutex::new(Arc::new(pki.trust().digests())),
            pki,
            issuers: Mutex::default(),
            client_roots: watch::Sender::default(),
            rotator: OnceLock::new(),
            metrics,
            published: Mutex::default(),
            wake: watch::Sender::new(0),
            changes: AtomicU64::new(0),
            federations: Mutex::default(),
            received: Mutex::default(),
            arrivals: AtomicU64::new(1),
            received_at: Mutex::default(),
            distances: Mutex::default(),
            highest: Mutex::new(highest.unwrap_or_default()),
            contacts: contact::Contacts::default(),
            boots: Mutex::default(),
            memory,
            refusals: Repeats::default(),
            opening: AtomicBool::new(false),
        }))
    }

    /// Sets whether a federation without a task may still get one from its record. Then peers that ask for it have to
    /// wait, since "not known here" would be a definite answer.
    pub fn opening(&self, opening: bool) {
        self.opening.store(opening, Ordering::Release);
    }

    /// The client root of this site, for a hello.
    fn client_root(&self) -> String {
        self.pki.roots().ok().and_then(|roots| roots.client).unwrap_or_default()
    }

    /// Trusts the client root in the hello of a peer. The connection has proven whose it is, and a site vouches for its
    /// own applications only.
    fn greeted(&self, peer: &SiteName, client_root: &str) {
        if client_root.is_empty() {
            return; // an earlier version
        }
        match self.pki.trust().add_client(peer.as_str(), client_root) {
            Ok(true) => self.roots_changed(),
            Ok(false) => {}
            Err(error) => self.refuse(peer.as_str(), "BadClientRoot", &crate::chain(&error)),
        }
    }

    /// Counts the client roots that peers have sent: after each one the bundles have to be written again.
    pub fn client_roots(&self) -> watch::Receiver<u64> {
        self.client_roots.subscribe()
    }

    /// Sets the addresses of the replicas of this site's gateway.
    pub fn set_proxies(&self, proxies: Vec<IpAddr>) {
        *self.proxies.lock() = proxies;
    }

    /// Sets the standby replicas of this site.
    pub fn set_standbys(&self, standbys: Standbys) {
        self.standbys.send_replace(standbys);
    }

    /// Registers the task of a federation: it receives the stored views, and all messages from now on.
    pub async fn enter(&self, key: &FederationKey, handle: Handle) {
        self.forget_unused();
        self.federations.lock().insert(key.clone(), handle.clone());
        let now = self.clock.now_ms();
        let reported: Vec<Input> = {
            let received = self.received.lock();
            let here = received.iter().filter(|((_, k), _)| k == key);
            here.map(|((site, _), received)| Input::View {
                site: site.clone(),
                observation: Arc::clone(&received.observation),
                age_ms: now.saturating_sub(received.true_at),
                arrival: received.arrival,
            })
            .collect()
        };
        for input in reported {
            handle.send(input).await;
        }
    }

    /// Removes the task of a federation.
    pub fn leave(&self, key: &FederationKey) {
        self.federations.lock().remove(key);
        self.published.lock().remove(key);
        self.forget_unused();
    }

    /// Drops the views of federations without a task that their peers no longer publish.
    fn forget_unused(&self) {
        let (now, federations) = (self.clock.now_ms(), self.federations.lock());
        let used = |key: &FederationKey, received: &ReceivedView| {
            now.saturating_sub(received.true_at) < UNUSED_MS || federations.contains_key(key)
        };
        self.received.lock().retain(|(_, key), received| used(key, received));
    }

    /// Milliseconds since the last message of a peer.
    pub fn age_ms(&self, peer: &SiteName) -> Option<u64> {
        self.received_at.lock().get(peer).map(|at| self.clock.now_ms().saturating_sub(*at))
    }

    /// Stores the round trip of a ping. Returns whether the distance is known well enough.
    fn note_round_trip(&self, peer: &SiteName, rtt: Duration) -> bool {
        let rtt_us = u32::try_from(rtt.as_micros()).unwrap_or(u32::MAX);
        let mut distances = self.distances.lock();
        let window = distances.entry(peer.clone()).or_default();
        window.add(self.clock.now_ms(), rtt_us);
        window.settled()
    }

    /// The distance to the agent of a peer; none without enough recent measurements.
    pub fn round_trip(&self, peer: &SiteName) -> Option<Distance> {
        self.distances.lock().get(peer)?.proven(self.clock.now_ms())
    }

    /// The diagnostic data about the agent of a peer, for users.
    pub fn contact(&self, peer: &SiteName) -> PeerReport {
        let protocol = self.highest.lock().get(peer).copied();
        let rtt_us = self.round_trip(peer).map(|distance| u64::from(distance.rtt_us));
        let endpoint = self.endpoint(peer).unwrap_or_default();
        PeerReport { endpoint, age_ms: self.age_ms(peer), protocol, rtt_us, ..self.contacts.report(peer) }
    }

    fn handle(&self, key: &FederationKey) -> Option<Handle> {
        self.federations.lock().get(key).cloned()
    }

    fn envelope(&self, key: Option<&FederationKey>, from: Sender) -> Envelope {
        Envelope {
            mesh: self.id.clone(),
            namespace: key.map_or_default(|k| k.namespace.to_string()),
            name: key.map_or_default(|k| k.name.to_string()),
            federation_uid: from.uid.map_or_default(|uid| uid.to_string()),
            epoch: from.epoch.0,
            sender_site: self.site.to_string(),
            boot_id: self.boot.0.to_be_bytes().to_vec(),
            seq: self.seq.fetch_add(1, Ordering::Relaxed),
            proto_min: PROTOCOL.0,
            proto_max: PROTOCOL.1,
        }
    }

    /// Stores the highest protocol version of a peer; returns false if it used a higher one before.
    fn remember(&self, peer: &SiteName, protocol: u32) -> bool {
        let all = {
            let mut highest = self.highest.lock();
            let known = highest.entry(peer.clone()).or_default();
            if protocol <= *known {
                return protocol == *known;
            }
            *known = protocol;
            highest.clone()
        };
        if let Err(error) = durable::write(&self.memory, HIGHEST, &all) {
            tracing::warn!(error = crate::chain(&error), "cannot store the protocol version of a peer");
        }
        true
    }

    fn refuse(&self, peer: &str, reason: &'static str, detail: &str) {
        self.metrics.refused(reason);
        if self.refusals.is_new(format!("{peer} {reason} {detail}")) {
            tracing::warn!(peer, reason, detail, "message refused");
        } else {
            tracing::debug!(peer, reason, detail, "message refused");
        }
    }
}

/// The mesh for one federation.
#[derive(Clone)]
pub struct FederationPeers {
    mesh: Arc<Mesh>,
    pub(crate) key: FederationKey,
}

/// Which call carries a question.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rpc {
    Record,
    Vote,
    Propose,
    Resolve,
    Drain,
    Certify,
    Copies,
}

impl FederationPeers {
    /// For one federation.
    pub fn new(mesh: Arc<Mesh>, key: FederationKey) -> Self {
        Self { mesh, key }
    }

    async fn call<Q: Serialize, R: DeserializeOwned>(
        &self,
        (to, from): (&Channel, Sender),
        rpc: Rpc,
        (given, question): (&str, &Q),
        expected: &str,
    ) -> Result<R, String> {
        let body = document::encode(question).map_err(|error| crate::chain(&error))?;
        let envelope = Some(self.mesh.envelope(Some(&self.key), from));
        let mut request = tonic::Request::new(Document { envelope, format: given.to_owned(), body });
        request.set_timeout(CALL_TIMEOUT);
        let mut client = PeerClient::new(to.clone());
        let answer = match rpc {
            Rpc::Record => client.record(request).await,
            Rpc::Vote => client.vote(request).await,
            Rpc::Propose => client.propose(request).await,
            Rpc::Resolve => client.resolve(request).await,
            Rpc::Drain => client.drain(request).await,
            Rpc::Certify => client.certify(request).await,
            Rpc::Copies => client.copies(request).await,
        };
        let Document { envelope: _, format: given, body } =
            answer.map_err(|status| dial::failure(&status))?.into_inner();
        document::decode(expected, &given, &body).map_err(|error| crate::chain(&error))
    }

    /// Asks the agent of a site; the reply is of the kind of the question.
    pub async fn ask(&self, site: &SiteName, from: Sender, question: &Question) -> Result<Reply, Reason> {
        self.send(site, from, question).await.map_err(|error| {
            tracing::debug!(federation = %self.key, peer = %site, error, "no answer");
            let age_ms = self.mesh.age_ms(site).unwrap_or(u64::MAX);
            Reason::new(Code::PeerUnreachable).site(site).numbers(age_ms, 0)
        })
    }

    /// All other agents of the mesh, including those that do not participate in this federation.
    pub fn mesh(&self) -> Vec<SiteName> {
        self.mesh.peers()
    }

    /// The CA roots that this site trusts.
    pub fn roots(&self) -> Arc<Roots> {
        Arc::clone(&self.mesh.roots.lock())
    }

    /// The agents that answer with CA roots that are not trusted here.
    pub fn untrusted(&self) -> Vec<Reason> {
        self.mesh.contacts.untrusted()
    }

    /// Publishes the local observation to the agents of some sites. Does not block.
    pub fn publish(&self, publication: Publication) {
        let Publication { federation, from, observation, true_at, sites, version, removal_notices } =
            publication;
        let mut published = self.mesh.published.lock();
        let old = published.get_mut(&federation);
        let sites_changed = match old {
            Some(old)
                if old.version == version
                    && old.sites == sites
                    && old.envelope == from
                    && old.removal_notices == removal_notices =>
            {
                old.true_at = true_at;
                return;
            }
            Some(old) => old.sites != sites,
            None => true,
        };
        match document::encode(observation.as_ref()) {
            Ok(body) => {
                let change = self.mesh.changes.fetch_add(1, Ordering::Relaxed) + 1;
                let entry = PublishedView {
                    envelope: from,
                    body: body.into(),
                    version,
                    true_at,
                    sites,
                    removal_notices,
                    change,
                };
                published.insert(federation, entry);
            }
            Err(error) => {
                self.mesh.refuse(self.mesh.site.as_str(), "ObservationTooLarge", &crate::chain(&error));
                return;
            }
        }
        drop(published);
        self.mesh.wake.send_modify(|count| *count += 1 + u64::from(sites_changed));
    }

    /// The round-trip time to the agent of a site over the last minute; none without enough recent samples.
    pub fn round_trip(&self, site: &SiteName) -> Option<Distance> {
        self.mesh.round_trip(site)
    }
}

/// The sites and addresses of configured peers.
pub(crate) fn endpoints(peers: &[Peer]) -> Vec<(SiteName, Vec<String>)> {
    peers.iter().map(|peer| (peer.site.clone(), peer.endpoints())).collect()
}
