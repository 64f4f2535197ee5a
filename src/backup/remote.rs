//! Blocking reads and writes of objects in a store. Only for threads that may block.

use std::fs::File;
use std::io;
use std::sync::Arc;

use crate::store::{Error, Store, Upload};
use parking_lot::Mutex;
use quorate_snapshot::artefact::Bytes;
use quorate_snapshot::bolt::Source;
use quorate_snapshot::manifest::Segment;
use quorate_snapshot::seal;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// The size of a request. The next block is requested in advance, because most objects are read from start to end.
const BLOCK: u64 = 4 << 20;

/// An object that is read.
struct Remote {
    store: Store,
    key: String,
    size: u64,
    runtime: Handle,
    read: Mutex<Read>,
}

type Fetched = JoinHandle<Result<Vec<u8>, Error>>;

#[derive(Default)]
struct Read {
    begin: u64,
    bytes: Vec<u8>,
    /// The block that is being fetched, with its offset.
    next: Option<(u64, Fetched)>,
}

/// Whether an etcd has a file open. etcd writes wherever its database has free pages, so data that are read meanwhile
/// are not consistent. As long as the file is open here, no etcd opens it.
pub(crate) fn in_use(file: &File) -> bool {
    // A file system without locks reports nothing.
    flock(file, FlockOperation::NonBlockingLockShared) == Err(Errno::WOULDBLOCK)
}

/// Opens an object. A local file is read directly.
pub async fn open(store: &Store, key: &str, size: u64) -> Result<Bytes, Error> {
    if let Some((file, path)) = store.file(key).await? {
        if in_use(&file) {
            return Err(Error::InUse { path });
        }
        return Ok(Arc::new(file));
    }
    let (store, key, runtime) = (store.clone(), key.to_owned(), Handle::current());
    Ok(Arc::new(Remote { store, key, size, runtime, read: Mutex::default() }))
}

impl Remote {
    fn fetch(&self, begin: u64, length: u64) -> Fetched {
        let (store, key, end) = (self.store.clone(), self.key.clone(), (begin + length).min(self.size));
        self.runtime.spawn(async move { store.range(&key, begin..end).await.map(Vec::from) })
    }
}

impl Source for Remote {
    fn release(&self) {
        *self.read.lock() = Read::default();
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        if offset.checked_add(buffer.len() as u64).is_none_or(|end| end > self.size) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut read = self.read.lock();
        let (mut buffer, mut offset) = (buffer, offset);
        while !buffer.is_empty() {
            let inside = offset.checked_sub(read.begin).and_then(|at| usize::try_from(at).ok());
            let rest = inside.and_then(|at| read.bytes.get(at..)).unwrap_or_default();
            if rest.is_empty() {
                let awaited = match read.next.take() {
                    Some((begin, next)) if begin == offset => next,
                    _ => self.fetch(offset, BLOCK),
                };
                let bytes =
                    self.runtime.block_on(awaited).map_err(io::Error::other)?.map_err(io::Error::other)?;
                let end = offset + bytes.len() as u64;
                *read = Read { begin: offset, bytes, next: None };
                if end < self.size {
                    read.next = Some((end, self.fetch(end, BLOCK)));
                }
                continue;
            }
            let length = rest.len().min(buffer.len());
            let (now, later) = buffer.split_at_mut(length);
            now.copy_from_slice(rest.get(..length).unwrap_or_default());
            (buffer, offset) = (later, offset + length as u64);
        }
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.size)
    }
}

/// Receives the progress of work that reads files.
pub trait Meter: Send + Sync {
    /// At least this many bytes will be read.
    fn total(&self, bytes: u64);
    /// This many more bytes were read.
    fn read(&self, bytes: u64);
    /// A file is damaged; `text` says how to continue without it. Returns whether to do so. The operator should be
    /// informed.
    fn without(&self, text: &str) -> bool;
}

/// A meter that shows nothing, and accepts no damage.
pub struct Silent;

impl Meter for Silent {
    fn total(&self, _: u64) {}

    fn read(&self, _: u64) {}

    fn without(&self, _: &str) -> bool {
        false
    }
}

/// Compares an object with the SHA-256 in its manifest entry. That needs no key.
pub async fn check(
    store: &Store,
    key: &str,
    entry: &Segment,
) -> Result<Result<(), quorate_snapshot::Error>, Error> {
    let (bytes, expected) = (open(store, key, entry.size).await?, entry.sha256.clone());
    Ok(crate::work(move || {
        let same = seal::text(&seal::sha256(&bytes, bytes.size()?)?) == expected;
        same.then_some(()).ok_or(quorate_snapshot::Error::Checksum)
    })
    .await)
}

/// Reports everything that is read to a meter.
pub(crate) struct Metered {
    pub(crate) inner: Bytes,
    pub(crate) meter: Arc<dyn Meter>,
}

impl Source for Metered {
    fn release(&self) {
        self.inner.release();
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.inner.read_at(buffer, offset)?;
        self.meter.read(buffer.len() as u64);
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        self.inner.size()
    }
}

/// An object that is written.
pub struct Writer {
    upload: Upload,
    runtime: Handle,
}

impl Writer {
    /// Writes to an upload that was started.
    pub fn new(upload: Upload) -> Self {
        Self { upload, runtime: Handle::current() }
    }

    /// The upload, to finish or to abort it.
    pub fn into_inner(self) -> Upload {
        self.upload
    }
}

impl io::Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.runtime.block_on(self.upload.write(bytes)).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
