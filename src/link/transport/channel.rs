//! A gRPC channel to one server: one HTTP/2 connection, opened at the first call and again after a loss.
//!
//! tonic's own channel does the same with tasks and queues around each connection, which take most of its memory. An
//! agent has thousands of them, and most are idle for a long time.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, poll_fn};
use h2::Ping;
use h2::client::{self, Connection, SendRequest};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Request, Response, Uri};
use hyper::rt::Executor as _;
use hyper_util::rt::TokioExecutor;
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use tonic::ConnectError;
use tonic::body::Body;
use tower::BoxError;
use tower_service::Service;

use super::DialError;
use super::exchange::exchange;

/// The interval of HTTP/2 pings while there are calls. A gRPC server closes connections that send pings more often than
/// every five seconds, or without any call.
const PING_INTERVAL: Duration = Duration::from_secs(6);
/// How long its answer may take before the connection counts as lost.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// How much a server may send before it is read: for one answer, and for all. The defaults of HTTP/2 are too low for
/// snapshots over long distances.
const WINDOW: u32 = 2 * 1024 * 1024;
const WINDOW_ALL: u32 = 5 * 1024 * 1024;

/// A connection with TLS, or without.
pub(super) type Stream = Either<TlsStream<TcpStream>, TcpStream>;

/// Makes a new connection.
pub(super) type Dial = Box<dyn Fn() -> BoxFuture<'static, Result<Stream, DialError>> + Send + Sync>;

/// A gRPC channel that connects at the first call; cheap to clone. The connection ends with the last clone.
#[derive(Clone)]
pub struct Channel {
    shared: Arc<Inner>,
}

/// Whether there are calls on a connection, or were since the last check.
#[derive(Default)]
struct Calls {
    open: AtomicUsize,
    any: AtomicBool,
}

/// One call, until its answer is read.
pub(super) struct Call(Arc<Calls>);

impl Calls {
    fn begin(self: &Arc<Self>) -> Call {
        self.open.fetch_add(1, Ordering::Relaxed);
        Call(Arc::clone(self))
    }

    fn take_activity(&self) -> bool {
        self.any.swap(false, Ordering::Relaxed) || self.open.load(Ordering::Relaxed) > 0
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.0.any.store(true, Ordering::Relaxed);
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

struct Inner {
    calls: Arc<Calls>,
    authority: Authority,
    dial: Dial,
    open: Mutex<Option<SendRequest<Bytes>>>,
}

impl Channel {
    /// Does not connect yet.
    pub(super) fn new(authority: Authority, dial: Dial) -> Self {
        Self { shared: Arc::new(Inner { calls: Arc::default(), authority, dial, open: Mutex::new(None) }) }
    }
}

impl Inner {
    /// The open connection, or a new one. Concurrent callers wait for the same one.
    async fn connection(&self) -> Result<SendRequest<Bytes>, BoxError> {
        let mut open = self.open.lock().await;
        if let Some(sender) = open.as_mut()
            && poll_fn(|cx| sender.poll_ready(cx)).await.is_ok()
        {
            return Ok(sender.clone());
        }
        *open = None;
        let stream = (self.dial)().await.map_err(|error| ConnectError(error.into()))?;
        let (sender, connection) = client::Builder::new()
            .enable_push(false)
            // Answers repeat few headers, so a table for each connection is not worth its memory.
            .header_table_size(0)
            .initial_window_size(WINDOW)
            .initial_connection_window_size(WINDOW_ALL)
            .handshake(stream)
            .await?;
        TokioExecutor::new().execute(Box::pin(drive(Box::new(connection), Arc::clone(&self.calls))));
        Ok(open.insert(sender).clone())
    }

    /// Adds the authority to a request; tonic sets only the method.
    fn addressed(&self, mut request: Request<Body>) -> Result<Request<Body>, BoxError> {
        let path = request.uri().path_and_query().cloned();
        *request.uri_mut() = Uri::builder()
            // The scheme is `http` although TLS is below it, as in etcd's own clients.
            .scheme(Scheme::HTTP)
            .authority(self.authority.clone())
            .path_and_query(path.unwrap_or_else(|| PathAndQuery::from_static("/")))
            .build()?;
        Ok(request)
    }
}

/// Drives the connection until the last sender is dropped or a ping is not answered. The calls return the errors.
async fn drive(mut connection: Box<Connection<Stream, Bytes>>, calls: Arc<Calls>) {
    let pings = connection.ping_pong();
    let answers = async {
        let Some(mut pings) = pings else { return };
        loop {
            tokio::time::sleep(PING_INTERVAL).await;
            if !calls.take_activity() {
                continue;
            }
            let pong = tokio::time::timeout(PING_TIMEOUT, pings.ping(Ping::opaque())).await;
            if !matches!(pong, Ok(Ok(_))) {
                return;
            }
        }
    };
    tokio::select! {
        _ = &mut connection => {}
        () = answers => {}
    }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move {
            let request = shared.addressed(request)?;
            let mut sender = shared.connection().await?;
            Ok(exchange(&mut sender, request, shared.calls.begin()).await?)
        })
    }
}

impl fmt::Debug for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Channel").field("authority", &self.shared.authority).finish_non_exhaustive()
    }
}
