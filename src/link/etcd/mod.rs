//! etcd: its client API, its peer port, its command line, and what its answers mean.
//!
//! Each client talks to one member: a client for several would distribute calls, and most calls here are about the
//! member that answers. Nothing is retried here: the caller knows the intent and decides that.

pub mod client;
pub mod client_port;
pub mod convert;
pub mod database;
pub mod error;
pub mod flags;
pub mod history;
pub mod keys;
pub mod peer_port;
pub mod program;
pub mod remembered;
pub mod sampler;
mod users;
mod wire;

pub use client::EtcdClient;
pub use client_port::ClientPort;
pub use error::{Error, Refused, Unknown};
pub use flags::{Flags, Minor};
pub use peer_port::PeerPort;
pub use sampler::Sampler;
