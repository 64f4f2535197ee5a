//! Decides which writes take keys back to an earlier state, and in which order.

use super::sort::{Sorted, Sorter};
use super::{Difference, Version};
use crate::Error;
use crate::mvcc::{Change, Revision, Row};

/// What happens to a key that differs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// It was deleted, and is created again.
    Create,
    /// It gets its earlier value.
    Revert,
    /// It was created later, and is deleted.
    Delete,
    /// It was created later, and stays.
    KeepNew,
    /// It had or has a lease. It may be a lock, and would never expire without it.
    SkipLease,
    /// A client has changed it since the operator saw the plan.
    SkipChanged,
    /// Together with the comparison, its value exceeds etcd's limit for a request.
    SkipTooLarge,
}

impl Action {
    /// Whether it changes the key.
    pub const fn writes(self) -> bool {
        matches!(self, Self::Create | Self::Revert | Self::Delete)
    }
}

/// Collects the writes.
pub struct Plan {
    delete_new: bool,
    sorter: Sorter,
}

impl Plan {
    /// With `delete_new`, keys that were created later are deleted.
    pub fn new(delete_new: bool) -> Result<Self, Error> {
        Ok(Self { delete_new, sorter: Sorter::new()? })
    }

    /// Decides about a difference between the earlier and the present state.
    pub fn add(&mut self, Difference { key, before, after }: &Difference) -> Result<Action, Error> {
        let (action, order) = match (before, after) {
            (None, _) if !self.delete_new => return Ok(Action::KeepNew),
            _ if before.iter().chain(after).any(|version| version.lease != 0) => {
                return Ok(Action::SkipLease);
            }
            // In the order of their creation: Kubernetes deletes an object whose owner does not exist.
            (Some(before), None) => (Action::Create, before.create_revision),
            (Some(before), Some(_)) => (Action::Revert, before.create_revision),
            (None, _) => (Action::Delete, u64::MAX),
        };
        let value = before.as_ref().map_or(&[][..], |before| &before.value);
        let expected = after.as_ref().map_or(0, |after| after.mod_revision);
        self.sorter.add(&[], [order, expected], &Change { key, value, ..Change::default() }.row(0).1)?;
        Ok(action)
    }

    /// Sorts the writes.
    pub fn finish(self) -> Result<Writes, Error> {
        Ok(Writes(self.sorter.finish()?))
    }
}

/// A write that is made only if its key has not changed.
#[derive(Debug, PartialEq, Eq)]
pub struct Write {
    /// The key.
    pub key: Vec<u8>,
    /// The revision of its last change; 0 if it does not exist.
    pub expected: u64,
    /// Its new value; none deletes it.
    pub value: Option<Vec<u8>>,
}

impl Write {
    /// What it does.
    pub const fn action(&self) -> Action {
        match (&self.value, self.expected) {
            (None, _) => Action::Delete,
            (Some(_), 0) => Action::Create,
            (Some(_), _) => Action::Revert,
        }
    }
}

/// The writes in their order.
pub struct Writes(Sorted);

impl Iterator for Writes {
    type Item = Result<Write, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.0.pop().transpose()?.map_err(Error::from).and_then(|entry| {
            let (value, [order, expected]) = (&self.0.content(&entry)?, entry.position);
            let Version { key, value, .. } =
                Version::of(Row { revision: Revision::default(), tombstone: false, value })?;
            Ok(Write { key, expected, value: (order != u64::MAX).then_some(value) })
        }))
    }
}
