//! The agent in a Kubernetes cluster: members are pods, and records, grants and certificates are in Secrets.
//!
//! | module | subject |
//! | --- | --- |
//! | [`active`], `site` | the start: leader election, CA roots and standby replicas of the site |
//! | `resources`, `users` | `FederatedEtcd`, `EtcdSnapshot` and `EtcdUser`: their specs and statuses |
//! | `runtime`, `records` | the two traits of `quorate-agent`, for one federation |
//! | `network` | routing between sites, and the fallback of clients |
//! | [`gateway`] | `quorate gateway`: one port for the agent and all members of a site |
//! | [`members`] | the requests that apply and delete the objects of members |
//! | [`watch`] | caches of pods, nodes, Services and autoscalers, and the repair of changed objects |
//! | [`objects`] | pure functions that build what is applied |
//! | [`connect`] | `quorate mesh connect` |

pub mod active;
pub mod client;
pub mod connect;
pub mod gateway;
mod host;
pub mod members;
#[cfg(test)]
mod model;
pub mod names;
pub mod network;
pub mod objects;
mod records;
mod resources;
mod runtime;
pub mod secret_files;
mod site;
mod starts;
mod users;
pub mod watch;
