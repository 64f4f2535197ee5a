//! Continuous backups in each kind of store.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use quorate_harness::case::{Case, Cases, Minor, Suite};
use quorate_plain_etcd::in_checkout;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::program::{done, json, passes, quorate, text};
use quorate_plain_etcd::{Etcd, Who, free_port, peer_url, programs, soon};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Snapshot, Suite::Backup],
    &[
        Case::new("old_backups_are_pruned_once_the_newest_is_verified", |_| passes(prune))
            .on(&[Minor::V3_6])
            .gate(&[Minor::V3_6]),
        Case::new("follow::folder", |minor| passes(|| follow("folder", &minor.to_string())))
            .gate(&[Minor::V3_6]),
        Case::new("follow::gofakes3", |minor| passes(|| follow("gofakes3", &minor.to_string())))
            .gate(&[Minor::V3_6]),
        Case::new("follow::interrupted_after_its_first_file", |_| passes(interrupted)).on(&[Minor::V3_6]),
        Case::new("follow::moto", |minor| passes(|| follow("moto", &minor.to_string()))),
        Case::new("follow::azurite", |minor| passes(|| follow("azurite", &minor.to_string()))),
    ],
);

/// A server or a folder for backups.
pub(crate) struct TestStore {
    pub(crate) url: String,
    pub(crate) environment: Vec<(&'static str, String)>,
    pub(crate) server: Option<Running>,
}

/// A program that ends with the test, even if the test fails.
pub(crate) struct Running(pub(crate) Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Running {
    /// Interrupts the program and waits until it has finished its work.
    pub(crate) fn end(mut self) {
        kill_process(Pid::from_child(&self.0), Signal::INT).unwrap();
        let status = self.0.wait().unwrap();
        assert!(status.success(), "{status}");
    }
}

impl TestStore {
    /// Starts a store in a new folder.
    pub(crate) fn start(kind: &str, folder: &Path) -> Self {
        std::fs::create_dir(folder).unwrap();
        if kind == "folder" {
            return Self { url: text(folder).to_owned(), environment: Vec::new(), server: None };
        }
        let script = in_checkout("e2e/stack/store-server.sh");
        let port = free_port().to_string();
        let server = Command::new("bash")
            .arg(&script)
            .args([kind, &port])
            .current_dir(folder)
            .stdout(Stdio::null())
            .spawn();
        let server = Some(Running(server.unwrap()));
        let at = format!("http://127.0.0.1:{port}");
        let (url, environment) = if kind == "azurite" {
            let environment =
                vec![("AZURE_STORAGE_USE_EMULATOR", "true".to_owned()), ("AZURITE_BLOB_STORAGE_URL", at)];
            ("az://backups/main", environment)
        } else {
            let environment = vec![
                ("AWS_ENDPOINT", at),
                ("AWS_ALLOW_HTTP", "true".to_owned()),
                ("AWS_REGION", "us-east-1".to_owned()),
                ("AWS_ACCESS_KEY_ID", "test".to_owned()),
                ("AWS_SECRET_ACCESS_KEY", "test".to_owned()),
            ];
            ("s3://backups/main", environment)
        };
        let place = Self { url: url.to_owned(), environment, server };
        let made = || Command::new("bash").arg(&script).args(["--bucket", kind, &port]).output().unwrap();
        assert!(soon(|| made().status.success()), "{}", String::from_utf8_lossy(&made().stderr));
        assert!(soon(|| std::net::TcpStream::connect(format!("127.0.0.1:{port}")).is_ok()));
        place
    }

    pub(crate) fn quorate(&self, args: &[&str]) -> Command {
        let mut command = quorate(args);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command
    }
}

pub(crate) fn follow(kind: &str, minor: &str) {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let etcd = Etcd::start(minor, &path("data"));
    let place = TestStore::start(kind, &path("store"));
    let endpoint = etcd.endpoint();
    let follow = ["follow", &place.url, "--endpoint", &endpoint, "--every", "1", "--hash-each", "1"];
    let mut following = Running(place.quorate(&follow).stdout(Stdio::piped()).spawn().unwrap());
    let lines = BufReader::new(following.0.stdout.take().unwrap()).lines();
    let entries = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    let mut kinds = Vec::new();
    for entry in entries.take(4) {
        kinds.push(entry["kind"].as_str().unwrap().to_owned());
        for _ in 0..40 {
            etcd.put(&"QUJD".repeat(200));
        }
    }
    assert_eq!(kinds, ["full", "delta", "delta", "delta"]);
    // When interrupted, it writes what is pending.
    following.end();

    let live = etcd.hash();
    let verified = json(&mut place.quorate(&["verify", &place.url]));
    assert_eq!(verified["hashKV"], live.hash, "{verified}");
    assert_eq!(verified["provenAt"], live.revision, "{verified}");
    let listed = json(&mut place.quorate(&["list", &place.url]));
    assert!(listed.as_array().unwrap().len() >= 5, "{listed}");

    // Every revision in between can be restored.
    let early = live.revision - 100;
    let verified = json(&mut place.quorate(&["verify", &place.url, "--revision", &early.to_string()]));
    assert_eq!(verified["revision"], early);

    let peer = peer_url();
    let (data, cluster) = (path("restored"), format!("one={peer}"));
    let restore =
        ["restore", &place.url, "--data-dir", text(&data), "--name", "one", "--initial-cluster", &cluster];
    done(place.quorate(&restore).args(["--bump-revision", "0"]));
    let restored = Etcd::member(minor, &data, &Who { name: "one", peer: &peer, cluster: "" });
    assert_eq!(restored.hash(), live);

    // A real etcd with the restored data has the same hash.
    let program = programs(minor).join("etcd");
    let drill = json(&mut place.quorate(&["drill", &place.url, "--etcd", text(&program)]));
    assert_eq!((&drill["hashKV"], &drill["provenAt"]), (&live.hash.into(), &live.revision.into()), "{drill}");

    // `verify` fails if a file is damaged; other commands use the intact files.
    if kind == "folder" {
        let last = path("store").join(listed.as_array().unwrap().last().unwrap()["file"].as_str().unwrap());
        let mut bytes = std::fs::read(&last).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(&last, bytes).unwrap();
        assert!(!place.quorate(&["verify", &place.url]).output().unwrap().status.success());
        let left = json(&mut place.quorate(&["inspect", &place.url]));
        assert!(left["revision"].as_u64().unwrap() < live.revision, "{left}");
    }
}

/// From the first file that it reports, an interruption ends it in order. The moment is short, so it is tried several times.
fn interrupted() {
    let folder = tempfile::tempdir().unwrap();
    let etcd = Etcd::start("3.6", &folder.path().join("data"));
    for round in 0..5 {
        let place = TestStore::start("folder", &folder.path().join(format!("store-{round}")));
        let mut follow = place.quorate(&["follow", &place.url, "--endpoint", &etcd.endpoint()]);
        let mut following = Running(follow.stdout(Stdio::piped()).spawn().unwrap());
        let mut lines = BufReader::new(following.0.stdout.take().unwrap()).lines();
        lines.next().unwrap().unwrap();
        following.end();
    }
}

pub(crate) fn prune() {
    let folder = tempfile::tempdir().unwrap();
    let etcd = Etcd::start("3.6", &folder.path().join("data"));
    let (store, endpoint) = (folder.path().join("store"), etcd.endpoint());
    std::fs::create_dir(&store).unwrap();
    let command = |what: &str, args: &[&str]| quorate(&[&[what, text(&store)], args].concat());
    for _ in 0..2 {
        done(&mut command("save", &["--endpoint", &endpoint]));
        etcd.put("QUJD");
    }
    let follow = ["--endpoint", &endpoint, "--every", "1", "--hash-each", "1"];
    let mut following = Running(command("follow", &follow).stdout(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(following.0.stdout.take().unwrap()).lines();
    let mut entry = || serde_json::from_str::<Value>(&lines.next().unwrap().unwrap()).unwrap();
    assert_eq!(entry()["kind"], "full");

    let planned = json(&mut command("prune", &["--keep", "1", "--dry-run"]));
    assert_eq!(planned["removed"].as_array().unwrap().len(), 2, "{planned}");
    assert_eq!(json(&mut command("list", &[])).as_array().unwrap().len(), 3);
    let pruned = json(&mut command("prune", &["--keep", "1"]));
    assert_eq!(pruned["removed"], planned["removed"]);
    assert_eq!(std::fs::read_dir(store.join("q1")).unwrap().count(), 1);

    // A running `follow` continues.
    etcd.put("QUJD");
    assert_eq!(entry()["kind"], "delta");
    following.end();
    let verified = json(&mut command("verify", &[]));
    assert_eq!(verified["hashKV"], etcd.hash().hash, "{verified}");

    // Nothing is deleted while the most recent snapshot is damaged.
    done(&mut command("save", &["--endpoint", &endpoint]));
    let listed = json(&mut command("list", &[]));
    let newest = listed.as_array().unwrap().iter().rfind(|file| file["kind"] == "full").unwrap();
    let newest = store.join(newest["file"].as_str().unwrap());
    let whole = std::fs::read(&newest).unwrap();
    std::fs::write(&newest, &whole[..whole.len() / 2]).unwrap();
    assert!(!command("prune", &["--keep", "1"]).output().unwrap().status.success());
    assert_eq!(json(&mut command("list", &[])), listed);
}
