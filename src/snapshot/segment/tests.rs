//! Backup files can be read after they were written, and damage is detected.

use std::io::Write as _;

use proptest::prelude::*;
use sha2::{Digest as _, Sha256};

use super::*;
use crate::mvcc::Change;

fn header(kind: Kind) -> Header {
    Header { kind, federation: [7; 16], epoch: 3, cluster_id: 9, page_size: 4096 }
}

fn sidecar() -> Sidecar {
    Sidecar {
        times: crate::timeline::Timeline::default(),
        format: Sidecar::FORMAT.into(),
        rev: 5,
        leases: vec![Lease(-1, 60)],
        auth_revision: 1,
        members: Vec::new(),
        cluster_version: "3.6.0".into(),
    }
}

fn full(size: usize) -> (Vec<u8>, Vec<u8>) {
    let mut content: Vec<u8> = (0..=250).cycle().take(size).collect();
    let seal = Sha256::digest(&content);
    content.extend(seal);
    let mut writer = FullWriter::new(Vec::new(), &header(Kind::Full)).unwrap();
    writer.write_all(&content).unwrap();
    let (written, file) = writer.finish(Some(&sidecar()), -1).unwrap();
    assert_eq!((written.size, written.footer.content.as_slice()), (file.len() as u64, seal.as_slice()));
    (content, file)
}

#[test]
fn a_full_snapshot_is_what_was_written_also_for_zstd() {
    // One more than two frames.
    let (content, file) = full((8 << 20) + 1);
    let segment = Segment::open(file.as_slice()).unwrap();
    assert_eq!((segment.header(), segment.footer().frames), (&header(Kind::Full), 3));
    assert_eq!(segment.sidecar().unwrap(), Some(sidecar()));
    segment.check().unwrap();
    let mut read = Vec::<u8>::new();
    let mut give = |frame: Vec<u8>| {
        read.extend(&frame);
        Ok(frame)
    };
    segment.frames(&mut give).unwrap();
    assert!(read == content);
    assert!(zstd::decode_all(file.as_slice()).unwrap() == content, "whoever has only zstd can restore");

    let mut writer = FullWriter::new(Vec::new(), &header(Kind::Full)).unwrap();
    writer.write_all(&content[..content.len() - 1]).unwrap();
    assert!(matches!(writer.finish(None, -1), Err(Error::Checksum)), "a stream that was cut off");
}

#[test]
fn every_damage_is_an_error() {
    let (_, file) = full(3_000);
    let read = |bytes: &[u8]| {
        let segment = Segment::open(bytes)?;
        segment.sidecar()?;
        segment.frames(&mut Ok)?;
        segment.check()
    };
    read(&file).unwrap();
    let mut bytes = file.clone();
    for at in 0..bytes.len() {
        bytes[at] ^= 0x20;
        assert!(read(&bytes).is_err(), "at {at} of {}", bytes.len());
        bytes[at] ^= 0x20;
        assert!(read(&bytes[..at]).is_err(), "cut at {at}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 40,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn changes_are_what_was_written(sizes in prop::collection::vec((0_usize..400_000, prop::bool::weighted(0.7)), 1..40)) {
        let mut writer = DeltaWriter::new(Vec::new(), &header(Kind::Delta)).unwrap();
        let (mut rows, mut main, mut sub) = (Vec::new(), 2, 0);
        for (size, next) in sizes {
            (main, sub) = if next { (main + 1, 0) } else { (main, sub + 1) };
            let value = vec![b'x'; size];
            let change = Change { key: b"key", mod_revision: main, value: &value, ..Change::default() };
            rows.push(change.row(sub));
        }
        for (key, value) in &rows {
            writer.row(key, value).unwrap();
        }
        let length = writer.length();
        let (written, file) = writer.finish(None, 7).unwrap();
        let segment = Segment::open(file.as_slice()).unwrap();
        let Footer { last, rows: count, compact_revision, .. } = *segment.footer();
        prop_assert_eq!((last, count, compact_revision), (main, rows.len() as u64, 7));
        prop_assert_eq!(segment.footer(), &written.footer);
        prop_assert_eq!(segment.footer().length, length);
        let mut read = Vec::new();
        segment.rows(|key, value| { read.push((key.to_vec(), value.to_vec())); Ok(()) }).unwrap();
        prop_assert!(read == rows);
        // A frame starts inside a revision only if that revision alone is larger than a frame.
        for pair in segment.index.windows(2) {
            prop_assert!(pair[0].last < pair[1].first || pair[0].first == pair[0].last);
        }
    }
}
