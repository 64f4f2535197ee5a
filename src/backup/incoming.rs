//! Stores a backup file: a new one, which may be encrypted on the way, or a copy.

use std::io;

use quorate_snapshot::hash::Sha256;
use quorate_snapshot::manifest::Segment;
use quorate_snapshot::segment::Header;
use tokio::runtime::Handle;

use crate::Error;
use crate::encryption::{Encrypting, Identities};
use crate::full::{FileInfo, found, info};
use crate::journal::folder;
use crate::store::{Store, Upload};

/// A backup file that is being received. The file becomes visible when it is finished; dropped before, it is aborted.
pub struct Incoming {
    store: Store,
    place: String,
    upload: Upload,
    hash: Sha256,
    size: u64,
    recipients: Vec<String>,
    encrypting: Option<Box<Encrypting>>,
}

impl Incoming {
    /// Starts the backup file with this id.
    pub async fn begin(store: &Store, federation: &str, id: &str) -> Result<Self, Error> {
        let place = format!("{}/{}", folder(federation), key(id));
        Ok(Self::new(store, store.upload_paced(&place).await?, place))
    }

    pub(crate) fn new(store: &Store, upload: Upload, place: String) -> Self {
        let hash = Sha256::default();
        Self { store: store.clone(), place, upload, hash, size: 0, recipients: Vec::new(), encrypting: None }
    }

    /// Encrypts the file for these public keys, if there are any.
    pub fn encrypted(self, recipients: &[String]) -> Result<Self, Error> {
        let encrypting = (!recipients.is_empty()).then(|| Encrypting::new(recipients).map(Box::new));
        Ok(Self { encrypting: self.checked(encrypting)?, recipients: recipients.to_vec(), ..self })
    }

    fn checked<T>(&self, result: Option<io::Result<T>>) -> Result<Option<T>, Error> {
        result.transpose().map_err(|source| Error::Io { name: self.place.clone(), source })
    }

    /// Adds bytes.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let encrypted = self.encrypting.as_mut().map(|encrypting| encrypting.add(bytes));
        let encrypted = self.checked(encrypted)?;
        let bytes = encrypted.as_deref().unwrap_or(bytes);
        self.hash.update(bytes);
        self.size += bytes.len() as u64;
        Ok(self.upload.write(bytes).await?)
    }

    /// The SHA-256 of the bytes so far.
    pub fn sha256(&self) -> [u8; 32] {
        self.hash.sum()
    }

    /// Finishes the copy of a listed file. Returns its header, unless it is encrypted.
    pub async fn finish_copy(self, listed: &Segment) -> Result<Option<Header>, Error> {
        if listed.recipients.is_empty() {
            return Ok(Some(self.finish().await?.0.header));
        }
        Ok(self.upload.finish().await.map(|()| None)?)
    }

    /// Finishes the file, and returns its metadata and its SHA-256. An invalid file is removed.
    pub async fn finish(mut self) -> Result<(FileInfo, [u8; 32]), Error> {
        let (end, mut identities) = (self.encrypting.take().map(|rest| rest.finish()), Identities::default());
        if let Some((rest, own)) = self.checked(end)? {
            self.write(&rest).await?;
            identities = own;
        }
        let sha256 = self.sha256();
        let Self { store, place, upload, size, recipients, .. } = self;
        upload.finish().await?;
        match found(&store, place.clone(), size, identities).await {
            Ok(found) => Ok((FileInfo { recipients, ..found }, sha256)),
            Err(error) => {
                store.remove(&place).await?;
                Err(error)
            }
        }
    }
}

/// The same for a thread that may block.
pub(crate) struct Blocking(pub(crate) Incoming, pub(crate) Handle);

impl io::Write for Blocking {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // The encrypted copy of a part stays in the cache of the processor.
        let part = &bytes[..bytes.len().min(256 << 10)];
        self.1.block_on(self.0.write(part)).map(|()| part.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The key of a backup file in the folder of its federation.
pub fn key(id: &str) -> String {
    format!("data/{id}.qseg")
}

/// Describes a small backup file in memory, and encrypts it if there are recipients. Returns its SHA-256 too.
pub fn sealed(bytes: Vec<u8>, recipients: &[String]) -> Result<(FileInfo, [u8; 32], Vec<u8>), Error> {
    let name = || "the newest changes".to_owned();
    let plain = std::sync::Arc::new(bytes);
    let found = info(plain.clone(), 0).map_err(|source| Error::File { name: name(), source })?;
    let encrypted = || {
        let mut encrypting = Encrypting::new(recipients)?;
        let first = encrypting.add(&plain)?;
        Ok([first, encrypting.finish()?.0].concat())
    };
    let bytes = if recipients.is_empty() {
        std::sync::Arc::unwrap_or_clone(plain)
    } else {
        encrypted().map_err(|source| Error::Io { name: name(), source })?
    };
    let mut hash = Sha256::default();
    hash.update(&bytes);
    Ok((FileInfo { size: bytes.len() as u64, recipients: recipients.to_vec(), ..found }, hash.sum(), bytes))
}
