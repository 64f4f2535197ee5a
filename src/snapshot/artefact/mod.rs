//! A backup file of quorate or of another tool: a full snapshot or an incremental backup.

mod codec;
mod events;
mod name;
mod packed;

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::thread;

pub use codec::{Codec, gzip};
pub use name::Name;

use crate::Error;
use crate::ahead::{Give, ahead};
use crate::bolt::Source;
use crate::inspect::SECTOR;
use crate::seal::{SEAL, Seal};
use crate::segment::{Kind, Segment, Sidecar};

/// The first bytes of a backup file of quorate.
const SEGMENT: [u8; 4] = [0x5a, 0x2a, 0x4d, 0x18];

/// Bytes to read at once.
const CHUNK: usize = 1 << 20;

/// Other files in a data directory: logs, raft snapshots, and databases that a follower received from its leader.
const BESIDE: [&str; 3] = [".wal", ".snap", ".snap.db"];

/// Whether a file accompanies a database and is not one itself.
pub fn beside(name: &str) -> bool {
    BESIDE.iter().any(|end| name.ends_with(end))
}

/// The bytes of a local or remote file.
pub type Bytes = Arc<dyn Source + Send + Sync>;

/// Receives rows: the key and the value as stored in the bucket.
pub type Row<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<(), Error>;

/// A backup file.
pub struct Artefact {
    /// Its name in messages.
    pub name: String,
    bytes: Bytes,
    form: Form,
}

enum Form {
    /// A plain database, with or without a seal.
    Database,
    /// A backup file of quorate.
    Segment(Box<Segment<Bytes>>),
    /// A compressed database of etcd-backup-restore, with a seal.
    Full(Codec),
    /// Compressed events of etcd-backup-restore.
    Events(Codec),
    /// A compressed or archived database, possibly with other files.
    Packed,
}

impl Artefact {
    /// Detects the format from the first bytes.
    pub fn open(name: impl Into<String>, bytes: Bytes) -> Result<Self, Error> {
        let name = name.into();
        let head = packed::head(&*bytes)?;
        let form = match packed::Kind::of(&head) {
            _ if head.starts_with(&SEGMENT) => Form::Segment(Box::new(Segment::open(Arc::clone(&bytes))?)),
            packed::Kind::Known => Form::Database,
            packed::Kind::Other(what) => return Err(Error::Other(what.to_owned())),
            _ => Form::Packed,
        };
        Ok(Self { name, bytes, form })
    }

    /// A file of etcd-backup-restore, whose name states the format.
    pub fn external(name: &Name, bytes: Bytes) -> Self {
        let form = if name.full { Form::Full(name.codec) } else { Form::Events(name.codec) };
        Self { name: name.text.clone(), bytes, form }
    }

    /// The file itself if it is a plain database, which can be read in place.
    pub fn database(&self) -> Option<&Bytes> {
        matches!(self.form, Form::Database).then_some(&self.bytes)
    }

    /// The parts of a backup file of quorate.
    pub fn segment(&self) -> Option<&Segment<Bytes>> {
        match &self.form {
            Form::Segment(segment) => Some(segment),
            _ => None,
        }
    }

    /// Writes the database into an empty file, without its seal. Verifies the seal, and returns whether there was one.
    pub fn copy(&self, file: &File) -> Result<bool, Error> {
        let (mut size, mut seal) = (0, Seal::default());
        if let Some(segment) = self.segment().filter(|segment| segment.header().kind == Kind::Full) {
            // The seal was verified when this file was written, and the file has a checksum of its own.
            let put = |part: &Vec<u8>| {
                file.write_all_at(part, size)?;
                size += part.len() as u64;
                Ok::<(), Error>(())
            };
            ahead(|give| segment.frames(give), put)?;
            file.set_len(size.saturating_sub(SEAL))?;
            return Ok(true);
        }
        ahead(
            |give| self.content(give),
            |part| {
                thread::scope(|scope| {
                    scope.spawn(|| seal.update(part));
                    file.write_all_at(part, size)
                })?;
                size += part.len() as u64;
                Ok::<(), Error>(())
            },
        )?;
        // A copy of a database that was not made by etcd's snapshot call has no seal.
        if size % SECTOR == 0 && matches!(self.form, Form::Database | Form::Packed) {
            return Ok(false);
        }
        seal.fits().ok_or(Error::Checksum)?;
        file.set_len(size - SEAL)?;
        Ok(true)
    }

    /// Passes on the database and its seal, part by part.
    fn content(&self, give: Give<'_, Vec<u8>, Error>) -> Result<(), Error> {
        let whole = Stream { bytes: &*self.bytes, offset: 0, end: self.bytes.size()? };
        let mut content: Box<dyn Read + '_> = match &self.form {
            Form::Database => Box::new(whole),
            Form::Full(codec) => codec.reader(BufReader::with_capacity(CHUNK, whole)),
            Form::Packed => {
                return packed::unpack(&*self.bytes, &mut |content| packed::parts(content, give));
            }
            Form::Segment(_) | Form::Events(_) => {
                return Err(Error::Damaged("it contains only changes; a full snapshot was expected"));
            }
        };
        packed::parts(&mut content, give)
    }

    /// Passes each change to `row` as a row of the keyspace, in order.
    pub fn rows(&self, row: Row<'_>) -> Result<(), Error> {
        match &self.form {
            Form::Segment(segment) if segment.header().kind == Kind::Delta => segment.rows(row),
            Form::Events(codec) => {
                let whole = Stream { bytes: &*self.bytes, offset: 0, end: self.bytes.size()? };
                events::rows(codec.reader(BufReader::with_capacity(CHUNK, whole)), row)
            }
            _ => Err(Error::Damaged("it is a full snapshot; changes were expected")),
        }
    }

    /// See [`Source::release`].
    pub fn release(&self) {
        self.bytes.release();
    }

    /// What was backed up in addition to the keyspace.
    pub fn sidecar(&self) -> Result<Option<Sidecar>, Error> {
        self.segment().map_or(Ok(None), Segment::sidecar)
    }
}

/// Unwraps an error of this crate that passed through a reader as an `io::Error`.
fn unwrapped(error: io::Error) -> Error {
    error.downcast().unwrap_or_else(Error::from)
}

/// Reads a file from beginning to end.
struct Stream<'a> {
    bytes: &'a dyn Source,
    offset: u64,
    end: u64,
}

impl Read for Stream<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let length = usize::try_from(self.end - self.offset).unwrap_or(usize::MAX).min(out.len());
        let Some(out) = out.get_mut(..length).filter(|out| !out.is_empty()) else { return Ok(0) };
        self.bytes.read_at(out, self.offset)?;
        self.offset += length as u64;
        Ok(length)
    }
}
