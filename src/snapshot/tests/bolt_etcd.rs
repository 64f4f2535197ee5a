//! Reads snapshots of a real etcd and compares the results with what that etcd reported.

#![expect(clippy::unwrap_used, reason = "a test")]

use std::fs::{self, File};
use std::path::Path;

use quorate_snapshot::Error;
use quorate_snapshot::inspect::{Facts, inspect};
use quorate_snapshot::seal::SEAL;

use quorate_plain_etcd::Etcd;

/// Takes a snapshot and reads it. Its HashKV must equal that of the live etcd.
fn snapshot(etcd: &Etcd, file: &Path) -> Facts {
    let expected = etcd.hash();
    etcd.ctl(&["snapshot", "save", file.to_str().unwrap()]);
    let facts = inspect(File::open(file).unwrap()).unwrap();
    assert_eq!(facts.hash, expected, "{facts:?}");
    assert!(facts.sealed && facts.revision == expected.revision, "{facts:?}");
    facts
}

fn snapshots_match_what_etcd_reported(minor: &str) {
    let folder = tempfile::tempdir().unwrap();
    let etcd = Etcd::start(minor, &folder.path().join("data"));
    let file = folder.path().join("snapshot.db");
    let call = |path: &str, body: &str| assert!(etcd.call(path, body).is_some(), "{path} {body}");
    let facts = snapshot(&etcd, &file);
    assert_eq!((facts.revision, facts.rows, facts.leases), (1, 0, 0));
    let [member] = facts.members.as_slice() else { unreachable!("{facts:?}") };
    assert!(member.name == "one" && !member.learner && member.peer_urls.len() == 1, "{member:?}");

    // Any four digits are the base64 of some key. Rows of many pages, and one that is larger than a page.
    let put = |number: u32, value: &str| {
        call("/v3/kv/put", &format!(r#"{{"key":"{number:04}","value":"{value}"}}"#));
    };
    for number in 0..1_500 {
        put(1_000 + number % 200, &"QUJD".repeat(40));
    }
    put(1_000, &"QUJD".repeat(20_000));
    call("/v3/lease/grant", r#"{"TTL":"600","ID":"77"}"#);
    call("/v3/kv/put", r#"{"key":"2000","value":"QUJD","lease":"77"}"#);
    call("/v3/kv/deleterange", r#"{"key":"1050","range_end":"1090"}"#);
    let facts = snapshot(&etcd, &file);
    assert_eq!((facts.revision, facts.leases, facts.hash.compact_revision), (1_504, 1, -1));

    // Compacted in the middle, and at a deletion.
    for compacted in [700, 1_504] {
        call("/v3/kv/compaction", &format!(r#"{{"revision":"{compacted}","physical":true}}"#));
        put(1_100, "QUJD");
        put(1_060, "QUJD");
        assert_eq!(snapshot(&etcd, &file).hash.compact_revision, compacted);
    }

    damage(&fs::read(&file).unwrap());
}

/// The checksum reveals any damage, and damage never causes a panic.
fn damage(whole: &[u8]) {
    let size = whole.len() - usize::try_from(SEAL).unwrap();
    let facts = inspect(&whole[..size]).unwrap();
    assert!(!facts.sealed, "a copied database has no checksum");
    let mut bytes = whole.to_vec();
    for at in (0..whole.len()).step_by(whole.len() / 20) {
        bytes[at] ^= 0x10;
        assert!(matches!(inspect(bytes.as_slice()), Err(Error::Checksum)), "at {at}");
        bytes[at] ^= 0x10;
    }
    // Without the checksum only the structure can reveal damage.
    for at in (0..size).step_by(size / 400) {
        bytes[at] ^= 0x01;
        let _ = inspect(&bytes[..size]);
        bytes[at] ^= 0x01;
    }
    for length in [0, 1, 16, 4096, size / 2 / 512 * 512] {
        assert!(inspect(&whole[..length]).is_err(), "{length} bytes");
    }
}

#[test]
fn etcd_3_5_snapshot() {
    snapshots_match_what_etcd_reported("3.5");
}

#[test]
fn etcd_3_6_snapshot() {
    snapshots_match_what_etcd_reported("3.6");
}

#[test]
fn etcd_3_7_snapshot() {
    snapshots_match_what_etcd_reported("3.7");
}
