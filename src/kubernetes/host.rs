//! Opens federations whose members are pods in this Kubernetes cluster.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_agent::host::{Host, Opened, Site};
use quorate_core::id::FederationKey;
use quorate_link::shutdown::Shutdown;

use crate::reconcile::Context;
use crate::records::SecretRecords;
use crate::runtime::KubernetesRuntime;
use crate::users::Users;
use crate::watch::record_watch::RecordWatch;

/// How long after its start the agent opens no federation before it has listed its objects. Otherwise it would first
/// publish members without addresses. Less than the Lease lasts, which is renewed only afterwards.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens federations with a [`KubernetesRuntime`] and records in Secrets.
pub(crate) struct KubernetesHost {
    pub(crate) site: Site,
    pub(crate) context: Arc<Context>,
    pub(crate) users: Users,
    pub(crate) record_watch: RecordWatch,
}

impl Host for KubernetesHost {
    /// Nothing to reserve: every slot has its own Service, so ports cannot run out.
    fn reserve<'a>(&'a self, _: &'a FederationKey) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    fn open<'a>(&'a self, federation: &'a FederationKey, shutdown: Shutdown) -> BoxFuture<'a, Opened> {
        Box::pin(async move {
            let Self { site, context, users, record_watch } = self;
            let site = &Site { shutdown, ..site.clone() };
            let runtime = KubernetesRuntime::start(site, Arc::clone(context), federation);
            let _ = tokio::time::timeout(LIST_TIMEOUT.saturating_sub(site.clock.elapsed()), runtime.ready())
                .await;
            // A record that another agent has written stops this whole agent.
            let records = SecretRecords::new(
                &context.api.client,
                context.api.clone(),
                record_watch.clone(),
                federation,
                self.site.shutdown.clone(),
            );
            let listens = Arc::new(runtime.listen());
            let runtime = Arc::new(runtime);
            // No address filter: peer URLs name local Services, and published addresses have a filter of their own.
            let opened = Box::pin(site.open(federation, Arc::clone(&runtime), records, listens, None)).await;
            site.shutdown
                .spawn_until(Arc::clone(&runtime).follow_users(users.clone(), opened.handle.clone()));
            site.shutdown.spawn_until(Arc::clone(&runtime).connect(opened.handle.clone()));
            if context.site.backup_endpoints {
                site.shutdown.spawn_until(runtime.serve_backup_ports(opened.handle.clone()));
            }
            opened
        })
    }
}
