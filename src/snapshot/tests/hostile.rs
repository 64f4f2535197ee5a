//! Damaged and forged files: every parser reports them, without a panic, an endless loop or excessive memory.

#![expect(clippy::unwrap_used, reason = "a test")]

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_snapshot::artefact::{Artefact, Name};
use quorate_snapshot::inspect::inspect;
use quorate_snapshot::manifest::Entry;
use quorate_snapshot::mvcc::Change;
use quorate_snapshot::segment::{DeltaWriter, FullWriter, Header, Kind};
use quorate_snapshot::wal;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Number of damaged files to read.
const TIMES: u32 = 3_000;
/// Memory for the parsers in addition to the test itself. The largest row and frame have 64 MiB.
const MEMORY: u64 = 1 << 30;

/// Passes the bytes to every parser that could accept them.
fn read(name: &str, bytes: &[u8], folder: &Path) {
    let _ = inspect(bytes);
    let _ = serde_json::from_slice::<Entry>(bytes);
    let log = folder.join(format!("{0:016x}-{0:016x}.wal", 0));
    fs::write(&log, bytes).unwrap();
    let _ = wal::read(folder);
    let artefact = Artefact::open(name, Arc::new(bytes.to_vec())).ok();
    let known = Name::parse(name).map(|name| Artefact::external(&name, Arc::new(bytes.to_vec())));
    for artefact in artefact.into_iter().chain(known) {
        let _ = artefact.rows(&mut |_, _| Ok(()));
        let _ = artefact.sidecar();
        let _ = artefact.copy(&tempfile::tempfile().unwrap());
    }
}

fn damaged(random: &mut StdRng, whole: &[u8], other: &[u8]) -> Vec<u8> {
    let mut bytes = whole.to_vec();
    for _ in 0..random.random_range(1..5) {
        let at = random.random_range(0..bytes.len().max(1));
        match random.random_range(0..5) {
            0 => bytes.truncate(at),
            1 => bytes[at..].iter_mut().take(8).for_each(|byte| *byte = 0xff),
            2 => {
                let from = random.random_range(0..other.len());
                let piece = &other[from..other.len().min(from + 64)];
                bytes.splice(at..(at + piece.len()).min(bytes.len()), piece.iter().copied());
            }
            _ => bytes[at] ^= 1 << random.random_range(0..8),
        }
        if bytes.is_empty() {
            break;
        }
    }
    bytes
}

/// Small real files of each kind.
fn corpus() -> Vec<(String, Vec<u8>)> {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/etcd-backup-restore");
    let mut folders: Vec<PathBuf> = vec![fixtures];
    let mut files = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
            if entry.path().is_dir() {
                folders.push(entry.path());
            } else {
                files.push((entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap()));
            }
        }
    }
    files.sort();
    let header = |kind| Header { kind, federation: [1; 16], epoch: 1, cluster_id: 2, page_size: 4_096 };
    let (_, database) =
        files.iter().find(|(name, _)| name.starts_with("Full") && !name.contains('.')).unwrap();
    let mut full = FullWriter::new(Vec::new(), &header(Kind::Full)).unwrap();
    full.write_all(database).unwrap();
    let mut delta = DeltaWriter::new(Vec::new(), &header(Kind::Delta)).unwrap();
    for revision in 2..40 {
        let (key, value) = Change { key: b"k", mod_revision: revision, ..Change::default() }.row(0);
        delta.row(&key, &value).unwrap();
    }
    files.push(("full.qseg".into(), full.finish(None, -1).unwrap().1));
    files.push(("delta.qseg".into(), delta.finish(None, -1).unwrap().1));
    let entry = r#"{"format":"quorate.manifest/1","federation":"x","epoch":"1","seq":"2","critical":true,"prev":null,"kind":"delta",
        "writer":{"cluster":"a","boot":"b","member":"ff","raft_term":"3"},"at":"","etcd":{"cluster_id":"1","version":"3.6.1"}}"#;
    files.push(("entry.json".into(), entry.into()));
    files
}

#[test]
fn damaged_files_are_refused_quietly() {
    let folder = tempfile::tempdir().unwrap();
    let files = corpus();
    let seed: u64 = rand::random();
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    // A parser that trusts a length in a file exceeds this limit and ends the test.
    let limit = Some(
        MEMORY
            + fs::read_to_string("/proc/self/statm").map_or(0, |text| {
                text.split(' ').next().and_then(|pages| pages.parse::<u64>().ok()).unwrap_or(0) * 4_096
            }),
    );
    setrlimit(Resource::As, Rlimit { current: limit, ..getrlimit(Resource::As) }).unwrap();
    for number in 0..TIMES {
        let (name, whole) = &files[number as usize % files.len()];
        let (_, other) = &files[random.random_range(0..files.len())];
        read(name, &damaged(&mut random, whole, other), folder.path());
    }
}
