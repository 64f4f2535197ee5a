//! The last changes in a backup file, by which an etcd is recognised as the one that was backed up.

use std::collections::{BTreeSet, VecDeque};

use sha2::{Digest as _, Sha256};

use crate::mvcc::Row;
use crate::{Error, proto};

/// The state of a key at the end of a backup file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastChange {
    /// The key.
    pub key: Vec<u8>,
    /// The revision of its change and the SHA-256 of its value; none if it was deleted.
    state: Option<(u64, [u8; 32])>,
}

impl LastChange {
    /// Whether this revision of a change and this value are the same; none stands for a key that does not exist.
    pub fn is(&self, found: Option<(u64, &[u8])>) -> bool {
        self.state == found.map(|(revision, value)| (revision, Sha256::digest(value).into()))
    }
}

/// The last rows of those that are added.
pub(super) struct Tail {
    pub(super) most: usize,
    pub(super) rows: VecDeque<LastChange>,
}

impl Tail {
    pub(super) fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let row = Row::parse(key, value).map_err(Error::Damaged)?;
        let content = proto::bytes(row.value, 5).map_err(Error::Damaged)?;
        let state = (!row.tombstone).then(|| (row.revision.main, Sha256::digest(content).into()));
        self.rows.push_back(LastChange { key: row.key().map_err(Error::Damaged)?.to_vec(), state });
        if self.rows.len() > self.most {
            self.rows.pop_front();
        }
        Ok(())
    }

    /// The last one of each key, the latest first.
    pub(super) fn finish(self) -> Vec<LastChange> {
        let mut keys = BTreeSet::new();
        self.rows.into_iter().rev().filter(|change| keys.insert(change.key.clone())).collect()
    }
}
