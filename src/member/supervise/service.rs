//! The start of a supervisor: its lock, its ports and the tasks that serve them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_link::durable;
use quorate_link::identity::Identity;
use quorate_link::lock::{self, Lock};
use quorate_link::options::Options;
use quorate_link::shutdown::Shutdown;
use quorate_link::tls::{Admit, Source, TlsStore, Trust, store};
use quorate_link::transport::{self, Limits};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch as channel};

use super::hand_over::{Clients, HandOver};
use super::{QUEUE, Supervisor};
use crate::peers::Peers;
use crate::peers::proxy::{self, Proxy};
use crate::{api, http, remote};

/// How often the certificate files are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// Why a supervisor cannot run.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Another supervisor uses the volume.
    #[error(transparent)]
    Lock(#[from] lock::Error),
    /// The volume cannot be used.
    #[error(transparent)]
    Volume(#[from] durable::Error),
    /// The certificates of the member API cannot be used.
    #[error("cannot load the certificates of the member API; the agent creates them")]
    Tls(#[from] store::Error),
    /// A port cannot be bound.
    #[error("cannot listen on {address}; stop what uses it, or change the ports of the site")]
    Listen {
        /// The address.
        address: std::net::SocketAddr,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// etcd's parent-death signal would be bound to a thread that may end.
    #[error("the supervisor needs a current-thread runtime on the main thread")]
    Runtime,
}

/// `quorate member`.
#[derive(Debug)]
pub struct Service;

impl Service {
    /// Runs until `shutdown` begins, then stops etcd and returns. Call it in `block_on` of a current-thread runtime on the
    /// main thread: etcd's parent-death signal is bound to the thread that starts it.
    pub async fn run(options: Options, clients: HandOver, shutdown: Shutdown) -> Result<(), Error> {
        let flavor = tokio::runtime::Handle::current().runtime_flavor();
        // The main thread is the one whose id is that of the process.
        let main = rustix::thread::gettid() == rustix::process::getpid();
        if flavor != tokio::runtime::RuntimeFlavor::CurrentThread || !main {
            return Err(Error::Runtime);
        }
        durable::create_folder(&options.volume)?;
        let lock = Lock::acquire(&options.volume)?;
        let site = options.slot.site.to_string();
        let tls = TlsStore::load(Source {
            trust_domain: options.trust_domain.clone(),
            leaf: options.certificates.api(),
            trust: Trust::Site { site: site.clone(), path: options.certificates.agent_roots.clone() },
        })?;
        let listen = |address| async move {
            TcpListener::bind(address).await.map_err(|source| Error::Listen { address, source })
        };
        let api_listener = listen(options.address(options.ports.member)).await?;
        let http_listener = listen(options.address(options.ports.http)).await?;
        let remote_listener = match clients.remote_clients {
            Some(port) => Some(listen(options.address(port)).await?),
            None => None,
        };

        let options = Arc::new(options);
        let peers = Arc::new(Peers::load(Arc::clone(&options)));
        let proxy = Proxy::start(Arc::clone(&peers))
            .map_err(|source| Error::Listen { address: proxy::ADDRESS, source })?;
        shutdown.spawn_until(Arc::clone(&peers).keep());
        let (requests, queue) = mpsc::channel(QUEUE);
        let (release, (leaving, leaves)) = (remote::Release::new(0), channel::channel(false));
        let moved = Clients { after: clients.after, leaving, release: release.clone() };
        let (supervisor, report) =
            Supervisor::new(options.clone(), moved, proxy, shutdown.clone(), queue, lock);
        if let Some(listener) = remote_listener {
            let etcd = options.address(options.ports.client);
            let (report, release) = (report.clone(), release.subscribe());
            shutdown.spawn(remote::serve(
                listener,
                etcd,
                report,
                release,
                (shutdown.clone(), clients.after / 2),
            ));
        }
        shutdown.spawn(tls.clone().follow(RELOAD_INTERVAL, shutdown.child()));
        shutdown.spawn(http::serve(
            http_listener,
            Arc::clone(&options),
            report.clone(),
            leaves,
            shutdown.clone(),
        ));
        let router = api::router(options, requests, report, release, peers, shutdown.clone());
        let admit = Admit::Only(Identity::agent(site));
        let serve = transport::serve(
            api_listener,
            tls,
            admit,
            router,
            Limits::default(),
            Arc::default(),
            shutdown.clone(),
        );
        shutdown.spawn(serve);
        Box::pin(supervisor.run()).await;
        Ok(())
    }
}
