//! The proxy through which etcd reaches other members: `CONNECT` on the loopback address. TLS goes from etcd to etcd.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::id::PeerUrl;
use quorate_link::repeats::Repeats;
use quorate_link::shutdown::Shutdown;
use quorate_link::transport::relay;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::Peers;

/// Where it listens; the system chooses the port.
pub(crate) const ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
/// Far more than the request of etcd.
const MAX_REQUEST: usize = 4 << 10;
/// For reading a request and deciding on it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection may take an election timeout and this time, like one that etcd makes itself, and a little for a second address.
const DIAL_MARGIN: Duration = Duration::from_secs(2);
/// A connection is dead after so many election timeouts without an acknowledgement, but not before the time below.
const DEAD_ELECTIONS: u32 = 4;
const DEAD_LEAST: Duration = Duration::from_secs(6);

/// It serves until it is dropped.
pub(crate) struct Proxy {
    pub(crate) peers: Arc<Peers>,
    pub(crate) address: SocketAddr,
    tasks: Shutdown,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.tasks.start();
    }
}

impl Proxy {
    /// It gets a thread of its own: raft must not wait while the supervisor writes to its disk.
    pub(crate) fn start(peers: Arc<Peers>) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let listener = std::net::TcpListener::bind(ADDRESS)?;
        listener.set_nonblocking(true)?;
        let (address, tasks) = (listener.local_addr()?, Shutdown::new());
        {
            let _context = runtime.enter();
            tasks.spawn_until(accept(TcpListener::from_std(listener)?, Arc::clone(&peers), tasks.clone()));
        }
        let ended = tasks.clone();
        std::thread::Builder::new()
            .name("peers".to_owned())
            .spawn(move || runtime.block_on(ended.signalled()))?;
        Ok(Self { peers, address, tasks })
    }
}

async fn accept(listener: TcpListener, peers: Arc<Peers>, tasks: Shutdown) {
    let logged = Arc::new(Repeats::default());
    loop {
        let (accepted, peers, logged) = (listener.accept().await, Arc::clone(&peers), Arc::clone(&logged));
        let mut client = match accepted {
            Ok((client, _)) => client,
            Err(error) => {
                if logged.is_new(error.to_string()) {
                    tracing::warn!(%error, "cannot accept the connections of etcd");
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        tasks.spawn_until(async move {
            // Boxed: the connection may last for months, and needs none of this then.
            let dialled = Box::pin(dial(&mut client, &peers)).await;
            let status = dialled.as_ref().map_or_else(|(status, _)| *status, |_| "200 OK");
            client.write_all(format!("HTTP/1.1 {status}\r\n\r\n").as_bytes()).await?;
            match dialled {
                Ok((member, first)) => return relay::forward(client, member, first).await,
                Err((_, why)) if logged.is_new(why.clone()) => {
                    tracing::warn!("no connection to a peer: {why}");
                }
                Err(_) => {}
            }
            Ok(())
        });
    }
}

/// Connects to the member that a client asks for. Returns the connection with the bytes after the request, or a status
/// with its cause. etcd logs the text of the status.
async fn dial(client: &mut TcpStream, peers: &Peers) -> Result<(TcpStream, Vec<u8>), (&'static str, String)> {
    let asked = async {
        let (name, first) = request(client).await.map_err(|error| ("400 Bad Request", error.to_string()))?;
        let url = PeerUrl(format!("https://{name}").into());
        if url.is_plain() && peers.is_member(&url).await {
            Ok((name, url, first))
        } else {
            Err(("403 No member has this address", format!("no member is listed at {name:?}")))
        }
    };
    let late = |_| Err(("408 Request Timeout", "no decision in time".to_owned()));
    let (name, url, first) = tokio::time::timeout(REQUEST_TIMEOUT, asked).await.unwrap_or_else(late)?;
    let (way, election) = (peers.way(&url), peers.election());
    let connect = async {
        let member = tokio::time::timeout(election + DIAL_MARGIN, way.connect(&name, None)).await??;
        relay::configure(client, None)?;
        relay::configure(&member, Some((election * DEAD_ELECTIONS).max(DEAD_LEAST)))?;
        Ok((member, first))
    };
    connect.await.map_err(|error: io::Error| {
        let at = if way.published.is_empty() {
            String::new()
        } else {
            format!(" at {}", way.published.join(", "))
        };
        (
            "502 The member does not answer; the log of the supervisor here has the cause",
            format!("{name}{at}: {error}"),
        )
    })
}

/// Reads a `CONNECT`. Returns its `host:port`, and the bytes after it.
async fn request(client: &mut TcpStream) -> io::Result<(String, Vec<u8>)> {
    let mut bytes = Vec::with_capacity(256);
    while bytes.len() < MAX_REQUEST && client.read_buf(&mut bytes).await? > 0 {
        let mut headers = [httparse::EMPTY_HEADER; 16];
        let mut request = httparse::Request::new(&mut headers);
        if let httparse::Status::Complete(end) = request.parse(&bytes).map_err(io::Error::other)? {
            let name = request.path.filter(|_| request.method == Some("CONNECT")).map(str::to_owned);
            return Ok((
                name.ok_or_else(|| io::Error::other("a request other than CONNECT"))?,
                bytes.split_off(end),
            ));
        }
    }
    Err(io::Error::other("an incomplete request"))
}
