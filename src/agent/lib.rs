//! The agent of one site: ports, adapters and the loops.
//!
//! [`run`] wires everything together. All decisions are made in `quorate-core`; this crate does the IO.

pub mod adapters;
pub mod adoption;
pub mod backup;
pub mod dns;
pub mod etcd;
pub mod fault;
pub mod federation;
pub mod handle;
pub mod host;
pub mod http;
mod ids;
pub mod local_backups;
pub mod manifests;
pub mod metrics;
pub mod peers;
pub mod platform;
pub mod process;
pub mod registry;
pub mod rotation;
pub mod run;
pub mod sponsorship;
pub mod store;
pub mod supervisors;

pub use run::{Error, Options, run, run_standby};

pub(crate) use quorate_link::causes::chain;
