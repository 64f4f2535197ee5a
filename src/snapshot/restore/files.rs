//! The first log and raft snapshot of a restored member, identical to those of etcd (docs/internals/etcd.md).

use serde_json::json;

use super::cluster::{Cluster, Member};
use crate::proto::Message;
use crate::wal::write::Log;

/// The term before the first election: all later terms are higher.
const TERM: u64 = 1;

/// The log of one member: an entry adds each member, and all entries are committed.
pub(super) fn wal(cluster: &Cluster, member: u64) -> Vec<u8> {
    let mut log = Log::default();
    log.crc_record();
    log.metadata(member, cluster.id);
    log.record(5, &Message::default().number(1, 0).number(2, 0).0);
    for (index, member) in (1..).zip(&cluster.members) {
        let context = serde_json::to_vec(member).unwrap_or_default();
        let change = Message::default().number(1, 0).number(2, 0).number(3, member.id).bytes(4, &context);
        log.record(
            2,
            &Message::default().number(1, 1).number(2, TERM).number(3, index).bytes(4, &change.0).0,
        );
    }
    let first = cluster.members.first().map_or(0, |member| member.id);
    log.record(3, &Message::default().number(1, TERM).number(2, first).number(3, last(cluster)).0);
    log.record(
        5,
        &Message::default().number(1, last(cluster)).number(2, TERM).bytes(3, &conf_state(cluster)).0,
    );
    log.bytes
}

/// The index of the last entry.
pub(super) fn last(cluster: &Cluster) -> u64 {
    cluster.members.len() as u64
}

fn conf_state(cluster: &Cluster) -> Vec<u8> {
    let voters =
        cluster.members.iter().fold(Message::default(), |message, member| message.number(1, member.id));
    voters.number(5, 0).0
}

/// The rows of the bucket `meta` that belong to this log.
pub(super) fn meta(cluster: &Cluster) -> [(&'static str, Vec<u8>); 3] {
    let voters: Vec<_> = cluster.members.iter().map(|member| member.id).collect();
    let conf_state = json!({ "voters": voters, "auto_leave": false }).to_string();
    [
        ("consistent_index", last(cluster).to_be_bytes().to_vec()),
        ("term", TERM.to_be_bytes().to_vec()),
        ("confState", conf_state.into_bytes()),
    ]
}

/// Name and content of the raft snapshot. Without it, etcd up to 3.6 promotes a joining member that has no data.
pub(super) fn snapshot(cluster: &Cluster) -> (String, Vec<u8>) {
    let node = |path: &str, value: &str, children: serde_json::Value| {
        json!({
            "Path": path, "CreatedIndex": 0, "ModifiedIndex": 0, "ExpireTime": "0001-01-01T00:00:00Z",
            "Value": value, "Children": children,
        })
    };
    let members = cluster.members.iter().map(|Member { id, peer_urls, .. }| {
        let path = format!("/0/members/{id:x}");
        let value = json!({ "peerURLs": peer_urls }).to_string();
        let raft = node(&format!("{path}/raftAttributes"), &value, serde_json::Value::Null);
        (format!("{id:x}"), node(&path, "", json!({ "raftAttributes": raft })))
    });
    let members = node("/0/members", "", members.collect::<serde_json::Map<_, _>>().into());
    let children =
        json!({ "0": node("/0", "", json!({ "members": members })), "1": node("/1", "", json!({})) });
    let store = json!({ "Root": node("/", "", children), "CurrentIndex": 0, "CurrentVersion": 2 });
    let metadata = Message::default().bytes(1, &conf_state(cluster)).number(2, last(cluster)).number(3, TERM);
    let data = Message::default().bytes(1, store.to_string().as_bytes()).bytes(2, &metadata.0).0;
    let content = Message::default().number(1, crc32c::crc32c(&data).into()).bytes(2, &data);
    (format!("{TERM:016x}-{:016x}.snap", last(cluster)), content.0)
}
