//! How members reach each other across sites, and how applications reach members (docs/design/networking.md).

pub(crate) mod client_access;
pub(crate) mod client_secret;
pub mod entrance;
pub(crate) mod exposure;
pub(crate) mod gateway_address;
pub(crate) mod peer_routing;
pub(crate) mod topology;
