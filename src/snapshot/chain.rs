//! Merges a full snapshot and its incremental backups into one database (docs/internals/backup.md).
//!
//! Incremental backups are newer than everything in the snapshot, so their rows are appended to the tree of the
//! keyspace. No etcd replays them, and every row keeps its revision, version and lease.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::BufWriter;

use crate::Error;
use crate::artefact::Artefact;
use crate::bolt::{Db, Edit, OffsetWriter, Rows, Tail};
use crate::inspect::{Member, members};
use crate::mvcc::{self, Compaction, Contents, HashKv, Hashing, Revision, Row, name};
use crate::proto::Message;
use crate::segment::{Lease, Sidecar};
use crate::sequence::Sequence;

/// TTL in seconds of a lease of which only the id is known. Most leases in Kubernetes belong to events, which live for
/// an hour. A client that renews or revokes the lease corrects a long TTL; a short one deletes keys too early.
const LEASE_TTL: i64 = 3_600;
/// TTL in seconds of such a lease if a later list lacks it: it has begun and ended between two backups.
pub const ENDED_LEASE_TTL: i64 = 10;

/// A backup set: a full snapshot and its incremental backups, in order.
pub struct Chain {
    /// The full snapshot.
    pub full: Artefact,
    /// The incremental backups. They may overlap.
    pub deltas: Vec<Artefact>,
    /// HashKV of the live etcd at a revision of this backup set.
    pub hash: Option<HashKv>,
}

/// How a database was built.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Built {
    /// Its last revision.
    pub revision: u64,
    /// Rows from incremental backups.
    pub changes: u64,
    /// The revision at which its HashKV equals that of the live etcd.
    pub proven: Option<u64>,
    /// The full snapshot has a checksum, and it matches.
    pub sealed: bool,
    /// How many leases the backups do not list, and the TTL in seconds that they get.
    pub guessed_leases: Option<(usize, i64)>,
}

/// A built database after a read of every page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Whole {
    /// How it was built.
    pub built: Built,
    /// A summary of its data.
    pub contents: Contents,
    /// The members that are stored in it.
    pub members: Vec<Member>,
}

impl Chain {
    /// Size of the database in the full snapshot in bytes, if known without unpacking it.
    pub fn size(&self) -> Option<u64> {
        match (self.full.database(), self.full.segment()) {
            (Some(file), _) => file.size().ok(),
            (None, Some(segment)) => Some(segment.footer().length),
            (None, None) => None,
        }
    }

    /// Builds the database in an empty file, up to `until` or to the end, and verifies its HashKV if one is known.
    pub fn build(&self, file: &File, until: Option<u64>) -> Result<Built, Error> {
        Ok(self.whole(file, until)?.built)
    }

    /// Like [`Self::build`], and also returns what was read. Reads every page, so that no damage gets into a restore.
    pub fn whole(&self, file: &File, until: Option<u64>) -> Result<Whole, Error> {
        let (built, live) = self.merge(file, until)?;
        let read = || {
            let db = Db::open(file, file.metadata()?.len())?;
            let buckets = db.buckets()?;
            let hashing = |live: HashKv| Hashing::new(&db, &buckets, compacted(live), live.revision);
            let mut hashing = live.map(hashing).transpose()?;
            let contents = Contents::read(&db, &buckets, &mut hashing)?;
            Ok((contents, members(&db, &buckets)?, hashing.map(|hashing| hashing.hash)))
        };
        let (contents, members, found) = read().map_err(|error: Error| error.of(&self.full.name))?;
        let proven = live.zip(found).map(|(live, found)| prove(live, found)).transpose()?;
        Ok(Whole { built: Built { proven, ..built }, contents, members })
    }

    /// Builds the database without verifying it. Also returns the HashKV that it must have, if one is known.
    pub(crate) fn merge(&self, file: &File, until: Option<u64>) -> Result<(Built, Option<HashKv>), Error> {
        let begun = self.full.copy(file).and_then(|sealed| Ok((sealed, Merge::begin(file, until)?)));
        let (sealed, mut merge) = begun.map_err(|error| error.of(&self.full.name))?;
        for delta in &self.deltas {
            if !merge.sequence.next_file() {
                break;
            }
            merge.delta(delta).map_err(|error| error.of(&delta.name))?;
            delta.release();
        }
        let released = merge.released;
        let built = Built { sealed, ..merge.finish()? };
        let comparable = |live: &HashKv| live.revision <= built.revision && live.compact_revision >= released;
        Ok((built, self.hash.filter(comparable)))
    }
}

/// The compaction state of the live etcd when it computed a hash.
pub(crate) fn compacted(live: HashKv) -> Compaction {
    u64::try_from(live.compact_revision).map_or_default(Compaction::at)
}

/// Compares the HashKV of a database with that of the live etcd. Returns the revision of both.
pub(crate) fn prove(live: HashKv, found: HashKv) -> Result<u64, Error> {
    if found.hash != live.hash {
        return Err(Error::Hash { revision: live.revision, expected: live.hash, found: found.hash });
    }
    Ok(live.revision)
}

/// Incremental backups that are being merged into a database.
struct Merge<'a> {
    edit: Edit<BufWriter<OffsetWriter<'a>>>,
    tail: Tail,
    meta: Rows,
    sequence: Sequence,
    /// The last rows of the full snapshot are left out.
    shortened: bool,
    changes: u64,
    /// Compact revision of the source as of the last incremental backup.
    compacted: Option<u64>,
    /// Compact revision of the full snapshot: older rows may be missing.
    released: i64,
    /// The TTL of each lease.
    leases: BTreeMap<i64, i64>,
    /// Leases that rows refer to.
    seen: BTreeSet<i64>,
    /// The revision of the latest list of leases.
    listed: u64,
}

impl<'a> Merge<'a> {
    fn begin(file: &'a File, until: Option<u64>) -> Result<Self, Error> {
        let db = Db::open(file, file.metadata()?.len())?;
        let buckets = db.buckets()?;
        let compaction = mvcc::compaction(&db, &buckets)?;
        let first = mvcc::revision(&db, &buckets, compaction)?;
        let sequence = Sequence::new(first, compaction.revision(), until)?;
        let end = (sequence.last < first).then(|| Revision { main: sequence.last + 1, sub: 0 }.key(false));
        let mut seen = BTreeSet::new();
        if let Some(end) = &end {
            // A lease may have ended before the snapshot, and a key without its lease would never expire.
            mvcc::after(&db, &buckets, 0, |key, value| {
                let lease = Row::parse(key, value).and_then(|row| row.lease()).map_err(Error::Damaged)?;
                seen.extend(Some(lease).filter(|lease| *lease != 0 && key < end.as_slice()));
                Ok::<(), Error>(())
            })?;
        }
        let leases = mvcc::leases(&db, &buckets)?;
        let meta = mvcc::rows(&db, &buckets, name::META)?;
        let mut edit = Edit::open(file)?;
        let tail = edit.tail_before(name::KEY, end.as_deref())?;
        Ok(Self {
            edit,
            tail,
            meta,
            sequence,
            shortened: end.is_some(),
            changes: 0,
            compacted: None,
            released: compaction.revision(),
            leases,
            seen,
            listed: first,
        })
    }

    fn delta(&mut self, delta: &Artefact) -> Result<(), Error> {
        delta.rows(&mut |key, value| self.row(key, value))?;
        if let Some(segment) = delta.segment() {
            let compacted = u64::try_from(segment.footer().compact_revision).ok();
            // A compaction after the last restored revision has not happened yet.
            self.compacted =
                self.compacted.max(compacted.filter(|compacted| *compacted <= self.sequence.last));
        }
        if let Some(Sidecar { rev, leases, .. }) = delta.sidecar()? {
            // The list of leases is exact only at its own revision. Otherwise keep the known ones: an extra lease does
            // less harm than a missing one.
            if rev == self.sequence.last {
                self.leases.clear();
                self.seen.clear();
            }
            self.listed = rev;
            self.leases.extend(leases.into_iter().map(|Lease(id, ttl)| (id, ttl)));
        }
        Ok(())
    }

    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let row = Row::parse(key, value).map_err(Error::Damaged)?;
        if !self.sequence.admits(row.revision)? {
            return Ok(());
        }
        self.changes += 1;
        let lease = row.lease().map_err(Error::Damaged)?;
        if lease != 0 {
            self.seen.insert(lease);
        }
        Ok(self.edit.push(&mut self.tail, key, value)?)
    }

    fn finish(mut self) -> Result<Built, Error> {
        let (last, changes) = (self.sequence.finish()?, self.changes);
        let ttl = if self.listed >= last { ENDED_LEASE_TTL } else { LEASE_TTL };
        self.seen.retain(|id| !self.leases.contains_key(id));
        let guessed_leases = (!self.seen.is_empty()).then_some((self.seen.len(), ttl));
        if changes > 0 || self.shortened {
            self.edit.close(name::KEY, self.tail)?;
            self.leases.extend(self.seen.into_iter().map(|id| (id, ttl)));
            let leases = self.leases.into_iter().map(|(id, ttl)| {
                let value = Message::default().some(1, id.cast_unsigned()).some(2, ttl.cast_unsigned());
                (id.to_be_bytes().to_vec(), value.0)
            });
            self.edit.replace(name::LEASE, &leases.collect())?;
            // The snapshot may already be compacted further. Its removed rows cannot come back.
            let further = |compacted: &u64| i64::try_from(*compacted).is_ok_and(|at| at > self.released);
            if let Some(compacted) = self.compacted.filter(further) {
                Compaction::at(compacted).write(&mut self.meta);
                self.edit.replace(name::META, &self.meta)?;
            }
            self.edit.commit()?;
        }
        Ok(Built { revision: last, changes, proven: None, sealed: false, guessed_leases })
    }
}
