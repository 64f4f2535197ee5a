//! Two more sites of the mesh, with real mesh connections. Their agents publish what real ones would about idle
//! federations. They run in this process, because only the agent of the first site is measured.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use quorate_agent::metrics::Metrics;
use quorate_agent::peers::{self, FederationPeers, Mesh};
use quorate_core::controller::{Publication, Sender};
use quorate_core::id::{BootId, Epoch, SiteName};
use quorate_link::clock::Clock;
use quorate_link::pki::SitePki;
use quorate_link::shutdown::Shutdown;
use quorate_link::tls::{Admit, Source, TlsStore, Trust};
use quorate_link::transport::{self, Limits};
use tokio::net::TcpListener;

use crate::fleet::{Federation, Member, SITES};

pub(crate) const TRUST_DOMAIN: &str = "bench.test";
pub(crate) const MESH: &str = "6f0c8d1e-1b2c-4d3e-8f90-a1b2c3d4e5f6";
/// How often agents poll their members while federations are idle.
const POLL_INTERVAL: Duration = Duration::from_millis(1_500);

/// The address of a site's agent.
pub(crate) fn agent(site: usize) -> SocketAddr {
    SocketAddr::from(([10, 97, 0, u8::try_from(site + 1).unwrap_or(0)], 8443))
}

/// The state folder of a site.
pub(crate) fn state(folder: &Path, site: usize) -> PathBuf {
    folder.join("state").join(SITES[site])
}

/// Creates the certificates of all sites, which trust each other.
pub(crate) fn found_mesh(folder: &Path) -> Result<Vec<SitePki>> {
    let mut all = Vec::new();
    for (site, name) in SITES.iter().enumerate() {
        std::fs::create_dir_all(state(folder, site))?;
        all.push(SitePki::init(&state(folder, site), name, TRUST_DOMAIN)?);
    }
    for pki in &all {
        for other in &all {
            pki.trust().add(other.site(), &other.roots()?)?;
        }
    }
    Ok(all)
}

/// The agent of one of the other sites.
pub(crate) struct Peer {
    mesh: Arc<Mesh>,
}

impl Peer {
    /// Listens, and connects to the measured agent as soon as that one listens.
    pub(crate) async fn start(
        site: usize,
        folder: &Path,
        pki: &SitePki,
        fleet: &Arc<Vec<Federation>>,
        shutdown: &Shutdown,
    ) -> Result<Self> {
        let trust = Trust::Folder(pki.trust());
        let tls =
            TlsStore::load(Source { trust_domain: TRUST_DOMAIN.to_owned(), leaf: pki.agent_pair(), trust })?;
        let clock = Clock::start();
        let setup = peers::Setup {
            site: SiteName::new(SITES[site])?,
            mesh: MESH.to_owned(),
            peers: vec![(SiteName::new(SITES[0])?, vec![agent(0).to_string()])],
            from: Vec::new(),
            boot: BootId(u128::try_from(site)? + u128::from(Clock::unix_millis())),
            tls: tls.clone(),
            pki: pki.clone(),
            memory: state(folder, site).join("peers.json"),
            clock,
        };
        let mesh = Mesh::new(setup, Metrics::shared())?;
        let listener = TcpListener::bind(agent(site)).await?;
        let router = peers::router(Arc::clone(&mesh), None, shutdown.clone());
        let limits = Limits::default();
        shutdown.spawn(transport::serve(
            listener,
            tls,
            Admit::AnyAgent,
            router,
            limits,
            Arc::default(),
            shutdown.clone(),
        ));
        let mut publications = Vec::new();
        for (number, federation) in fleet.iter().enumerate() {
            let key = federation.manifest.key.clone();
            let publication = Publication {
                federation: key.clone(),
                from: Sender { uid: Some(federation.uid), epoch: Epoch(1) },
                observation: Arc::new(federation.observation(number, site)),
                true_at: clock.now_ms(),
                sites: vec![SiteName::new(SITES[0])?],
                version: 1,
                removal_notices: Vec::new(),
            };
            publications.push((FederationPeers::new(Arc::clone(&mesh), key), publication));
        }
        mesh.start(shutdown);
        shutdown.spawn_until(poll(site, Arc::clone(fleet), clock, publications));
        Ok(Self { mesh })
    }

    /// Whether the measured agent was reachable during the last five seconds.
    pub(crate) fn reaches_agent(&self) -> bool {
        self.mesh.peers().iter().all(|peer| self.mesh.age_ms(peer).is_some_and(|age| age < 5_000))
    }
}

/// Checks the members regularly, like an agent, and publishes the state of each federation, until dropped.
async fn poll(
    site: usize,
    fleet: Arc<Vec<Federation>>,
    clock: Clock,
    mut publications: Vec<(FederationPeers, Publication)>,
) {
    // Publishes a tenth of the federations at a time, to spread the messages.
    let mut tick = tokio::time::interval(POLL_INTERVAL / 10);
    let mut turn = 0;
    loop {
        tick.tick().await;
        turn = (turn + 1) % 10;
        let now = clock.now_ms();
        for (number, (federation, (peers, publication))) in fleet.iter().zip(&mut publications).enumerate() {
            let runs = |member: &Member| *member.runs.borrow();
            let attention = !federation.members.iter().all(runs);
            let member = publication.observation.members.first();
            let shown = member.is_some_and(|member| member.status.is_some());
            let changed = attention != publication.observation.active
                || shown != federation.members.get(site).is_some_and(runs);
            if changed {
                publication.observation = Arc::new(federation.observation(number, site));
                publication.version += 1;
            }
            if changed || number % 10 == turn {
                publication.true_at = now;
                peers.publish(publication.clone());
            }
        }
    }
}
