//! Computes HashKV from a file like a live etcd (docs/internals/etcd.md), to prove that data are the same.

use super::newest::Superseded;
use super::{Compaction, Row, bucket, damaged, name};
use crate::bolt::{Bucket, Db, Error, Source};

/// A hash of all data up to a revision. It is comparable only with a hash for the same two revisions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashKv {
    /// The hash.
    pub hash: u32,
    /// The last revision that it includes.
    pub revision: u64,
    /// The compact revision: before it only the most recent row of each key counts. −1 if never compacted.
    pub compact_revision: i64,
}

/// HashKV at a revision, which must not be compacted.
pub fn hash_kv<S: Source>(
    db: &Db<S>,
    buckets: &[Bucket],
    compaction: Compaction,
    revision: u64,
) -> Result<HashKv, Error> {
    let mut hashing = Hashing::new(db, buckets, compaction, revision)?;
    if let Some(keys) = bucket(buckets, name::KEY) {
        db.rows(keys, |key, value| {
            hashing.row(key, value, &Row::parse(key, value).map_err(|what| damaged(db, what))?);
            Ok::<(), Error>(())
        })?;
    }
    Ok(hashing.hash)
}

/// A hash that is being computed. It needs every row of the keyspace, in order.
pub(crate) struct Hashing {
    /// The result, after all rows were added.
    pub(crate) hash: HashKv,
    superseded: Superseded,
    number: u64,
}

impl Hashing {
    pub(crate) fn new<S: Source>(
        db: &Db<S>,
        buckets: &[Bucket],
        compaction: Compaction,
        revision: u64,
    ) -> Result<Self, Error> {
        let compact_revision = compaction.revision();
        let superseded = match bucket(buckets, name::KEY) {
            Some(keys) if compact_revision > 0 => Superseded::find(db, keys, revision, &mut |_, _, _, _| ())?,
            _ => Superseded::default(),
        };
        let hash = HashKv { hash: crc32c::crc32c(name::KEY), revision, compact_revision };
        Ok(Self { hash, superseded, number: 0 })
    }

    /// Adds the next row.
    pub(crate) fn row(&mut self, key: &[u8], value: &[u8], row: &Row<'_>) {
        let (main, number) = (row.revision.main, self.number);
        let compacted = u64::try_from(self.hash.compact_revision).unwrap_or(0);
        // etcd skips this rule if all keys are deleted.
        let released =
            main <= compacted && self.superseded.live && (row.tombstone || self.superseded.has(number));
        self.number += 1;
        if main <= self.hash.revision && !released && !(main == compacted && row.tombstone) {
            self.hash.hash = crc32c::crc32c_append(crc32c::crc32c_append(self.hash.hash, key), value);
        }
    }
}
