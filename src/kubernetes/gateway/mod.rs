//! `quorate gateway`: one port for the agent and all members of a site. It routes by the name in the TLS handshake and
//! has no key. Its routes are Services, so it needs no agent (docs/operate/network.md).

mod connection;
mod retire;
mod routes;

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Service;
use kube::Api;
use kube::runtime::watcher;
use parking_lot::Mutex;
use quorate_agent::fault::Fault;
use quorate_api::config::Cidr;
use quorate_link::repeats::Repeats;
use quorate_link::shutdown::Shutdown;
use quorate_link::transport::dial::CONNECT_TIMEOUT;
use quorate_link::transport::relay;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

use self::routes::Routes;
use crate::names;
use crate::watch::events_of;
use crate::watch::index::PAGE;

/// A connection that has not sent its name is closed after this many newer ones, so silent ones cannot keep others out.
const MAX_PENDING: usize = 1_024;
/// How long connections are still accepted after the signal to stop, until load balancers send them elsewhere.
const DRAIN: Duration = Duration::from_secs(15);

/// The settings of a gateway.
#[derive(Debug)]
pub struct Options {
    /// The port for other sites.
    pub port: u16,
    /// The port for probes.
    pub http_port: u16,
    /// The name by which other agents ask for the local one.
    pub agent_name: String,
    /// The `host:port` of the local agent.
    pub agent: String,
    /// The namespaces with members; empty = all.
    pub namespaces: Vec<String>,
    /// The permitted sources; empty = any.
    pub sources: Vec<Cidr>,
    /// The name of its own Service, Deployment and budget, if it is to delete itself after its release.
    pub retire: Option<String>,
}

struct Gateway {
    options: Options,
    /// One table for each watch.
    routes: Vec<Mutex<Routes>>,
    logged: Repeats,
}

/// Forwards connections until shortly after `shutdown` is signalled.
pub async fn run(options: Options, shutdown: &Shutdown) -> Result<(), Fault> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
    let client = crate::client::client().await?;
    let mut apis: Vec<Api<Service>> =
        options.namespaces.iter().map(|name| Api::namespaced(client.clone(), name)).collect();
    if apis.is_empty() {
        apis.push(Api::all(client.clone()));
    }
    let (listener, probes) = (listen(options.port).await?, listen(options.http_port).await?);
    tracing::info!(port = options.port, agent = options.agent_name, "gateway started");
    let gateway = Arc::new(Gateway {
        options,
        routes: apis.iter().map(|_| Mutex::default()).collect(),
        logged: Repeats::default(),
    });
    let (tasks, state) = (Shutdown::new(), Arc::clone(&gateway));
    let ready = move || {
        let complete = state.routes.iter().all(|routes| routes.lock().complete);
        std::future::ready(if complete { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE })
    };
    let router = Router::new().route("/livez", get(async || "ok\n")).route("/readyz", get(ready));
    tasks.spawn(quorate_agent::http::serve(probes, router, tasks.clone()));
    tasks.spawn_until(Arc::clone(&gateway).accept(listener, tasks.clone()));
    if let Some(name) = gateway.options.retire.clone() {
        let gateway = Arc::clone(&gateway);
        let is_used = move || gateway.routes.iter().any(|routes| !routes.lock().is_empty());
        tasks.spawn_until(async move { retire::when_unused(client, &name, is_used).await });
    }
    let drained = async {
        shutdown.signalled().await;
        tokio::time::sleep(DRAIN).await;
    };
    tokio::select! {
        _ = futures::future::join_all(apis.into_iter().zip(&gateway.routes).map(|(api, routes)| follow(api, routes))) => {}
        () = drained => {}
    }
    tasks.start();
    Ok(())
}

/// Listens on both IP families where the kernel has them.
async fn listen(port: u16) -> Result<TcpListener, Fault> {
    let addresses: [SocketAddr; 2] =
        [(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()];
    TcpListener::bind(&addresses[..])
        .await
        .map_err(|error| Fault::new(format!("cannot listen on port {port}: {error}")))
}

async fn follow(api: Api<Service>, routes: &Mutex<Routes>) {
    let exposing = format!("{}={},{}={}", names::MANAGED_BY, names::QUORATE, names::KIND, names::EXPOSURE);
    let mut events =
        events_of(api, watcher::Config::default().labels(&exposing).page_size(PAGE), "the known routes stay");
    while let Some(event) = events.next().await {
        routes.lock().apply(&event);
    }
}

impl Gateway {
    async fn accept(self: Arc<Self>, listener: TcpListener, tasks: Shutdown) {
        let mut pending = VecDeque::new();
        loop {
            let (mut client, source) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    if self.logged.is_new(error.to_string()) {
                        tracing::warn!(%error, "cannot accept connections");
                    }
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            let ((place, displaced), gateway) = (oneshot::channel(), Arc::clone(&self));
            pending.push_front(place);
            pending.truncate(MAX_PENDING);
            tasks.spawn_until(async move {
                // Boxed: the connection may last for months, and needs none of this then.
                let dialled = Box::pin(gateway.dial(&mut client, source, displaced)).await;
                let error = match dialled {
                    Ok((backend, first)) => relay::forward(client, backend, first).await.err(),
                    // The others are health checks of load balancers.
                    Err(error)
                        if error.kind() == io::ErrorKind::Other
                            && gateway.logged.is_new(error.to_string()) =>
                    {
                        return tracing::warn!(%source, %error, "connection not forwarded");
                    }
                    Err(error) => Some(error),
                };
                tracing::debug!(%source, ?error, "connection closed");
            });
        }
    }

    /// Connects to the backend that a client asks for. Returns it with the bytes that the client has sent.
    async fn dial(
        &self,
        client: &mut TcpStream,
        source: SocketAddr,
        displaced: oneshot::Receiver<()>,
    ) -> io::Result<(TcpStream, Vec<u8>)> {
        let (hello, first) = tokio::select! {
            biased;
            read = tokio::time::timeout(CONNECT_TIMEOUT, connection::hello(client)) => read??,
            _ = displaced => return Err(io::Error::other("too many connections have not sent a name")),
        };
        let (Options { agent_name, agent, sources, .. }, name) = (&self.options, &hello.name);
        let source = source.ip().to_canonical();
        if !sources.is_empty() && !sources.iter().any(|cidr| cidr.contains(source)) {
            return Err(io::Error::other(format!("{source} is outside peerCIDRs")));
        }
        let member = || {
            self.routes
                .iter()
                .find_map(|routes| routes.lock().backend(&hello))
                .map(|address| address.to_string())
        };
        let backend = if name == agent_name { Some(agent.clone()) } else { member() };
        let backend = backend.ok_or_else(|| {
            io::Error::other(format!("{name:?} is neither the agent nor a member of this site"))
        })?;
        match connection::connect(&backend, &hello).await {
            Ok(backend) => connection::configure([client, &backend], &hello).map(|()| (backend, first)),
            Err(error) => Err(io::Error::other(format!("{name} does not answer at {backend}: {error}"))),
        }
    }
}
