//! Pure functions that build the Kubernetes objects of one federation from its desired state.

mod alias;
mod budget;
mod expose;
mod id;
mod job;
pub(crate) mod paths;
mod policy;
pub(crate) mod route;
mod secret;
mod service;
pub(crate) mod set;

use std::collections::BTreeMap;

use kube::api::ObjectMeta;
use quorate_core::id::FederationKey;

pub(crate) use alias::{
    backends, fallback as fallback_slices, service as alias_service, slices as alias_slices,
};
pub(crate) use budget::member as member_budget;
pub(crate) use expose::{Port, exposing, services as exposing_services};
pub(crate) use id::{Id, Kind};
pub(crate) use job::{check as check_job, restore as restore_job};
pub(crate) use policy::members as members_policy;
pub(crate) use secret::{client as client_secret, member as member_secret};
pub use service::handed_over;
pub(crate) use service::{clients, member as member_service};
pub(crate) use set::{ETCD, has_other_supervisor, member as member_set};

/// The metadata of an object of a federation.
///
/// It has no owner, and the agent deletes it: a deletion of the `FederatedEtcd` in the foreground would take all
/// dependents at once, whatever finalizer it has and whatever the other sites want.
pub(crate) fn metadata(of: &FederationKey, name: String, labels: BTreeMap<String, String>) -> ObjectMeta {
    let namespace = Some(of.namespace.to_string());
    ObjectMeta { name: Some(name), namespace, labels: Some(labels), ..ObjectMeta::default() }
}

/// The ports of a member, the same in every pod.
pub mod port {
    use quorate_api::config::MemberPorts;

    /// The ports of the supervisor and of etcd.
    pub const MEMBER: MemberPorts =
        MemberPorts { member: 8444, http: 8080, client: 2379, peer: 2380, metrics: 2381 };
    /// The supervisor's port for applications of other sites.
    pub const REMOTE: u16 = 2382;
    /// The port for backup requests of clients, if the site offers it.
    pub const BACKUPS: u16 = 8445;
    /// The port for backup requests in the client Service: that of etcd-backup-restore.
    pub const SNAPSHOTS: u16 = 8080;
}

#[cfg(test)]
mod tests;
