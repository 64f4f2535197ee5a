//! Serves the backup requests of clients, which the supervisors receive at a port of each member.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use quorate_agent::handle::Handle;
use quorate_agent::http::snapshots;
use quorate_core::id::Slot;

use super::KubernetesRuntime;
use crate::objects::port;
use crate::reconcile::Progress;

/// Delay after a supervisor has not answered.
const RECONCILE_RETRY: Duration = Duration::from_secs(5);

impl KubernetesRuntime {
    /// Serves at all local members, until dropped.
    pub(crate) async fn serve_backup_ports(self: Arc<Self>, federation: Handle) {
        let mut progress = self.shared.reconciler.progress.clone();
        let wanted = |Progress { facts, .. }: &Progress| {
            (facts.addresses.iter().map(|(slot, _)| slot.clone()).collect::<Vec<_>>(), facts.anonymous)
        };
        loop {
            let served = wanted(&progress.borrow_and_update());
            let all = served.0.iter().map(|slot| self.serve_backup_port(slot, served.1, &federation));
            tokio::select! {
                () = futures::future::join_all(all).then(|_| futures::future::pending::<()>()) => {}
                ended = progress.wait_for(|now| wanted(now) != served).map(|now| now.is_err()) => if ended { return },
            }
        }
    }

    /// Serves at one member; never ends.
    async fn serve_backup_port(&self, slot: &Slot, anonymous: bool, federation: &Handle) {
        loop {
            let answer = |asked| snapshots::answer(federation.clone(), asked, self.shared.store().boxed());
            if let Err(error) =
                self.shared.supervisors.serve_backup_requests(slot, port::BACKUPS, anonymous, answer).await
            {
                tracing::debug!(federation = %self.shared.federation, %slot, %error, "cannot serve backup requests");
            }
            tokio::time::sleep(RECONCILE_RETRY).await;
        }
    }
}
