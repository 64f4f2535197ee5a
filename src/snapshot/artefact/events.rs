//! Reads incremental backups of etcd-backup-restore: events as JSON, followed by a seal.

use std::cell::RefCell;
use std::fmt;
use std::io::{self, BufReader, Read};
use std::rc::Rc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde::de::{self, Deserializer as _, SeqAccess, Visitor};

use super::{Row, unwrapped};
use crate::Error;
use crate::mvcc::Change;
use crate::seal::Seal;

#[derive(Deserialize)]
struct Entry {
    #[serde(rename = "etcdEvent")]
    event: Event,
}

#[derive(Deserialize)]
struct Event {
    /// 0 is a write, 1 a deletion.
    #[serde(rename = "type", default)]
    kind: u8,
    kv: KeyValue,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct KeyValue {
    key: String,
    create_revision: u64,
    mod_revision: u64,
    version: u64,
    value: String,
    lease: i64,
}

/// Passes bytes on and hashes them.
struct Hashed<R> {
    reader: R,
    seal: Rc<RefCell<Seal>>,
}

impl<R: Read> Read for Hashed<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let length = self.reader.read(out)?;
        self.seal.borrow_mut().update(out.get(..length).unwrap_or_default());
        Ok(length)
    }
}

/// Passes the rows that etcd stores for these events to `row`. The seal is verified at the end, after all rows.
pub(super) fn rows(reader: impl Read, row: Row<'_>) -> Result<(), Error> {
    let seal = Rc::new(RefCell::new(Seal::default()));
    let mut reader = BufReader::new(Hashed { reader, seal: Rc::clone(&seal) });
    let mut events = Events { row, last: (0, 0), refused: None };
    let read = serde_json::Deserializer::from_reader(&mut reader).deserialize_seq(&mut events);
    if let Some(refused) = events.refused {
        return Err(refused);
    }
    if let Err(error) = read {
        return Err(match error.io_error_kind() {
            Some(_) => unwrapped(error.into()),
            None => Error::Damaged("its events cannot be read"),
        });
    }
    // The seal follows the list.
    io::copy(&mut reader, &mut io::sink()).map_err(unwrapped)?;
    drop(reader);
    let seal = Rc::into_inner(seal).map_or_default(RefCell::into_inner);
    seal.fits().map(drop).ok_or(Error::Checksum)
}

struct Events<'a> {
    row: Row<'a>,
    /// The revision of the last event, and its position in that revision.
    last: (u64, u64),
    refused: Option<Error>,
}

impl<'de> Visitor<'de> for &mut Events<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of events")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        while let Some(Entry { event }) = list.next_element()? {
            let kv = &event.kv;
            let sub = if kv.mod_revision == self.last.0 { self.last.1 + 1 } else { 0 };
            self.last = (kv.mod_revision, sub);
            let decoded = |text: &str| STANDARD.decode(text).map_err(de::Error::custom);
            let (key, value) = (decoded(&kv.key)?, decoded(&kv.value)?);
            let change = Change {
                key: &key,
                create_revision: kv.create_revision,
                mod_revision: kv.mod_revision,
                version: kv.version,
                value: &value,
                lease: kv.lease,
                deleted: event.kind == 1,
            };
            let (key, value) = change.row(sub);
            if let Err(error) = (self.row)(&key, &value) {
                self.refused = Some(error);
                return Err(de::Error::custom("refused"));
            }
        }
        Ok(())
    }
}
