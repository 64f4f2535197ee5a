//! Several writers of one backup, and stores with weaker guarantees.

use std::io::{BufRead as _, BufReader, Lines, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{ChildStdout, Command, Stdio};

use quorate_harness::case::{Case, Cases, Minor, Suite};
use serde_json::Value;

use super::program::{done, json, passes};
use super::stores::{Running, TestStore};
use quorate_plain_etcd::Etcd;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Snapshot, Suite::Backup],
    &[
        Case::new("a_deposed_writer_is_refused", |_| passes(|| deposed("folder")))
            .on(&[Minor::V3_6])
            .gate(&[Minor::V3_6]),
        Case::new("one_of_two_goes_on", |_| passes(|| at_once("folder")))
            .on(&[Minor::V3_6])
            .gate(&[Minor::V3_6]),
        Case::new("a_store_that_writes_over_what_is_there", |_| passes(careless))
            .on(&[Minor::V3_6])
            .gate(&[Minor::V3_6]),
        Case::new("a_store_that_keeps_everything", |_| passes(locked))
            .on(&[Minor::V3_6])
            .gate(&[Minor::V3_6]),
        Case::new("a_deposed_writer_is_refused_gofakes3", |_| passes(|| deposed("gofakes3")))
            .on(&[Minor::V3_6]),
        Case::new("one_of_two_goes_on_gofakes3", |_| passes(|| at_once("gofakes3"))).on(&[Minor::V3_6]),
        Case::new("a_deposed_writer_is_refused_moto", |_| passes(|| deposed("moto"))).on(&[Minor::V3_6]),
        Case::new("one_of_two_goes_on_moto", |_| passes(|| at_once("moto"))).on(&[Minor::V3_6]),
        Case::new("a_deposed_writer_is_refused_azurite", |_| passes(|| deposed("azurite")))
            .on(&[Minor::V3_6]),
        Case::new("one_of_two_goes_on_azurite", |_| passes(|| at_once("azurite"))).on(&[Minor::V3_6]),
    ],
);

/// A program that backs up all changes every second.
struct Follower {
    process: Running,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Follower {
    fn start(place: &TestStore, url: &str, etcd: &Etcd) -> Self {
        let endpoint = etcd.endpoint();
        let args = ["follow", url, "--endpoint", &endpoint, "--every", "1", "--hash-each", "1"];
        let child = place.quorate(&args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut process = Running(child.unwrap());
        let lines = BufReader::new(process.0.stdout.take().unwrap()).lines();
        Self { process, lines }
    }

    /// The kind of the next file that was written; `None` once the program has ended.
    fn saved(&mut self) -> Option<String> {
        let entry: Value = serde_json::from_str(&self.lines.next()?.unwrap()).unwrap();
        Some(entry["kind"].as_str().unwrap().to_owned())
    }

    fn signal(&self, name: &str) {
        done(Command::new("kill").args([name, &self.process.0.id().to_string()]));
    }

    /// Waits until the program has failed. Returns its error output.
    fn refused(mut self) -> String {
        let mut text = String::new();
        self.process.0.stderr.take().unwrap().read_to_string(&mut text).unwrap();
        assert!(!self.process.0.wait().unwrap().success(), "{text}");
        text
    }
}

/// The backup contains all data of the live etcd.
fn whole(place: &TestStore, url: &str, etcd: &Etcd) {
    let verified = json(&mut place.quorate(&["verify", url]));
    assert_eq!(verified["hashKV"], etcd.hash().hash, "{verified}");
}

/// A writer that was replaced while it was suspended must not write again, or delete newer files.
fn deposed(kind: &str) {
    let folder = tempfile::tempdir().unwrap();
    let etcd = Etcd::start("3.6", &folder.path().join("data"));
    let place = TestStore::start(kind, &folder.path().join("store"));
    let mut old = Follower::start(&place, &place.url, &etcd);
    assert_eq!(old.saved().unwrap(), "full");
    old.signal("-STOP");
    let mut new = Follower::start(&place, &place.url, &etcd);
    assert_eq!(new.saved().unwrap(), "full");
    etcd.put("QUJD");
    assert_eq!(new.saved().unwrap(), "delta");
    old.signal("-CONT");
    assert_eq!(old.saved(), None);
    let text = old.refused();
    assert!(text.contains("a backup can have only one writer"), "{text}");
    etcd.put("QUJD");
    assert_eq!(new.saved().unwrap(), "delta");
    new.process.end();
    whole(&place, &place.url, &etcd);
}

/// Two writers start at the same time: one of them continues and backs up everything.
fn at_once(kind: &str) {
    let folder = tempfile::tempdir().unwrap();
    let etcd = Etcd::start("3.6", &folder.path().join("data"));
    let place = TestStore::start(kind, &folder.path().join("store"));
    let mut both = [(); 2].map(|()| Follower::start(&place, &place.url, &etcd));
    // In each round both write a file, until one of them finds the name of its file taken.
    let refused = (0..100).find_map(|_| {
        etcd.put("QUJD");
        both.iter_mut().position(|follower| follower.saved().is_none())
    });
    let [one, other] = both;
    let (lost, mut left) = if refused.unwrap() == 0 { (one, other) } else { (other, one) };
    let text = lost.refused();
    assert!(text.contains("a backup can have only one writer"), "{text}");
    etcd.put("QUJD");
    assert!(left.saved().is_some());
    left.process.end();
    whole(&place, &place.url, &etcd);
}

/// Forwards a connection and replaces the last letter of one word wherever it occurs.
fn spoil(from: &TcpStream, to: &TcpStream, word: &'static [u8]) {
    let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
    std::thread::spawn(move || {
        let (mut buffer, mut at) = (vec![0; 1 << 16], 0);
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let bytes = &mut buffer[..length];
            for byte in &mut *bytes {
                at = if *byte == word[at] { at + 1 } else { usize::from(*byte == word[0]) };
                if at == word.len() {
                    (*byte, at) = (b'x', 0);
                }
            }
            if to.write_all(bytes).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}

/// The environment for the same store through a proxy, so that the server does not recognise a word.
fn without(place: &TestStore, word: &'static [u8]) -> Vec<(&'static str, String)> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let mut environment = place.environment.clone();
    let (_, at) = environment.iter_mut().find(|(name, _)| *name == "AWS_ENDPOINT").unwrap();
    let server = at.replace("http://", "");
    *at = format!("http://{address}");
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let (client, server) = (client.unwrap(), TcpStream::connect(&server).unwrap());
            spoil(&client, &server, word);
            spoil(&server, &client, b"\0no such answer");
        }
    });
    environment
}

/// Some stores overwrite an object although the request forbids it. The program reports that, and each writer then
/// needs a folder of its own.
fn careless() {
    let folder = tempfile::tempdir().unwrap();
    let etcd = Etcd::start("3.6", &folder.path().join("data"));
    let mut place = TestStore::start("gofakes3", &folder.path().join("store"));
    place.environment = without(&place, b"if-none-match");
    let urls = ["east", "west"].map(|site| format!("{}/{site}", place.url));
    let mut both = urls.each_ref().map(|url| Follower::start(&place, url, &etcd));
    for kind in ["full", "delta", "delta"] {
        for follower in &mut both {
            assert_eq!(follower.saved().unwrap(), kind);
        }
        etcd.put("QUJD");
    }
    for (mut follower, url) in both.into_iter().zip(&urls) {
        let mut output = follower.process.0.stderr.take().unwrap();
        follower.process.end();
        let mut text = String::new();
        output.read_to_string(&mut text).unwrap();
        assert!(text.contains("does not support conditional writes"), "{text}");
        whole(&place, url, &etcd);
    }
}

/// A store that retains all objects for a time: expired files stay, are reported, and break nothing.
fn locked() {
    let folder = tempfile::tempdir().unwrap();
    let etcd = Etcd::start("3.6", &folder.path().join("data"));
    let mut place = TestStore::start("gofakes3", &folder.path().join("store"));
    let free = place.environment.clone();
    place.environment = without(&place, b"?delete");
    for _ in 0..3 {
        etcd.put("QUJD");
        done(&mut place.quorate(&["save", &place.url, "--endpoint", &etcd.endpoint()]));
    }
    let prune = ["prune", place.url.as_str(), "--keep", "1"];
    for _ in 0..2 {
        let pruned = json(&mut place.quorate(&prune));
        let locked = pruned["locked"].as_array().unwrap().len();
        assert_eq!((locked, pruned["removed"].as_array().unwrap().len()), (2, 0), "{pruned}");
        whole(&place, &place.url, &etcd);
    }
    // The retention time is over.
    place.environment = free;
    let pruned = json(&mut place.quorate(&prune));
    assert_eq!(pruned["removed"].as_array().unwrap().len(), 2, "{pruned}");
    whole(&place, &place.url, &etcd);
    let left = json(&mut place.quorate(&["list", &place.url]));
    assert_eq!(left.as_array().unwrap().len(), 1, "{left}");
}
