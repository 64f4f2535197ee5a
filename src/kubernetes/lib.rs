//! The runtime `kubernetes`: members are pods in the Kubernetes cluster that the agent runs in.
//!
//! The rest of the agent works on records, grants and files, as with every runtime; here they are stored as Secrets,
//! StatefulSets and Services. Pure functions in [`objects`] build what is applied.

pub mod active;
mod cache;
mod check;
pub mod client;
mod clients;
pub mod cluster;
mod declared;
mod events;
mod exposure;
pub mod folder;
mod front;
mod healing;
mod host;
mod image;
pub mod index;
mod keepers;
mod lease;
mod ledger;
mod mesh;
pub mod names;
pub mod objects;
mod paths;
mod reach;
mod records;
mod refusals;
mod requests;
mod resize;
mod rotated;
mod runtime;
mod site;
mod status;
mod topology;
mod trouble;
mod users;
pub mod volume;
mod watch;
