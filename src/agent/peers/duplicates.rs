//! Refuses a second agent of a site, as [`Boots`](quorate_core::boots::Boots) decides, and lets a refused one wait.

use std::net::IpAddr;
use std::time::Duration;

use quorate_api::peer::Envelope;
use quorate_core::boots::{Boot, Boots};
use quorate_core::id::SiteName;
use quorate_core::reason::{Code, Reason};
use quorate_link::clock::Clock;

use super::envelope::Refusal;
use super::{FederationPeers, Mesh};

const REFUSAL: &str = Code::DuplicateAgent.name();
/// How long an agent waits at its start for peers that neither accept nor refuse it.
const GREETING: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Mesh {
    pub(super) fn boots<T>(&self, site: &SiteName, change: impl FnOnce(&mut Boots) -> T) -> T {
        change(self.boots.lock().entry(site.clone()).or_default())
    }

    /// The sender of a message, unless another agent of its site is accepted.
    pub(super) fn admit(
        &self,
        site: &SiteName,
        from: IpAddr,
        envelope: Option<&Envelope>,
    ) -> Result<Boot, Refusal> {
        let boot = Boot { id: envelope.map_or_default(|envelope| envelope.boot_id.clone()), from };
        let admitted = self.boots(site, |boots| boots.admits(&boot, self.clock.now_ms()));
        admitted.then_some(boot).ok_or_else(|| Refusal { reason: REFUSAL, detail: from.to_string() })
    }

    /// Waits until some peer has accepted this agent, or none refuses it. `report` gets a peer that does.
    pub(crate) async fn accepted(&self, mut report: impl FnMut(&SiteName)) {
        let began = Clock::start();
        loop {
            let peers: Vec<_> =
                self.peers().into_iter().map(|site| (self.contacts.report(&site), site)).collect();
            let refuses = peers.iter().find(|(peer, _)| peer.problem.as_deref() == Some(REFUSAL));
            let is_over = began.elapsed() > GREETING || peers.iter().all(|(peer, _)| peer.problem.is_some());
            if peers.iter().any(|(peer, _)| peer.version.is_some()) || is_over && refuses.is_none() {
                return;
            }
            if let Some((_, site)) = refuses.filter(|_| began.elapsed() > GREETING) {
                report(site);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl FederationPeers {
    /// The sites as which two agents run.
    pub fn duplicates(&self) -> Vec<Reason> {
        let now = self.mesh.clock.now_ms();
        self.mesh.boots.lock().iter().filter_map(|(site, boots)| boots.duplicate(site, now)).collect()
    }
}
