//! Refuses a second agent of a site, as [`Boots`](quorate_core::boots::Boots) decides, and lets a refused one wait.

use std::net::IpAddr;
use std::time::Duration;

use quorate_api::peer::Envelope;
use quorate_core::boots::{Boot, Boots, Greeting, may_start};
use quorate_core::id::SiteName;
use quorate_core::reason::{Code, Reason};

use super::envelope::Refusal;
use super::{FederationPeers, Mesh};

const REFUSAL: &str = Code::DuplicateAgent.name();
/// A refusal is reported after this time, ms. Until then it may be due to the stream of this agent's predecessor.
const REPORT_AFTER_MS: u64 = 2_000;
const POLL_INTERVAL_MS: u64 = 20;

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
        let (began, mut ran_ms) = (self.clock.now_ms(), 0);
        loop {
            let peers = self.peers();
            let greetings: Vec<_> = peers.iter().map(|peer| self.greeting(peer)).collect();
            if may_start(&greetings, ran_ms, self.clock.now_ms().saturating_sub(began)) {
                return;
            }
            let refuses = peers.iter().zip(greetings).find(|(_, greeting)| *greeting == Greeting::Refused);
            if let Some((peer, _)) = refuses.filter(|_| ran_ms > REPORT_AFTER_MS) {
                report(peer);
            }
            tokio::time::sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
            // The clock goes on while this process stalls, and the number of polls does not.
            ran_ms += POLL_INTERVAL_MS;
        }
    }

    fn greeting(&self, peer: &SiteName) -> Greeting {
        let contact = self.contacts.report(peer);
        match (contact.version, contact.problem.as_deref()) {
            (Some(_), _) => Greeting::Accepted,
            (None, Some(REFUSAL)) => Greeting::Refused,
            (None, Some(_)) => Greeting::Failed,
            (None, None) => Greeting::Pending,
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
