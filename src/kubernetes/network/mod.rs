//! How members reach each other across sites, and how applications reach members (docs/internals/networking.md).

pub mod entrance;
pub(crate) mod exposure;
pub(crate) mod gateway_address;
