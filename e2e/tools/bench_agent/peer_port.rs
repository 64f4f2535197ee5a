//! The answers of etcd's peer port to requests that change nothing.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode};
use http_body_util::Full;
use serde_json::json;

use crate::fleet::{REVISION, VERSION};
use crate::member::MemberRef;
use crate::supervisor::HASH;

/// The answer to a request.
pub(crate) fn answer(place: &MemberRef, path: &str) -> Response<Full<Bytes>> {
    let federation = place.federation();
    let body = match path {
        "/members" => federation
            .list
            .iter()
            .map(|m| json!({"id": m.id.0, "name": m.name, "peerURLs": [m.peer_url], "clientURLs": []}))
            .collect(),
        "/version" => json!({"etcdserver": VERSION, "etcdcluster": "3.6.0"}),
        "/members/hashkv" => json!({
            "header": {"revision": REVISION.0}, "hash": *HASH, "compact_revision": 0, "hash_revision": REVISION.0,
        }),
        _ => json!(null),
    };
    let mut answer = Response::new(Full::new(Bytes::from(body.to_string())));
    if body.is_null() {
        *answer.status_mut() = StatusCode::NOT_FOUND;
    }
    if let Ok(cluster) = HeaderValue::from_str(&federation.cluster.to_string()) {
        answer.headers_mut().insert("x-etcd-cluster-id", cluster);
    }
    answer
}
