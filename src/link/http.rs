//! The plain HTTP port inside the Kubernetes cluster: liveness, readiness and metrics.
//!
//! `/livez` depends only on the process itself: an outage of peers or a loss of quorum must not restart any process.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use axum::Router;
use axum::extract::{RawQuery, State};
use axum::response::IntoResponse;
use axum::routing::get;
use http::{StatusCode, header};
use parking_lot::Mutex;
use tokio::net::TcpListener;

use crate::metrics::{CONTENT_TYPE, Metrics};
use crate::shutdown::Shutdown;

/// The tasks that must be ready before the process counts as ready; cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Readiness {
    tasks: Arc<Mutex<BTreeMap<String, bool>>>,
}

impl Readiness {
    /// Without any task yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a task. It counts as not ready until [`Task::ready`] is called.
    pub fn register(&self, name: impl Into<String>) -> Task {
        let task = Task { name: name.into(), readiness: self.clone() };
        task.set(false);
        task
    }

    /// The tasks that are not ready yet, sorted.
    pub fn awaited(&self) -> Vec<String> {
        let tasks = self.tasks.lock();
        tasks.iter().filter(|(_, ready)| !**ready).map(|(name, _)| name.clone()).collect()
    }

    fn report(&self) -> (bool, String) {
        let tasks = self.tasks.lock();
        let mut text = String::new();
        for (name, ready) in tasks.iter() {
            // Writing into a string does not fail.
            let _ = if *ready { writeln!(text, "[+]{name} ok") } else { writeln!(text, "[-]{name} awaited") };
        }
        (tasks.values().all(|ready| *ready), text)
    }
}

/// A task that readiness depends on. Dropping it changes nothing: a task that has ended keeps its last state.
#[derive(Debug)]
pub struct Task {
    name: String,
    readiness: Readiness,
}

impl Task {
    /// Marks the task as ready.
    pub fn ready(&self) {
        if !self.set(true) {
            let awaited = self.readiness.awaited();
            if awaited.is_empty() {
                tracing::info!(task = self.name, "ready");
            } else {
                tracing::info!(task = self.name, ?awaited, "ready; still waiting for others");
            }
        }
    }

    /// Marks the task as not ready.
    pub fn not_ready(&self) {
        if self.set(false) {
            tracing::warn!(task = self.name, "no longer ready");
        }
    }

    /// Returns the previous state.
    fn set(&self, ready: bool) -> bool {
        let mut tasks = self.readiness.tasks.lock();
        tasks.insert(self.name.clone(), ready).unwrap_or(false)
    }
}

#[derive(Clone)]
struct Parts {
    readiness: Readiness,
    metrics: Metrics,
}

/// `/livez`, `/readyz` and `/metrics`, together with the routes of `extra`.
pub fn router(readiness: Readiness, metrics: Metrics, extra: Router) -> Router {
    Router::new()
        .route("/livez", get(async || "ok\n"))
        .route("/readyz", get(readyz))
        .route("/metrics", get(render))
        .with_state(Parts { readiness, metrics })
        .merge(extra)
}

async fn readyz(State(parts): State<Parts>, RawQuery(query): RawQuery) -> impl IntoResponse {
    let (ready, report) = parts.readiness.report();
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let verbose = query
        .is_some_and(|query| query.split('&').any(|part| part == "verbose" || part.starts_with("verbose=")));
    let verdict = if ready { "ok\n" } else { "not ready\n" };
    // A failed check includes the report even without `verbose`.
    let text = if verbose || !ready { format!("{report}{verdict}") } else { verdict.to_owned() };
    (status, text)
}

async fn render(State(parts): State<Parts>) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, CONTENT_TYPE)], parts.metrics.render())
}

/// Serves `router` without TLS until shutdown.
pub async fn serve(listener: TcpListener, router: Router, shutdown: Shutdown) -> std::io::Result<()> {
    axum::serve(listener, router).with_graceful_shutdown(async move { shutdown.signalled().await }).await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;

    async fn ask(address: std::net::SocketAddr, path: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
    }

    #[tokio::test]
    async fn reports_what_it_waits_for() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (readiness, shutdown) = (Readiness::new(), Shutdown::new());
        let extra = Router::new().route("/v1/hello", get(async || "hello"));
        let router = router(readiness.clone(), Metrics::new(), extra);
        shutdown.spawn(serve(listener, router, shutdown.clone()));

        assert_eq!(ask(address, "/readyz").await, (200, "ok\n".into()));
        let (records, mesh) = (readiness.register("records"), readiness.register("mesh"));
        let waiting = "[-]mesh awaited\n[-]records awaited\nnot ready\n";
        assert_eq!(ask(address, "/readyz").await, (503, waiting.into()));
        records.ready();
        assert_eq!(readiness.awaited(), ["mesh"]);
        assert_eq!(ask(address, "/livez").await, (200, "ok\n".into()));
        mesh.ready();
        assert_eq!(ask(address, "/readyz").await, (200, "ok\n".into()));
        let all = "[+]mesh ok\n[+]records ok\nok\n";
        assert_eq!(ask(address, "/readyz?verbose").await, (200, all.into()));
        mesh.not_ready();
        drop(mesh);
        assert_eq!(ask(address, "/readyz").await.0, 503);
        assert_eq!(ask(address, "/v1/hello").await, (200, "hello".into()));
        assert_eq!(ask(address, "/metrics").await, (200, "# EOF\n".into()));
        assert_eq!(ask(address, "/other").await.0, 404);
        assert_eq!(shutdown.finish(Duration::from_secs(5)).await, 0);
    }
}
