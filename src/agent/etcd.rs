//! The etcds of one federation: local members through their client port, all members through their peer port.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::controller::{DataHash, Target};
use quorate_core::executor::{Call, CallResult};
use quorate_core::federation::observed::{Alarm, MemberEndpoint, MemberList, Sample, Status};
use quorate_core::id::{ClusterId, FederationKey, MemberId, PeerUrl, Revision, SiteName, Slot, Term};
use quorate_core::users;
use quorate_link::clock::Clock;
use quorate_link::durable;
use quorate_link::etcd::convert::status as seen;
use quorate_link::etcd::peer_port::PeerPort;
use quorate_link::etcd::remembered::Compactions;
use quorate_link::etcd::sampler::{self, STATUS_TIMEOUT};
use quorate_link::etcd::{EtcdClient, Sampler};
use quorate_link::pki::{ExternalPeers, Leaf, Pair, Root, Scope, SitePki};
use quorate_link::tls::{EtcdTls, ExternalTls};
use quorate_link::transport::way::{Permits, Way};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex as Turn, OwnedSemaphorePermit, Semaphore};

use crate::fault::Fault;
use crate::supervisors::routing::Routing;

/// How long etcd may take to delete the rows of a compaction: it pauses after each thousand.
const COMPACTION_TIMEOUT: Duration = Duration::from_mins(10);
/// An idle connection to a local member is closed after this time if its supervisor reports the member's status. Not
/// earlier: problems tend to repeat, and on a busy host new connections to all members would make them worse.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);
/// How long the list of a local voter takes precedence over those of others; it is read about once a second.
const LOCAL_LIST_VALIDITY: Duration = Duration::from_secs(5);
/// Limit for idle connections that stay open, over all federations: each takes 45 KB, and there may be a thousand.
pub const IDLE_CONNECTIONS: usize = 100;

/// The addresses of a local slot; none until they are allocated.
pub type Listens = Arc<dyn Fn(&Slot) -> Option<Listen> + Send + Sync>;

/// The addresses of one local member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listen {
    /// The address that all its ports bind to.
    pub address: IpAddr,
    /// etcd's client port.
    pub client: u16,
    /// etcd's health port.
    pub metrics: u16,
    /// A host in the certificate of the client port, if that need not contain the address.
    pub host: Option<String>,
    /// The roots that verify this certificate; none = the client root of the site.
    pub roots: Option<PathBuf>,
}

/// The client port of a local member.
#[derive(Serialize, Deserialize)]
pub struct ClientPort {
    /// The URL, with a host that its certificate has.
    pub url: String,
    /// The address to dial.
    pub address: String,
    /// The roots for its certificate, and the certificate and the key of the agent.
    pub files: [PathBuf; 3],
}

/// Access to the members of an external etcd.
#[derive(Debug, Clone)]
pub struct ExternalAccess {
    /// Certificates and roots for their peer ports.
    pub peers: ExternalPeers,
    /// The folder with `ca.crt`, `client.crt` and `client.key` for their client ports.
    pub credentials: PathBuf,
}

/// Access to the members of other sites.
pub struct RemoteAccess {
    /// Their published addresses.
    pub routing: Arc<Routing>,
    /// Where the names in their peer URLs may lead; none = anywhere.
    pub permits: Option<Permits>,
}

/// The clients for the client ports and peer ports of one federation's members.
pub struct EtcdPorts {
    federation: FederationKey,
    pki: SitePki,
    external_access: ExternalAccess,
    remote: RemoteAccess,
    /// Clients of external members by URL, before it is known which member answers there.
    by_url: Mutex<BTreeMap<String, EtcdClient>>,
    /// The folder with the probe certificates of this federation.
    folder: PathBuf,
    listens: Listens,
    local: Mutex<BTreeMap<Slot, LocalClient>>,
    idle_permits: Arc<Semaphore>,
    /// Clients of external members that have answered.
    external: Mutex<BTreeMap<Slot, EtcdClient>>,
    /// By URL, whether an external CA is trusted, and the sponsor of the member.
    peer_ports: Mutex<BTreeMap<PortKey, Arc<PeerPort>>>,
    /// The certificate for probes, while a sponsor signs it.
    sponsored: Mutex<Option<Pair>>,
    endpoints: Mutex<ClientUrls>,
    compactions: Turn<Compactions>,
}

type PortKey = (PeerUrl, bool, Option<SiteName>);

/// The client URLs of the members, as a member listed them.
#[derive(Default)]
struct ClientUrls {
    all: Vec<(MemberId, String)>,
    /// Started when a local voter listed them last.
    own: Option<Clock>,
}

impl ClientUrls {
    /// A learner lists none. The list of another site's member counts only without a recent one from a local voter.
    fn learn(&mut self, all: &[(MemberId, String)], own: bool) {
        if all.is_empty() || !own && self.own.is_some_and(|since| since.elapsed() < LOCAL_LIST_VALIDITY) {
            return;
        }
        self.own = own.then(Clock::start);
        if self.all != all {
            self.all = all.to_vec();
        }
    }
}

/// The client of a local member.
struct LocalClient {
    sampler: Arc<Sampler>,
    listen: Listen,
    /// Started with the last request.
    asked: Clock,
    /// The permit to stay open while idle, if it has one.
    idle_permit: Option<OwnedSemaphorePermit>,
}

impl EtcdPorts {
    /// Does not connect yet. All federations of an agent share `idle_permits`, which has [`IDLE_CONNECTIONS`] permits.
    pub fn new(
        federation: FederationKey,
        pki: SitePki,
        folder: PathBuf,
        listens: Listens,
        external_access: ExternalAccess,
        remote: RemoteAccess,
        idle_permits: Arc<Semaphore>,
    ) -> Self {
        Self {
            federation,
            pki,
            external_access,
            remote,
            by_url: Mutex::default(),
            folder,
            listens,
            local: Mutex::default(),
            idle_permits,
            external: Mutex::default(),
            peer_ports: Mutex::default(),
            sponsored: Mutex::default(),
            endpoints: Mutex::default(),
            compactions: Turn::default(),
        }
    }

    pub(crate) async fn client(&self, slot: &Slot) -> Option<EtcdClient> {
        if slot.is_external() {
            return self.external.lock().get(slot).cloned(); // none: it has not answered on any declared URL yet
        }
        Some(self.sampler(slot).await?.client().clone())
    }

    pub(crate) fn client_port(&self, slot: &Slot) -> Option<ClientPort> {
        let Listen { address, client, host, roots, .. } = (self.listens)(slot)?;
        let (address, Pair { cert, key }) =
            (SocketAddr::new(address, client).to_string(), self.pki.etcd_client_pair());
        let url =
            host.map_or_else(|| format!("https://{address}"), |host| format!("https://{host}:{client}"));
        Some(ClientPort {
            url,
            address,
            files: [roots.unwrap_or_else(|| self.pki.root_path(Root::Client)), cert, key],
        })
    }

    async fn sampler(&self, slot: &Slot) -> Option<Arc<Sampler>> {
        let listen = (self.listens)(slot)?;
        // A recreated Service has another address.
        if let Some(known) = self.local.lock().get_mut(slot)
            && known.listen == listen
        {
            known.asked = Clock::start();
            return Some(Arc::clone(&known.sampler));
        }
        let (Listen { address, metrics, .. }, pair) = (listen.clone(), self.pki.etcd_client_pair());
        let ClientPort { url: endpoint, address: at, files: [roots, ..] } = self.client_port(slot)?;
        let made = self.pki.ensure(&Leaf::AgentEtcdClient, &pair);
        let tls = made
            .map_err(|error| error.to_string())
            .and_then(|_| EtcdTls::load(roots, pair).map_err(|error| error.to_string()));
        let connected = match tls {
            Ok(tls) => {
                EtcdClient::connect_at(&endpoint, Some(&at), &tls).await.map_err(|error| error.to_string())
            }
            Err(error) => Err(error),
        };
        match connected {
            Ok(client) => {
                let sampler = Arc::new(Sampler::new(client, SocketAddr::new(address, metrics)));
                let idle_permit = Arc::clone(&self.idle_permits).try_acquire_owned().ok();
                let own =
                    LocalClient { sampler: Arc::clone(&sampler), listen, asked: Clock::start(), idle_permit };
                self.local.lock().insert(slot.clone(), own);
                Some(sampler)
            }
            Err(error) => {
                tracing::warn!(%slot, error, "cannot create a client for the local etcd");
                None
            }
        }
    }

    /// Closes the connections to peer ports. The next ones renew the certificate for probes if that is due.
    pub fn renew(&self) {
        self.peer_ports.lock().clear();
    }

    /// Probes peer ports with the certificate of a sponsor, or with that of this site again.
    pub fn probe_with(&self, sponsored: Option<Pair>) {
        *self.sponsored.lock() = sponsored;
        self.renew();
    }

    fn peer_port(&self, target: &Target) -> Option<Arc<PeerPort>> {
        let external = self.external_access.peers.active();
        let key = (target.peer_url.clone(), external, target.sponsor.clone());
        if let Some(port) = self.peer_ports.lock().get(&key) {
            return Some(Arc::clone(port));
        }
        let (routing, url) = (Arc::clone(&self.remote.routing), target.peer_url.clone());
        let port = self.open(target, external).map(|port| port.by(move || routing.way(&url)));
        let port = port.map(|port| match &self.remote.permits {
            Some(permits) if target.site.as_str() != self.pki.site() => port.only(Arc::clone(permits)),
            _ => port,
        });
        match port {
            Ok(port) => {
                let port = Arc::new(port);
                self.peer_ports.lock().insert(key, Arc::clone(&port));
                Some(port)
            }
            Err(error) => {
                tracing::warn!(site = %target.site, error, "the peer port cannot be probed");
                None
            }
        }
    }

    fn open(&self, target: &Target, external: bool) -> Result<PeerPort, String> {
        let Target { uid, site, sponsor, peer_url: url, .. } = target;
        if external {
            // While an etcd is adopted, its CA signs the probe certificate and is trusted for local members too.
            let ExternalAccess { peers, .. } = &self.external_access;
            let roots = peers.site_roots(site.as_str()).map_err(|error| crate::chain(&error))?;
            let files = ExternalTls { roots: Some(roots), leaf: Some(peers.probe_pair()), unverified: false };
            let tls = EtcdTls::external(files).map_err(|error| crate::chain(&error))?;
            return PeerPort::new(&url.0, tls).map_err(|error| crate::chain(&error));
        }
        let pair = Pair::at(&self.folder, "probe");
        self.pki
            .scoped(Scope::of(&self.federation, *uid))
            .ensure(&Leaf::Probe { uid: uid.to_string() }, &pair)
            .map_err(|error| crate::chain(&error))?;
        let mut roots = self.pki.trust().peer_path(site.as_str());
        if let Some(sponsor) = sponsor {
            let both = self
                .pki
                .trust()
                .peer_bundle(&[site.as_str(), sponsor.as_str()])
                .map_err(|error| crate::chain(&error))?;
            roots = self.folder.join(format!("roots-{site}.crt"));
            durable::write_file(&roots, both.as_bytes(), durable::PUBLIC)
                .map_err(|error| crate::chain(&error))?;
        }
        let pair = self.sponsored.lock().clone().unwrap_or(pair);
        let tls = EtcdTls::load(roots, pair).map_err(|error| crate::chain(&error))?;
        PeerPort::new(&url.0, tls).map_err(|error| crate::chain(&error))
    }

    /// A client of the external member behind a URL.
    async fn external_client(&self, endpoint: &str) -> Option<EtcdClient> {
        if let Some(client) = self.by_url.lock().get(endpoint) {
            return Some(client.clone());
        }
        let folder = &self.external_access.credentials;
        let (roots, leaf) = (Some(folder.join("ca.crt")), Some(Pair::at(folder, "client")));
        let tls = EtcdTls::external(ExternalTls { roots, leaf, unverified: false });
        let connected = match tls {
            Ok(tls) => EtcdClient::connect(endpoint, &tls).await.map_err(|error| error.to_string()),
            Err(error) => Err(crate::chain(&error)),
        };
        match connected {
            Ok(client) => {
                self.by_url.lock().insert(endpoint.to_owned(), client.clone());
                Some(client)
            }
            Err(error) => {
                tracing::debug!(endpoint, error, "cannot create a client for the external etcd");
                None
            }
        }
    }

    /// The status of an external member. Its health port is not polled: a member that returns its list counts as ready.
    async fn external_status(client: &EtcdClient) -> Option<Status> {
        let client = client.with_deadline(STATUS_TIMEOUT);
        let status = client.status().await.ok()?;
        let list = client.member_list(false).await.ok();
        Some(seen(&status, list.as_ref(), list.is_some()))
    }
}

impl EtcdPorts {
    /// Status, local member list and readiness of a local member.
    pub async fn status(&self, slot: &Slot) -> Option<Status> {
        if slot.is_external() {
            return Self::external_status(&self.client(slot).await?).await;
        }
        let (status, clients) = self.sampler(slot).await?.status().await?;
        self.endpoints.lock().learn(&clients, true);
        Some(status)
    }

    /// The status of a member without list and readiness. It comes from memory, whereas readiness costs round trips to
    /// other sites.
    pub async fn brief(&self, slot: &Slot) -> Option<Status> {
        let status = self.client(slot).await?.with_deadline(STATUS_TIMEOUT).status().await.ok()?;
        Some(seen(&status, None, false))
    }

    /// The linearizable member list, with the raft term of the response.
    pub async fn list(&self, slot: &Slot) -> Option<(MemberList, Term)> {
        sampler::list(&self.client(slot).await?).await
    }

    /// The supervisor has sent a sample of a local member: for a while no request is needed, and no open connection.
    pub fn take_supervisor_sample(&self, slot: &Slot, sample: &Sample) {
        self.endpoints.lock().learn(&sample.clients, true);
        let mut clients = self.local.lock();
        clients.retain(|own, known| {
            own != slot || known.idle_permit.is_some() && known.asked.elapsed() < IDLE_TIMEOUT
        });
        if clients.is_empty() {
            // An emptied map keeps its first node.
            clients.clear();
        }
    }

    /// One membership call to a local member, with a deadline in milliseconds.
    pub async fn call(&self, slot: &Slot, call: &Call, deadline_ms: u64) -> CallResult {
        let Some(client) = self.client(slot).await else { return CallResult::NotSent };
        let client = client.with_deadline(Duration::from_millis(deadline_ms));
        let result = match call {
            Call::AddLearner(url) => client.member_add_learner(&url.0).await.map(drop),
            Call::Promote(id) => client.member_promote(id.0).await.map(drop),
            Call::Remove(id) => client.member_remove(id.0).await.map(drop),
            Call::Update(id, url) => client.member_update(id.0, &url.0).await.map(drop),
            Call::MoveLeader(id) => client.move_leader(id.0).await,
        };
        match result {
            Ok(()) => CallResult::Done,
            Err(error) if error.is_definite() => CallResult::Refused(error.to_string()),
            Err(error) => {
                tracing::warn!(%slot, ?call, %error, "outcome of the membership call is unknown");
                CallResult::Unknown
            }
        }
    }

    /// The hash of a local member's data at a revision. etcd reads all its data for it, and applies no write meanwhile.
    pub async fn hash(&self, slot: &Slot, revision: Revision, limit: Duration) -> Option<DataHash> {
        let client = self.client(slot).await?.with_deadline(limit);
        let hash = client.hash_kv(revision.0).await.ok()?;
        Some(DataHash { hash: hash.hash, compacted: Revision(hash.compact_revision) })
    }

    /// A hash that a local member has in memory, with its revision. For the same revision the other members of the
    /// cluster return theirs from memory too, or refuse.
    pub async fn remembered(&self, slot: &Slot) -> Option<(Revision, DataHash)> {
        let client = self.client(slot).await?;
        // One request at a time: a concurrent one would see the same compaction.
        let found = self.compactions.lock().await.hash(&client).await;
        let (revision, hash) = found
            .inspect_err(|error| tracing::debug!(%slot, %error, "no hash from memory"))
            .ok()
            .flatten()?;
        let hash = DataHash { hash: hash.hash, compacted: Revision(hash.compact_revision) };
        Some((Revision(revision), hash))
    }

    /// Disarms an alarm at a local member; returns whether that succeeded.
    pub async fn disarm(&self, slot: &Slot, alarm: Alarm) -> bool {
        let Some(client) = self.client(slot).await else { return false };
        let ended = client.disarm(alarm).await;
        ended.inspect_err(|error| tracing::warn!(%slot, ?alarm, %error, "cannot disarm the alarm")).is_ok()
    }

    /// Enables a downgrade to a minor, or cancels it.
    pub async fn downgrade(&self, slot: &Slot, minor: Option<u16>) -> Result<(), String> {
        let client = self.client(slot).await.ok_or("there is no client for the local etcd")?;
        client.downgrade(minor.map(|minor| format!("3.{minor}"))).await.map_err(|error| error.to_string())
    }

    /// Enables or disables authentication; false if it was so already.
    pub async fn set_authentication(&self, slot: &Slot, enabled: bool) -> Result<bool, Fault> {
        let client =
            self.client(slot).await.ok_or_else(|| Fault::new("there is no client for the local etcd"))?;
        let set = client.set_authentication(enabled, &users::default_user(&self.federation.name)).await;
        set.map_err(|error| Fault::from_error(&error))
    }

    /// Compacts the history before a revision; also false if that was done already.
    pub async fn compact(&self, slot: &Slot, revision: Revision) -> bool {
        let Some(client) = self.client(slot).await else { return false };
        let done = client.with_deadline(COMPACTION_TIMEOUT).compact_fully(revision.0).await;
        done.inspect_err(|error| tracing::debug!(%slot, %revision, %error, "compaction failed")).is_ok()
    }

    /// Probes a member's peer port; returns the round-trip time in microseconds if the expected member answers.
    pub async fn probe(&self, target: &Target) -> Option<u32> {
        let port = self.peer_port(target)?;
        match port.probe().await {
            Ok(found) if ClusterId(found.cluster_id) == target.cluster => {
                let serving =
                    found.members.iter().filter_map(|m| Some((MemberId(m.id), m.client_urls.first()?)));
                let serving: Vec<_> = serving.map(|(id, url)| (id, url.clone())).collect();
                self.endpoints.lock().learn(&serving, false);
                let listed = found.members.iter().any(|m| MemberId(m.id) == target.member);
                listed.then(|| u32::try_from(found.rtt.as_micros()).unwrap_or(u32::MAX).max(1))
            }
            Ok(found) => {
                tracing::warn!(
                    url = %target.peer_url,
                    cluster = %ClusterId(found.cluster_id),
                    "another cluster answers on the peer port"
                );
                None
            }
            Err(error) => {
                tracing::debug!(url = %target.peer_url, error = crate::chain(&error), "no answer on the peer port");
                None
            }
        }
    }

    /// Opens a new connection to a member's peer port, and closes it.
    pub async fn connect(&self, target: &Target) -> Option<()> {
        self.peer_port(target)?.connect().await.ok().map(drop)
    }

    /// Asks a leader at another site to hand over, on the way of the local applications.
    pub async fn take_over(
        &self,
        leader: &Target,
        published: &[MemberEndpoint],
        to: MemberId,
    ) -> Option<CallResult> {
        let (_, url) = self.endpoints().into_iter().find(|(id, _)| *id == leader.member)?;
        let is_leader = |one: &&MemberEndpoint| {
            leader.peer_url.host().split('.').next() == Some(&one.slot.name(&self.federation.name))
        };
        let published = published
            .iter()
            .filter(is_leader)
            .flat_map(|one| &one.clients)
            .map(ToString::to_string)
            .collect();
        let way = Way { published, ..self.remote.routing.way(&leader.peer_url) };
        let moved = async {
            let stream = way.connect(url.trim_start_matches("https://"), way.permits.as_ref()).await?;
            let tls = EtcdTls::load(
                self.pki.trust().client_path(leader.site.as_str()),
                self.pki.etcd_client_pair(),
            )?;
            let client = EtcdClient::connect_at(&url, Some(&stream.peer_addr()?.to_string()), &tls).await?;
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>(client.move_leader(to.0).await?)
        };
        Some(moved.await.map_or_else(
            |error| CallResult::Refused(format!("{url}: {}", crate::chain(&*error))),
            |()| CallResult::Done,
        ))
    }

    /// The hash of any member's data at a revision, from its peer port.
    pub async fn peer_hash(&self, target: &Target, revision: Revision, limit: Duration) -> Option<DataHash> {
        let port = self.peer_port(target)?;
        match port.hash_kv(revision.0, Some(target.cluster.0), limit).await {
            Ok(hash) => Some(DataHash { hash: hash.hash, compacted: Revision(hash.compact_revision) }),
            Err(error) => {
                tracing::debug!(url = %target.peer_url, error = crate::chain(&error), "no hash from the peer port");
                None
            }
        }
    }

    /// The statuses of the external members at these client URLs; from then on the other calls accept their slots.
    pub async fn external(&self, site: &SiteName, endpoints: &[String]) -> Vec<(Slot, Status)> {
        let polls = endpoints.iter().map(|endpoint| async move {
            let client = self.external_client(endpoint).await?;
            let status = Self::external_status(&client).await?;
            let slot = Slot::external(site, status.member);
            self.external.lock().insert(slot.clone(), client);
            Some((slot, status))
        });
        futures::future::join_all(polls).await.into_iter().flatten().collect()
    }

    /// The client URLs of all members, as a local member listed them last.
    pub fn endpoints(&self) -> Vec<(MemberId, String)> {
        self.endpoints.lock().all.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_own_voter_knows_better_where_clients_go_and_others_count_without_one() {
        let list = |url: &str| vec![(MemberId(1), url.to_owned())];
        let mut urls = ClientUrls::default();
        urls.learn(&list("https://10.0.1.1:2379"), false);
        assert_eq!(urls.all, list("https://10.0.1.1:2379"));
        urls.learn(&list("https://10.0.1.2:2379"), true);
        urls.learn(&[], true); // it has become a learner
        urls.learn(&list("https://10.0.1.1:2379"), false);
        assert_eq!(urls.all, list("https://10.0.1.2:2379"));
        tokio::time::advance(LOCAL_LIST_VALIDITY).await;
        urls.learn(&list("https://10.0.1.3:2379"), false);
        assert_eq!(urls.all, list("https://10.0.1.3:2379"));
    }
}
