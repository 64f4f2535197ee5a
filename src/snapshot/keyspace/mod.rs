//! Keys and values of a backup in their order, and the difference between two states, in bounded memory.

pub mod scan;
mod sort;
#[cfg(test)]
mod tests;
pub mod undo;
pub mod writes;

use sha2::{Digest as _, Sha256};

use crate::Error;
use crate::mvcc::{Change, Revision, Row};
use sort::{Entry, Sorted, Sorter};

/// Which keys are read.
#[derive(Debug, Clone)]
pub enum Selection {
    /// Those that begin with these bytes.
    Prefix(Vec<u8>),
    /// This one.
    Key(Vec<u8>),
    /// All, each with a digest instead of its value. That is enough to compare them, and needs little space.
    Digests,
    /// A namespace of Kubernetes, and its objects.
    Namespace {
        /// The prefix of the API server.
        prefix: Vec<u8>,
        /// The name of the namespace.
        name: String,
    },
}

/// The namespace of the object with this key. Custom resources have their group before their kind, and Services and
/// Endpoints are in `services/specs` and `services/endpoints`.
fn namespace_of<'a>(key: &'a [u8], prefix: &[u8]) -> Option<&'a str> {
    let below = key.strip_prefix(prefix.strip_suffix(b"/").unwrap_or(prefix))?.strip_prefix(b"/")?;
    match std::str::from_utf8(below).ok()?.split('/').collect::<Vec<_>>()[..] {
        ["namespaces", namespace] => Some(namespace),
        [kind, namespace, _] if !kind.contains('.') => Some(namespace),
        [group, _, namespace, _] if group.contains('.') || group == "services" => Some(namespace),
        _ => None,
    }
}

/// One version of a key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Version {
    /// The key.
    pub key: Vec<u8>,
    /// Its value.
    pub value: Vec<u8>,
    /// The revision of its creation.
    pub create_revision: u64,
    /// The revision of this change.
    pub mod_revision: u64,
    /// Its lease; 0 for none.
    pub lease: i64,
    /// This change has deleted it.
    pub deleted: bool,
}

impl Version {
    fn of(row: Row<'_>) -> Result<Self, Error> {
        let Change { key, value, create_revision, mod_revision, lease, deleted, .. } =
            row.change().map_err(Error::Damaged)?;
        Ok(Self { key: key.to_vec(), value: value.to_vec(), create_revision, mod_revision, lease, deleted })
    }
}

/// Collects rows, in any order.
pub struct Collector(Selection, Sorter);

impl Collector {
    /// Starts without any.
    pub fn new(selection: Selection) -> Result<Self, Error> {
        Ok(Self(selection, Sorter::new()?))
    }

    /// Adds a row if its key is selected.
    pub fn add(&mut self, row: Row<'_>) -> Result<(), Error> {
        let key = row.key().map_err(Error::Damaged)?;
        let selected = match &self.0 {
            Selection::Prefix(prefix) => key.starts_with(prefix),
            Selection::Key(only) => key == only,
            Selection::Digests => true,
            Selection::Namespace { prefix, name } => namespace_of(key, prefix) == Some(name),
        };
        // A restore raises the revision with a row that has no key.
        if selected && !key.is_empty() {
            let digest =
                |change: Change<'_>| Change { value: &Sha256::digest(change.value), ..change }.row(0).1;
            let short = matches!(self.0, Selection::Digests).then(|| row.change().map(digest));
            let short = short.transpose().map_err(Error::Damaged)?;
            self.1.add(
                key,
                [row.revision.main, row.revision.sub],
                if row.tombstone { &[] } else { short.as_deref().unwrap_or(row.value) },
            )?;
        }
        Ok(())
    }

    /// Sorts them.
    pub fn finish(self) -> Result<Keyspace, Error> {
        Ok(Keyspace(self.1.finish()?))
    }
}

/// Versions in the order of their keys and revisions.
pub struct Keyspace(Sorted);

impl Keyspace {
    fn load(&self, entry: Entry) -> Result<Version, Error> {
        let (value, [main, sub]) = (&self.0.content(&entry)?, entry.position);
        let version =
            Version::of(Row { revision: Revision { main, sub }, tombstone: value.is_empty(), value })?;
        Ok(Version { key: entry.key, ..version })
    }

    /// The next version, also an earlier one or a deletion.
    pub fn next_version(&mut self) -> Result<Option<Version>, Error> {
        self.0.pop()?.map(|entry| self.load(entry)).transpose()
    }

    fn peek(&self) -> Option<&[u8]> {
        self.0.peek().map(|entry| entry.key.as_slice())
    }

    /// The last version of a key, if it is the next one and exists.
    fn take(&mut self, key: &[u8]) -> Result<Option<Version>, Error> {
        let mut last = None;
        while self.peek() == Some(key) {
            last = self.0.pop()?;
        }
        Ok(last.map(|entry| self.load(entry)).transpose()?.filter(|version| !version.deleted))
    }

    /// The next key that exists.
    pub fn next_key(&mut self) -> Result<Option<Version>, Error> {
        while let Some(key) = self.peek().map(<[u8]>::to_vec) {
            if let Some(version) = self.take(&key)? {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }

    /// The next key whose value is another one in a later state.
    pub fn next_difference(&mut self, later: &mut Self) -> Result<Option<Difference>, Error> {
        while let Some(key) = self.peek().into_iter().chain(later.peek()).min().map(<[u8]>::to_vec) {
            let (before, after) = (self.take(&key)?, later.take(&key)?);
            if before.as_ref().map(|version| &version.value) != after.as_ref().map(|version| &version.value) {
                return Ok(Some(Difference { key, before, after }));
            }
        }
        Ok(None)
    }
}

/// A key in two states; none where it does not exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The key.
    pub key: Vec<u8>,
    /// In the first state.
    pub before: Option<Version>,
    /// In the second state.
    pub after: Option<Version>,
}

impl Difference {
    /// What has happened to the key.
    pub const fn word(&self) -> &'static str {
        match (&self.before, &self.after) {
            (None, _) => "created",
            (_, None) => "deleted",
            _ => "changed",
        }
    }
}
