//! `quorate agent`: starts the loops from a configuration, and shuts them down.

#[cfg(test)]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use futures::StreamExt as _;
use quorate_api::config::{Cidr, Peer, SiteConfig};
use quorate_core::controller::agree::bootstrap_limit::BootstrapLimit;
use quorate_core::id::BootId;
use quorate_core::reason::{Code, Reason};
use quorate_core::restart::rollout::queue::Rollouts;
use quorate_link::clock::{self, Clock};
use quorate_link::identity::Identity;
use quorate_link::pki::{self, SitePki};
use quorate_link::shutdown::Shutdown;
use quorate_link::telemetry::Recent;
use quorate_link::tls::{Admit, Source, TlsStore, Trust, store as tls};
use quorate_link::transport::dial::DialError;
use quorate_link::transport::{self, Limits};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use crate::etcd::IDLE_CONNECTIONS;
use crate::fault::Fault;
use crate::host::Site;
use crate::http;
use crate::local_backups::standby::StandbyBackups;
use crate::local_backups::{self, leftovers};
use crate::metrics::Metrics;
use crate::peers::directory::Directory;
use crate::peers::{self, Mesh, endpoints};
use crate::platform::Platform;
use crate::registry::{RECORDS_READ, Registry};
use crate::rotation::Rotator;
use crate::store::{self, SiteIdentity, StateFolder};

/// How often certificate files are read.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// How often the agent's certificate is checked for renewal and the expiry metrics are updated.
const RENEW_INTERVAL: Duration = Duration::from_mins(1);
/// Federations that are opened at the same time: each sends a few requests to the API server.
const OPENED_AT_ONCE: usize = 16;

/// The parameters of the agent.
#[derive(Debug, Clone)]
pub struct Options {
    /// The configuration of the site.
    pub config: Arc<SiteConfig>,
    /// Whether to stop the members too at the end; otherwise they keep running and are adopted later.
    pub stop_members: bool,
    /// The program whose subcommand `member` runs a supervisor.
    pub executable: PathBuf,
    /// The last lines of this process's log.
    pub log: Recent,
}

/// Why the agent cannot run.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The state folder.
    #[error(transparent)]
    State(#[from] store::Error),
    /// The certificates of the site.
    #[error(transparent)]
    Pki(#[from] pki::Error),
    /// The agent's own certificate or the roots.
    #[error(transparent)]
    Tls(#[from] tls::Error),
    /// A peer's address.
    #[error(transparent)]
    Peer(#[from] DialError),
    /// A port is in use.
    #[error("cannot listen on {address}; stop what uses it, or change address and ports of the site")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The socket of the JSON API.
    #[error("cannot create the socket {}", path.display())]
    Socket {
        /// The socket.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The Kubernetes cluster that the agent runs in.
    #[error("cannot use the Kubernetes cluster")]
    Cluster(#[from] Fault),
    /// The path of this program is unknown.
    #[error("cannot determine the path of this program, to start members with it")]
    Executable(#[source] io::Error),
}

/// Runs the agent until `shutdown` is signalled.
pub async fn run(options: Options, platform: Box<dyn Platform>, shutdown: Shutdown) -> Result<(), Error> {
    let Options { config, stop_members, executable, log } = options;
    let fixed = SiteIdentity {
        site: config.site.clone(),
        mesh: config.mesh.clone(),
        trust_domain: config.trust_domain.clone(),
    };
    let state = StateFolder::open(&config.state_dir, &fixed)?;
    #[cfg(feature = "crash-points")]
    crate::federation::crash::arm(&config.state_dir);
    let (pki, tls) = identity(&config)?;
    let metrics = Metrics::shared();
    let clock = Clock::start();
    let mesh = mesh(&config, &config.peers, (&pki, &tls), clock, &metrics)?;
    let mesh_listener = listen(SocketAddr::new(config.address, config.ports.agent)).await?;
    let http_listener = listen(config.http()).await?;
    let socket_path = config.socket();
    let socket =
        http::socket(&socket_path).map_err(|source| Error::Socket { path: socket_path.clone(), source })?;
    let recorded = platform.recorded(&state).await?;
    let rotator = Rotator::new(
        config.site.clone(),
        (pki.clone(), tls.clone()),
        Arc::clone(&mesh),
        platform.root_store(),
    );
    let site = Site {
        config: Arc::clone(&config),
        executable,
        pki: pki.clone(),
        tls: tls.clone(),
        mesh: Arc::clone(&mesh),
        rotator: Arc::clone(&rotator),
        metrics: Arc::clone(&metrics),
        clock,
        bootstrap_limit: BootstrapLimit::default(),
        rollouts: Rollouts::new(config.site.clone(), config.rollouts.clone(), clock.now_ms()),
        idle_permits: Arc::new(Semaphore::new(IDLE_CONNECTIONS)),
        shutdown: shutdown.clone(),
    };
    let registry = Registry::new(site.clone(), platform.host(site.clone(), &recorded), log);
    tracing::info!(
        site = %config.site,
        version = env!("CARGO_PKG_VERSION"),
        peers = config.peers.len(),
        mesh = %mesh_listener.local_addr().map_or_default(|a| a.to_string()),
        "agent started"
    );

    shutdown.spawn(http::serve(http_listener, http::public(Arc::clone(&registry)), shutdown.clone()));
    shutdown.spawn(http::serve_socket(socket, http::api(Arc::clone(&registry)), shutdown.clone()));
    stay_current(&pki, &tls, &metrics, &shutdown);
    // Messages of peers are accepted from the start: a federation that has their state goes idle immediately.
    mesh.opening(true);
    let router = peers::router(Arc::clone(&mesh), None, shutdown.clone());
    serve_mesh(mesh_listener, tls.clone(), Admit::AnyAgent, router, &shutdown);
    mesh.read_unscoped();
    Directory {
        config: Arc::clone(&config),
        mesh: Arc::clone(&mesh),
        tls,
        configured: platform.peers(),
        shutdown: shutdown.clone(),
    }
    .start();
    tokio::select! {
        () = be_accepted(&mesh, &registry) => {}
        () = shutdown.signalled() => return Ok(()),
    }
    // Records first: a member without a manifest still belongs to this site.
    futures::stream::iter(recorded)
        .for_each_concurrent(OPENED_AT_ONCE, async |key| drop(registry.federation(&key).await))
        .await;
    mesh.opening(false);
    registry.done(RECORDS_READ);
    shutdown.spawn_until(rotator.run());
    expire_backups(&config, &shutdown);
    platform.start(site, Arc::clone(&registry));

    shutdown.signalled().await;
    tracing::info!(stop_members, "agent stops");
    if stop_members {
        registry.stop_members().await;
    }
    if let Err(error) = std::fs::remove_file(&socket_path) {
        tracing::debug!(%error, "the socket is already removed");
    }
    Ok(())
}

/// Waits while the peers accept another agent of this site: then this is a copy, and must start no member.
async fn be_accepted(mesh: &Mesh, registry: &Registry) {
    let report = |peer: &_| {
        let detail = format!("{peer} accepts the other one, so this one starts nothing");
        let reason = Reason::new(Code::DuplicateAgent).site(&registry.config().site).detail(detail);
        if registry.problems().is_empty() {
            tracing::error!(remedy = reason.code.remedy(), "{reason}");
            registry.set_problems(vec![format!("its records and manifests: {reason}")]);
        }
    };
    mesh.accepted(report).await;
    registry.set_problems(Vec::new());
}

/// Keeps copies of backups for the active agent of this site, until `shutdown` is signalled. Accepts no other peer.
pub async fn run_standby(
    config: &Arc<SiteConfig>,
    executable: &Path,
    shutdown: &Shutdown,
) -> Result<(), Error> {
    let (pki, tls) = identity(config)?;
    let metrics = Metrics::shared();
    let mesh = mesh(config, &[], (&pki, &tls), Clock::start(), &metrics)?;
    let listener = listen(SocketAddr::new(config.address, config.ports.agent)).await?;
    stay_current(&pki, &tls, &metrics, shutdown);
    expire_backups(config, shutdown);
    let standby = StandbyBackups::new(Arc::clone(config), executable.to_owned(), shutdown.clone());
    let router = peers::router(mesh, Some(standby), shutdown.clone());
    serve_mesh(listener, tls, Admit::Only(Identity::agent(config.site.to_string())), router, shutdown);
    Ok(())
}

/// Lets the backups of deleted federations expire, if that is configured.
fn expire_backups(config: &SiteConfig, shutdown: &Shutdown) {
    if let Some(keep) = config.keep_deleted_backups {
        shutdown.spawn_until(leftovers::expire(local_backups::root(config), keep));
    }
}

/// The identity of this agent, and the roots that it trusts.
fn identity(config: &SiteConfig) -> Result<(SitePki, TlsStore), Error> {
    let pki = SitePki::open(&config.state_dir, config.site.as_str(), &config.trust_domain)?;
    pki.repair()?;
    pki.renew()?;
    let tls = TlsStore::load(Source {
        trust_domain: config.trust_domain.clone(),
        leaf: pki.agent_pair(),
        trust: Trust::Folder(pki.trust()),
    })?;
    Ok((pki, tls))
}

/// Starts certificate reload and renewal.
fn stay_current(pki: &SitePki, tls: &TlsStore, metrics: &Arc<Metrics>, shutdown: &Shutdown) {
    shutdown.spawn(tls.clone().follow(RELOAD_INTERVAL, shutdown.child()));
    shutdown.spawn_until(renew(pki.clone(), tls.clone(), Arc::clone(metrics)));
}

/// The connections to the other agents in the configuration.
fn mesh(
    config: &SiteConfig,
    others: &[Peer],
    (pki, tls): (&SitePki, &TlsStore),
    clock: Clock,
    metrics: &Arc<Metrics>,
) -> Result<Arc<Mesh>, Error> {
    // Sites that share this machine are the only ones whose addresses lead back to it.
    let from = if config.peer_cidrs.is_empty() && config.address.is_loopback() {
        Cidr::LOOPBACK.to_vec()
    } else {
        config.peer_cidrs.clone()
    };
    let setup = peers::Setup {
        site: config.site.clone(),
        mesh: config.mesh.clone(),
        peers: endpoints(others),
        from,
        boot: BootId(crate::ids::uuid()),
        tls: tls.clone(),
        pki: pki.clone(),
        memory: config.state_dir.join("peers.json"),
        clock,
    };
    Ok(Mesh::new(setup, Arc::clone(metrics))?)
}

async fn listen(address: SocketAddr) -> Result<TcpListener, Error> {
    TcpListener::bind(address).await.map_err(|source| Error::Listen { address, source })
}

/// Starts the gRPC server for other agents.
fn serve_mesh(listener: TcpListener, tls: TlsStore, admit: Admit, router: Router, shutdown: &Shutdown) {
    let (limits, counters) = (Limits::default(), Arc::default());
    shutdown.spawn(transport::serve(listener, tls, admit, router, limits, counters, shutdown.clone()));
}

/// Renews the agent's certificates in time, and updates the expiry metrics.
async fn renew(pki: SitePki, tls: TlsStore, metrics: Arc<Metrics>) {
    loop {
        let mine = pki.clone();
        let renewed = tokio::task::spawn_blocking(move || mine.renew()).await;
        match renewed {
            Ok(Ok(true)) => drop(tls.reload()),
            Ok(Ok(false)) => {}
            Ok(Err(error)) => {
                tracing::error!(error = crate::chain(&error), "the agent's certificate cannot be renewed");
            }
            Err(error) => tracing::error!(%error, "the agent's certificate cannot be checked"),
        }
        let now = i64::try_from(Clock::unix_seconds()).unwrap_or(i64::MAX);
        for expiry in tls.expiries() {
            let end = i64::try_from(clock::seconds(expiry.not_after)).unwrap_or(i64::MAX);
            metrics.certificate(&expiry.what, end.saturating_sub(now));
        }
        tokio::time::sleep(RENEW_INTERVAL).await;
    }
}
