//! Receives a complete backup file and stores its bytes unchanged.

use aws_lc_rs::digest::{Context, SHA256};

use crate::Error;
use crate::full::{FileInfo, found};
use crate::journal::folder;
use crate::store::{Store, Upload};

/// A backup file that is being received. The file becomes visible when it is finished; dropped before, it is aborted.
pub struct Incoming {
    store: Store,
    place: String,
    upload: Upload,
    hash: Context,
    size: u64,
}

impl Incoming {
    /// Starts the backup file with this id.
    pub async fn begin(store: &Store, federation: &str, id: &str) -> Result<Self, Error> {
        let place = format!("{}/{}", folder(federation), key(id));
        let upload = store.upload_paced(&place).await?;
        Ok(Self { store: store.clone(), place, upload, hash: Context::new(&SHA256), size: 0 })
    }

    /// Adds bytes.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.hash.update(bytes);
        self.size += bytes.len() as u64;
        Ok(self.upload.write(bytes).await?)
    }

    /// The SHA-256 of the bytes so far.
    pub fn sha256(&self) -> [u8; 32] {
        let mut sha256 = [0; 32];
        sha256.copy_from_slice(self.hash.clone().finish().as_ref());
        sha256
    }

    /// Finishes the file, and returns its metadata and its SHA-256. An invalid file is removed.
    pub async fn finish(self) -> Result<(FileInfo, [u8; 32]), Error> {
        let sha256 = self.sha256();
        let Self { store, place, upload, size, .. } = self;
        upload.finish().await?;
        match found(&store, place.clone(), size).await {
            Ok(found) => Ok((found, sha256)),
            Err(error) => {
                store.remove(&place).await?;
                Err(error)
            }
        }
    }
}

/// The key of a backup file in the folder of its federation.
pub fn key(id: &str) -> String {
    format!("data/{id}.qseg")
}
