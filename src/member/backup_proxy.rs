//! A port of the member that is served by the local agent: clients of etcd request backups there. Only the agent knows
//! the backups, so the member forwards the requests to it.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use futures::stream::{BoxStream, StreamExt as _};
use parking_lot::Mutex;
use quorate_api::member::{Question, Reply};
use quorate_link::options::Options;
use quorate_link::shutdown::Shutdown;
use quorate_link::transport::clients::{self, Routes};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

/// Requests that the agent has not received yet.
const QUEUE: usize = 16;

/// Forwards the requests of clients to the agent, and its replies to the clients.
struct BackupProxy {
    questions: mpsc::Sender<Result<Question, Status>>,
    open: Mutex<Open>,
}

#[derive(Default)]
struct Open {
    last: u64,
    clients: BTreeMap<u64, oneshot::Sender<Reply>>,
}

impl BackupProxy {
    fn open<T>(&self, change: impl FnOnce(&mut Open) -> T) -> T {
        change(&mut self.open.lock())
    }

    async fn ask(&self, path: String) -> Option<Reply> {
        let (client, answered) = oneshot::channel();
        let number = self.open(|open| {
            open.last += 1;
            open.clients.insert(open.last, client);
            open.last
        });
        self.questions.send(Ok(Question { number, path })).await.ok()?;
        answered.await.ok()
    }
}

/// Opens the port that the first reply names. The port is closed when the agent ends the call.
pub(crate) async fn serve(
    options: &Options,
    mut replies: Streaming<Reply>,
    shutdown: &Shutdown,
) -> Result<BoxStream<'static, Result<Question, Status>>, Status> {
    let first = replies.message().await?.unwrap_or_default();
    let port = u16::try_from(first.port).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let address = options.address(port);
    let listener = TcpListener::bind(address).await;
    let listener =
        listener.map_err(|error| Status::unavailable(format!("cannot listen on {address}: {error}")))?;
    let (questions, asked) = mpsc::channel(QUEUE);
    let counter = Arc::new(BackupProxy { questions, open: Mutex::default() });
    let refuse = async || (StatusCode::UNAUTHORIZED, "only /snapshot/full needs no client certificate\n");
    let anonymous = || Router::new().route("/snapshot/full", get(ask)).fallback(refuse);
    let routes = Routes {
        certified: Router::new().fallback(ask).with_state(Arc::clone(&counter)),
        anonymous: first.anonymous.then(|| anonymous().with_state(Arc::clone(&counter))),
    };
    let (leaf, roots) = (options.certificates.client(), options.certificates.client_roots.clone());
    let open = shutdown.child();
    shutdown.spawn(clients::serve(listener, leaf, roots, routes, open.clone()));
    shutdown.spawn(async move {
        let answers = async {
            while let Ok(Some(reply)) = replies.message().await {
                if let Some(client) = counter.open(|open| open.clients.remove(&reply.number)) {
                    // The client may have disconnected.
                    let _ = client.send(reply);
                }
            }
        };
        tokio::select! {
            () = open.signalled() => {}
            () = answers => open.start(),
        }
    });
    Ok(ReceiverStream::new(asked).boxed())
}

async fn ask(State(counter): State<Arc<BackupProxy>>, uri: Uri) -> Response {
    let path = uri.path_and_query().map_or_default(ToString::to_string);
    let Some(Reply { status, body, .. }) = counter.ask(path).await else {
        return (StatusCode::SERVICE_UNAVAILABLE, "the agent is not connected\n").into_response();
    };
    let status = u16::try_from(status).ok().and_then(|status| StatusCode::from_u16(status).ok());
    let kind = if uri.path() == "/metrics" { "text/plain; version=0.0.4" } else { "application/json" };
    (status.unwrap_or(StatusCode::BAD_GATEWAY), [(CONTENT_TYPE, kind)], body).into_response()
}
