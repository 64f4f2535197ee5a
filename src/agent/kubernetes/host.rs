//! Opens federations whose members are pods in this Kubernetes cluster.

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_api::config::Kubernetes;
use quorate_core::id::FederationKey;
use quorate_link::shutdown::Shutdown;

use super::cache::ClusterCache;
use super::cluster::MemberObjects;
use super::ledger::RecordWatch;
use super::records::SecretRecords;
use super::runtime::KubernetesRuntime;
use super::users::Users;
use crate::host::{Host, Opened, Site};

/// See the module.
pub(super) struct KubernetesHost {
    pub(super) site: Site,
    pub(super) section: Arc<Kubernetes>,
    pub(super) client: kube::Client,
    pub(super) cache: ClusterCache,
    pub(super) users: Users,
    pub(super) member_objects: MemberObjects,
    pub(super) record_watch: RecordWatch,
}

impl Host for KubernetesHost {
    /// Nothing to reserve: every slot has its own Service, so ports cannot run out.
    fn reserve<'a>(&'a self, _: &'a FederationKey) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    fn open<'a>(&'a self, federation: &'a FederationKey, shutdown: Shutdown) -> BoxFuture<'a, Opened> {
        Box::pin(async move {
            let Self { site, section, client, cache, users, member_objects, record_watch } = self;
            let site = &Site { shutdown, ..site.clone() };
            let runtime =
                KubernetesRuntime::new(site, section, member_objects.clone(), cache.clone(), federation);
            runtime.load_services().await;
            site.shutdown.spawn_until(runtime.networking());
            // A record that another agent has written stops this whole agent.
            let records = SecretRecords::new(
                client,
                member_objects.clone(),
                record_watch.clone(),
                federation,
                self.site.shutdown.clone(),
            );
            let listens = Arc::new(runtime.listen());
            let runtime = Arc::new(runtime);
            // No address filter: peer URLs name local Services, whose slices contain permitted addresses only.
            let opened = Box::pin(site.open(federation, Arc::clone(&runtime), records, listens, None)).await;
            site.shutdown
                .spawn_until(Arc::clone(&runtime).follow_users(users.clone(), opened.handle.clone()));
            if section.backup_endpoints {
                site.shutdown.spawn_until(runtime.serve_backup_ports(opened.handle.clone()));
            }
            opened
        })
    }
}
