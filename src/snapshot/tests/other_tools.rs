//! Merges buckets of etcd-backup-restore, and compares the result with the database of the live etcd.

#![expect(clippy::unwrap_used, reason = "a test")]

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;

use quorate_snapshot::Error;
use quorate_snapshot::artefact::{Artefact, Name};
use quorate_snapshot::chain::{Built, Chain};
use quorate_snapshot::inspect::inspect;
use quorate_snapshot::mvcc::HashKv;

fn chain(bucket: &str, hash: u32, revision: u64) -> Chain {
    let folder =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/etcd-backup-restore").join(bucket);
    let files = fs::read_dir(folder.join("x/v2")).unwrap().map(|file| file.unwrap());
    let mut names: Vec<_> =
        files.map(|file| (Name::parse(file.file_name().to_str().unwrap()).unwrap(), file)).collect();
    names.sort_by_key(|(name, _)| (name.last, name.created));
    let mut artefacts = names.into_iter().map(|(name, file)| {
        let bytes = fs::read(file.path()).unwrap();
        Artefact::external(&name, Arc::new(bytes))
    });
    let hash = Some(HashKv { hash, revision, compact_revision: -1 });
    Chain { full: artefacts.next().unwrap(), deltas: artefacts.collect(), hash }
}

fn build(chain: &Chain, until: Option<u64>) -> (File, Result<Built, Error>) {
    let file = tempfile::tempfile().unwrap();
    let built = chain.build(&file, until);
    (file, built)
}

fn refused(chain: &Chain, until: Option<u64>) -> Error {
    build(chain, until).1.unwrap_err()
}

#[test]
fn all_ways_to_compress_give_the_live_hash() {
    let buckets = [
        ("gzip", 2_680_245_881, 411),
        ("zlib", 621_772_214, 414),
        ("lzw", 2_482_492_355, 415),
        ("none", 3_857_910_194, 412),
    ];
    for (bucket, hash, revision) in buckets {
        let chain = chain(bucket, hash, revision);
        let (file, built) = build(&chain, None);
        let built = built.unwrap_or_else(|error| unreachable!("{bucket}: {error}"));
        assert_eq!((built.revision, built.proven), (revision, Some(revision)), "{bucket}");
        let facts = inspect(&file).unwrap();
        assert_eq!((facts.hash.hash, facts.revision), (hash, revision));
        // That tool restores data without leases, which gives another hash.
        assert_eq!(facts.leases, 1, "{bucket}");

        let (file, built) = build(&chain, Some(100));
        assert_eq!(built.unwrap().proven, None);
        assert_eq!(inspect(&file).unwrap().revision, 100);
        assert_eq!(
            inspect(&build(&chain, Some(5)).0).unwrap().revision,
            5,
            "from the history in the full snapshot"
        );
        assert!(matches!(refused(&chain, Some(0)).cause(), Error::Before { first: 1, .. }));
        assert!(matches!(refused(&chain, Some(1_000)).cause(), Error::Beyond { .. }));
    }
}

#[test]
fn a_missing_file_is_a_gap_and_another_hash_an_error() {
    let mut chain = chain("none", 1, 412);
    assert!(matches!(refused(&chain, None).cause(), Error::Hash { expected: 1, .. }));
    chain.deltas.remove(1);
    assert!(matches!(refused(&chain, None).cause(), Error::Gap { after: 8, found: 12 }));
    chain.deltas.remove(0);
    assert!(matches!(refused(&chain, None).cause(), Error::Gap { after: 6, found: 12 }));
}
