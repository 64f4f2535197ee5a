//! Dialling: TCP and TLS with a deadline.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use http::uri::Authority;
use quorate_core::reason::Code;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use super::Channel;
use super::way::ATTEMPT_DELAY;
use crate::identity::Identity;
use crate::tls::TlsStore;
use crate::tls::verify::{distrust, reason};

/// How long TCP and TLS may take together.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a connection failed. Nothing was sent to the service behind it.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// Not an address.
    #[error("{address:?} is not an address of the form host:port")]
    Address {
        /// The address as it was given.
        address: String,
    },
    /// No address is known.
    #[error("DNS has not named an address of site {site}; check its SRV record")]
    Unlocated {
        /// The site.
        site: String,
    },
    /// No TCP connection.
    #[error("cannot connect to {address}")]
    Tcp {
        /// The address.
        address: String,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// No TLS session.
    #[error("no TLS session with {address}: {reason}")]
    Tls {
        /// The address.
        address: String,
        /// The TLS error.
        reason: String,
        /// Set if the server has CA roots that are not trusted here.
        distrust: Option<Code>,
        /// Whether the certificate of the server was rejected here.
        rejected: bool,
    },
    /// It took too long.
    #[error("{address} did not finish a connection within {CONNECT_TIMEOUT:?}")]
    Timeout {
        /// The address.
        address: String,
    },
    /// The certificates cannot be used.
    #[error("cannot set up TLS for {address}")]
    Setup {
        /// The address.
        address: String,
        /// What is wrong.
        #[source]
        source: crate::tls::store::Error,
    },
}

fn causes(status: &tonic::Status) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(std::error::Error::source(status), |cause| cause.source())
}

/// Why a call has failed, in one line for users.
pub fn failure(status: &tonic::Status) -> String {
    match causes(status).find_map(|cause| cause.downcast_ref::<DialError>()) {
        Some(error) => crate::causes::chain(error),
        None if status.message().is_empty() => status.code().description().to_lowercase(),
        None => status.message().to_owned(),
    }
}

/// Whether a text of [`failure`], also of a released agent, says that nothing has answered in TLS at the address.
pub fn is_unanswered(failure: &str) -> bool {
    let is_closed = failure.ends_with(": tls handshake eof") || failure.contains(" (os error ");
    failure.starts_with("cannot connect to ")
        || failure.contains(" did not finish a connection within ")
        || failure.starts_with("no TLS session with ") && is_closed
}

/// The reason for a call that has failed because the server has CA roots that are not trusted here.
pub fn untrusted(status: &tonic::Status) -> Option<Code> {
    causes(status).find_map(|cause| match cause.downcast_ref()? {
        DialError::Tls { distrust, .. } => *distrust,
        _ => None,
    })
}

/// A channel to `address` (host:port) that trusts only `expected`. It connects at the first call and again after a
/// loss. During a call it detects a silent loss within eleven seconds.
pub fn connect(address: &str, store: &TlsStore, expected: Identity) -> Result<Channel, DialError> {
    let config =
        store.client(expected).map_err(|source| DialError::Setup { address: address.to_owned(), source })?;
    channel(address, address, Arc::new(move || config.clone()))
}

/// The name that agents send in their TLS handshake with the agent of a site. Gateways route by it.
pub fn agent_name(site: &str, trust_domain: &str) -> String {
    format!("agent.{site}.{trust_domain}")
}

/// Like [`connect`], to the agent of another site. Each new connection goes to the first of its current `addresses`
/// that has a certificate of that site.
pub fn connect_agent(
    site: &str,
    addresses: impl Fn() -> Vec<String> + Send + Sync + 'static,
    store: &TlsStore,
) -> Result<Channel, DialError> {
    let host = agent_name(site, store.trust_domain());
    let config = store
        .client(Identity::agent(site))
        .map_err(|source| DialError::Setup { address: host.clone(), source })?;
    let mut config = Arc::unwrap_or_clone(config);
    config.enable_sni = true;
    // Not every trust domain is a DNS name, and an address is never sent.
    let name = server_name(&host).unwrap_or_else(|| std::net::Ipv4Addr::UNSPECIFIED.into());
    let (config, site) = (Arc::new(config), site.to_owned());
    let dial = move || -> BoxFuture<'static, _> {
        let attempt = |(address, number): (String, u32)| {
            let (name, config) = (name.clone(), Arc::clone(&config));
            async move {
                tokio::time::sleep(ATTEMPT_DELAY * number).await;
                dial(&address, name, config).await
            }
        };
        let mut attempts: FuturesUnordered<_> = addresses().into_iter().zip(0..).map(attempt).collect();
        let mut failure = DialError::Unlocated { site: site.clone() };
        Box::pin(async move {
            while let Some(result) = attempts.next().await {
                match result {
                    Ok(stream) => return Ok(Either::Left(stream)),
                    // The status reports other roots, whatever the remaining addresses do.
                    Err(_) if matches!(failure, DialError::Tls { distrust: Some(_), .. }) => {}
                    Err(error) => failure = error,
                }
            }
            Err(failure)
        })
    };
    Ok(Channel::new(host.parse().map_err(|_| DialError::Address { address: host.clone() })?, Box::new(dial)))
}

/// Returns the TLS configuration for a new connection.
pub(crate) type Config = Arc<dyn Fn() -> Arc<ClientConfig> + Send + Sync>;

/// A channel for the authority `name` (host:port) that dials `address`.
pub(crate) fn channel(name: &str, address: &str, config: Config) -> Result<Channel, DialError> {
    let bad = || DialError::Address { address: name.to_owned() };
    let authority: Authority = name.parse().map_err(|_| bad())?;
    authority.port().ok_or_else(bad)?;
    let name = server_name(authority.host()).ok_or_else(bad)?;
    let address: Arc<str> = address.into();
    let dial = move || -> BoxFuture<'static, _> {
        let (address, name, config) = (Arc::clone(&address), name.clone(), config());
        Box::pin(async move { dial(&address, name, config).await.map(Either::Left) })
    };
    Ok(Channel::new(authority, Box::new(dial)))
}

/// A channel without TLS, for an external etcd that has none. quorate itself never runs one.
pub(crate) fn plain(address: &str) -> Result<Channel, DialError> {
    let authority: Authority =
        address.parse().map_err(|_| DialError::Address { address: address.to_owned() })?;
    let address: Arc<str> = address.into();
    let dial = move || -> BoxFuture<'static, _> {
        let address = Arc::clone(&address);
        Box::pin(async move {
            let stream =
                tokio::time::timeout(CONNECT_TIMEOUT, tcp(&address, TcpStream::connect(&*address))).await;
            stream
                .unwrap_or_else(|_| Err(DialError::Timeout { address: address.to_string() }))
                .map(Either::Right)
        })
    };
    Ok(Channel::new(authority, Box::new(dial)))
}

/// The name that a certificate has to carry for `host`.
pub(crate) fn server_name(host: &str) -> Option<ServerName<'static>> {
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    ServerName::try_from(host.to_owned()).ok()
}

/// TCP, then TLS, both within [`CONNECT_TIMEOUT`].
pub(crate) async fn dial(
    address: &str,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
) -> Result<TlsStream<TcpStream>, DialError> {
    secure(address, TcpStream::connect(address), name, config).await
}

/// The same for a connection that is made in another way.
pub(crate) async fn secure(
    address: &str,
    connect: impl Future<Output = io::Result<TcpStream>>,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
) -> Result<TlsStream<TcpStream>, DialError> {
    let attempt = async {
        TlsConnector::from(config).connect(name, tcp(address, connect).await?).await.map_err(|error| {
            let cause = error.get_ref().and_then(|inner| inner.downcast_ref());
            let rejected = matches!(cause, Some(rustls::Error::InvalidCertificate(_)));
            DialError::Tls {
                address: address.to_owned(),
                reason: reason(&error),
                distrust: distrust(&error),
                rejected,
            }
        })
    };
    tokio::time::timeout(CONNECT_TIMEOUT, attempt)
        .await
        .unwrap_or_else(|_| Err(DialError::Timeout { address: address.to_owned() }))
}

async fn tcp(
    address: &str,
    connect: impl Future<Output = io::Result<TcpStream>>,
) -> Result<TcpStream, DialError> {
    let failed = |source| DialError::Tcp { address: address.to_owned(), source };
    let stream = connect.await.map_err(failed)?;
    stream.set_nodelay(true).map_err(failed)?;
    rustix::net::sockopt::set_socket_keepalive(&stream, true).map_err(|errno| failed(errno.into()))?;
    Ok(stream)
}
