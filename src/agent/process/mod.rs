//! The process runtime: one `quorate member` process for each local slot, in its own process group, so that it outlives
//! the agent. An agent that restarts adopts it.

mod addresses;
mod child;
mod host;
pub mod machine;
mod slot;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_api::config::SiteConfig;
use quorate_api::text;
use quorate_core::controller::{RemoteMembers, Serving, Supervised};
use quorate_core::federation::member::Grant;
use quorate_core::federation::observed::{MemberEndpoint, Version};
use quorate_core::id::{FederationKey, PeerUrl, SiteName, Slot, Uid};
use quorate_core::reason::Reason;
use quorate_link::clock::Clock;
use quorate_link::etcd::program;
use quorate_link::options::Certificates;
use quorate_link::pki::{ExternalPeers, SitePki};
use quorate_link::shutdown::Shutdown;
use quorate_link::tls::TlsStore;
use tokio::sync::watch;

use crate::adapters::{Runtime, Variables};
use crate::adoption::external_peers;
use crate::fault::Fault;
use crate::metrics::Metrics;
use crate::store;
use crate::supervisors::Supervisors;
use crate::supervisors::files::{self, ValidityCache};
pub use addresses::{Address, Addresses};
pub use host::ProcessHost;

/// etcd gets ten seconds to hand leadership over, its supervisor a few more.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// The state that all slots of one federation share.
struct RuntimeState {
    pub(crate) site: Arc<SiteConfig>,
    addresses: Arc<Addresses>,
    pub(crate) federation: FederationKey,
    pub(crate) pki: SitePki,
    pub(crate) folder: PathBuf,
    executable: PathBuf,
    metrics: Arc<Metrics>,
    supervisors: Supervisors,
    /// The supervisor processes of the slots, once they were started or adopted.
    processes: Mutex<BTreeMap<Slot, child::Identity>>,
    validity: ValidityCache,
    /// Counts the requests to check all certificates immediately.
    renewals: watch::Sender<u64>,
    /// The sites whose peer roots are in the folders of the members, as last written.
    trusts: Mutex<Vec<SiteName>>,
    external: ExternalPeers,
    /// The sites whose applications may connect to the members, once they are known.
    shares: Mutex<Option<Vec<SiteName>>>,
    clock: Clock,
    /// The number of the published addresses: seconds since 1970, so that those of a later agent replace them.
    started_s: u64,
}

/// Runs the local members of one federation as processes.
pub struct ProcessRuntime {
    shared: Arc<RuntimeState>,
    shutdown: Shutdown,
}

/// What a [`ProcessRuntime`] needs of its site.
#[derive(Clone)]
pub struct Setup {
    /// The site's configuration.
    pub site: Arc<SiteConfig>,
    /// The addresses of its members.
    pub addresses: Arc<Addresses>,
    /// Its certificates.
    pub pki: SitePki,
    /// The agent's identity, for the member API.
    pub tls: TlsStore,
    /// The program whose subcommand `member` is started.
    pub executable: PathBuf,
    /// The metrics, for the number of restarts.
    pub metrics: Arc<Metrics>,
}

impl ProcessRuntime {
    /// Creates a runtime that supervises no slot yet. `shutdown` ends the supervision, not the members.
    pub fn new(setup: Setup, federation: FederationKey, shutdown: Shutdown) -> Self {
        let Setup { site, addresses, pki, tls, executable, metrics } = setup;
        let folder = store::folder(&site.state_dir, &federation);
        let external = external_peers(&pki, &folder);
        let supervisors = Supervisors::new(federation.clone(), tls, Arc::clone(&site));
        let shared = RuntimeState {
            site,
            addresses,
            federation,
            pki,
            folder,
            executable,
            metrics,
            supervisors,
            processes: Mutex::default(),
            validity: ValidityCache::default(),
            renewals: watch::Sender::new(0),
            trusts: Mutex::default(),
            external,
            shares: Mutex::default(),
            clock: Clock::start(),
            started_s: Clock::unix_seconds(),
        };
        Self { shared: Arc::new(shared), shutdown }
    }
}

impl RuntimeState {
    /// The file that stands for a Secret.
    async fn secret(&self, name: &str) -> Result<String, Fault> {
        let file =
            self.site.state_dir.join("credentials").join(format!("{}.{name}", self.federation.namespace));
        let unreadable = |why: String| Fault::new(format!("{} cannot be read: {why}", file.display()));
        let bytes = tokio::fs::read(&file).await.map_err(|error| unreadable(error.to_string()))?;
        text::decode(&bytes).map_err(|problem| unreadable(problem.to_string()))
    }

    /// Takes note of the sites whose peer roots were written to the folder of a member.
    fn trusting(&self, sites: &[String]) {
        let sites = sites.iter().filter_map(|site| SiteName::new(site).ok()).collect();
        *self.trusts.lock() = sites;
    }

    fn shared(&self) -> Option<Vec<SiteName>> {
        self.shares.lock().clone()
    }

    fn volume(&self, slot: &Slot) -> PathBuf {
        self.folder.join("members").join(slot.name(&self.federation.name))
    }

    /// The address of a slot.
    fn address(&self, slot: &Slot) -> Result<Address, Fault> {
        let found = self.addresses.get(&self.federation, slot);
        found.ok_or_else(|| Fault::new(format!("{slot} has no address yet")))
    }

    /// Where the supervised members listen for peers, at the IP address `public` if there is one.
    fn endpoints(&self, public: Option<IpAddr>) -> Vec<MemberEndpoint> {
        let endpoint = |slot: Slot| {
            let addresses = self.address(&slot).ok()?.published(public);
            Some(MemberEndpoint {
                slot,
                seq: self.started_s,
                addresses,
                hosts: Vec::new(),
                clients: Vec::new(),
                gateway: false,
            })
        };
        self.supervisors.slots().into_iter().filter_map(endpoint).collect()
    }

    /// Writes to the disk, so it runs on a blocking thread.
    async fn on_disk(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<(), addresses::Error> + Send + 'static,
    ) -> Result<(), Fault> {
        let shared = Arc::clone(self);
        match tokio::task::spawn_blocking(move || work(&shared)).await {
            Ok(result) => result.map_err(|error| Fault::from_error(&error)),
            Err(error) => Err(Fault::from_error(&error)),
        }
    }

    /// Moves a slot to the IP address of the configuration. Its supervisor ends, and the next one listens there.
    async fn rebind(self: &Arc<Self>, slot: &Slot) -> Result<(), Fault> {
        let of = slot.clone();
        self.on_disk(move |shared| shared.addresses.rebind(&shared.federation, &of)).await?;
        tracing::info!(%slot, address = %self.site.address, "the member moves to the address of the configuration");
        let process = self.processes.lock().remove(slot);
        child::stop(&self.volume(slot), process, STOP_TIMEOUT).await;
        Ok(())
    }

    /// Whether a member runs at the address that its slot has, and the host still has that.
    fn serves(&self, slot: &Slot) -> bool {
        let exists = |address: Address| std::net::UdpSocket::bind((address.bind, 0)).is_ok();
        child::working(&self.volume(slot)).is_some() && self.address(slot).is_ok_and(exists)
    }

    /// Takes note of the supervisor process of a slot.
    fn started(&self, slot: &Slot, process: child::Identity) {
        self.processes.lock().insert(slot.clone(), process);
    }
}

/// Parses lines `NAME=value` like an environment file of systemd: with or without quotes, and with comments.
fn variables(text: &str) -> Variables {
    let line = |line: &str| {
        let line = line.trim();
        let (name, value) = line.strip_prefix("export ").unwrap_or(line).split_once('=')?;
        let bare = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
        (!line.starts_with('#')).then(|| (name.trim().into(), bare.unwrap_or(value).into()))
    };
    text.lines().filter_map(line).collect()
}

impl Runtime for ProcessRuntime {
    fn supervisors(&self) -> &Supervisors {
        &self.shared.supervisors
    }

    async fn place(&self, slots: &[Slot]) -> Result<(), Fault> {
        let slots = slots.to_vec();
        self.shared.on_disk(move |shared| shared.addresses.place(&shared.federation, &slots)).await
    }

    fn serving(&self, slot: &Slot) -> Option<Serving> {
        let (addresses, federation) = (&self.shared.addresses, &self.shared.federation);
        let address = addresses.get(federation, slot)?;
        let moves_to = addresses.wanted(federation, slot).filter(|wanted| address.also.contains(wanted));
        let ports = address.peer_ports();
        let trusts = self.shared.trusts.lock().clone();
        Some(Serving { peer_url: address.peer_url, also: address.also, moves_to, ports, trusts })
    }

    fn strays(&self, slot: &Slot, listed: &PeerUrl) -> bool {
        self.shared.addresses.following(&self.shared.federation, slot, listed).is_some()
    }

    async fn follow(&self, slot: &Slot, listed: &PeerUrl) -> Result<(), Fault> {
        let (of, url) = (slot.clone(), listed.clone());
        self.shared.on_disk(move |shared| shared.addresses.follow(&shared.federation, &of, &url)).await?;
        let Some(uid) = self.shared.supervisors.uid(slot) else { return Ok(()) };
        // etcd reads its certificates at each handshake: they need the new host before the first peer uses it.
        slot::prepared(&self.shared, &Supervised { uid, slot: slot.clone() }).await
    }

    async fn credentials(&self, _: &str, name: Option<&str>) -> Result<Option<Variables>, Fault> {
        let Some(name) = name else { return Ok(None) };
        Ok(Some(variables(&self.shared.secret(&format!("{name}.env")).await?)))
    }

    async fn identities(&self, name: &str) -> Result<String, Fault> {
        self.shared.secret(&format!("{name}.key")).await
    }

    async fn supervise(&self, wanted: &Supervised) -> Result<(), Fault> {
        let supervisors = &self.shared.supervisors;
        if supervisors.has(&wanted.slot) {
            return Ok(());
        }
        // One that serves is restarted in its turn.
        if self.shared.addresses.has_moved(&self.shared.federation, &wanted.slot)
            && !self.shared.serves(&wanted.slot)
        {
            self.shared.rebind(&wanted.slot).await?;
        }
        let asked = self.shared.renewals.subscribe();
        slot::prepared(&self.shared, wanted).await?;
        let channel = supervisors.connect(wanted, &slot::member_api(&self.shared, &wanted.slot)?)?;
        let shutdown = self.shutdown.child();
        let files = Certificates::in_folder(&self.shared.volume(&wanted.slot).join(self.certificates()));
        supervisors.enter(wanted, &files, channel, shutdown.clone());
        shutdown.spawn_until(slot::keep(Arc::clone(&self.shared), wanted.clone(), asked));
        Ok(())
    }

    async fn resume(&self) -> Result<(), Fault> {
        let mut result = Ok(());
        for wanted in files::found(&self.shared.folder.join("members")) {
            match self.supervise(&wanted).await {
                // A problem of the host says nothing about the member.
                Err(error) if error.problem.is_some() => result = Err(error),
                Err(error) => tracing::warn!(slot = %wanted.slot, %error, "a member cannot be supervised"),
                Ok(()) => {}
            }
        }
        result
    }

    async fn grant(&self, grant: &Grant) -> Result<(), Fault> {
        let wanted = Supervised { uid: grant.uid, slot: grant.slot.clone() };
        // The volume may have been emptied since its supervisor was started.
        slot::prepared(&self.shared, &wanted).await?;
        self.shared.supervisors.grant(grant).await
    }

    fn room(&self) -> Option<u64> {
        let members = self.shared.folder.join("members");
        let disk = members.ancestors().find_map(|folder| rustix::fs::statvfs(folder).ok())?;
        Some(disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    async fn inspect(&self, version: &str) -> Result<Version, Reason> {
        let found = program::find(&slot::etcd_dir(&self.shared.site), version).await;
        found.map(|program| program.version).map_err(|error| error.problem())
    }

    async fn suspend(&self, slot: &Slot) -> Result<(), Fault> {
        self.shared.supervisors.leave(slot);
        let process = self.shared.processes.lock().remove(slot);
        child::stop(&self.shared.volume(slot), process, STOP_TIMEOUT).await;
        Ok(())
    }

    async fn retire(&self, slot: &Slot) -> Result<(), Fault> {
        self.suspend(slot).await?;
        let slot = slot.clone();
        self.shared.on_disk(move |shared| shared.addresses.forget(&shared.federation, &slot)).await
    }

    async fn stop_all(&self) {
        let slots = self.shared.supervisors.leave_all();
        let stops = slots.iter().map(|slot| {
            let (volume, process) = (self.shared.volume(slot), self.shared.processes.lock().remove(slot));
            async move { child::stop(&volume, process, STOP_TIMEOUT).await }
        });
        futures::future::join_all(stops).await;
    }

    /// Only the agent itself stops a process.
    fn leaving(&self) -> Vec<Slot> {
        Vec::new()
    }

    fn outdated(&self) -> Vec<Slot> {
        let slots = self.shared.processes.lock().keys().cloned().collect::<Vec<_>>();
        slots
            .into_iter()
            .filter(|slot| self.shared.addresses.has_moved(&self.shared.federation, slot))
            .collect()
    }

    async fn permit_eviction(&self, slot: Option<&Slot>) -> Result<(), Fault> {
        match slot.filter(|slot| self.shared.addresses.has_moved(&self.shared.federation, slot)) {
            Some(slot) => self.shared.rebind(slot).await,
            None => Ok(()),
        }
    }

    fn endpoints(&self) -> Vec<MemberEndpoint> {
        self.shared.endpoints(self.shared.site.public_address)
    }

    /// A router may not lead the public address back into its own network.
    fn local_endpoints(&self) -> Vec<MemberEndpoint> {
        self.shared.endpoints(None)
    }

    fn reach(&self, _: RemoteMembers) {}

    fn share(&self, _: Option<Uid>, sites: Vec<SiteName>) {
        let mut shares = self.shared.shares.lock();
        if sites.is_empty() || shares.as_ref() == Some(&sites) {
            return;
        }
        *shares = Some(sites);
        drop(shares);
        self.renew();
    }

    fn renew(&self) {
        self.shared.renewals.send_modify(|count| *count += 1);
    }

    fn certificates_good(&self, slot: &Slot) -> bool {
        let shared = &self.shared;
        shared.supervisors.has(slot) && shared.validity.good(slot, &shared.volume(slot).join("pki"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_lines_as_a_unit_reads_them() {
        let text = "# of the bucket\r\nAWS_REGION=eu\r\n\nexport AWS_SECRET_ACCESS_KEY=\"a=b\"\nAWS_ENDPOINT='http://s3'\nnothing\n";
        let expected =
            [("AWS_REGION", "eu"), ("AWS_SECRET_ACCESS_KEY", "a=b"), ("AWS_ENDPOINT", "http://s3")];
        assert_eq!(variables(text), expected.map(|(name, value)| (name.into(), value.into())));
    }
}
