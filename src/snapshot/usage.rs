//! What fills a database: the bytes of its keys and of their old revisions, by prefix.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::Error;
use crate::bolt::{Db, Source};
use crate::mvcc::newest::Superseded;
use crate::mvcc::{self, name};

/// Prefixes that are counted separately; the keys of all further ones count as [`OTHERS`].
const PREFIXES: usize = 100_000;
const OTHERS: &[u8] = b"(others)";
/// Bytes of a prefix.
const LONGEST: usize = 100;

/// The keys below one prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    /// The prefix, with escapes for bytes that are not printable.
    pub prefix: String,
    /// Keys that exist.
    pub keys: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The bytes of old revisions and deleted keys, which a compaction frees.
    pub history_bytes: u64,
}

/// The first folders of a key, at most so many. A key in no folder is its own prefix.
pub(crate) fn prefix(key: &[u8], depth: usize) -> &[u8] {
    let ends = key.iter().enumerate().skip(1).filter(|(_, byte)| **byte == b'/');
    let length = ends.take(depth).last().map_or(key.len(), |(at, _)| at + 1);
    key.get(..length.min(LONGEST)).unwrap_or(key)
}

/// All prefixes of a database, the largest first.
pub fn usage<S: Source>(source: S, depth: usize) -> Result<Vec<Usage>, Error> {
    let length = source.size()?;
    let db = Db::open(source, length)?;
    let buckets = db.buckets()?;
    let Some(keys) = mvcc::bucket(&buckets, name::KEY) else { return Ok(Vec::new()) };
    let mut all: BTreeMap<Vec<u8>, Usage> = BTreeMap::new();
    Superseded::find(&db, keys, u64::MAX, &mut |number, row, (key, value), newer| {
        if number == 0 {
            all.clear();
        }
        let own = prefix(row.key().unwrap_or_default(), depth);
        let counted = if all.len() < PREFIXES || all.contains_key(own) { own } else { OTHERS };
        let (usage, bytes) = (all.entry(counted.to_vec()).or_default(), (key.len() + value.len()) as u64);
        if newer || row.tombstone {
            usage.history_bytes += bytes;
        } else {
            (usage.keys, usage.bytes) = (usage.keys + 1, usage.bytes + bytes);
        }
    })?;
    let named =
        |(prefix, usage): (Vec<u8>, Usage)| Usage { prefix: prefix.escape_ascii().to_string(), ..usage };
    let mut all: Vec<Usage> = all.into_iter().map(named).collect();
    all.sort_by_key(|usage| std::cmp::Reverse(usage.bytes + usage.history_bytes));
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_the_first_folders() {
        for (key, expected) in [
            ("/registry/pods/default/a", "/registry/pods/"),
            ("/registry/health", "/registry/"),
            ("big/1", "big/"),
            ("/plain", "/plain"),
            ("", ""),
        ] {
            assert_eq!(prefix(key.as_bytes(), 2), expected.as_bytes());
        }
        assert_eq!(prefix(&[b'x'; 200], 2).len(), LONGEST);
    }
}
