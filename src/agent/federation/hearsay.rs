//! Checks reports of other sites against the local etcd. An attacker with the certificate of one site must not be able
//! to remove members of others or to change the desired state, only to delay changes.
//!
//! Without a leader in the local etcd, a lying site cannot be told from one that knows more. Then no step is
//! acknowledged. But results of intents and the removal of this site are accepted: a site that was away or removed
//! would never learn of them otherwise.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::id::{MemberId, PeerUrl, SiteName, Slot};
use quorate_core::intent::record::Record;
use quorate_core::reason::{Code, Reason};

use super::Federation;
use crate::ports::{Etcd, World};

/// The local etcd has to ask its leader, which may be far away.
const ANSWER: Duration = Duration::from_secs(2);

/// The leader that a member follows, and its listed peer URL.
async fn leader<E: Etcd>(etcd: &E, slot: &Slot) -> Option<(MemberId, PeerUrl)> {
    let leader = etcd.status(slot).await?.leader?;
    let (list, _) = etcd.list(slot).await?;
    Some((leader, list.get(leader)?.peer_url.clone()))
}

impl<W: World> Federation<W> {
    /// Whether a site executes, as a local voter confirms by its leader. Accepted if there is no local voter.
    ///
    /// # Errors
    /// `NotExecutor` if another site executes, `ExecutorUnavailable` if the local voters know no leader.
    pub(super) async fn executes(&mut self, site: &SiteName) -> Result<(), Reason> {
        let (etcd, slots): (_, Vec<Slot>) =
            (Arc::clone(&self.ports.etcd), self.look.voters().cloned().collect());
        if slots.is_empty() {
            return Ok(());
        }
        let ask = async {
            for slot in &slots {
                if let Some(leader) = leader(&*etcd, slot).await {
                    return Some(leader);
                }
            }
            None
        };
        let Ok(Some((leader, url))) = tokio::time::timeout(ANSWER, ask).await else {
            return Err(Code::ExecutorUnavailable.into());
        };
        // The site that declares an external etcd speaks for its members.
        let adopts = || self.record.effective.as_ref().and_then(|effective| effective.spec.adopts().cloned());
        let host = url.slot(&self.names.federation.name).map(|(host, _)| host).or_else(adopts);
        if host.as_ref() == Some(site) {
            return Ok(());
        }
        Err(Reason::new(Code::NotExecutor).member(leader).maybe_site(host.as_ref()))
    }

    /// Whether a site's report is accepted: not if another site executes, which publishes the same or checks it again.
    pub(super) async fn believes(&mut self, site: &SiteName, what: &str) -> bool {
        match self.executes(site).await {
            Err(reason) if reason.code == Code::NotExecutor => {
                self.metrics.refused(reason.code.name());
                if self.repeats.is_new(format!("{site} on {what}: {reason}")) {
                    tracing::warn!(federation = %self.names.federation, peer = %site, %reason, what, "report rejected");
                }
                false
            }
            _ => true,
        }
    }

    /// The record without removals that the local etcd contradicts.
    pub(super) fn undenied(&self, mut next: Record) -> Record {
        let removed = &self.record.removed;
        let now = self.now();
        next.removed.retain(|id| removed.contains(id) || !self.look.denies_removal(*id, now));
        next
    }
}
