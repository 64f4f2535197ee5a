//! A model of Kubernetes for tests without a cluster (docs/contributing/testing.md).

mod collector;
mod fields;
mod reference;
pub(crate) mod server;
mod specs;
pub(crate) mod store;
