//! Opens federations whose members are pods in this Kubernetes cluster.

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_agent::host::{Host, Opened, Site};
use quorate_api::config::Kubernetes;
use quorate_core::id::FederationKey;
use quorate_link::shutdown::Shutdown;

use crate::members::MemberObjects;
use crate::records::SecretRecords;
use crate::runtime::KubernetesRuntime;
use crate::users::Users;
use crate::watch::cache::ClusterCache;
use crate::watch::record_watch::RecordWatch;

/// Opens federations with a [`KubernetesRuntime`] and records in Secrets.
pub(crate) struct KubernetesHost {
    pub(crate) site: Site,
    pub(crate) section: Arc<Kubernetes>,
    pub(crate) client: kube::Client,
    pub(crate) cache: ClusterCache,
    pub(crate) users: Users,
    pub(crate) member_objects: MemberObjects,
    pub(crate) record_watch: RecordWatch,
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
