//! Compares the log of a real etcd, killed while it writes, with what that etcd reported.

#![expect(clippy::unwrap_used, reason = "a test")]

use quorate_snapshot::{v2, wal};

use quorate_plain_etcd::{Etcd, Who, number, peer_url};

fn facts_are_those_of_etcd(minor: &str) {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let log = data.join("member/wal");
    assert_eq!(wal::read(&log).unwrap(), None);

    let mut etcd = Etcd::start(minor, &data);
    for _ in 0..120 {
        etcd.put("dmFsdWU=");
    }
    // The log of a running etcd can be read as well.
    let running = wal::read(&log).unwrap().unwrap();
    // More than a segment of 64 MB.
    let large = "QUJD".repeat(350_000);
    for _ in 0..70 {
        etcd.put(&large);
    }
    etcd.put("dmFsdWU=");
    let status = etcd.call("/v3/maintenance/status", "{}").unwrap();
    etcd.kill();

    let facts = wal::read(&log).unwrap().unwrap();
    assert_eq!(Some(facts.cluster_id), number(&status, "cluster_id"), "{status}");
    assert_eq!(Some(facts.member_id), number(&status, "member_id"));
    assert_eq!(Some(facts.term), number(&status, "raftTerm"));
    assert_eq!(Some(facts.index), number(&status, "raftIndex"));
    assert!(facts.segments >= 2, "{facts:?}");
    assert!(facts.snapshot.is_some_and(|snapshot| snapshot.index > 50), "{facts:?}");
    assert!(running.index >= 120 && running.index < facts.index, "{running:?}");
    assert_eq!(running.member_id, facts.member_id);

    // A restart raises the term and continues the log.
    let etcd = Etcd::start(minor, &data);
    etcd.put("dmFsdWU=");
    let status = etcd.call("/v3/maintenance/status", "{}").unwrap();
    drop(etcd);
    let next = wal::read(&log).unwrap().unwrap();
    assert!(next.term > facts.term && next.index > facts.index, "{next:?} after {facts:?}");
    assert_eq!(Some(next.term), number(&status, "raftTerm"));
    assert_eq!(Some(next.index), number(&status, "raftIndex"));
}

#[test]
fn etcd_3_5_log() {
    facts_are_those_of_etcd("3.5");
}

#[test]
fn etcd_3_6_log() {
    facts_are_those_of_etcd("3.6");
}

#[test]
fn etcd_3_7_log() {
    facts_are_those_of_etcd("3.7");
}

#[test]
fn etcd_3_5_keys_of_the_v2_api_are_found_in_the_log_and_then_in_the_snapshot() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let who = Who { name: "one", peer: &peer_url(), cluster: "" };
    let etcd = Etcd::with("3.5", &data, &who, &["--enable-v2"]);
    let found = || v2::find(&data.join("member")).unwrap();
    let past_a_snapshot = || {
        let newest = || wal::read(&data.join("member/wal")).unwrap().unwrap().snapshot;
        let before = newest();
        while newest() == before {
            etcd.put("dmFsdWU=");
        }
    };
    assert_eq!(found(), None, "etcd itself keeps its members there");
    past_a_snapshot();
    assert_eq!(found(), None);
    etcd.call(&format!("/v2/keys/queue?value={}", "x".repeat(1_000)), "").unwrap();
    assert!(found().unwrap().ends_with("of its log"), "{:?}", found());
    past_a_snapshot();
    assert_eq!(found().unwrap(), "/1/queue in its raft snapshot");
}
