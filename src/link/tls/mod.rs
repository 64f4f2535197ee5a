//! TLS: one provider, TLS 1.3 only except to an external etcd, certificates that are reloaded at run time, trust per
//! site.
//!
//! The root of a site is trusted for identities of that site only. Session resumption is disabled everywhere: a resumed
//! session would skip the check of a certificate that has since expired or lost its root.

pub mod crypto;
pub mod etcd;
mod external;
mod parsed;
pub mod pem;
pub mod provided;
pub mod store;
pub mod verify;

pub use etcd::EtcdTls;
pub use external::ExternalTls;
pub use store::{Source, TlsStore, Trust};
pub use verify::Admit;

#[cfg(test)]
mod tests;
