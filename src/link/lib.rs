//! What agent and member share: identity, mTLS, transport, the etcd client and telemetry,
//! and the options file of a supervisor.
//!
//! One module per adapter, each with its own `Error`. This crate decides nothing: it has no reconcile loop and no
//! membership rules. Site names are `&str` and member ids `u64`, as in etcd and in the certificates.

pub mod backoff;
pub mod causes;
pub mod clock;
pub mod durable;
pub mod etcd;
pub mod host;
pub mod http;
pub mod identity;
pub mod lock;
pub mod metrics;
pub mod options;
pub mod pki;
pub mod repeats;
pub mod shutdown;
pub mod telemetry;
pub mod tls;
pub mod transport;

#[cfg(test)]
mod testing;
