//! Transfers backups between an etcd and a store. `quorate-snapshot` implements the file formats and the restore.
//!
//! That crate uses blocking I/O on threads of its own; [`remote`] connects it to a store. A backup file is a `Segment`
//! in the code, and a full snapshot with its incremental backups a `Chain`.

pub mod changes;
pub mod encryption;
pub mod export;
pub mod follow;
pub mod full;
pub mod hand_over;
pub mod history;
pub mod import;
pub mod incoming;
pub mod journal;
pub mod keyspace;
pub mod location;
mod plain;
pub mod prune;
pub mod remote;
pub mod room;
mod scratch;
pub mod store;

use quorate_link::etcd;

/// Why a backup was not made or cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A call to an etcd failed.
    #[error("{endpoint}: {error}")]
    Etcd {
        /// Which member.
        endpoint: String,
        /// Its error.
        error: etcd::Error,
    },
    /// The store failed.
    #[error(transparent)]
    Store(#[from] store::Error),
    /// A backup file is invalid.
    #[error("{name}")]
    File {
        /// Which one.
        name: String,
        /// What is wrong with it.
        #[source]
        source: quorate_snapshot::Error,
    },
    /// The database of a member is damaged, although it was transferred correctly.
    #[error("the database of this member is damaged, {name} was not written; back up another member")]
    Member {
        /// The file that was to be made.
        name: String,
        /// What is wrong.
        #[source]
        source: quorate_snapshot::Error,
    },
    /// A local file cannot be used.
    #[error("cannot use {name}")]
    Io {
        /// Which file.
        name: String,
        /// The error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// There is no backup to restore.
    #[error("{place} holds no backup{requested}")]
    Nothing {
        /// The location.
        place: String,
        /// Which backup was requested, or what was found instead.
        requested: String,
    },
    /// The backups lack the requested state.
    #[error("{place} does not have that state")]
    NoMoment {
        /// The location.
        place: String,
        /// What it has instead.
        nearest: quorate_snapshot::moment::Nearest,
    },
    /// There is no key for a file.
    #[error("{name} is encrypted, and the private key of {} is missing", recipients.join(" or "))]
    KeyMissing {
        /// The file.
        name: String,
        /// Its public keys.
        recipients: Vec<String>,
    },
    /// etcd no longer has the changes after a revision.
    #[error("the changes after revision {after} are not available: {why}")]
    Gap {
        /// The last revision that is backed up.
        after: u64,
        /// Why.
        why: String,
    },
    /// The endpoint belongs to another etcd than at the start of the backup.
    #[error("{endpoint}: another etcd cluster responds there now; start a new backup")]
    Another {
        /// The endpoint.
        endpoint: String,
    },
    /// Another writer uses the same backup.
    #[error("{place}: another writer created {key}; a backup can have only one writer")]
    Taken {
        /// Which store.
        place: String,
        /// The entry that was there already.
        key: String,
    },
    /// A manifest entry does not have the hash that its successor names.
    #[error(
        "{place}: the manifest is damaged at {key}, or the entry before it is missing or was changed; each full snapshot in the folder `data` can still be used as a single file"
    )]
    Changed {
        /// Which store.
        place: String,
        /// Which entry.
        key: String,
    },
    /// A newer version wrote an entry that must not be ignored.
    #[error("{place}: {key} was written by a newer version of quorate")]
    Newer {
        /// Which store.
        place: String,
        /// Which entry.
        key: String,
    },
}

/// Runs blocking work on a separate thread.
pub async fn work<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}
