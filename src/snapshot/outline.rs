//! What a backup set needs and whom it admits. Reads a few pages of its full snapshot, and none of its keys.

use std::collections::BTreeSet;
use std::fs::File;

use crate::Error;
use crate::bolt::{Db, Edit, Rows, Source};
use crate::chain::Chain;
use crate::inspect::{STORAGE_VERSION, text};
use crate::mvcc::{self, name};
use crate::segment::Kind;

/// The users and roles of an etcd, and whether it asks for them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Accounts([Rows; 3]);

impl Accounts {
    fn read<S: Source>(db: &Db<S>) -> Result<Self, Error> {
        let buckets = db.buckets()?;
        let [auth, users, roles] = name::RIGHTS.map(|bucket| mvcc::rows(db, &buckets, bucket));
        Ok(Self([auth?, users?, roles?]))
    }

    /// Puts them into a database, in place of its own ones.
    pub fn write(&self, file: &File) -> Result<(), Error> {
        if Self::read(&Db::open(file, file.size()?)?)? == *self {
            return Ok(());
        }
        let mut edit = Edit::open(file)?;
        for (bucket, rows) in name::RIGHTS.into_iter().zip(&self.0) {
            edit.replace(bucket, rows)?;
        }
        Ok(edit.commit()?)
    }

    /// What has happened to each user until a later state: `created`, `changed` or `deleted`.
    pub fn changes(&self, later: &Self) -> Vec<(String, &'static str)> {
        let ([_, before, _], [_, after, _]) = (&self.0, &later.0);
        let changed = |user: &Vec<u8>| {
            let word = match (before.get(user), after.get(user)) {
                (None, _) => "created",
                (_, None) => "deleted",
                (before, after) if before != after => "changed",
                _ => return None,
            };
            Some((String::from_utf8_lossy(user).into_owned(), word))
        };
        before.keys().chain(after.keys()).collect::<BTreeSet<_>>().into_iter().filter_map(changed).collect()
    }
}

/// The outline of a backup set.
#[derive(Debug, Clone)]
pub struct Outline {
    /// The storage version, since etcd 3.6. An older etcd cannot read such a database.
    pub storage_version: Option<String>,
    /// Bytes of the full snapshot and of all changes. A restored database has less than twice as many.
    pub size: u64,
    /// The users and roles. A change of them begins a new set.
    pub accounts: Accounts,
    /// The leases whose TTL some file has.
    pub leases: BTreeSet<i64>,
}

impl Outline {
    /// Reads it.
    pub fn of(chain: &Chain) -> Result<Self, Error> {
        let full = || {
            if let Some(segment) = chain.full.segment().filter(|segment| segment.header().kind == Kind::Full)
            {
                return Self::of_database(&segment.database()?, segment.footer().length);
            }
            let copy = tempfile::tempfile()?;
            chain.full.copy(&copy)?;
            Self::of_database(&Db::open(&copy, copy.size()?)?, copy.size()?)
        };
        let mut outline = full().map_err(|error| error.of(&chain.full.name))?;
        for delta in &chain.deltas {
            outline.size += delta.segment().map_or(0, |segment| segment.footer().length);
            let sidecar = delta.sidecar().map_err(|error| error.of(&delta.name))?;
            outline
                .leases
                .extend(sidecar.into_iter().flat_map(|sidecar| sidecar.leases).map(|lease| lease.0));
            delta.release();
        }
        Ok(outline)
    }

    /// That of a database of so many bytes.
    pub fn of_database<S: Source>(db: &Db<S>, size: u64) -> Result<Self, Error> {
        let buckets = db.buckets()?;
        Ok(Self {
            storage_version: text(db, &buckets, name::META, STORAGE_VERSION)?,
            size,
            accounts: Accounts::read(db)?,
            leases: mvcc::leases(db, &buckets)?.into_keys().collect(),
        })
    }
}
