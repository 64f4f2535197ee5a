//! A continuous backup of a live etcd: a restore at any of its files has the data that etcd had then.

#![expect(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_backup::Error;
use quorate_backup::changes::{Leases, since_of};
use quorate_backup::follow::{Follow, Pace, WriteOutcome};
use quorate_backup::full::Identity;
use quorate_backup::location::Location;
use quorate_backup::remote::Meter;
use quorate_backup::store::Store;
use quorate_link::etcd::EtcdClient;
use quorate_link::etcd::remembered::Compactions;
use quorate_plain_etcd::Etcd;
use quorate_snapshot::artefact::Artefact;
use quorate_snapshot::bolt::Db;
use quorate_snapshot::catalogue::RestorePoint;
use quorate_snapshot::inspect::inspect;
use quorate_snapshot::manifest::Entry;
use quorate_snapshot::mvcc;
use quorate_snapshot::segment::Segment;
use quorate_snapshot::timeline::Timeline;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

struct Quiet;

impl Meter for Quiet {
    fn total(&self, _: u64) {}
    fn read(&self, _: u64) {}
    fn without(&self, text: &str) -> bool {
        unreachable!("{text}");
    }
}

/// Everything that changes data: writes, deletions, transactions, leases, compactions.
fn change(etcd: &Etcd, random: &mut StdRng, revision: u64) {
    let key = |random: &mut StdRng| format!("{:04}", random.random_range(1_000..1_200));
    let value = "QUJD".repeat(random.random_range(0..400));
    let put = |key: String, lease: u32| format!(r#"{{"key":"{key}","value":"{value}","lease":"{lease}"}}"#);
    // Most calls may be refused: a lease that is not there, a revision that is gone.
    match random.random_range(0..100) {
        0..50 => drop(etcd.call("/v3/kv/put", &put(key(random), 0))),
        50..60 => drop(etcd.call("/v3/kv/put", &put(key(random), random.random_range(1..9)))),
        60..75 => {
            let body = format!(r#"{{"key":"{}","range_end":"{}"}}"#, key(random), key(random));
            drop(etcd.call("/v3/kv/deleterange", &body));
        }
        75..85 => {
            let keys: BTreeSet<_> = (0..random.random_range(1..60)).map(|_| key(random)).collect();
            let puts: Vec<_> =
                keys.into_iter().map(|key| format!(r#"{{"request_put":{}}}"#, put(key, 0))).collect();
            drop(etcd.call("/v3/kv/txn", &format!(r#"{{"success":[{}]}}"#, puts.join(","))));
        }
        85..92 => {
            let (id, ttl) = (random.random_range(1..9), if random.random() { 1 } else { 600 });
            drop(etcd.call("/v3/lease/grant", &format!(r#"{{"ID":"{id}","TTL":"{ttl}"}}"#)));
        }
        92..97 => {
            drop(etcd.call("/v3/lease/revoke", &format!(r#"{{"ID":"{}"}}"#, random.random_range(1..9))));
        }
        97..99 => {
            let at = random.random_range(1..revision.max(2));
            drop(etcd.call("/v3/kv/compaction", &format!(r#"{{"revision":"{at}"}}"#)));
        }
        _ => drop(etcd.call("/v3/maintenance/defragment", "{}")),
    }
}

async fn restored_at_every_file_it_has_the_live_hash(minor: &str) {
    let folder = tempfile::tempdir().unwrap();
    let etcd = Arc::new(Etcd::start(minor, &folder.path().join("data")));
    let seed: u64 = rand::random();
    println!("seed {seed}");
    let over = Arc::new(AtomicBool::new(false));
    let (writes, end) = (Arc::clone(&etcd), Arc::clone(&over));
    let writing = std::thread::spawn(move || {
        let mut random = StdRng::seed_from_u64(seed);
        for revision in 0..u64::MAX {
            if end.load(Ordering::Relaxed) {
                return revision;
            }
            change(&writes, &mut random, revision);
        }
        0
    });
    let place = folder.path().join("backup");
    let entries = follow(&etcd, &place).await;
    over.store(true, Ordering::Relaxed);
    assert!(writing.join().unwrap() > 100);

    let backup = Location::open(place.to_str().unwrap()).await.unwrap();
    let quiet: Arc<dyn Meter> = Arc::new(Quiet);
    let mut proven = 0;
    for entry in entries {
        let segment = entry.segment.unwrap();
        let restore_point = RestorePoint::Revision(segment.last_rev);
        let built = backup.with(None, restore_point, &quiet, move |chain| {
            let file = tempfile::tempfile().unwrap();
            let built = chain.build(&file, restore_point.until())?;
            let leases = chain.deltas.last().map(Artefact::sidecar).transpose()?.flatten();
            if let Some(sidecar) = leases.filter(|sidecar| sidecar.rev == built.revision) {
                let db = Db::open(&file, file.metadata().unwrap().len()).unwrap();
                let rows = mvcc::leases(&db, &db.buckets().unwrap()).unwrap();
                let known: Vec<_> = sidecar.leases.iter().map(|lease| (lease.0, lease.1)).collect();
                assert_eq!(rows.into_iter().collect::<Vec<_>>(), known);
            }
            Ok(built)
        });
        let built = built.await.unwrap().unwrap();
        assert_eq!(built.revision, segment.last_rev);
        // If etcd was compacted between the end of the file and the request for a hash, there is none.
        if segment.hashkv.is_some() {
            assert_eq!(built.proven, Some(segment.last_rev), "seed {seed}");
            proven += 1;
        }
    }
    assert!(proven > 5, "{proven} hashes");
}

/// Runs a continuous backup for some files.
async fn follow(etcd: &Etcd, place: &Path) -> Vec<Entry> {
    let client = EtcdClient::external(&etcd.endpoint(), None, None).await.unwrap();
    let store = Store::open(place.to_str().unwrap()).unwrap();
    let identity = Identity::of(client.status().await.unwrap().header.cluster_id, "test".into());
    let reported = |_, _| ();
    let mut entries = Vec::new();
    let often = Pace { every: Duration::from_millis(400), size: 200_000, hash_each: 1 };
    while entries.len() < 20 {
        let (mut follow, entry) = Follow::begin(&client, &store, &identity, &reported).await.unwrap();
        entries.push(entry);
        let mut changes = follow.changes().await.unwrap();
        while entries.len() < 20 {
            match follow.write(&mut changes, often, std::future::pending()).await.unwrap() {
                WriteOutcome::Written(entry) => entries.extend(entry.map(|entry| *entry)),
                WriteOutcome::Broken(_) => break,
            }
        }
    }
    entries
}

/// Many changes are read from the database, few are watched: both ways give the same rows and leases.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_changes_are_the_same_from_its_database_and_from_a_watch() {
    for minor in ["3.5", "3.6", "3.7"] {
        let folder = tempfile::tempdir().unwrap();
        let etcd = Etcd::start(minor, &folder.path().join("data"));
        let seed: u64 = rand::random();
        let mut random = StdRng::seed_from_u64(seed);
        (0..300).for_each(|revision| change(&etcd, &mut random, revision));
        let client = EtcdClient::external(&etcd.endpoint(), None, None).await.unwrap();
        let identity = Identity::of(1, "test".into());
        let now = client.barrier().await.unwrap().cast_unsigned();
        let since = async |client: &EtcdClient, after, few| {
            let (written, bytes) = since_of(
                client,
                &identity,
                after,
                (Vec::new(), &mut Leases::default()),
                Timeline::default(),
                few,
            )
            .await
            .unwrap()
            .unwrap();
            let segment = Segment::open(bytes.as_slice()).unwrap();
            let sidecar = segment.sidecar().unwrap().unwrap();
            // The other leases may expire at any time.
            let leases: Vec<_> =
                sidecar.leases.iter().filter(|lease| lease.1 == 600).map(|lease| lease.0).collect();
            (written.footer.content, written.footer.rows, written.footer.last, leases, sidecar.rev)
        };
        // What was compacted may be gone.
        let compacted = match since_of(
            &client,
            &identity,
            1,
            (Vec::new(), &mut Leases::default()),
            Timeline::default(),
            0,
        )
        .await
        {
            Err(Error::Gap { why, .. }) => why.rsplit(' ').next().unwrap().parse().unwrap(),
            _ => 1,
        };
        for after in [compacted, u64::midpoint(compacted, now), now - 1] {
            // A lease that expires between the two adds a revision. That ends, since no lease is granted any more.
            let (watched, read) = loop {
                let before = client.barrier().await.unwrap();
                let both = (since(&client, after, u64::MAX).await, since(&client, after, 0).await);
                if client.barrier().await.unwrap() == before {
                    break both;
                }
            };
            assert_eq!(read, watched, "{minor}, seed {seed}, after {after} of {now}");
        }
        // More than a message of a watch may have.
        for number in 0..40 {
            client.put(&format!("large/{number}"), vec![number; 1 << 20]).await.unwrap();
        }
        let (_, rows, last, ..) = since(&client, now, u64::MAX).await;
        assert!(rows >= 40 && last >= now + 40, "{minor}: {rows} rows up to {last}, after {now}");
    }
}

/// etcd reads no data for them, and returns the hash of that time.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_remembers_the_hash_of_what_it_compacted() {
    for minor in ["3.5", "3.6", "3.7"] {
        let folder = tempfile::tempdir().unwrap();
        let etcd = Etcd::start(minor, &folder.path().join("data"));
        let client = EtcdClient::external(&etcd.endpoint(), None, None).await.unwrap();
        let compact =
            |at: i64| etcd.call("/v3/kv/compaction", &format!(r#"{{"revision":"{at}","physical":true}}"#));
        let mut compactions = Compactions::default();
        assert_eq!(compactions.hash(&client).await.unwrap(), None, "{minor}: never compacted");
        let mut before = None;
        for round in 0..4 {
            client.put("a", format!("{round}")).await.unwrap();
            let now = client.put("b", format!("{round}")).await.unwrap();
            let live = client.hash_kv(now).await.unwrap();
            compact(now);
            let found = compactions.hash(&client).await.unwrap();
            let found = found.map(|(at, hash)| (at, hash.hash, hash.compact_revision));
            assert_eq!(found, before, "{minor}, round {round}");
            before = Some((now, live.hash, live.compact_revision));
        }
    }
}

/// With authentication a name and a password are enough. A token is not: a restarted etcd rejects it.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_with_users_is_followed_with_a_name_and_a_password() {
    for minor in ["3.5", "3.6", "3.7"] {
        let folder = tempfile::tempdir().unwrap();
        let etcd = Etcd::start(minor, &folder.path().join("data"));
        let put = || etcd.call("/v3/kv/put", r#"{"key":"QQ==","value":"QQ=="}"#);
        put();
        etcd.call("/v3/auth/user/add", r#"{"name":"root","password":"secret"}"#);
        etcd.call("/v3/auth/user/grant", r#"{"user":"root","role":"root"}"#);
        let user = Some(("root".to_owned(), "secret".to_owned()));
        // Authentication is not required yet.
        let open = EtcdClient::external(&etcd.endpoint(), None, None).await.unwrap();
        assert!(!open.auth_enabled().await.unwrap(), "{minor}");
        etcd.call("/v3/auth/enable", "{}");
        assert!(open.put("b", "b").await.is_err(), "{minor}");
        let client = EtcdClient::external(&etcd.endpoint(), None, user).await.unwrap();
        assert_eq!(client.member_list(true).await.unwrap().members.len(), 1, "{minor}");
        assert!(client.auth_enabled().await.unwrap(), "{minor}");
        let store = Store::open(folder.path().join("backup").to_str().unwrap()).unwrap();
        let identity = Identity::of(1, "test".into());
        let (mut follow, full) = Follow::begin(&client, &store, &identity, &|_, _| ()).await.unwrap();
        assert_eq!(full.segment.unwrap().last_rev, 2, "{minor}");
        let mut changes = follow.changes().await.unwrap();
        client.put("b", "b").await.unwrap();
        let rhythm = Pace { every: Duration::from_millis(200), size: 200_000, hash_each: 1 };
        let outcome = follow.write(&mut changes, rhythm, std::future::pending()).await.unwrap();
        assert!(matches!(outcome, WriteOutcome::Written(Some(_))), "{minor}: {outcome:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_is_stopped_has_the_writes_that_it_had_not_read_yet() {
    let folder = tempfile::tempdir().unwrap();
    let etcd = Etcd::start("3.6", &folder.path().join("data"));
    let client = EtcdClient::external(&etcd.endpoint(), None, None).await.unwrap();
    let store = Store::open(folder.path().join("backup").to_str().unwrap()).unwrap();
    let identity = Identity::of(1, "test".into());
    let (mut follow, _) = Follow::begin(&client, &store, &identity, &|_, _| ()).await.unwrap();
    let mut changes = follow.changes().await.unwrap();
    let mut last = 0;
    for _ in 0..100 {
        last = client.put("a", "a").await.unwrap();
    }
    let pace = Pace { every: Duration::from_mins(1), size: 200_000, hash_each: 1 };
    let outcome = follow.write(&mut changes, pace, std::future::ready(())).await.unwrap();
    let WriteOutcome::Written(Some(entry)) = outcome else { panic!("{outcome:?}") };
    assert_eq!(entry.segment.unwrap().last_rev, last.cast_unsigned());
    assert!(follow.missed().is_empty());

    // The watch of an idle etcd stands for one that does not deliver in time.
    let idle = Etcd::start("3.6", &folder.path().join("idle"));
    let idle_client = EtcdClient::external(&idle.endpoint(), None, None).await.unwrap();
    let mut silent = idle_client.changes(last + 1).await.unwrap();
    let unread = client.put("a", "b").await.unwrap().cast_unsigned();
    let outcome = follow.write(&mut silent, pace, std::future::ready(())).await.unwrap();
    assert_eq!((outcome, follow.missed()), (WriteOutcome::Written(None), unread..=unread));
}

/// For the revision of its last compaction, etcd returns a hash of rows that it no longer has.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_right_after_a_compaction_names_no_hash_that_it_cannot_have() {
    for minor in ["3.5", "3.6", "3.7"] {
        let folder = tempfile::tempdir().unwrap();
        let etcd = Etcd::start(minor, &folder.path().join("data"));
        let put = || etcd.call("/v3/kv/put", r#"{"key":"QQ==","value":"QQ=="}"#);
        let _ = (put(), put());
        etcd.call("/v3/kv/compaction", r#"{"revision":"3","physical":true}"#);
        let client = EtcdClient::external(&etcd.endpoint(), None, None).await.unwrap();
        let reported = client.hash_kv(3).await.unwrap();
        assert_eq!(
            (reported.compact_revision, reported.hash_revision.max(3)),
            (-1, 3),
            "{minor}: told from memory"
        );

        let place = folder.path().join("backup");
        let store = Store::open(place.to_str().unwrap()).unwrap();
        let identity = Identity::of(1, "test".into());
        let (mut follow, full) = Follow::begin(&client, &store, &identity, &|_, _| ()).await.unwrap();
        let full = full.segment.unwrap();
        assert_eq!((full.last_rev, full.compact_rev, full.hashkv), (3, 3, None), "{minor}");

        let mut changes = follow.changes().await.unwrap();
        put();
        let rhythm = Pace { every: Duration::from_millis(200), size: 200_000, hash_each: 1 };
        let WriteOutcome::Written(Some(_)) =
            follow.write(&mut changes, rhythm, std::future::pending()).await.unwrap()
        else {
            panic!("{minor}: nothing came")
        };
        let backup = Location::open(place.to_str().unwrap()).await.unwrap();
        let quiet: Arc<dyn Meter> = Arc::new(Quiet);
        let built = backup.with(None, RestorePoint::Latest, &quiet, |chain| {
            let file = tempfile::tempfile().unwrap();
            let built = chain.build(&file, None)?;
            let db = Db::open(&file, file.metadata().unwrap().len()).unwrap();
            let compaction = mvcc::compaction(&db, &db.buckets().unwrap()).unwrap();
            Ok((built.proven, compaction.revision()))
        });
        assert_eq!(built.await.unwrap().unwrap(), (Some(4), 3), "{minor}");
    }
}

/// The first format stays readable permanently. The backup was `import`ed from a bucket whose HashKV is known.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_format_is_still_read() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/format-1");
    let location = Location::open(folder.to_str().unwrap()).await.unwrap();
    let quiet: Arc<dyn Meter> = Arc::new(Quiet);
    let hash =
        location.with(Some("6f0c8d1e-0000-4000-8000-000000000001"), RestorePoint::Latest, &quiet, |chain| {
            let file = tempfile::tempfile().unwrap();
            chain.build(&file, None)?;
            Ok(inspect(&file)?.hash)
        });
    let hash = hash.await.unwrap().unwrap();
    assert_eq!((hash.hash, hash.revision), (3_857_910_194, 412));
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_3_5_follow() {
    restored_at_every_file_it_has_the_live_hash("3.5").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_3_6_follow() {
    restored_at_every_file_it_has_the_live_hash("3.6").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_3_7_follow() {
    restored_at_every_file_it_has_the_live_hash("3.7").await;
}
