//! Simulates all members behind four ports of this process. The address of a member's Service selects the member. It
//! answers like a supervisor and an etcd, over TLS with certificates of its site.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context as _, Result};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate_api::member::member_server::MemberServer;
use quorate_link::pki::{Leaf, Pair, Root, SitePki};
use quorate_link::shutdown::Shutdown;
use quorate_link::tls::{crypto, pem};
use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tower::ServiceExt as _;

use crate::fleet::{self, Federation};
use crate::supervisor::Supervisor;
use crate::{client_port, peer_port};

/// The purpose of a member's port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Port {
    Supervisor = 8444,
    Client = 2379,
    Peer = 2380,
    Health = 2381,
}

/// A member of a federation.
#[derive(Clone)]
pub(crate) struct MemberRef {
    pub(crate) fleet: Arc<Vec<Federation>>,
    pub(crate) number: usize,
    pub(crate) index: usize,
}

impl MemberRef {
    pub(crate) fn federation(&self) -> &Federation {
        &self.fleet[self.number]
    }

    pub(crate) fn member(&self) -> &fleet::Member {
        &self.federation().members[self.index]
    }

    pub(crate) fn runs(&self) -> bool {
        *self.member().runs.borrow()
    }
}

/// All simulated members.
pub(crate) struct Members {
    fleet: Arc<Vec<Federation>>,
    pki: Vec<SitePki>,
    /// The CA of the client ports, if it is not that of their site.
    provided: Option<SitePki>,
    folder: PathBuf,
    /// One configuration for each certificate. The peer ports of a site and namespace share one.
    tls: Mutex<BTreeMap<String, Arc<ServerConfig>>>,
}

impl Members {
    pub(crate) fn new(
        fleet: Arc<Vec<Federation>>,
        pki: Vec<SitePki>,
        provided: Option<SitePki>,
        folder: &Path,
    ) -> Arc<Self> {
        Arc::new(Self { fleet, pki, provided, folder: folder.join("members"), tls: Mutex::default() })
    }

    /// Listens on all addresses of this network.
    pub(crate) async fn listen(self: &Arc<Self>, shutdown: &Shutdown) -> Result<()> {
        for port in [Port::Supervisor, Port::Client, Port::Peer, Port::Health] {
            let address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, port as u16));
            let listener = TcpListener::bind(address).await.with_context(|| address.to_string())?;
            let (members, connections) = (Arc::clone(self), shutdown.clone());
            shutdown.spawn_until(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    let members = Arc::clone(&members);
                    connections.spawn_until(async move {
                        // A closed connection does not matter, and a client that cannot connect reports that itself.
                        let _ = members.serve(port, stream).await;
                    });
                }
            });
        }
        Ok(())
    }

    async fn serve(&self, port: Port, mut stream: TcpStream) -> Result<()> {
        stream.set_nodelay(true)?;
        let IpAddr::V4(address) = stream.local_addr()?.ip() else { return Ok(()) };
        let (number, index) = fleet::at(address).context("no member has this address")?;
        let place = MemberRef { fleet: Arc::clone(&self.fleet), number, index };
        place.fleet.get(number).and_then(|f| f.members.get(index)).context("no member has this address")?;
        let etcd = port != Port::Supervisor;
        if etcd && !place.runs() {
            return Ok(()); // no process listens
        }
        if port == Port::Health {
            let mut request = [0; 256];
            let _ = stream.read(&mut request).await?;
            stream.write_all(b"HTTP/1.0 200 OK\r\nContent-Length: 3\r\n\r\nok\n").await?;
            return Ok(stream.shutdown().await?);
        }
        let config = self.config(port, &place)?;
        let stream = TlsAcceptor::from(config).accept(stream).await?;
        let mut runs = place.member().runs.subscribe();
        let died = async move {
            let _ = runs.wait_for(|runs| etcd && !runs).await;
        };
        tokio::select! {
            () = died => Ok(()),
            served = answer(port, place.clone(), &self.pki[0], TokioIo::new(stream)) => served,
        }
    }

    fn config(&self, port: Port, place: &MemberRef) -> Result<Arc<ServerConfig>> {
        let (member, namespace) = (place.member(), place.federation().namespace());
        let name = match port {
            Port::Peer => format!("peers-{namespace}-{}", member.slot.site),
            _ => format!("{}-{}", member.host.replace('.', "-"), port as u16),
        };
        if let Some(known) = self.tls.lock().unwrap_or_else(PoisonError::into_inner).get(&name) {
            return Ok(Arc::clone(known));
        }
        let pki = self.provided.as_ref().filter(|_| port == Port::Client).unwrap_or(&self.pki[member.site]);
        let uid = place.federation().uid.to_string();
        let (leaf, roots) = match port {
            Port::Supervisor => (Leaf::MemberApi { uid, slot: member.name.clone() }, Root::Agent),
            Port::Peer => (Leaf::PeerServer { uid, hosts: vec![format!("*.{namespace}.svc")] }, Root::Peer),
            Port::Client | Port::Health => {
                let (hosts, addresses) = (
                    vec![member.host.clone(), place.federation().clients_host()],
                    vec![member.address.into()],
                );
                (Leaf::EtcdServer { hosts, addresses }, Root::Agent)
            }
        };
        let pair = Pair::at(&self.folder, &name);
        pki.ensure(&leaf, &pair)?;
        // Only the measured agent connects.
        let roots = self.pki[0].root_path(roots);
        let trusted = Arc::new(pem::roots(&roots, &pem::read(&roots)?)?);
        let clients = WebPkiClientVerifier::builder_with_provider(trusted, crypto::provider()).build()?;
        let (cert, key) = (pem::read(&pair.cert)?, pem::read(&pair.key)?);
        let certified = pem::certified_key((&pair.cert, &cert), (&pair.key, &key))?;
        let mut config = crypto::server(clients)?
            .with_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(certified)));
        crypto::without_resumption(&mut config);
        if port != Port::Peer {
            config.alpn_protocols = vec![b"h2".to_vec()];
        }
        let config = Arc::new(config);
        self.tls.lock().unwrap_or_else(PoisonError::into_inner).insert(name, Arc::clone(&config));
        Ok(config)
    }
}

/// Answers all requests of one connection.
async fn answer(
    port: Port,
    place: MemberRef,
    measured: &SitePki,
    stream: TokioIo<tokio_rustls::server::TlsStream<TcpStream>>,
) -> Result<()> {
    let h2 = || hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    match port {
        Port::Supervisor => {
            let state = measured.folder().with_file_name("");
            let routes = tonic::service::Routes::new(MemberServer::new(Supervisor(place, state))).prepare();
            let service =
                hyper::service::service_fn(move |request: Request<Incoming>| routes.clone().oneshot(request));
            h2().serve_connection(stream, service).await?;
        }
        Port::Client | Port::Health => {
            let service = hyper::service::service_fn(move |request: Request<Incoming>| {
                let answer = client_port::answer(&place, request.uri().path());
                async move { Ok::<_, Infallible>(answer) }
            });
            h2().serve_connection(stream, service).await?;
        }
        Port::Peer => {
            let service = hyper::service::service_fn(move |request: Request<Incoming>| {
                let answer: Response<_> = peer_port::answer(&place, request.uri().path());
                async move { Ok::<_, Infallible>(answer) }
            });
            hyper::server::conn::http1::Builder::new().serve_connection(stream, service).await?;
        }
    }
    Ok(())
}
