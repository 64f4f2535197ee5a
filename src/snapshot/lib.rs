//! Reads, verifies, restores and compacts etcd's files without a running etcd.
//!
//! - [`bolt`] and [`mvcc`] read and write the database, [`wal`] the write-ahead log;
//! - an [`artefact`] is one backup file, written by quorate (a [`segment`]) or by another tool;
//! - a [`chain`] is a backup set, a full snapshot with its incremental backups, and merges them into one database;
//! - [`restore`] creates a data directory from it, [`compact`] a smaller snapshot; [`inspect`] reports the contents,
//!   [`usage`] what fills it, [`v2`] whether it has data of the v2 API;
//! - [`keyspace`] reads keys and counts writes without building a database;
//!   [`moment`] finds the revision of a time in a [`timeline`];
//! - [`retention`] selects expired backups.
//!
//! The crate uses neither the network nor a clock, and its threads end with the call that started them. No file is
//! trusted: every length is checked against the bytes that are left, memory does not grow with the file, and an error
//! names the damaged place. All work reads from a [`Source`](bolt::Source): a caller can wrap it to measure progress,
//! or to cancel with an error.

mod ahead;
pub mod artefact;
pub mod bolt;
pub mod catalogue;
pub mod chain;
pub mod compact;
mod error;
pub mod hash;
pub mod inspect;
pub mod keyspace;
pub mod manifest;
pub mod moment;
pub mod mvcc;
pub mod outline;
mod proto;
pub mod restore;
pub mod retention;
pub mod seal;
pub mod segment;
mod sequence;
pub mod timeline;
pub mod usage;
pub mod v2;
pub mod wal;

pub use error::Error;
