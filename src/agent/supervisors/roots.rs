//! Asks the supervisors whether their members are ready for the next phase of a rotation of CA roots, and
//! whether they have read provided roots.

use std::time::Duration;

use quorate_api::document::{self, format};
use quorate_api::member::{Report, RootsRequest};
use quorate_core::controller::Stale;
use quorate_core::id::{SiteName, Slot};
use quorate_core::reason::{Code, Reason};
use quorate_core::rotation::{Demand, MemberRoots};

use super::{Supervisors, bundles, refused};
use crate::fault::Fault;

/// A supervisor answers from its files, unless it is restarting its etcd.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

impl Supervisors {
    /// Why the demand of a site does not hold here. Marks the members that need a restart for it.
    pub async fn survey(&self, from: &SiteName, demand: &Demand) -> Vec<Reason> {
        self.judged(Some(from), demand.compromised, |slot, held| demand.judge(&self.resolved(slot, held)))
            .await
    }

    /// Why members have not read the provided roots. Their restarts wait for no window:
    /// the clients may have new certificates already.
    pub async fn survey_provided(
        &self,
        judge: impl Fn(&Slot, &MemberRoots) -> Result<(), Code>,
    ) -> Vec<Reason> {
        self.judged(None, true, judge).await
    }

    async fn judged(
        &self,
        from: Option<&SiteName>,
        urgent: bool,
        judge: impl Fn(&Slot, &MemberRoots) -> Result<(), Code>,
    ) -> Vec<Reason> {
        let mut waits = Vec::new();
        // The number of a start is read before the question: an answer is never taken for that of a later start.
        for report in self.reports() {
            let slot = report.slot;
            let name = format!("member {}/{}", self.federation.namespace, slot.name(&self.federation.name));
            let verdict = match self.digests(&slot).await {
                Ok(held) => judge(&slot, &held),
                Err(fault) => {
                    waits.push(
                        Reason::new(Code::RootsUnknown).site(&slot.site).detail(format!("{name}: {fault}")),
                    );
                    continue;
                }
            };
            waits.extend(verdict.err().map(|code| Reason::new(code).site(&slot.site).detail(name)));
            let stale = Stale { slot: slot.clone(), starts: report.starts, urgent };
            self.mark(&slot, from, (verdict == Err(Code::RootsUnread)).then_some(&stale));
        }
        waits
    }

    /// The CA roots of the member of a slot.
    pub(crate) async fn held(&self, slot: &Slot) -> Result<MemberRoots, Fault> {
        Ok(self.resolved(slot, &self.digests(slot).await?))
    }

    fn resolved(&self, slot: &Slot, digests: &MemberRoots) -> MemberRoots {
        let path = self.slots.lock().get(slot).map(|state| state.index.clone());
        path.as_deref().map_or_default(bundles::index).resolve(digests)
    }

    /// The certificates in its bundles, as they are.
    async fn digests(&self, slot: &Slot) -> Result<MemberRoots, Fault> {
        let answer = tokio::time::timeout(REQUEST_TIMEOUT, self.client(slot)?.roots(RootsRequest {})).await;
        let answer = answer.map_err(|_| Fault::new("its supervisor does not answer"))?;
        let Report { format: kind, body, .. } = answer.map_err(|status| refused(&status))?.into_inner();
        document::decode(format::HELD, &kind, &body).map_err(|error| Fault::from_error(&error))
    }

    fn mark(&self, slot: &Slot, from: Option<&SiteName>, stale: Option<&Stale>) {
        let changed = self.slots.lock().get_mut(slot).is_some_and(|state| match stale {
            Some(stale) => state.stale.insert(from.cloned(), stale.clone()).as_ref() != Some(stale),
            None => state.stale.remove(&from.cloned()).is_some(),
        });
        if changed {
            self.touched();
        }
    }

    /// The starts of etcds that a rotation has found outdated.
    pub fn stale(&self) -> Vec<Stale> {
        self.slots.lock().values().flat_map(|state| state.stale.values().cloned()).collect()
    }
}
