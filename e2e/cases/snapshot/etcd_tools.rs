//! Checks quorate's files with other programs: bbolt's own checker, etcdutl, and an etcd that continues with them.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use quorate_harness::case::{ALL, Case, Cases, Minor, Suite};
use quorate_snapshot::bolt::{Db, Edit, Error};
use quorate_snapshot::seal;

use super::program::{done, json, passes, quorate, text, tool};
use quorate_plain_etcd::{Etcd, Who, peer_url, programs};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Snapshot, Suite::Backup],
    &[
        Case::new("a_backup_is_handed_over_only_where_it_would_be_restored", |_| passes(hand_over))
            .on(&[Minor::V3_6])
            .gate(&[Minor::V3_6]),
        Case::new("files_of_other_page_sizes", |_| passes(page_sizes))
            .on(&[Minor::V3_6])
            .gate(&[Minor::V3_6]),
        Case::new("etcds_own_tools_take_all_results", |minor| passes(|| tools(&minor.to_string()))).gate(ALL),
    ],
);

/// A snapshot with some history: deletions, leases, a large value, a compaction.
pub(crate) fn sample(minor: &str, folder: &Path) -> std::path::PathBuf {
    let etcd = Etcd::start(minor, &folder.join("sample"));
    let call = |path: &str, body: &str| assert!(etcd.call(path, body).is_some(), "{path} {body}");
    for number in 0..800 {
        let body = format!(r#"{{"key":"{:04}","value":"{}"}}"#, 1_000 + number % 300, "QUJD".repeat(number));
        call("/v3/kv/put", &body);
    }
    call("/v3/lease/grant", r#"{"TTL":"600","ID":"77"}"#);
    call("/v3/kv/put", r#"{"key":"2000","value":"QUJD","lease":"77"}"#);
    call("/v3/kv/deleterange", r#"{"key":"1050","range_end":"1090"}"#);
    call("/v3/kv/compaction", r#"{"revision":"200","physical":true}"#);
    let file = folder.join("sample.db");
    done(quorate(&["save", text(&file), "--endpoint", &etcd.endpoint()]).args(["-o", "json"]));
    file
}

fn check(database: &Path) {
    let checked = done(Command::new(tool("bbolt")).arg("check").arg(database));
    assert!(String::from_utf8_lossy(&checked.stdout).contains("OK"), "{checked:?}");
}

/// etcd's tools and etcd itself accept every file that quorate makes from a snapshot.
fn tools(minor: &str) {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let source = sample(minor, folder.path());
    let inspected = json(&mut quorate(&["inspect", text(&source)]));
    let (exported, small) = (path("exported.db"), path("small.db"));
    done(&mut quorate(&["export", text(&source), text(&exported)]));
    done(&mut quorate(&["compact", text(&source), text(&small), "--keep-from", "latest"]));
    for (number, file) in [&source, &exported, &small].into_iter().enumerate() {
        let etcdutl = programs(minor).join("etcdutl");
        let status = done(Command::new(&etcdutl).args(["snapshot", "status", text(file), "-w", "json"]));
        let status: serde_json::Value = serde_json::from_slice(&status.stdout).unwrap();
        assert_eq!(status["revision"], inspected["revision"], "{status}");
        let peer = peer_url();
        let data = path(&format!("theirs-{number}"));
        done(
            Command::new(&etcdutl).args(["snapshot", "restore", text(file), "--data-dir", text(&data)]).args(
                [
                    "--name=one",
                    &format!("--initial-cluster=one={peer}"),
                    &format!("--initial-advertise-peer-urls={peer}"),
                ],
            ),
        );
        check(&data.join("member/snap/db"));
        go_on(minor, &data, &peer);
    }
    // The same with quorate's own restore.
    let (peer, data) = (peer_url(), path("ours"));
    let cluster = format!("one={peer}");
    let restore =
        ["restore", text(&small), "--data-dir", text(&data), "--name=one", "--initial-cluster", &cluster];
    done(&mut quorate(&restore));
    check(&data.join("member/snap/db"));
    go_on(minor, &data, &peer);
    // The next minor version of etcd starts with these data.
    if let Some(next) = ["3.5", "3.6", "3.7"].iter().skip_while(|known| **known != minor).nth(1) {
        go_on(next, &data, &peer);
    }
}

/// `make e2e-gardener ARGS=way-back` has etcd-backup-restore itself restore such a file.
fn hand_over() {
    let folder = tempfile::tempdir().unwrap();
    let (source, place) = (sample("3.5", folder.path()), folder.path().join("etcd-main"));
    let hand_over = |more: &[&str]| {
        let ended = quorate(&["hand-over", text(&source), text(&place)]).args(more).output().unwrap();
        (ended.status.success(), String::from_utf8(ended.stderr).unwrap())
    };
    let files = || fs::read_dir(place.join("v2")).unwrap().map(|file| file.unwrap().path());
    let reported =
        json(&mut quorate(&["hand-over", text(&source), text(&place), "--final", "--revision", "803"]));
    let file = files().next().unwrap();
    assert_eq!(reported, serde_json::json!({"file": text(&file), "revision": 803, "final": true}));
    let name = text(&file).rsplit_once("/v2/").unwrap().1;
    assert!(name.starts_with("Full-00000000-00000803-") && name.ends_with(".gz.final"), "{name}");
    let unpacked = folder.path().join("unpacked.db");
    fs::write(&unpacked, done(Command::new("gzip").arg("-dc").arg(&file)).stdout).unwrap();
    // It verifies the checksum.
    let mut restore = Command::new(programs("3.5").join("etcdutl"));
    done(restore.args(["snapshot", "restore", text(&unpacked), "--data-dir"]).arg(folder.path().join("new")));
    let hash = |path: &Path| json(&mut quorate(&["inspect", text(path)]))["hashKV"].clone();
    assert_eq!(hash(&place), hash(&source));

    for other in ["802", "804"] {
        let (written, text) = hand_over(&["--final", "--revision", other]);
        assert!(!written && text.contains(&format!("ends at revision 803, not at {other}")), "{text}");
    }
    for (other, words) in
        [("Incr-00000804-00000900-1.gz", "ends at revision 900"), ("q1/a/data/b", "a backup of quorate")]
    {
        let other = place.join(other);
        fs::create_dir_all(other.parent().unwrap()).unwrap();
        fs::write(&other, "").unwrap();
        let (written, text) = hand_over(&[]);
        assert!(!written && text.contains(words), "{text}");
        fs::remove_file(other).unwrap();
    }
    assert_eq!(files().count(), 1);
}

/// An etcd writes and deletes for a while. Afterwards its database is still valid.
fn go_on(minor: &str, data: &Path, peer: &str) {
    let mut etcd = Etcd::member(minor, data, &Who { name: "one", peer, cluster: "" });
    for number in 0..2_000 {
        let key = format!("{:04}", 1_000 + number * 7 % 500);
        let (path, value) =
            if number % 3 == 0 { ("deleterange", "") } else { ("put", r#","value":"QUJDQUJD""#) };
        assert!(etcd.call(&format!("/v3/kv/{path}"), &format!(r#"{{"key":"{key}"{value}}}"#)).is_some());
    }
    let live = etcd.hash();
    etcd.kill();
    check(&data.join("member/snap/db"));
    assert!(live.revision > 2_000);
}

/// A database has the page size of the host that created it: 16 or 64 KiB on some.
fn page_sizes() {
    let folder = tempfile::tempdir().unwrap();
    let source = sample("3.6", folder.path());
    let hash = json(&mut quorate(&["inspect", text(&source)]))["hashKV"].clone();
    for size in [16_384, 65_536] {
        let path = |name: &str| folder.path().join(format!("{size}-{name}"));
        let file = path("snapshot.db");
        repage(&source, &file, size);
        let found = json(&mut quorate(&["inspect", text(&file)]));
        assert_eq!((&found["hashKV"], &found["pageSize"]), (&hash, &size.into()));
        let (peer, data) = (peer_url(), path("data"));
        let restore = ["restore", text(&file), "--data-dir", text(&data), "--name=one", "--bump-revision=0"];
        done(quorate(&restore).arg("--initial-cluster").arg(format!("one={peer}")));
        check(&data.join("member/snap/db"));
        let etcd = Etcd::member("3.6", &data, &Who { name: "one", peer: &peer, cluster: "" });
        assert_eq!(hash, etcd.hash().hash);
    }
}

/// Rewrites a snapshot as a host with another page size would create it.
fn repage(from: &Path, to: &Path, size: u32) {
    let (source, target) = (File::open(from).unwrap(), File::create_new(to).unwrap());
    let db = Db::open(&source, fs::metadata(from).unwrap().len() - seal::SEAL).unwrap();
    let mut edit = Edit::create(&target, size);
    for bucket in db.buckets().unwrap() {
        let mut tail = edit.tail(&bucket.name).unwrap();
        db.rows(&bucket, |key, value| edit.push(&mut tail, key, value).map_err(Error::from)).unwrap();
        edit.close(&bucket.name, tail).unwrap();
    }
    edit.commit().unwrap();
    let file = File::options().read(true).write(true).open(to).unwrap();
    seal::append(&file).unwrap();
}
