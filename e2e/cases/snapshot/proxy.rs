//! A proxy in front of an S3 server that imitates other providers: requests that they reject do not reach the server.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_link::shutdown::Shutdown;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::stores::TestStore;

/// The answer to a request that is not forwarded.
pub(crate) struct Answer(pub(crate) u16, pub(crate) String);

/// Returns the answer to a request, or `None` to forward it to the server.
pub(crate) type Rule = fn(&Parts) -> Option<Answer>;

/// What all connections share.
#[derive(Default)]
struct Line {
    seen: Mutex<Vec<Parts>>,
    /// The time that one byte takes. Requests take turns, by holding the lock.
    byte: tokio::sync::Mutex<Duration>,
}

/// The proxy. It ends with the test.
pub(crate) struct Proxy {
    line: Arc<Line>,
    shutdown: Shutdown,
    _runtime: tokio::runtime::Runtime,
}

impl Proxy {
    /// Replaces the server of a place, with TLS if there is an acceptor.
    pub(crate) fn before(place: &mut TestStore, rule: Rule, tls: Option<TlsAcceptor>) -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap();
        let (_, at) = place.environment.iter_mut().find(|(name, _)| *name == "AWS_ENDPOINT").unwrap();
        let server = at.trim_start_matches("http://").parse().unwrap();
        *at = if tls.is_some() {
            format!("https://localhost:{}", address.port())
        } else {
            format!("http://{address}")
        };
        let (line, shutdown) = (Arc::<Line>::default(), Shutdown::new());
        let (all, ends) = (Arc::clone(&line), shutdown.clone());
        runtime.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let (all, tls) = (Arc::clone(&all), tls.clone());
                ends.spawn_until(async move {
                    match tls {
                        // A client that does not trust the certificate closes the connection.
                        Some(tls) => {
                            if let Ok(client) = tls.accept(client).await {
                                serve(client, server, rule, &all).await;
                            }
                        }
                        None => serve(client, server, rule, &all).await,
                    }
                });
            }
        });
        Self { line, shutdown, _runtime: runtime }
    }

    /// Limits the bytes per second of all requests together.
    pub(crate) fn limit(&self, rate: u32) {
        *self.line.byte.blocking_lock() = Duration::from_secs(1) / rate;
    }

    /// The received requests, in order.
    pub(crate) fn seen<T>(&self, what: impl FnMut(&Parts) -> Option<T>) -> Vec<T> {
        self.line.seen.lock().unwrap().iter().filter_map(what).collect()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shutdown.start();
    }
}

async fn serve<S>(client: S, server: SocketAddr, rule: Rule, line: &Line)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = service_fn(|request: Request<Incoming>| async move {
        let (parts, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        line.seen.lock().unwrap().push(parts.clone());
        let byte = line.byte.lock().await;
        tokio::time::sleep(*byte * u32::try_from(body.len()).unwrap()).await;
        drop(byte);
        match rule(&parts) {
            Some(Answer(status, text)) => {
                let mut answer = Response::new(Full::new(Bytes::from(text)));
                *answer.status_mut() = http::StatusCode::from_u16(status).unwrap();
                Ok(answer)
            }
            None => passed(server, Request::from_parts(parts, Full::new(body))).await,
        }
    });
    // A client may close its connection at any time.
    let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(client), service).await;
}

async fn passed(server: SocketAddr, request: Request<Full<Bytes>>) -> hyper::Result<Response<Full<Bytes>>> {
    let stream = TcpStream::connect(server).await.unwrap();
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // The connection ends when its sender is dropped.
    let sent = async move {
        let (parts, body) = sender.send_request(request).await?.into_parts();
        Ok(Response::from_parts(parts, Full::new(body.collect().await?.to_bytes())))
    };
    let (answer, _) = tokio::join!(sent, connection);
    answer
}
