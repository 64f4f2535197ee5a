//! The runtime `kubernetes`: members are pods in the Kubernetes cluster that the agent runs in.
//!
//! The rest of the agent works on records, grants and files, as with every runtime; here they are stored as Secrets,
//! StatefulSets and Services. Pure functions in [`objects`] build what is applied.

pub mod active;
pub mod client;
pub mod connect;
mod host;
pub mod members;
pub mod names;
mod network;
pub mod objects;
mod records;
mod resources;
mod runtime;
pub mod secret_files;
mod site;
mod users;
pub mod watch;
