//! An API server for a real client, on the paused clock of tokio. It loses and delays requests, answers and events.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Method, Request, Response};
use futures::StreamExt as _;
use futures::channel::mpsc;
use kube::Client;
use parking_lot::Mutex;
use quorate_link::clock;
use serde_json::{Value, json};

use super::store::{Actor, CONFLICT, Change, NOT_FOUND, Outcome, Refusal, Store, Webhook, Write, key};

/// The objects that a list or a watch asks for.
struct Selection {
    resource: String,
    query: BTreeMap<String, String>,
    metadata_only: bool,
}

impl Selection {
    fn has(&self, object: &Value) -> bool {
        let terms = |name| self.query.get(name).into_iter().flat_map(|all| all.split_terminator(','));
        let labels = &object["metadata"]["labels"];
        let label = |term: &str| match (term.split_once("!="), term.split_once('=')) {
            (Some((name, value)), _) => labels[name] != value,
            (None, Some((name, value))) => labels[name] == value,
            (None, None) => !labels[term].is_null(),
        };
        let field = |term: &str| {
            let (path, value) = term.split_once('=').unwrap();
            path.split('.').fold(object, |object, name| &object[name]) == value
        };
        terms("labelSelector").all(label) && terms("fieldSelector").all(field)
    }

    fn text(&self, object: &Value) -> String {
        if self.metadata_only {
            format!(r#"{{"metadata":{}}}"#, object["metadata"])
        } else {
            object.to_string()
        }
    }

    /// The line of a watch for a change, if it concerns these objects.
    fn event(&self, Change { key, before, after, deleted, .. }: &Change) -> Option<String> {
        if key.0 != self.resource {
            return None;
        }
        let kind = match (before.as_deref().is_some_and(|old| self.has(old)), !deleted && self.has(after)) {
            (false, false) => return None,
            (false, true) => "ADDED",
            (true, true) => "MODIFIED",
            (true, false) => "DELETED",
        };
        Some(format!("{{\"type\":\"{kind}\",\"object\":{}}}\n", self.text(after)))
    }
}

struct Watch {
    selection: Selection,
    /// The number of changes that it has passed.
    version: usize,
    lines: mpsc::UnboundedSender<String>,
}

pub(super) struct State {
    pub(super) store: Store,
    watches: Vec<Watch>,
    /// The watches of this resource get no events.
    pub(super) lagging: Option<&'static str>,
    /// One in so many requests fails; none with zero.
    pub(super) failing: u32,
    /// The requests of the agent other than watches.
    pub(super) requests: Vec<String>,
    /// The number of its lookups, probes and issued certificates.
    pub(super) calls: usize,
    /// When it has closed the connections of other sites.
    pub(super) releases_ms: Vec<u64>,
    /// The time of the last reconcile, and how many there have been at that time.
    pub(super) reconciles: (u64, u32),
    pub(super) spins: bool,
}

/// Cheap to clone.
#[derive(Clone)]
pub(super) struct Server(Arc<Mutex<State>>);

fn refused(Refusal(code, reason): Refusal) -> Value {
    let causes = [json!({"reason": reason, "message": reason})];
    json!({
        "kind": "Status", "status": "Failure", "code": code, "reason": reason, "message": reason,
        "details": {"causes": causes},
    })
}

fn response(answer: Result<String, Refusal>) -> Response<Body> {
    let (code, text) =
        answer.map_or_else(|refusal| (refusal.0, refused(refusal).to_string()), |text| (200, text));
    Response::builder().status(code).body(text.into()).unwrap()
}

/// Resource, name and subresource; those that a path lacks are empty.
fn target(path: &str) -> [&str; 3] {
    let mut words = path.split('/').skip(if path.starts_with("/apis/") { 4 } else { 3 }).peekable();
    if words.next_if_eq(&"namespaces").is_some() {
        words.next();
    }
    [(); 3].map(|()| words.next().unwrap_or_default())
}

impl State {
    fn send_events(&mut self) {
        let Self { watches, store, lagging, .. } = self;
        watches.retain(|watch| !watch.lines.is_closed());
        for watch in watches.iter_mut().filter(|watch| *lagging != Some(&watch.selection.resource)) {
            for line in
                store.journal[watch.version..].iter().filter_map(|change| watch.selection.event(change))
            {
                let _ = watch.lines.unbounded_send(line);
            }
            watch.version = store.journal.len();
        }
    }

    /// Whether the next request fails.
    pub(super) fn fails(&self) -> bool {
        self.failing > 0 && fastrand::u32(..self.failing) == 0
    }

    /// Ends the watches of a resource, so that the events that they have not got are lost.
    pub(super) fn expire(&mut self, resource: &str) {
        for watch in self.watches.extract_if(.., |watch| watch.selection.resource == resource) {
            let line = json!({"type": "ERROR", "object": refused(Refusal(410, "Expired"))});
            let _ = watch.lines.unbounded_send(format!("{line}\n"));
        }
    }

    fn answer(&mut self, parts: &Parts, body: &[u8]) -> Response<Body> {
        let [resource, name, below] = target(parts.uri.path());
        let query = url::form_urlencoded::parse(parts.uri.query().unwrap_or_default().as_bytes());
        let header = |name| parts.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let selection = Selection {
            resource: resource.to_owned(),
            query: query.into_owned().collect(),
            metadata_only: header("accept").contains("PartialObjectMetadata"),
        };
        if selection.query.contains_key("watch") {
            let (lines, stream) = mpsc::unbounded();
            let version = selection.query["resourceVersion"].parse().unwrap();
            self.watches.push(Watch { selection, version, lines });
            return Response::new(Body::from_stream(stream.map(Ok::<_, Infallible>)));
        }
        self.requests.push(format!("{} {resource}/{name}/{below}", parts.method));
        if parts.method == Method::GET && name.is_empty() {
            let all = self.store.list(resource);
            let items: Vec<_> =
                all.iter().filter(|one| selection.has(one)).map(|one| selection.text(one)).collect();
            let (version, items) = (self.store.journal.len(), items.join(","));
            return response(Ok(format!(
                r#"{{"metadata":{{"resourceVersion":"{version}"}},"items":[{items}]}}"#
            )));
        }
        if resource == "events" {
            return response(Ok(String::from_utf8_lossy(body).into_owned()));
        }
        let manager = selection.query.get("fieldManager").map_or("", String::as_str);
        self.store.dry_run = selection.query.contains_key("dryRun");
        let body = serde_json::from_slice(body).unwrap_or_default();
        let outcome =
            self.handle(&parts.method, [resource, name, below], (manager, header("content-type")), body);
        self.store.dry_run = false;
        response(outcome.map(|object| selection.text(&object)))
    }

    fn handle(&mut self, method: &Method, target: [&str; 3], sent: (&str, &str), mut body: Value) -> Outcome {
        let ([resource, name, below], (manager, content)) = (target, sent);
        let key = key(resource, body["metadata"]["name"].as_str().unwrap_or(name));
        let (store, found) = (&mut self.store, |store: &Store| store.get(&key).ok_or(NOT_FOUND));
        match (method.as_str(), below) {
            ("GET", _) => found(store),
            ("POST", _) => store.write(Actor::Agent, &key, Write::Create(manager), &body),
            ("DELETE", _) => {
                let (now, mut expected) =
                    (found(store)?, body["preconditions"].as_object().into_iter().flatten());
                if expected.any(|(field, value)| !value.is_null() && *value != now["metadata"][field]) {
                    return Err(CONFLICT);
                }
                store.delete(Actor::Agent, &key, body["propagationPolicy"].as_str().unwrap_or_default())
            }
            (_, "resize") => {
                let mut containers = found(store)?["spec"]["containers"].clone();
                containers[0]["resources"] = body["spec"]["containers"][0]["resources"].take();
                store.write(Actor::Agent, &key, Write::Merge, &json!({"spec": {"containers": containers}}))
            }
            (_, "status") => {
                found(store)?;
                if let Some(time) = body["status"].get_mut("lastHeartbeatTime") {
                    *time = json!(clock::rfc3339(store.clock.elapsed().as_secs()));
                }
                let metadata = json!({"resourceVersion": body["metadata"]["resourceVersion"]});
                let body = json!({"metadata": metadata, "status": body["status"].take()});
                store.write(Actor::Agent, &key, Write::Apply(&format!("{manager}/status")), &body)
            }
            _ if content.contains("apply") => store.write(Actor::Agent, &key, Write::Apply(manager), &body),
            _ if content.contains("json-patch") => store.write(Actor::Agent, &key, Write::JsonPatch, &body),
            _ => store.write(Actor::Agent, &key, Write::Merge, &body),
        }
    }
}

impl Server {
    pub(super) fn new() -> Self {
        let state = State {
            store: Store::new(),
            watches: Vec::new(),
            lagging: None,
            failing: 0,
            requests: Vec::new(),
            calls: 0,
            releases_ms: Vec::new(),
            reconciles: (0, 0),
            spins: false,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Reads or changes the state; then the watches get their events.
    pub(super) fn with<T>(&self, work: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.0.lock();
        let result = work(&mut state);
        state.send_events();
        result
    }

    pub(super) fn client(&self) -> Client {
        let server = self.clone();
        let serve = move |request| {
            let server = server.clone();
            async move { Ok::<_, Infallible>(server.serve(request).await) }
        };
        Client::new(tower::service_fn(serve), super::store::NAMESPACE)
    }

    async fn serve(&self, request: Request<kube::client::Body>) -> Response<Body> {
        let (parts, body) = request.into_parts();
        let body = body.collect_bytes().await.unwrap();
        let (fails, webhook) = self.with(|state| (state.fails(), state.store.webhook));
        let sleep = |ms| tokio::time::sleep(Duration::from_millis(ms));
        let writes = [Method::POST, Method::PATCH].contains(&parts.method);
        let hangs = writes && webhook == Some((target(parts.uri.path())[0], Webhook::Hangs));
        sleep(if hangs { 10_000 } else { fastrand::u64(1..20) }).await;
        let fault = fails.then(|| fastrand::u8(..4));
        let timeout = || response(Err(Refusal(504, "Timeout")));
        match fault {
            Some(0) => return timeout(),
            Some(1) if writes => return response(Err(CONFLICT)),
            _ => {}
        }
        let answer = self.with(|state| state.answer(&parts, &body));
        // The event of a write may arrive before its answer.
        sleep(if fault.is_some() { fastrand::u64(..20_000) } else { fastrand::u64(..3) }).await;
        if fault == Some(2) { timeout() } else { answer }
    }
}
