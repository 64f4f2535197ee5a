//! Two replicas with one API server, while another client deletes the record.

use std::sync::Arc;

use axum::http::{Method, Request, Response};
use kube::client::Body;
use quorate_core::id::{ObjectName, Uid};
use serde_json::{Value, json};

use super::*;

/// An API server that implements Secrets, as far as records need it.
#[derive(Clone, Default)]
struct Server(Arc<parking_lot::Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    version: u64,
    secret: Option<Value>,
    /// The watches of the replicas.
    watches: Vec<RecordWatch>,
    /// The namespace is being deleted.
    ends: bool,
    /// No member has a volume.
    bare: bool,
    /// Requests take effect, but are not answered.
    silent: bool,
}

impl Inner {
    fn write(&mut self, mut secret: Value, made: bool) -> (u16, Value) {
        self.version += 1;
        let metadata = &mut secret["metadata"];
        metadata["resourceVersion"] = json!(self.version.to_string());
        metadata["namespace"] = json!("etcd");
        let old = self.secret.as_ref().map(|old| old["metadata"]["uid"].clone());
        metadata["uid"] = old.unwrap_or_else(|| json!(format!("uid-{}", self.version)));
        let object: Secret = serde_json::from_value(secret.clone()).unwrap();
        for record_watch in &self.watches {
            record_watch.applied(&object, false);
        }
        self.secret = Some(secret.clone());
        (if made { 201 } else { 200 }, secret)
    }

    fn answer(&mut self, method: &Method, path: &str, body: &[u8]) -> (u16, Value) {
        let status = |code: u16, reason: &str| {
            (
                code,
                json!({"kind": "Status", "status": "Failure", "code": code, "reason": reason, "message": reason}),
            )
        };
        if path.ends_with("/persistentvolumeclaims") {
            let claims = if self.bare { json!([]) } else { json!([{"metadata": {"name": "data"}}]) };
            let kind = "PersistentVolumeClaimList";
            return (200, json!({"kind": kind, "apiVersion": "v1", "metadata": {}, "items": claims}));
        }
        let sent = || serde_json::from_slice::<Value>(body).unwrap();
        match (method, self.secret.clone()) {
            (&Method::GET, Some(secret)) => (200, secret),
            (&Method::POST, Some(_)) => status(409, "AlreadyExists"),
            (&Method::POST, None) if self.ends => {
                let (code, mut refusal) = status(403, "Forbidden");
                let message = "namespace etcd is being terminated";
                refusal["details"] =
                    json!({"causes": [{"reason": "NamespaceTerminating", "message": message}]});
                (code, refusal)
            }
            (&Method::POST, None) => self.write(sent(), true),
            (&Method::PUT, Some(old)) => {
                let next = sent();
                if next["metadata"]["resourceVersion"] == old["metadata"]["resourceVersion"] {
                    self.write(next, false)
                } else {
                    status(409, "Conflict")
                }
            }
            _ => status(404, "NotFound"),
        }
    }
}

impl Server {
    fn lock(&self) -> parking_lot::MutexGuard<'_, Inner> {
        self.0.lock()
    }

    fn replica(&self) -> (SecretRecords, Shutdown) {
        let server = self.clone();
        let client = Client::new(
            tower::service_fn(move |request: Request<Body>| {
                let server = server.clone();
                async move {
                    let (parts, body) = request.into_parts();
                    let body = body.collect_bytes().await.unwrap();
                    let (code, answer) = server.lock().answer(&parts.method, parts.uri.path(), &body);
                    let silent = server.lock().silent;
                    if silent {
                        std::future::pending::<()>().await;
                    }
                    let answer = Body::from(serde_json::to_vec(&answer).unwrap());
                    Ok::<_, std::convert::Infallible>(Response::builder().status(code).body(answer).unwrap())
                }
            }),
            "etcd",
        );
        let (record_watch, shutdown) = (RecordWatch::default(), Shutdown::new());
        self.lock().watches.push(record_watch.clone());
        let member_objects = MemberObjects { client: client.clone() };
        (SecretRecords::new(&client, member_objects, record_watch, &key(), shutdown.clone()), shutdown)
    }

    fn delete(&self) {
        let mut inner = self.lock();
        let secret: Secret = serde_json::from_value(inner.secret.take().unwrap()).unwrap();
        for record_watch in &inner.watches {
            record_watch.deleted(&secret);
        }
    }

    /// As `kubectl annotate` does before a deletion.
    fn annotate(&self) {
        let mut inner = self.lock();
        let mut secret = inner.secret.clone().unwrap();
        secret["metadata"]["annotations"] = json!({"quorate.dev/unprotected": "true"});
        inner.write(secret, false);
    }
}

fn key() -> FederationKey {
    FederationKey { namespace: ObjectName::new("etcd").unwrap(), name: ObjectName::new("main").unwrap() }
}

fn record(uid: u128) -> Record {
    Record { uid: Some(Uid(uid)), ..Record::new(key()) }
}

fn found(record: &Record, version: u64) -> Loaded {
    Loaded::Found(Box::new(record.clone()), version)
}

#[tokio::test(start_paused = true)]
async fn the_newest_record_is_written_again_after_its_deletion() {
    let server = Server::default();
    let (records, shutdown) = server.replica();
    assert_eq!(records.load().await, Loaded::Missing, "volumes are there");
    let version = records.store(&record(1), 0).await.unwrap();
    server.annotate();
    let version = records.store(&record(2), version).await.unwrap();
    server.annotate();
    assert!(!records.gone());
    server.delete();
    assert!(records.gone(), "noticed without a write");
    records.store(&record(3), version).await.unwrap_err();
    assert_eq!(records.restore(&record(2), false).await, Ok(found(&record(2), version)));
    assert!(!records.gone());
    records.store(&record(3), version).await.unwrap();
    assert!(!shutdown.started());
    // An agent that starts now reads it.
    assert_eq!(server.replica().0.load().await, found(&record(3), 0));
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_slept_writes_nothing_old() {
    let server = Server::default();
    let (old, old_shutdown) = server.replica();
    old.load().await;
    let version = old.store(&record(1), 0).await.unwrap();
    let (new, new_shutdown) = server.replica();
    assert_eq!(new.load().await, found(&record(1), 0));
    new.store(&record(2), 0).await.unwrap();
    server.delete();
    // The old replica lacks the latest record: it has to ask the other sites, like any agent that starts now.
    assert_eq!(old.restore(&record(1), false).await, Ok(Loaded::Missing));
    assert!(matches!(server.replica().0.load().await, Loaded::Unreadable(_)));
    assert_eq!(new.restore(&record(2), false).await, Ok(found(&record(2), 1)));
    old.store(&record(1), 0).await.unwrap_err();
    assert!(old_shutdown.started() && !new_shutdown.started(), "the old one ends");
    assert_eq!(version, 1);
}

/// Three writes without an answer, of which the first takes effect. Returns the version before them.
async fn write_without_answers(server: &Server, records: &SecretRecords) -> u64 {
    records.load().await;
    let version = records.store(&record(1), 0).await.unwrap();
    server.lock().silent = true;
    for uid in 2..5 {
        records.store(&record(uid), version).await.unwrap_err();
    }
    server.lock().silent = false;
    version
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_write_is_not_taken_for_that_of_another_agent() {
    let server = Server::default();
    let (records, shutdown) = server.replica();
    let version = write_without_answers(&server, &records).await;
    assert_eq!(server.replica().0.load().await, found(&record(2), 0));
    records.store(&record(5), version).await.unwrap();
    assert!(!shutdown.started());
    assert_eq!(server.replica().0.load().await, found(&record(5), 0));
}

#[tokio::test(start_paused = true)]
async fn a_record_that_is_deleted_after_unanswered_writes_is_written_again() {
    let server = Server::default();
    let (records, _) = server.replica();
    let version = write_without_answers(&server, &records).await;
    server.delete();
    assert_eq!(records.restore(&record(1), false).await, Ok(found(&record(1), version)));
}

#[tokio::test(start_paused = true)]
async fn what_the_watch_has_not_reported_is_not_assumed() {
    let server = Server::default();
    let (records, shutdown) = server.replica();
    records.load().await;
    let version = records.store(&record(1), 0).await.unwrap();
    server.lock().watches.clear();
    server.lock().secret = None;
    records.store(&record(2), version).await.unwrap_err();
    assert!(records.gone(), "a write has noticed it");
    assert_eq!(records.restore(&record(1), false).await, Ok(Loaded::Missing));
    // The record that is rebuilt from the other sites replaces the placeholder Secret.
    records.store(&record(1), 0).await.unwrap();
    assert!(!shutdown.started());
}

#[tokio::test(start_paused = true)]
async fn a_namespace_that_ends_is_a_reason() {
    let server = Server::default();
    let (records, _) = server.replica();
    records.load().await;
    records.store(&record(1), 0).await.unwrap();
    server.lock().ends = true;
    server.delete();
    let problem = records.restore(&record(1), false).await.unwrap_err().problem.unwrap();
    assert_eq!(problem.code, quorate_core::reason::Code::NamespaceTerminating);
    assert_eq!(problem.detail.as_deref(), Some("namespace etcd is being terminated"));
    server.lock().ends = false;
    assert_eq!(records.restore(&record(1), false).await, Ok(found(&record(1), 1)));
}

#[tokio::test(start_paused = true)]
async fn what_may_be_forgotten_is_written_only_beside_its_volumes() {
    let server = Server::default();
    let (records, _) = server.replica();
    records.load().await;
    let version = records.store(&record(1), 0).await.unwrap();
    server.delete();
    assert_eq!(records.restore(&record(1), true).await, Ok(found(&record(1), version)));
    server.delete();
    server.lock().bare = true;
    assert_eq!(records.restore(&record(1), true).await, Ok(Loaded::Fresh));
    assert!(server.lock().secret.is_none() && !records.gone());
    records.store(&record(2), 0).await.unwrap();
}
