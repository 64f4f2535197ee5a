//! Serves the backup requests of clients, which the supervisors receive at a port of each member.

use std::sync::Arc;

use futures::FutureExt as _;
use quorate_agent::handle::Handle;
use quorate_agent::http::snapshots;
use quorate_core::id::Slot;

use super::{KubernetesRuntime, RECONCILE_RETRY};
use crate::objects::port;

impl KubernetesRuntime {
    /// Serves at all local members, until dropped.
    pub(crate) async fn serve_backup_ports(self: Arc<Self>, federation: Handle) {
        let mut topology = self.shared.topology.subscribe();
        loop {
            let (slots, anonymous) = {
                let now = topology.borrow_and_update();
                (now.slots.clone(), now.anonymous)
            };
            let all = slots.iter().map(|slot| self.serve_backup_port(slot, anonymous, &federation));
            tokio::select! {
                () = futures::future::join_all(all).then(|_| futures::future::pending::<()>()) => {}
                // Never fails: `self` holds the sender.
                _ = topology.wait_for(|now| now.slots != slots || now.anonymous != anonymous) => {}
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
