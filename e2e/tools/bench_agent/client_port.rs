//! The answers of etcd's client port to the calls that agents make. The field numbers are those of etcd's `rpc.proto`.

use std::convert::Infallible;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response};
use http_body_util::BodyExt as _;
use http_body_util::Full;
use http_body_util::combinators::BoxBody;
use prost::Message;

use crate::fleet::{DB_SIZE, INDEX, REVISION, TERM, VERSION};
use crate::member::MemberRef;
use crate::supervisor::HASH;

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(uint64, tag = "1")]
    cluster_id: u64,
    #[prost(uint64, tag = "2")]
    member_id: u64,
    #[prost(int64, tag = "3")]
    revision: i64,
    #[prost(uint64, tag = "4")]
    raft_term: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Status {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(string, tag = "2")]
    version: String,
    #[prost(uint64, tag = "3")]
    db_size: u64,
    #[prost(uint64, tag = "4")]
    leader: u64,
    #[prost(uint64, tag = "5")]
    raft_index: u64,
    #[prost(uint64, tag = "6")]
    raft_term: u64,
    #[prost(uint64, tag = "7")]
    raft_applied_index: u64,
    #[prost(uint64, tag = "9")]
    db_size_in_use: u64,
    #[prost(string, tag = "11")]
    storage_version: String,
}

#[derive(Clone, PartialEq, Message)]
struct Listed {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, repeated, tag = "3")]
    peer_urls: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    client_urls: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
struct List {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(message, repeated, tag = "2")]
    members: Vec<Listed>,
}

#[derive(Clone, PartialEq, Message)]
struct HashKv {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(uint32, tag = "2")]
    hash: u32,
    #[prost(int64, tag = "3")]
    compact_revision: i64,
    #[prost(int64, tag = "4")]
    hash_revision: i64,
}

/// A range without keys, or authentication that is off.
#[derive(Clone, PartialEq, Message)]
struct Empty {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
}

/// Answers a call. An unknown one gets the code for unimplemented methods, as from etcd.
pub(crate) fn answer(place: &MemberRef, path: &str) -> Response<BoxBody<Bytes, Infallible>> {
    let federation = place.federation();
    let header = Some(Header {
        cluster_id: federation.cluster.0,
        member_id: place.member().id.0,
        revision: REVISION.0,
        raft_term: TERM.0,
    });
    let body = match path {
        "/etcdserverpb.Maintenance/Status" => Some(message(&Status {
            header,
            version: VERSION.to_owned(),
            db_size: DB_SIZE,
            leader: federation.leader().id.0,
            raft_index: INDEX.0,
            raft_term: TERM.0,
            raft_applied_index: INDEX.0,
            db_size_in_use: DB_SIZE,
            storage_version: "3.6.0".to_owned(),
        })),
        "/etcdserverpb.Cluster/MemberList" => {
            let names = federation.list.iter().map(|m| (m.id, m.name.to_string()));
            let names: std::collections::BTreeMap<_, _> = names.collect();
            let listed = |m: &crate::fleet::Member| Listed {
                id: m.id.0,
                name: names.get(&m.id).cloned().unwrap_or_default(),
                peer_urls: vec![m.peer_url.to_string()],
                client_urls: vec![format!("https://{}:2379", m.host)],
            };
            Some(message(&List { header, members: federation.members.iter().map(listed).collect() }))
        }
        "/etcdserverpb.Maintenance/HashKV" => {
            Some(message(&HashKv { header, hash: *HASH, compact_revision: 0, hash_revision: REVISION.0 }))
        }
        "/etcdserverpb.KV/Range" | "/etcdserverpb.Auth/AuthStatus" => Some(message(&Empty { header })),
        _ => None,
    };
    let mut trailers = HeaderMap::new();
    let code = if body.is_some() { "0" } else { "12" };
    trailers.insert("grpc-status", HeaderValue::from_static(code));
    let body = Full::new(body.unwrap_or_default()).with_trailers(async move { Some(Ok(trailers)) });
    let mut answer = Response::new(body.boxed());
    answer.headers_mut().insert(http::header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    answer
}

/// Frames a message for gRPC: not compressed, its length, the message.
fn message(message: &impl Message) -> Bytes {
    let body = message.encode_to_vec();
    let length = u32::try_from(body.len()).unwrap_or(0).to_be_bytes();
    [[0].as_slice(), length.as_slice(), body.as_slice()].concat().into()
}
