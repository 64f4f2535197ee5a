//! The JSON API: status, plan and events of each federation. Its actions are a backup, a check, reclaiming space,
//! a rotation of the CA roots, and the removal of unused backups.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use quorate_core::controller::Published;
use quorate_core::id::{FederationKey, ObjectName};
use quorate_core::report::FederationReport;
use serde::Serialize;

use super::leftovers;
use crate::registry::{RECORDS_READ, Registry};

/// The routes of the JSON API.
pub fn router(registry: Arc<Registry>) -> Router {
    Router::new()
        .route("/v1/site", get(site))
        .route("/v1/log", get(log))
        .route("/v1/roots", get(roots))
        .route("/v1/roots/{action}", post(rotate))
        .route("/metrics", get(super::metrics))
        .route("/v1/reach/{address}", get(reach))
        .route("/v1/backups", get(leftovers::list))
        .route("/v1/backups/{uid}/delete", post(leftovers::delete))
        .route("/v1/federations", get(list))
        .route("/v1/federations/{namespace}/{name}", get(one))
        .route("/v1/federations/{namespace}/{name}/view", get(view))
        .route("/v1/federations/{namespace}/{name}/plan", get(plan))
        .route("/v1/federations/{namespace}/{name}/save", post(save))
        .route("/v1/federations/{namespace}/{name}/check/{version}", post(check))
        .route("/v1/federations/{namespace}/{name}/reclaim", post(reclaim))
        .route("/v1/federations/{namespace}/{name}/events", get(events))
        .route("/v1/federations/{namespace}/{name}/access", get(access))
        .with_state(registry)
}

#[derive(Serialize)]
struct Problem {
    error: String,
}

pub(super) fn problem(status: StatusCode, error: impl Into<String>) -> Response {
    (status, axum::Json(Problem { error: error.into() })).into_response()
}

fn key(namespace: &str, name: &str) -> Result<FederationKey, Box<Response>> {
    match (ObjectName::new(namespace), ObjectName::new(name)) {
        (Ok(namespace), Ok(name)) => Ok(FederationKey { namespace, name }),
        _ => Err(Box::new(problem(StatusCode::BAD_REQUEST, "namespace and name must be DNS labels"))),
    }
}

/// The answer of an agent that does not know all its federations yet. One that cannot start shows its problems instead.
fn starting(registry: &Registry) -> Option<Response> {
    let is_starting =
        registry.awaited().iter().any(|one| one == RECORDS_READ) && registry.problems().is_empty();
    is_starting.then(|| {
        problem(StatusCode::SERVICE_UNAVAILABLE, "the agent is starting, and has not read its records yet")
    })
}

fn find(registry: &Registry, key: &FederationKey) -> Result<Arc<Published>, Box<Response>> {
    // In this order, because the start may end between the two.
    let starting = starting(registry);
    let missing = || problem(StatusCode::NOT_FOUND, format!("no federation {key} at this site"));
    registry.published(key).ok_or_else(|| Box::new(starting.unwrap_or_else(missing)))
}

/// The answer about one federation, or why there is none.
fn about(
    registry: &Registry,
    (namespace, name): &(String, String),
    answer: impl FnOnce(&FederationKey, &Published) -> Response,
) -> Response {
    let found = key(namespace, name).and_then(|key| Ok((find(registry, &key)?, key)));
    match found {
        Ok((published, key)) => answer(&key, &published),
        Err(response) => *response,
    }
}

async fn site(State(registry): State<Arc<Registry>>) -> Response {
    axum::Json(registry.report()).into_response()
}

async fn roots(State(registry): State<Arc<Registry>>) -> Response {
    match registry.rotator().progress() {
        Ok(progress) => axum::Json(progress).into_response(),
        Err(fault) => problem(StatusCode::INTERNAL_SERVER_ERROR, fault.to_string()),
    }
}

async fn rotate(State(registry): State<Arc<Registry>>, Path(action): Path<String>) -> Response {
    let done = match action.as_str() {
        "rotate" => registry.rotator().begin(false).await,
        "compromised" => registry.rotator().begin(true).await,
        "continue" => registry.rotator().confirm().await,
        _ => return problem(StatusCode::NOT_FOUND, "the actions are rotate, compromised and continue"),
    };
    match done {
        Ok(()) => roots(State(registry)).await,
        Err(fault) => problem(StatusCode::CONFLICT, fault.to_string()),
    }
}

async fn log(State(registry): State<Arc<Registry>>) -> Response {
    axum::Json(registry.log()).into_response()
}

/// Which sites reach `host:port`: null, or the error of a site that does not.
async fn reach(State(registry): State<Arc<Registry>>, Path(address): Path<String>) -> Response {
    let found = registry.mesh().reach(&address).await;
    let found: std::collections::BTreeMap<String, Option<String>> =
        found.into_iter().map(|(site, error)| (site.to_string(), error)).collect();
    axum::Json(found).into_response()
}

async fn list(State(registry): State<Arc<Registry>>) -> Response {
    if let Some(answer) = starting(&registry) {
        return answer;
    }
    let all: Vec<_> =
        registry.all_published().into_iter().map(|published| published.status.clone()).collect();
    axum::Json(all).into_response()
}

async fn one(State(registry): State<Arc<Registry>>, Path(path): Path<(String, String)>) -> Response {
    about(&registry, &path, |_, published| axum::Json(&published.status).into_response())
}

async fn view(State(registry): State<Arc<Registry>>, Path(path): Path<(String, String)>) -> Response {
    about(&registry, &path, |key, published| {
        let Published { status, view, desired, effective, own, earlier, events: _, missing: _, gone: _ } =
            published.clone();
        let (view, (own_digest, own)) = (view.map(Arc::unwrap_or_clone), own.unzip());
        let file = registry.file(key);
        axum::Json(FederationReport { status, view, desired, effective, own_digest, own, file, earlier })
            .into_response()
    })
}

async fn plan(State(registry): State<Arc<Registry>>, Path(path): Path<(String, String)>) -> Response {
    #[derive(Serialize)]
    struct Plan<'a> {
        decision: &'a str,
        reason: Option<&'a quorate_core::reason::Reason>,
        #[serde(rename = "plan")]
        steps: &'a [quorate_core::condition::PlanLine],
    }
    about(&registry, &path, |_, published| {
        let status = &published.status;
        let plan = Plan { decision: &status.decision, reason: status.reason.as_ref(), steps: &status.plan };
        axum::Json(plan).into_response()
    })
}

/// Requests a backup now; the answer contains its last revision. It is complete when enough sites in the view hold it.
async fn save(
    State(registry): State<Arc<Registry>>,
    Path((namespace, name)): Path<(String, String)>,
) -> Response {
    let key = match key(&namespace, &name) {
        Ok(key) => key,
        Err(response) => return *response,
    };
    match registry.save(&key).await {
        Some(report) => axum::Json(report).into_response(),
        None => problem(StatusCode::NOT_FOUND, format!("no backups of {key} at this site")),
    }
}

/// Has all sites check a version of etcd for some seconds; the view shows what they find.
async fn check(
    State(registry): State<Arc<Registry>>,
    Path((namespace, name, version)): Path<(String, String, String)>,
) -> Response {
    if let Err(expected) = quorate_core::federation::layout::supported(&version) {
        return problem(StatusCode::BAD_REQUEST, expected);
    }
    match key(&namespace, &name).and_then(|key| find(&registry, &key).map(|_| key)) {
        Ok(key) => {
            registry.check(&key, &version).await;
            axum::Json(version).into_response()
        }
        Err(response) => *response,
    }
}

/// Starts to reclaim space. The answer is the number of the last event before that: a later one has the outcome.
async fn reclaim(
    State(registry): State<Arc<Registry>>,
    Path((namespace, name)): Path<(String, String)>,
) -> Response {
    match key(&namespace, &name).and_then(|key| Ok((find(&registry, &key)?, key))) {
        Ok((published, key)) => {
            let before = published.events.list().pop().map_or(0, |event| event.number);
            registry.reclaim(&key).await;
            axum::Json(before).into_response()
        }
        Err(response) => *response,
    }
}

async fn access(
    State(registry): State<Arc<Registry>>,
    Path((namespace, name)): Path<(String, String)>,
) -> Response {
    match key(&namespace, &name).and_then(|key| find(&registry, &key).map(|_| key)) {
        Ok(key) => axum::Json(registry.access(&key).await).into_response(),
        Err(response) => *response,
    }
}

async fn events(State(registry): State<Arc<Registry>>, Path(path): Path<(String, String)>) -> Response {
    about(&registry, &path, |_, published| axum::Json(published.events.list()).into_response())
}
