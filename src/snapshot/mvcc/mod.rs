//! The contents of etcd's buckets: every revision of every key, and the compaction state (docs/internals/etcd.md).

mod contents;
mod hash;
pub(crate) mod newest;
mod row;

pub use contents::Contents;
pub(crate) use hash::Hashing;
pub use hash::{HashKv, hash_kv};
pub use row::{Change, Revision, Row};

use std::collections::BTreeMap;

use crate::bolt::{Bucket, Damage, Db, Error, Rows, Source};
use crate::proto;

/// The names of the buckets that are used here.
pub(crate) mod name {
    pub(crate) const KEY: &[u8] = b"key";
    pub(crate) const META: &[u8] = b"meta";
    pub(crate) const MEMBERS: &[u8] = b"members";
    pub(crate) const CLUSTER: &[u8] = b"cluster";
    pub(crate) const LEASE: &[u8] = b"lease";
    pub(crate) const AUTH: &[u8] = b"auth";
    pub(crate) const USERS: &[u8] = b"authUsers";
    /// The buckets of users and roles. They belong to the data: members with different users apply different requests.
    pub(crate) const RIGHTS: [&[u8]; 3] = [AUTH, USERS, b"authRoles"];
    pub(crate) const REMOVED: &[u8] = b"members_removed";
    pub(crate) const ALARM: &[u8] = b"alarm";
}

/// The compaction state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Compaction {
    /// The last requested compaction.
    pub scheduled: Option<u64>,
    /// The last completed compaction.
    pub finished: Option<u64>,
}

impl Compaction {
    /// A completed compaction at a revision.
    pub const fn at(revision: u64) -> Self {
        Self { scheduled: Some(revision), finished: Some(revision) }
    }

    /// Writes the state into the rows of the bucket `meta`.
    pub(crate) fn write(&self, meta: &mut Rows) {
        for (name, revision) in
            [("scheduledCompactRev", self.scheduled), ("finishedCompactRev", self.finished)]
        {
            if let Some(main) = revision {
                meta.insert(name.into(), Revision { main, sub: 0 }.key(false));
            }
        }
    }

    /// The compact revision that etcd's API reports for these data: −1 if nothing was ever compacted.
    pub fn revision(&self) -> i64 {
        let last = self.scheduled.max(self.finished);
        last.and_then(|revision| i64::try_from(revision).ok()).unwrap_or(-1)
    }
}

/// A bucket by its name.
pub(crate) fn bucket<'a>(buckets: &'a [Bucket], name: &[u8]) -> Option<&'a Bucket> {
    buckets.iter().find(|bucket| bucket.name == name)
}

/// Reads the compaction state.
pub fn compaction<S: Source>(db: &Db<S>, buckets: &[Bucket]) -> Result<Compaction, Error> {
    let mut found = Compaction::default();
    let Some(meta) = bucket(buckets, name::META) else { return Ok(found) };
    db.rows(meta, |key, value| {
        let place = match key {
            b"scheduledCompactRev" => &mut found.scheduled,
            b"finishedCompactRev" => &mut found.finished,
            _ => return Ok(()),
        };
        *place = Some(Revision::parse(value).map_err(|what| damaged(db, what))?.main);
        Ok::<(), Error>(())
    })?;
    Ok(found)
}

/// The revision at which an etcd with these data starts: 1 for an empty database.
pub fn revision<S: Source>(db: &Db<S>, buckets: &[Bucket], compaction: Compaction) -> Result<u64, Error> {
    let last = bucket(buckets, name::KEY).map_or(Ok(None), |keys| db.last_key(keys))?;
    let last = last.map(|key| Revision::parse(&key)).transpose().map_err(|what| damaged(db, what))?;
    let compacted = compaction.finished.max(compaction.scheduled).unwrap_or(0);
    Ok(last.map_or(1, |last| last.main).max(compacted))
}

/// Passes each row after a revision to `row`, in order. etcd must not have been compacted beyond this revision.
pub fn after<S: Source, E: From<Error>>(
    db: &Db<S>,
    buckets: &[Bucket],
    revision: u64,
    row: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let first = Revision { main: revision.saturating_add(1), sub: 0 }.key(false);
    bucket(buckets, name::KEY).map_or(Ok(()), |keys| db.rows_from(keys, &first, row))
}

/// Whether authentication is enabled, and the auth revision.
pub fn auth<S: Source>(db: &Db<S>, buckets: &[Bucket]) -> Result<(bool, u64), Error> {
    let rows = rows(db, buckets, name::AUTH)?;
    let revision = rows.get(b"authRevision".as_slice()).and_then(|value| value.first_chunk());
    let enabled = rows.get(b"authEnabled".as_slice()).is_some_and(|value| value == &[1]);
    Ok((enabled, revision.map_or(0, |bytes| u64::from_be_bytes(*bytes))))
}

/// Reads the id and the TTL in seconds of each lease.
pub fn leases<S: Source>(db: &Db<S>, buckets: &[Bucket]) -> Result<BTreeMap<i64, i64>, Error> {
    let lease = |value: &Vec<u8>| {
        let [id, ttl] = proto::numbers(value, true).map_err(|what| damaged(db, what))?;
        Ok((id.unwrap_or(0).cast_signed(), ttl.unwrap_or(0).cast_signed()))
    };
    rows(db, buckets, name::LEASE)?.values().map(lease).collect()
}

/// The rows of a small bucket.
pub(crate) fn rows<S: Source>(db: &Db<S>, buckets: &[Bucket], name: &[u8]) -> Result<Rows, Error> {
    let mut rows = Rows::new();
    let Some(bucket) = bucket(buckets, name) else { return Ok(rows) };
    db.rows(bucket, |key, value| {
        rows.insert(key.to_vec(), value.to_vec());
        Ok::<(), Error>(())
    })?;
    Ok(rows)
}

/// An error for content that etcd does not write. It names the root page, because the page of a row is not known here.
pub(crate) fn damaged<S: Source>(db: &Db<S>, what: &'static str) -> Error {
    Error::Damaged { page: db.meta().root, damage: Damage::Content(what) }
}
