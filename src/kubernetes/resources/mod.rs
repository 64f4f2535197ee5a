//! The custom resources `FederatedEtcd` and `EtcdSnapshot`: reads their specs, and writes their statuses and events.

mod events;
pub(crate) mod snapshots;
pub(crate) mod spec_watcher;
mod status;
