//! Summarises all data of a database in one read.

use super::{Hashing, Row, damaged, name};
use crate::bolt::{Bucket, Db, Error, Source};

/// A summary of a database.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contents {
    /// Equal for databases with the same keys, revisions, leases, users and roles, whatever their members.
    pub checksum: u32,
    /// Size of all rows in bytes.
    pub size: u64,
    /// All users, if authentication is enabled.
    pub users: Vec<String>,
}

impl Contents {
    /// Reads a whole database. Also passes each row of the keyspace to `hashing`.
    pub(crate) fn read<S: Source>(
        db: &Db<S>,
        buckets: &[Bucket],
        hashing: &mut Option<Hashing>,
    ) -> Result<Self, Error> {
        let mut found = Self::default();
        let mut asks = false;
        for bucket in buckets {
            let of = bucket.name.as_slice();
            db.rows(bucket, |key, value| {
                found.size += (key.len() + value.len()) as u64;
                if of == name::KEY {
                    let row = Row::parse(key, value).map_err(|what| damaged(db, what))?;
                    if let Some(hashing) = hashing {
                        hashing.row(key, value, &row);
                    }
                    found.see(key, value);
                } else if of == name::LEASE {
                    // Which leases exist decides the result of a later write that uses one; their TTLs do not.
                    found.see(key, &[]);
                } else if name::RIGHTS.contains(&of) {
                    found.see(key, value);
                }
                asks |= of == name::AUTH && key == b"authEnabled" && value == [1];
                if of == name::USERS {
                    found.users.push(String::from_utf8_lossy(key).into_owned());
                }
                Ok::<(), Error>(())
            })?;
        }
        if !asks {
            found.users.clear();
        }
        Ok(found)
    }

    fn see(&mut self, key: &[u8], value: &[u8]) {
        self.checksum = crc32c::crc32c_append(crc32c::crc32c_append(self.checksum, key), value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bolt::{Edit, Rows};
    use crate::mvcc::Change;

    type Other<'a> = (&'a [u8], &'a [u8], &'a [u8]);

    /// The summary of a database with these changes of keys and these rows in other buckets.
    fn contents(changes: &[(&str, u64, &str)], others: &[Other<'_>]) -> Contents {
        let file = tempfile::tempfile().unwrap();
        let mut edit = Edit::create(&file, 4096);
        let mut tail = edit.tail(name::KEY).unwrap();
        for (key, revision, value) in changes {
            let (key, value) = (key.as_bytes(), value.as_bytes());
            let (key, value) = Change { key, value, mod_revision: *revision, ..Change::default() }.row(0);
            edit.push(&mut tail, &key, &value).unwrap();
        }
        edit.close(name::KEY, tail).unwrap();
        for (bucket, key, value) in others {
            edit.replace(bucket, &Rows::from([(key.to_vec(), value.to_vec())])).unwrap();
        }
        edit.commit().unwrap();
        let db = Db::open(&file, file.metadata().unwrap().len()).unwrap();
        let buckets = db.buckets().unwrap();
        Contents::read(&db, &buckets, &mut None).unwrap()
    }

    #[test]
    fn other_data_have_another_checksum() {
        let one = contents(&[("a", 4, "2")], &[]);
        let others: [&[(&str, u64, &str)]; 4] =
            [&[("a", 4, "3")], &[("b", 4, "2")], &[("a", 5, "2")], &[("a", 4, "2"), ("b", 5, "2")]];
        for other in others {
            assert_ne!(contents(other, &[]).checksum, one.checksum, "{other:?}");
        }
    }

    #[test]
    fn leases_and_users_count_and_members_do_not() {
        let of =
            |bucket: &[u8], key: &[u8], value: &[u8]| contents(&[("a", 2, "1")], &[(bucket, key, value)]);
        let bare = contents(&[("a", 2, "1")], &[]);
        assert_eq!(of(name::MEMBERS, b"1", b"{}").checksum, bare.checksum);
        assert_ne!(of(name::LEASE, b"1", b"x").checksum, bare.checksum);
        assert_eq!(of(name::LEASE, b"1", b"x").checksum, of(name::LEASE, b"1", b"y").checksum);
        let users = of(name::USERS, b"root", b"x");
        assert_ne!(users.checksum, bare.checksum);
        assert!(users.users.is_empty(), "nobody is asked who they are");
        let asked: [Other<'_>; 2] = [(name::AUTH, b"authEnabled", &[1]), (name::USERS, b"root", b"x")];
        assert_eq!(contents(&[], &asked).users, ["root"]);
    }
}
