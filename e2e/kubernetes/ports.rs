//! The node ports that the cases choose themselves.
//!
//! Kubernetes gives a Service that names no port a random one from 30086 up, and the agents' Services name none. Only
//! 30000 to 30085 are left to those who ask for them.

/// The port of a gateway at its load balancer.
pub(crate) const GATEWAY_PORT: u16 = 8443;
/// Leads to the active agent of a cluster without a gateway.
pub(crate) const MESH_PORT: u16 = 30_043;
/// The same after a site has changed its address.
pub(crate) const MOVED_MESH_PORT: u16 = 30_044;
/// The S3 server behind TLS. It is no Service, but a node would hand the port to a Service that had it.
pub(crate) const TLS_BUCKET_PORT: u16 = 30_010;
