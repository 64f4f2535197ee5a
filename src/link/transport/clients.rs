//! A port for the clients of an etcd beside etcd's own: with the same certificate, for the same clients.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tower::ServiceExt as _;

use crate::causes::chain;
use crate::pki::Pair;
use crate::shutdown::Shutdown;
use crate::tls::etcd;
use crate::tls::verify::reason;

/// Concurrent connections; further ones are closed.
const MOST: usize = 64;
/// The time limit for a handshake, and for the head of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The routes for clients.
pub struct Routes {
    /// For those with a certificate.
    pub certified: Router,
    /// For those without one; none: their handshake fails.
    pub anonymous: Option<Router>,
}

/// Serves over HTTP/1.1 until shutdown. Certificates of clients must be below `roots`.
pub async fn serve(listener: TcpListener, leaf: Pair, roots: PathBuf, routes: Routes, shutdown: Shutdown) {
    let (files, routes) = (Arc::new((leaf, roots)), Arc::new(routes));
    let places = Arc::new(Semaphore::new(MOST));
    loop {
        let accepted = tokio::select! {
            () = shutdown.signalled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, source)) => {
                let Ok(place) = Arc::clone(&places).try_acquire_owned() else { continue };
                let (files, routes) = (Arc::clone(&files), Arc::clone(&routes));
                shutdown.spawn_until(async move {
                    if let Err(why) = connection(stream, &files, &routes).await {
                        tracing::debug!(%source, why, "a client's connection ended");
                    }
                    drop(place);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept connections of clients");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn connection(stream: TcpStream, files: &(Pair, PathBuf), routes: &Routes) -> Result<(), String> {
    // Read for each connection, as etcd does: there are few.
    let (leaf, roots) = files;
    let tls = etcd::server(roots, leaf, routes.anonymous.is_some()).map_err(|error| chain(&error))?;
    let handshake = TlsAcceptor::from(tls).accept(stream);
    let stream = tokio::time::timeout(REQUEST_TIMEOUT, handshake).await.map_err(|error| error.to_string())?;
    let stream = stream.map_err(|error| reason(&error))?;
    let certified = stream.get_ref().1.peer_certificates().is_some();
    let chosen = if certified { Some(&routes.certified) } else { routes.anonymous.as_ref() };
    let chosen = chosen.ok_or("no client certificate")?.clone();
    let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
        chosen.clone().oneshot(request.map(axum::body::Body::new))
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(REQUEST_TIMEOUT);
    builder.serve_connection(TokioIo::new(stream), service).await.map_err(|error| error.to_string())
}
