//! The agent in a Kubernetes cluster: members are pods, and records, grants and certificates are in Secrets.
//!
//! | module | subject |
//! | --- | --- |
//! | [`active`], `site` | the start: leader election, CA roots and standby replicas of the site |
//! | `resources`, `users` | `FederatedEtcd`, `EtcdSnapshot` and `EtcdUser`: their specs and statuses |
//! | `runtime`, `records` | the two traits of `quorate-agent`, for one federation |
//! | `reconcile`, `queue` | which objects a federation should have, and the one task that applies the difference |
//! | [`network`] | the addresses at which other sites reach this one |
//! | [`gateway`] | `quorate gateway`: one port for the agent and all members of a site |
//! | [`members`] | single requests for pods, Secrets and Jobs |
//! | [`watch`], `declared` | caches of the `FederatedEtcd`s, their objects, pods, nodes and autoscalers |
//! | [`objects`] | pure functions that build what is applied |

pub mod active;
pub mod client;
mod declared;
pub mod gateway;
mod host;
pub mod members;
#[cfg(test)]
mod model;
pub mod names;
pub mod network;
pub mod objects;
mod queue;
mod reconcile;
mod records;
mod resources;
mod runtime;
pub mod secret_files;
mod site;
mod users;
pub mod watch;
