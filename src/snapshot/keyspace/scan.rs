//! Reads the rows of backup files where they are. Only a snapshot of another tool is copied first.

use crate::Error;
use crate::artefact::Artefact;
use crate::bolt::{Db, Source};
use crate::chain::Chain;
use crate::mvcc::{self, Row, name};
use crate::segment::Kind;
use crate::sequence::Sequence;

/// Receives rows.
pub type Rows<'a> = &'a mut dyn FnMut(Row<'_>) -> Result<(), Error>;

/// Passes on the rows of a backup set up to a revision, in any order. Returns the last revision.
pub fn of_set(chain: &Chain, until: Option<u64>, take: Rows<'_>) -> Result<u64, Error> {
    let mut sequence = full(&chain.full, until, take)?;
    for delta in &chain.deltas {
        if sequence.next_file() {
            of_file(delta, false, &mut |row| {
                if sequence.admits(row.revision)? { take(row) } else { Ok(()) }
            })?;
        }
    }
    sequence.finish()
}

/// Passes on all rows of a full snapshot, or of an incremental backup.
pub fn of_file(file: &Artefact, is_full: bool, take: Rows<'_>) -> Result<(), Error> {
    if is_full {
        return full(file, None, take).map(drop);
    }
    let read = file.rows(&mut |key, value| take(Row::parse(key, value).map_err(Error::Damaged)?));
    file.release();
    read.map_err(|error| error.of(&file.name))
}

fn full(file: &Artefact, until: Option<u64>, take: Rows<'_>) -> Result<Sequence, Error> {
    let mut read = || {
        if let Some(segment) = file.segment().filter(|segment| segment.header().kind == Kind::Full) {
            return database(&segment.database()?, until, take);
        }
        let copy = tempfile::tempfile()?;
        file.copy(&copy)?;
        database(&Db::open(&copy, copy.size()?)?, until, take)
    };
    let read = read();
    file.release();
    read.map_err(|error| error.of(&file.name))
}

fn database(db: &Db<impl Source>, until: Option<u64>, take: Rows<'_>) -> Result<Sequence, Error> {
    let buckets = db.buckets()?;
    let compaction = mvcc::compaction(db, &buckets)?;
    let sequence = Sequence::new(mvcc::revision(db, &buckets, compaction)?, compaction.revision(), until)?;
    if let Some(keys) = mvcc::bucket(&buckets, name::KEY) {
        db.rows_unordered(keys, |key, value| {
            let row = Row::parse(key, value).map_err(Error::Damaged)?;
            if row.revision.main <= sequence.last { take(row) } else { Ok(()) }
        })?;
    }
    Ok(sequence)
}
