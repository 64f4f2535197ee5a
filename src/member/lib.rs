//! The supervisor of one etcd process: `quorate member`.
//!
//! It owns the volume of one slot. Before every start the [`guard`] collects the facts about the data directory, and
//! `quorate-core` decides whether etcd may start. [`process`] runs etcd, `peers` carries its connections to other
//! members, [`api`] serves the requests of the local
//! agent, and [`segment`] creates backup files. The supervisor never decides about membership, and it keeps etcd
//! running without an agent.

pub mod api;
pub mod archive;
mod backup_proxy;
pub mod drill;
pub mod grant;
pub mod guard;
mod http;
mod peers;
mod preflight;
pub mod process;
mod remote;
mod rescue;
mod restore;
mod root;
pub mod sample;
pub mod segment;
mod subprocess;
mod supervise;
mod timeline;
pub mod volume;

pub use process::helper::exec_etcd;
pub use restore::in_advance as restore_in_advance;
pub use supervise::{Error, HandOver, Service};
