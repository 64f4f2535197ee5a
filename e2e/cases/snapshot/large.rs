//! Large data: a revision of 100 MiB, one with more deletions than a transaction may have operations, a database of 4
//! GiB.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use etcd_client::{Client, Txn, TxnOp};
use quorate_harness::case::{Case, Cases, Minor, Suite};
use quorate_snapshot::bolt::Edit;
use quorate_snapshot::mvcc::Change;
use quorate_snapshot::seal;
use quorate_verdict::limits;

use super::program::{done, json, passes, quorate, text};
use crate::support::memory::peak_mib;
use quorate_plain_etcd::Etcd;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Snapshot, Suite::Backup],
    &[
        Case::new("four_gibibytes_in_little_memory", |_| passes(memory)).on(&[Minor::V3_6]),
        Case::new("transactions", |minor| passes(|| transactions(&minor.to_string()))),
    ],
);

/// Far more deletions than etcd's default limit of operations in a transaction.
const KEYS: usize = 10_241;
const MIB: usize = 1 << 20;

fn transactions(minor: &str) {
    let folder = tempfile::tempdir().unwrap();
    let etcd = Etcd::start(minor, &folder.path().join("data"));
    let (store, endpoint) = (folder.path().join("store"), etcd.endpoint());
    std::fs::create_dir(&store).unwrap();
    let follow = ["follow", text(&store), "--endpoint", &endpoint, "--every", "1", "--hash-each", "1"];
    let mut following = quorate(&follow).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(following.stdout.take().unwrap()).lines();
    // The full snapshot comes first: the rest must arrive as incremental backups.
    lines.next().unwrap().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut client = Client::connect([&endpoint], None).await.unwrap();
        for keys in (0..KEYS).collect::<Vec<_>>().chunks(5_000) {
            let put = |key: &usize| TxnOp::put(format!("many/{key}"), "x", None);
            client.txn(Txn::new().and_then(keys.iter().map(put).collect::<Vec<_>>())).await.unwrap();
        }
        let range = etcd_client::DeleteOptions::new().with_prefix();
        let gone = client.delete("many/", Some(range)).await.unwrap().deleted();
        assert_eq!(usize::try_from(gone).unwrap(), KEYS);
        let large = (0..100).map(|key| TxnOp::put(format!("large/{key}"), vec![b'x'; MIB - 100], None));
        client.txn(Txn::new().and_then(large.collect::<Vec<_>>())).await.unwrap();
    });
    let live = etcd.hash();
    let last = lines.map(|line| serde_json::from_str::<serde_json::Value>(&line.unwrap()).unwrap());
    let revision = live.revision.to_string();
    assert!(last.into_iter().any(|entry| entry["segment"]["last_rev"] == revision.as_str()));
    following.kill().unwrap();
    following.wait().unwrap();
    let verified = json(&mut quorate(&["verify", text(&store)]));
    // The last file may have no hash of its own: an etcd of this size is not asked for one.
    assert_eq!((&verified["hashKV"], &verified["revision"]), (&live.hash.into(), &live.revision.into()));
}

fn memory() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let source = path("large.db");
    let file = File::options().read(true).write(true).create_new(true).open(&source).unwrap();
    let mut edit = Edit::create(&file, 4_096);
    for name in ["alarm", "cluster", "lease", "members", "members_removed", "meta"] {
        edit.replace(name.as_bytes(), &std::collections::BTreeMap::new()).unwrap();
    }
    let mut tail = edit.tail(b"key").unwrap();
    let value = vec![b'x'; 8_000];
    for revision in 2..=560_000_u64 {
        let key = (revision % 300_000).to_string().into_bytes();
        let change = Change { key: &key, mod_revision: revision, value: &value, ..Change::default() };
        let (key, row) = change.row(0);
        edit.push(&mut tail, &key, &row).unwrap();
    }
    edit.close(b"key", tail).unwrap();
    edit.commit().unwrap();
    seal::append(&file).unwrap();
    assert!(file.metadata().unwrap().len() > 4 << 30);

    let (data, small) = (path("data"), path("small.db"));
    for command in [
        &mut quorate(&["inspect", text(&source)]),
        &mut quorate(&["restore", text(&source), "--data-dir", text(&data)]),
        &mut quorate(&["compact", text(&source), text(&small), "--keep-from", "latest"]),
    ] {
        let used =
            peak_mib(command.env("TMPDIR", folder.path()).stdout(Stdio::null()).spawn().unwrap()).unwrap();
        println!("{command:?}: {used} MiB");
        limits::check("snapshot_memory_mib", used as u64).unwrap();
    }
    done(&mut quorate(&["inspect", text(&small)]));
}
