//! A row of the keyspace: one revision of one key.

use crate::proto::{self, Message};

/// Length of a revision in bytes: two numbers and an underscore between them.
const LENGTH: usize = 17;

/// A revision: a transaction, and the position of a change in it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision {
    /// The transaction: the revision in etcd's API.
    pub main: u64,
    /// The position in the transaction, from 0 on.
    pub sub: u64,
}

impl Revision {
    /// Parses the encoding of etcd.
    pub fn parse(bytes: &[u8]) -> Result<Self, &'static str> {
        let number = |at: usize| Some(u64::from_be_bytes(*bytes.get(at..)?.first_chunk()?));
        match (number(0), bytes.get(8), number(9)) {
            (Some(main), Some(b'_'), Some(sub)) if main > 0 => Ok(Self { main, sub }),
            _ => Err("a revision was expected"),
        }
    }

    /// The key of the row with this revision.
    pub fn key(&self, tombstone: bool) -> Vec<u8> {
        let mut key = Vec::with_capacity(LENGTH + 1);
        key.extend(self.main.to_be_bytes());
        key.push(b'_');
        key.extend(self.sub.to_be_bytes());
        key.extend(tombstone.then_some(b't'));
        key
    }
}

/// A change of one key, as etcd's API reports it.
#[derive(Debug, Clone, Copy, Default)]
pub struct Change<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The revision of its creation.
    pub create_revision: u64,
    /// The revision of this change.
    pub mod_revision: u64,
    /// The number of writes since its creation.
    pub version: u64,
    /// Its value.
    pub value: &'a [u8],
    /// The lease that it is attached to; 0 for none.
    pub lease: i64,
    /// The key was deleted. Then only `key` and `mod_revision` matter.
    pub deleted: bool,
}

impl Change<'_> {
    /// The row that etcd stores for it. `sub` is its position among the changes of this revision.
    pub fn row(&self, sub: u64) -> (Vec<u8>, Vec<u8>) {
        let revision = Revision { main: self.mod_revision, sub };
        let message = Message::default();
        let message = if self.key.is_empty() { message } else { message.bytes(1, self.key) };
        if self.deleted {
            return (revision.key(true), message.0);
        }
        let message = message.some(2, self.create_revision).some(3, self.mod_revision).some(4, self.version);
        let message = if self.value.is_empty() { message } else { message.bytes(5, self.value) };
        (revision.key(false), message.some(6, self.lease.cast_unsigned()).0)
    }
}

/// A row of the bucket `key`.
#[derive(Debug, Clone, Copy)]
pub struct Row<'a> {
    /// The revision of the change.
    pub revision: Revision,
    /// The key was deleted.
    pub tombstone: bool,
    /// etcd's `KeyValue` message.
    pub value: &'a [u8],
}

impl<'a> Row<'a> {
    /// Parses a row of the bucket.
    pub fn parse(key: &[u8], value: &'a [u8]) -> Result<Self, &'static str> {
        let tombstone = match key.get(LENGTH..) {
            Some([]) => false,
            Some([b't']) => true,
            _ => return Err("a row has no revision for its key"),
        };
        Ok(Self { revision: Revision::parse(key)?, tombstone, value })
    }

    /// The key in etcd's API.
    pub fn key(&self) -> Result<&'a [u8], &'static str> {
        proto::bytes(self.value, 1)
    }

    /// All its fields.
    pub fn change(&self) -> Result<Change<'a>, &'static str> {
        let [_, create_revision, _, version, _, lease] =
            proto::numbers(self.value, true)?.map(Option::unwrap_or_default);
        Ok(Change {
            key: self.key()?,
            create_revision,
            mod_revision: self.revision.main,
            version,
            value: proto::bytes(self.value, 5)?,
            lease: lease.cast_signed(),
            deleted: self.tombstone,
        })
    }

    /// The lease that the key is attached to; 0 for none.
    pub fn lease(&self) -> Result<i64, &'static str> {
        let [.., lease] = proto::numbers::<6>(self.value, true)?;
        Ok(lease.unwrap_or(0).cast_signed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_read() {
        let mut key = [0, 0, 0, 0, 0, 0, 1, 2, b'_', 0, 0, 0, 0, 0, 0, 0, 3, b't'].to_vec();
        let row = Row::parse(&key, &[0x0a, 1, b'k', 0x10, 2]).unwrap();
        assert_eq!(
            (row.revision, row.tombstone, row.key()),
            (Revision { main: 258, sub: 3 }, true, Ok(b"k".as_slice()))
        );
        key.pop();
        assert!(!Row::parse(&key, &[]).unwrap().tombstone);
        for length in 0..key.len() {
            assert!(Row::parse(&key[..length], &[]).is_err());
        }
        key.push(b'x');
        assert!(Row::parse(&key, &[]).is_err());
    }

    #[test]
    fn changes_become_the_rows_that_etcd_writes() {
        let change = Change {
            key: b"k",
            create_revision: 2,
            mod_revision: 258,
            version: 3,
            value: b"v",
            lease: -1,
            deleted: false,
        };
        let (key, value) = change.row(3);
        let row = Row::parse(&key, &value).unwrap();
        assert_eq!(row.revision, Revision { main: 258, sub: 3 });
        assert_eq!((row.key(), row.lease()), (Ok(b"k".as_slice()), Ok(-1)));
        assert_eq!(value[..13], [0x0a, 1, b'k', 0x10, 2, 0x18, 0x82, 2, 0x20, 3, 0x2a, 1, b'v']);
        let (key, value) = Change { deleted: true, ..change }.row(0);
        assert_eq!((key.len(), value.as_slice()), (18, [0x0a, 1, b'k'].as_slice()));
    }
}
