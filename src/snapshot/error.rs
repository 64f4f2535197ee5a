//! The errors of this crate.

use std::io;

use crate::bolt;

/// Why something cannot be read, restored or written. Each text states what is wrong with which part; the caller adds
/// the name of the file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The database cannot be read or is damaged.
    #[error(transparent)]
    Database(#[from] bolt::Error),
    /// The content changed after it was written.
    #[error("its checksum does not match: it was damaged or cut off after it was written; take another copy")]
    Checksum,
    /// It is not a backup of a known format, or it is damaged.
    #[error("it is damaged or not a backup: {0}")]
    Damaged(&'static str),
    /// It is readable, but not a snapshot.
    #[error("{0}")]
    Other(String),
    /// A newer version wrote it.
    #[error("a newer version of quorate wrote it: {0}")]
    Newer(&'static str),
    /// An incremental backup is missing.
    #[error("revision {after} is followed by {found}: this backup lacks the revisions in between")]
    Gap {
        /// The last revision before the gap.
        after: u64,
        /// The first revision after it.
        found: u64,
    },
    /// The requested revision is before the full snapshot.
    #[error(
        "revision {requested} is before the full snapshot, whose history begins at {first}: take an older one"
    )]
    Before {
        /// The requested revision.
        requested: u64,
        /// The oldest revision in the full snapshot.
        first: u64,
    },
    /// The requested revision is after the end of the backup.
    #[error("revision {requested} is not in this backup, which ends at {last}")]
    Beyond {
        /// The requested revision.
        requested: u64,
        /// The last revision of the backup.
        last: u64,
    },
    /// An error in one of several files.
    #[error("{name}: {error}")]
    In {
        /// The name of the file.
        name: String,
        /// What is wrong with it.
        error: Box<Error>,
    },
    /// The result differs from the data of the live etcd.
    #[error(
        "the data differ from those of the live etcd: at revision {revision} its HashKV was {expected}, here it is {found}"
    )]
    Hash {
        /// The revision of both hashes.
        revision: u64,
        /// HashKV of the live etcd.
        expected: u32,
        /// HashKV of the result.
        found: u32,
    },
}

impl Error {
    pub(crate) fn of(self, name: &str) -> Self {
        Self::In { name: name.to_owned(), error: Box::new(self) }
    }

    /// The name of the damaged file, if there is one. Another copy of the same data may help.
    pub fn damaged(&self) -> Option<&str> {
        match self {
            Self::In { name, error } => error.damage().then_some(name),
            _ => None,
        }
    }

    /// Whether the data differ from what was written. A disk that rejects writes is not damage.
    pub fn damage(&self) -> bool {
        let damage = matches!(self.cause(), Self::Database(_) | Self::Checksum | Self::Damaged(_));
        damage && self.unwritable().is_none()
    }

    /// The error of the operating system if it concerns the disk to write to, not a file to read.
    pub fn unwritable(&self) -> Option<io::ErrorKind> {
        use io::ErrorKind::{FileTooLarge, QuotaExceeded, ReadOnlyFilesystem, StorageFull};
        let Self::Database(bolt::Error::Io(error)) = self.cause() else { return None };
        let kind = error.kind();
        matches!(kind, StorageFull | QuotaExceeded | FileTooLarge | ReadOnlyFilesystem).then_some(kind)
    }

    /// What is wrong, without the name of the file.
    pub fn cause(&self) -> &Self {
        match self {
            Self::In { error, .. } => error.cause(),
            _ => self,
        }
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Database(error.into())
    }
}
