//! Compacts and defragments a backup like etcd itself (docs/internals/backup.md).

use std::fs::File;
use std::io::Write;

use crate::Error;
use crate::bolt::{self, Bucket, Db, Edit, Leaves, Meta, Tail};
use crate::chain::{Chain, compacted, prove};
use crate::mvcc::newest::Superseded;
use crate::mvcc::{self, Compaction, HashKv, Hashing, Row, bucket, damaged, name};

/// A database without the rows that clients can no longer read.
pub struct Compacted<'a> {
    db: Db<&'a File>,
    buckets: Vec<Bucket>,
    /// The compact revision: superseded rows up to it are removed. 0 keeps everything.
    at: u64,
    superseded: Superseded,
    /// The planned leaves of the compacted keyspace.
    leaves: Leaves,
    /// HashKV that the database must have before rows are removed.
    live: Option<HashKv>,
    /// Its last revision.
    pub revision: u64,
}

/// Whether a compaction at a revision removes a row. `newer`: the key has a later row up to that revision.
const fn gone(row: &Row<'_>, at: u64, newer: bool) -> bool {
    // A deletion at exactly this revision stays, for clients that watch from there.
    newer && row.revision.main <= at || row.tombstone && row.revision.main < at
}

impl<'a> Compacted<'a> {
    /// Merges a backup set in an empty file and finds the rows that remain after a compaction at `at`, or at the last
    /// revision if that is lower. Without `at`, only rows that the source has already compacted are removed.
    pub fn new(chain: &Chain, file: &'a File, until: Option<u64>, at: Option<u64>) -> Result<Self, Error> {
        let (built, live) = chain.merge(file, until)?;
        Self::of(file, (built.revision, live), at)
    }

    /// The same for a merged database, given its last revision and the HashKV that it must have.
    pub fn of(
        file: &'a File,
        (revision, live): (u64, Option<HashKv>),
        at: Option<u64>,
    ) -> Result<Self, Error> {
        let db = Db::open(file, file.metadata()?.len())?;
        let buckets = db.buckets()?;
        let before = mvcc::compaction(&db, &buckets)?;
        let at = at.map(|at| at.min(revision)).max(before.scheduled).max(before.finished).unwrap_or(0);
        let (mut superseded, mut leaves) = (Superseded::default(), Leaves::new(db.meta().page_size));
        if let Some(keys) = bucket(&buckets, name::KEY) {
            superseded = Superseded::find(&db, keys, at, &mut |number, row, (key, value), newer| {
                if number == 0 {
                    leaves.clear();
                }
                if !gone(row, at, newer) {
                    leaves.row(key, value);
                }
            })?;
        }
        Ok(Self { db, buckets, at, superseded, leaves, live, revision })
    }

    /// Page size in bytes.
    pub const fn page_size(&self) -> u32 {
        self.db.meta().page_size
    }

    /// Writes the database without its checksum. The meta pages come first and state where the rest ends, so all pages
    /// are planned before. HashKV is compared only at the end: after an error the output must be discarded.
    pub fn write(&self, mut out: impl Write) -> Result<(), Error> {
        let planned =
            self.rest(Edit::plan(self.page_size()), |edit, tail, _| Ok(edit.leaves(tail, &self.leaves)?))?;
        out.write_all(&planned.pages())?;
        let written = self
            .rest(Edit::stream(out, self.page_size()), |edit, tail, keys| self.keyspace(edit, tail, keys))?;
        if written == planned { Ok(()) } else { Err(Error::Damaged("it changed while it was read")) }
    }

    /// Writes the pages after the meta pages.
    fn rest<W: Write>(
        &self,
        mut edit: Edit<W>,
        keyspace: impl Fn(&mut Edit<W>, &mut Tail, &Bucket) -> Result<(), Error>,
    ) -> Result<Meta, Error> {
        for other in &self.buckets {
            if other.name == name::META {
                let mut meta = mvcc::rows(&self.db, &self.buckets, name::META)?;
                if self.at > 0 {
                    Compaction::at(self.at).write(&mut meta);
                }
                edit.replace(name::META, &meta)?;
                continue;
            }
            let mut tail = Tail::default();
            if other.name == name::KEY {
                keyspace(&mut edit, &mut tail, other)?;
            } else {
                let copy =
                    |key: &[u8], value: &[u8]| edit.push(&mut tail, key, value).map_err(bolt::Error::from);
                self.db.rows(other, copy)?;
            }
            edit.close(&other.name, tail)?;
        }
        Ok(edit.finish()?.0)
    }

    /// Writes the remaining rows, and computes HashKV over all rows.
    fn keyspace(&self, edit: &mut Edit<impl Write>, tail: &mut Tail, keys: &Bucket) -> Result<(), Error> {
        let hashing = |live| Hashing::new(&self.db, &self.buckets, compacted(live), live.revision);
        let mut hashing = self.live.map(hashing).transpose()?;
        let (mut begins, mut number) = (self.leaves.begins(), 0);
        self.db.rows(keys, |key, value| {
            let row = Row::parse(key, value).map_err(|what| damaged(&self.db, what))?;
            if let Some(hashing) = &mut hashing {
                hashing.row(key, value, &row);
            }
            number += 1;
            if gone(&row, self.at, self.superseded.has(number - 1)) {
                return Ok(());
            }
            if begins.next() == Some(true) {
                edit.cut(tail)?;
            }
            edit.push(tail, key, value).map_err(bolt::Error::from)
        })?;
        let found = self.live.zip(hashing);
        found.map_or(Ok(()), |(live, found)| prove(live, found.hash).map(drop))
    }
}
