//! A snapshot read from etcd's database file while etcd writes: it has the data that etcd had at that moment.

#![expect(clippy::unwrap_used, reason = "a test")]

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_backup::full::to_file;
use quorate_link::etcd::EtcdClient;
use quorate_plain_etcd::Etcd;
use quorate_snapshot::inspect::inspect;

/// Of 1 MB each: more than the 64 MiB from which on the file is read.
const KEYS: usize = 90;

fn put(etcd: &Etcd, number: usize, size: usize) {
    let (key, value) = (1_000 + number, "QUJD".repeat(size / 3));
    etcd.call("/v3/kv/put", &format!(r#"{{"key":"{key}","value":"{value}"}}"#)).unwrap();
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

async fn the_own_file_is_the_snapshot(minor: &str) {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let etcd = Arc::new(Etcd::start(minor, &path("data")));
    (0..KEYS).for_each(|number| put(&etcd, number, 1_000_000));
    let client = EtcdClient::external(&etcd.endpoint(), None, None).await.unwrap();

    copy(&path("data"), &path("copy"));
    let over = Arc::new(AtomicBool::new(false));
    let (writes, end) = (Arc::clone(&etcd), Arc::clone(&over));
    let writing = std::thread::spawn(move || {
        let mut count = 0;
        while !end.load(Ordering::Relaxed) {
            // Rare after 50 MB: on a slow machine the database would grow faster than it is read.
            let large = if count < 900 { 9 } else { 199 };
            put(&writes, count % KEYS, if count % large == 0 { 500_000 } else { 3_000 });
            count += 1;
        }
        count
    });
    let reported = |_, _| ();
    for round in 0..5 {
        let file = path(&format!("{round}.db"));
        to_file(&client.with_data(&path("data")), &file, &reported).await.unwrap();
        let facts = inspect(File::open(&file).unwrap()).unwrap();
        assert!(facts.sealed && facts.size > KEYS as u64 * 1_000_000);
        let live = client.hash_kv(facts.revision.try_into().unwrap()).await.unwrap();
        assert_eq!((facts.hash.hash, facts.hash.compact_revision), (live.hash, live.compact_revision));
    }
    over.store(true, Ordering::Relaxed);
    assert!(writing.join().unwrap() > 100);

    let refused = async |name: &str| {
        let file = path("refused.db");
        let error = to_file(&client.with_data(&path(name)), &file, &reported).await.unwrap_err().to_string();
        assert!(!file.exists());
        error
    };
    assert!(refused("copy").await.ends_with("copy: an older copy of the data of the etcd that answers"));
    let _other = Etcd::start(minor, &path("other"));
    assert!(refused("other").await.contains("other: not the data directory of member "));
    assert!(refused("none").await.contains("none: no write-ahead log is there"));
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_3_5_own_file() {
    the_own_file_is_the_snapshot("3.5").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_3_6_own_file() {
    the_own_file_is_the_snapshot("3.6").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_3_7_own_file() {
    the_own_file_is_the_snapshot("3.7").await;
}
