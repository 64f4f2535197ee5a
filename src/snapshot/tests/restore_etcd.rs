//! Starts a real etcd on restored data: it has the same data, and so do members that join it.

#![expect(clippy::unwrap_used, reason = "a test")]

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use quorate_snapshot::artefact::Artefact;
use quorate_snapshot::chain::Chain;
use quorate_snapshot::inspect::{Member, inspect};
use quorate_snapshot::restore::{BUMP, NewCluster, Refused, RestoreRequest, restore};
use quorate_snapshot::wal;

use quorate_plain_etcd::{Etcd, Who, peer_url, programs, soon};

pub(crate) fn chain(file: &Path) -> Chain {
    let file = Arc::new(File::open(file).unwrap());
    Chain { full: Artefact::open("one", file).unwrap(), deltas: Vec::new(), hash: None }
}

/// A cluster with a single member.
fn alone(peer: &str) -> NewCluster {
    NewCluster {
        members: vec![("one".to_owned(), vec![peer.to_owned()])],
        name: "one".to_owned(),
        token: "test".to_owned(),
    }
}

fn restored_etcds_have_the_same_data(minor: &str) {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let mut source = Etcd::start(minor, &path("source"));
    let call =
        |etcd: &Etcd, path: &str, body: &str| assert!(etcd.call(path, body).is_some(), "{path} {body}");
    for number in 0..600 {
        let body = format!(r#"{{"key":"{:04}","value":"{}"}}"#, number % 250, "QUJD".repeat(30));
        call(&source, "/v3/kv/put", &body);
    }
    call(&source, "/v3/lease/grant", r#"{"TTL":"600","ID":"77"}"#);
    call(&source, "/v3/kv/put", r#"{"key":"2000","value":"QUJD","lease":"77"}"#);
    call(&source, "/v3/kv/deleterange", r#"{"key":"0050","range_end":"0090"}"#);
    call(&source, "/v3/kv/compaction", r#"{"revision":"300","physical":true}"#);
    let live = source.hash();
    let file = path("snapshot.db");
    source.ctl(&["snapshot", "save", file.to_str().unwrap()]);
    source.kill();

    let peer = peer_url();
    let new_cluster = |_: &[Member]| alone(&peer);
    let order =
        |folder, bump| RestoreRequest { folder, wal: None, new_cluster: &new_cluster, until: None, bump };
    let chain = chain(&file);
    let data = path("restored");
    fs::create_dir(&data).unwrap();
    // The remains of an interrupted restore do not matter.
    fs::create_dir_all(data.join("member.part/snap")).unwrap();
    fs::write(data.join("member.part/snap/db"), "half").unwrap();
    let restored = restore(&chain, &order(&data, 0)).unwrap();
    assert_eq!(restored.built.revision, live.revision);
    assert!(matches!(restore(&chain, &order(&data, 0)), Err(Refused::Exists(_))));
    like_etcdutl(minor, &file, (&data, &restored.token), &peer, &path("other"));

    let one = Etcd::member(minor, &data, &Who { name: "one", peer: &peer, cluster: "" });
    assert_eq!(one.hash(), live);
    // A joining member gets its data from the restored one. It must get all of them.
    let (second, two) = (peer_url(), path("two"));
    one.ctl(&["member", "add", "two", "--learner", &format!("--peer-urls={second}")]);
    let members = format!("one={peer},two={second}");
    let two = Etcd::member(minor, &two, &Who { name: "two", peer: &second, cluster: &members });
    let count = |etcd: &Etcd| {
        etcd.call(
            "/v3/kv/range",
            r#"{"key":"AA==","range_end":"AA==","count_only":true,"serializable":true}"#,
        )
        .and_then(|answer| quorate_plain_etcd::number(&answer, "count"))
    };
    assert!(soon(|| count(&two) == count(&one)), "{:?} of {:?}", count(&two), count(&one));
    let id = alone_id(&one);
    assert!(soon(|| one.call("/v3/cluster/member/promote", &format!(r#"{{"ID":"{id}"}}"#)).is_some()));
    // The leader answers before the new voter has applied its promotion, and a learner refuses HashKV.
    let votes = |status: String| !status.contains(r#""isLearner":true"#);
    assert!(soon(|| two.call("/v3/maintenance/status", "{}").is_some_and(votes)));
    assert!(soon(|| two.hash() == live));
    drop((one, two));
    inspect(File::open(data.join("member/snap/db")).unwrap()).unwrap();

    // With raised revisions, for clients that have seen later ones.
    let bumped = path("bumped");
    fs::create_dir(&bumped).unwrap();
    restore(&chain, &order(&bumped, BUMP)).unwrap();
    let one = Etcd::member(minor, &bumped, &Who { name: "one", peer: &peer, cluster: "" });
    let hash = one.hash();
    assert_eq!(hash.revision, live.revision + BUMP);
    assert!(
        one.call("/v3/kv/range", &format!(r#"{{"key":"0001","revision":"{}"}}"#, live.revision)).is_none()
    );
    call(&one, "/v3/kv/put", r#"{"key":"0001","value":"QUJD"}"#);
    assert_eq!(one.hash().revision, live.revision + BUMP + 1);
}

/// Shows why a restore writes a raft snapshot: without it, a member that joins etcd up to 3.6 gets no data, and etcd
/// would promote it all the same. Only a comparison of the data reveals this, so quorate compares before each
/// promotion.
#[test]
fn without_the_raft_snapshot_a_learner_stays_empty() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let mut source = Etcd::start("3.6", &path("source"));
    (0..100).for_each(|_| source.put("QUJD"));
    let file = path("snapshot.db");
    source.ctl(&["snapshot", "save", file.to_str().unwrap()]);
    source.kill();
    let peer = peer_url();
    let (data, new_cluster) = (path("restored"), |_: &[Member]| alone(&peer));
    let order = RestoreRequest { folder: &data, wal: None, new_cluster: &new_cluster, until: None, bump: 0 };
    restore(&chain(&file), &order).unwrap();
    fs::remove_file(data.join("member/snap/0000000000000001-0000000000000001.snap")).unwrap();
    let one = Etcd::member("3.6", &data, &Who { name: "one", peer: &peer, cluster: "" });
    let second = peer_url();
    one.ctl(&["member", "add", "two", "--learner", &format!("--peer-urls={second}")]);
    let members = format!("one={peer},two={second}");
    let two = Etcd::member("3.6", &path("two"), &Who { name: "two", peer: &second, cluster: &members });
    let status = |etcd: &Etcd, field: &str| {
        etcd.call("/v3/maintenance/status", "{}")
            .and_then(|status| quorate_plain_etcd::number(&status, field))
            .unwrap_or(0)
    };
    let all = status(&one, "raftIndex");
    assert!(soon(|| status(&two, "raftAppliedIndex") >= all), "it never caught up");
    assert_eq!((status(&one, "revision"), status(&two, "revision")), (101, 1));
}

/// The id of the only learner.
fn alone_id(etcd: &Etcd) -> u64 {
    let list: serde_json::Value =
        serde_json::from_slice(&etcd.ctl(&["member", "list", "-w", "json"])).unwrap();
    let members = list["members"].as_array().unwrap();
    members.iter().find(|member| member["isLearner"] == true).unwrap()["ID"].as_u64().unwrap()
}

/// Compares the log and the raft snapshot with those of etcd's own tool.
fn like_etcdutl(minor: &str, snapshot: &Path, (ours, token): (&Path, &str), peer: &str, theirs: &Path) {
    let output = Command::new(programs(minor).join("etcdutl"))
        .args(["snapshot", "restore", snapshot.to_str().unwrap(), "--name=one"])
        .args([format!("--initial-cluster=one={peer}"), format!("--initial-advertise-peer-urls={peer}")])
        .args([format!("--initial-cluster-token={token}"), format!("--data-dir={}", theirs.display())])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let facts = |folder: &Path| wal::read(&folder.join("member/wal")).unwrap();
    assert_eq!(facts(ours), facts(theirs));
    // etcd 3.7 omits zeros, which is equivalent.
    if minor != "3.7" {
        let log =
            |folder: &Path| fs::read(folder.join(format!("member/wal/{0:016x}-{0:016x}.wal", 0))).unwrap();
        let (ours, theirs) = (log(ours), log(theirs));
        let (same, rest) = theirs.split_at(ours.len());
        assert!(same == ours && rest.iter().all(|byte| *byte == 0));
    }
    let snap = "member/snap/0000000000000001-0000000000000001.snap";
    assert!(theirs.join(snap).exists() && ours.join(snap).exists());
}

#[test]
fn etcd_3_5_restore() {
    restored_etcds_have_the_same_data("3.5");
}

#[test]
fn etcd_3_6_restore() {
    restored_etcds_have_the_same_data("3.6");
}

#[test]
fn etcd_3_7_restore() {
    restored_etcds_have_the_same_data("3.7");
}
