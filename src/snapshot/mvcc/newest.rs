//! Finds the rows that a later row of the same key supersedes, in bounded memory.
//!
//! The rows are read backwards: the first row of a key to appear is its most recent one. Only two keyed hashes are kept
//! of each key: keys are untrusted, and a collision would delete a live one. If there are too many keys to remember,
//! half of them are left for another pass.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, Hash, Hasher, RandomState};

use super::{Row, damaged};
use crate::bolt::{Bucket, Db, Error, Source};

/// Number of keys to remember at once, in 36 MB: as many as fit into the table before it doubles.
const ROOM: usize = (1 << 21) / 8 * 7;

/// Two hashes of a key.
#[derive(Debug, PartialEq, Eq)]
struct KeyHash([u64; 2]);

impl Hash for KeyHash {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.0[0]);
    }
}

/// A hasher for values that are hashes already.
#[derive(Debug, Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {}

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
}

/// Receives each row, the last one first: the number of rows after it, the row, its key and value, and whether a later
/// row of the same key exists. There may be several passes over all rows; only the last one has the final answer.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(u64, &Row<'_>, (&[u8], &[u8]), bool);

/// The rows of a bucket, one bit for each.
#[derive(Debug, Default)]
pub(crate) struct Superseded {
    /// Counted from the last row.
    bits: Vec<u64>,
    rows: u64,
    /// At least one key is not deleted.
    pub(crate) live: bool,
}

impl Superseded {
    /// Checks all rows up to a revision.
    pub(crate) fn find<S: Source>(
        db: &Db<S>,
        keys: &Bucket,
        until: u64,
        visit: Visit<'_>,
    ) -> Result<Self, Error> {
        Self::within(db, keys, until, ROOM, visit)
    }

    fn within<S: Source>(
        db: &Db<S>,
        keys: &Bucket,
        until: u64,
        room: usize,
        visit: Visit<'_>,
    ) -> Result<Self, Error> {
        let hashers = [RandomState::new(), RandomState::new()];
        let mut found = Self::default();
        // Each part: the remainder of the second hash, and the number of parts.
        let mut parts = vec![(0, 1)];
        while let Some((part, mut of)) = parts.pop() {
            let mut seen = HashSet::<KeyHash, BuildHasherDefault<IdentityHasher>>::default();
            let mut number = 0;
            db.rows_back(keys, |key, value| {
                let row = Row::parse(key, value).map_err(|what| damaged(db, what))?;
                if row.revision.main <= until {
                    let name = row.key().map_err(|what| damaged(db, what))?;
                    let place = hashers.each_ref().map(|hasher| hasher.hash_one(name));
                    // The first hash finds the place in the table.
                    if place[1] % of == part {
                        if !seen.insert(KeyHash(place)) {
                            found.set(number);
                        } else if !row.tombstone {
                            found.live = true;
                        }
                    }
                }
                visit(number, &row, (key, value), found.bit(number));
                number += 1;
                if seen.len() >= room {
                    parts.push((part + of, of * 2));
                    of *= 2;
                    seen.retain(|place| place.0[1] % of == part);
                }
                Ok::<(), Error>(())
            })?;
            found.rows = number;
        }
        Ok(found)
    }

    fn set(&mut self, number: u64) {
        let word = usize::try_from(number / 64).unwrap_or(usize::MAX);
        if self.bits.len() <= word {
            self.bits.resize(word + 1, 0);
        }
        if let Some(bits) = self.bits.get_mut(word) {
            *bits |= 1 << (number % 64);
        }
    }

    /// Whether a later row of the same key exists. `number` counts from the first row.
    pub(crate) fn has(&self, number: u64) -> bool {
        self.bit(self.rows.saturating_sub(number + 1))
    }

    fn bit(&self, back: u64) -> bool {
        let word = usize::try_from(back / 64).ok().and_then(|word| self.bits.get(word));
        word.is_some_and(|bits| bits & (1 << (back % 64)) != 0)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;
    use crate::bolt::Edit;
    use crate::mvcc::{Change, name};

    #[test]
    fn the_newest_row_of_each_key_is_found_however_little_room_there_is() {
        let file = tempfile::tempfile().unwrap();
        let mut edit = Edit::create(&file, 4096);
        let mut tail = edit.tail(name::KEY).unwrap();
        let (mut newest, mut keys) = (HashMap::new(), Vec::new());
        for revision in 2..5_000_u64 {
            let key = (revision * revision % 1_009).to_string().into_bytes();
            let deleted = revision % 7 == 0;
            let change = Change { key: &key, mod_revision: revision, deleted, ..Change::default() };
            let (place, value) = change.row(0);
            edit.push(&mut tail, &place, &value).unwrap();
            newest.insert(key.clone(), revision);
            keys.push((revision, key));
        }
        edit.close(name::KEY, tail).unwrap();
        edit.commit().unwrap();
        let db = Db::open(&file, file.metadata().unwrap().len()).unwrap();
        let buckets = db.buckets().unwrap();
        for room in [3, 100, ROOM] {
            let mut visited = Vec::new();
            let mut visit_row = |number, row: &Row<'_>, _: (&[u8], &[u8]), newer| {
                visited.truncate(usize::try_from(number).unwrap());
                visited.push((row.revision.main, newer));
            };
            let found = Superseded::within(&db, &buckets[0], u64::MAX, room, &mut visit_row).unwrap();
            visited.reverse();
            assert!(
                visited.iter().zip(&keys).all(|(visited, (at, key))| *visited == (*at, newest[key] != *at))
            );
            assert_eq!(visited.len(), keys.len());
            assert!(found.live);
            for (number, (revision, key)) in keys.iter().enumerate() {
                assert_eq!(found.has(number as u64), newest[key] != *revision, "{revision} with {room}");
            }
        }
    }
}
