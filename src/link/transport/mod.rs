//! Connections: the server loop and the dialler that the mesh, the member API and the etcd client share.

mod channel;
pub mod clients;
pub mod dial;
mod exchange;
pub mod relay;
pub mod serve;
pub mod way;

pub use channel::Channel;
pub use dial::{DialError, connect};
pub use serve::{Limits, PeerIdentity, serve};

#[cfg(test)]
mod tests;
