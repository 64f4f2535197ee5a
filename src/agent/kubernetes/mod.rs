//! The runtime `kubernetes`: members are pods in the Kubernetes cluster that the agent runs in.
//!
//! The rest of the agent works on records, grants and files, as with every runtime; here they are stored as Secrets,
//! StatefulSets and Services. Pure functions in [`objects`] build what is applied.

pub mod active;
mod cache;
mod check;
mod client;
mod clients;
mod cluster;
mod declared;
mod events;
mod exposure;
mod folder;
mod front;
pub mod gardener;
mod healing;
mod host;
mod image;
mod index;
mod keepers;
mod lease;
mod ledger;
mod mesh;
mod names;
mod objects;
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
mod volume;
mod watch;
