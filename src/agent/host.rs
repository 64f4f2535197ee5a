//! Opens the federations of this site. Each runtime (processes, Kubernetes) has one implementation.

use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_api::config::SiteConfig;
use quorate_core::controller::Names;
use quorate_core::controller::agree::bootstrap_limit::BootstrapLimit;
use quorate_core::id::{FederationKey, Slot};
use quorate_core::restart::rollout::queue::Rollouts;
use quorate_link::clock::Clock;
use quorate_link::pki::SitePki;
use quorate_link::shutdown::Shutdown;
use quorate_link::tls::TlsStore;
use quorate_link::transport::way::Permits;
use tokio::sync::Semaphore;

use crate::adapters::{Records, Runtime};
use crate::adoption::{AdoptionFiles, credentials, external_peers};
use crate::backup::Backups;
use crate::backup::reader::Access;
use crate::etcd::{EtcdPorts, ExternalAccess, Listens, RemoteAccess};
use crate::federation::{Federation, Ports, Settings};
use crate::handle::Handle;
use crate::ids::uuid;
use crate::local_backups::LocalBackups;
use crate::metrics::Metrics;
use crate::peers::{FederationPeers, Mesh};
use crate::rotation::{Local, Members, Rotator};
use crate::sponsorship::Sponsored;
use crate::store;

/// What all federations of a site share, whatever the runtime.
#[derive(Clone)]
pub struct Site {
    /// The site's configuration.
    pub config: Arc<SiteConfig>,
    /// This program; it also runs as a subprocess.
    pub executable: PathBuf,
    /// Its certificates.
    pub pki: SitePki,
    /// The agent's identity.
    pub tls: TlsStore,
    /// The other agents.
    pub mesh: Arc<Mesh>,
    /// The rotation of CA roots.
    pub rotator: Arc<Rotator>,
    /// Metrics.
    pub metrics: Arc<Metrics>,
    /// The clock.
    pub clock: Clock,
    /// The etcd clusters that are bootstrapping.
    pub bootstrap_limit: BootstrapLimit,
    /// The changes of version and settings.
    pub rollouts: Rollouts,
    /// Permits for idle connections to local etcds.
    pub idle_permits: Arc<Semaphore>,
    /// Stops the loops, not the members.
    pub shutdown: Shutdown,
}

/// Returns the access to a federation, through the local voter of a slot.
pub type Accessor = Arc<dyn Fn(Option<Slot>) -> BoxFuture<'static, Access> + Send + Sync>;

/// A federation that was opened.
pub struct Opened {
    /// Its task, not running yet.
    pub task: BoxFuture<'static, ()>,
    /// Sends messages to the task.
    pub handle: Handle,
    /// Its local members.
    pub members: Arc<dyn Members>,
    /// For commands that read its backups.
    pub access: Accessor,
    /// Stops its supervisors and their etcds, unless they are pods.
    pub stop: Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>,
}

/// Opens federations with the adapters of one runtime.
pub trait Host: Send + Sync + 'static {
    /// Reserves ports for a federation that is declared here, before it is opened.
    fn reserve<'a>(&'a self, federation: &'a FederationKey) -> BoxFuture<'a, ()>;
    /// Reads its record and creates its adapters, which work until `shutdown` is signalled.
    fn open<'a>(&'a self, federation: &'a FederationKey, shutdown: Shutdown) -> BoxFuture<'a, Opened>;
}

impl Site {
    /// Opens a federation with the adapters of a runtime. `permits` limits which addresses of other sites are probed.
    pub async fn open<T: Runtime, R: Records>(
        &self,
        federation: &FederationKey,
        runtime: Arc<T>,
        records: R,
        listens: Listens,
        permits: Option<Permits>,
    ) -> Opened {
        let Self {
            config,
            executable,
            pki,
            tls: _,
            mesh,
            rotator: _,
            metrics,
            clock,
            bootstrap_limit,
            rollouts,
            idle_permits,
            shutdown,
        } = self;
        let folder = store::folder(&config.state_dir, federation);
        let local_backups = LocalBackups::of(config, federation, executable.clone());
        let external = external_peers(pki, &folder);
        let credentials = credentials(&config.state_dir, federation);
        let external_access = ExternalAccess { peers: external.clone(), credentials: credentials.clone() };
        let ports: Ports<T, R> = Ports {
            etcd: Arc::new(EtcdPorts::new(
                federation.clone(),
                pki.clone(),
                folder.join("pki"),
                listens,
                external_access,
                RemoteAccess { routing: Arc::clone(&runtime.supervisors().routing), permits },
                Arc::clone(idle_permits),
            )),
            runtime: Arc::clone(&runtime),
            sponsored: Sponsored::new(pki, federation, &folder, runtime.certificates()),
            adoption: AdoptionFiles::new(
                external,
                federation.clone(),
                &folder,
                runtime.certificates(),
                credentials,
            ),
            peers: FederationPeers::new(Arc::clone(mesh), federation.clone()),
            records,
            clock: *clock,
        };
        let names = Names { site: config.site.clone(), federation: federation.clone() };
        let after = config.placement_after.as_millis();
        let settings = Settings {
            placement_after_ms: u64::try_from(after).unwrap_or(u64::MAX),
            bootstrap_limit: bootstrap_limit.clone(),
            rollouts: rollouts.clone(),
            local_backups: Some(local_backups.clone()),
            ids: Box::new(uuid),
        };
        let (etcd, peers) = (Arc::clone(&ports.etcd), ports.peers.clone());
        let (task, handle) = Federation::open(names.clone(), settings, ports, Arc::clone(metrics)).await;
        let task = Box::new(task).run(shutdown.clone());
        let members = Arc::new(Local {
            site: config.site.clone(),
            runtime: Arc::clone(&runtime),
            etcd: Arc::clone(&etcd),
            handle: handle.clone(),
            clock: *clock,
        });
        let backups = Arc::new(Backups { names, runtime: Arc::clone(&runtime), etcd, peers, local_backups });
        shutdown.spawn_until(Arc::clone(&backups).run());
        let access: Accessor = Arc::new(move |voter| {
            let backups = Arc::clone(&backups);
            Box::pin(async move { backups.access(voter).await })
        });
        let stop = Arc::new(move || -> BoxFuture<'static, ()> {
            let runtime = Arc::clone(&runtime);
            Box::pin(async move { runtime.stop_all().await })
        });
        Opened { task: Box::pin(task), handle, members, access, stop }
    }
}
