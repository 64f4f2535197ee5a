//! Which local members wait for an eviction, and the budgets that permit it.

use std::time::Duration;

use quorate_agent::fault::Fault;
use quorate_api::config::Kubernetes;
use quorate_core::id::Slot;
use quorate_link::clock::Clock;

use super::RuntimeState;
use crate::members::Described;
use crate::names;

/// The pods of a federation become outdated one after the other. If the leader's counted first, it would not be last.
const GATHER: Duration = Duration::from_secs(5);
/// The interval in which a deferred resize is checked.
const RECHECK: Duration = Duration::from_mins(1);

impl RuntimeState {
    /// The local slots whose pods are about to stop for a while, for example because their node is drained.
    pub(super) fn leaving(&self) -> Vec<Slot> {
        self.local_slots().into_iter().filter(|slot| self.cache.leaves(&self.federation, slot)).collect()
    }

    /// The local slots whose pods have to be replaced to get their resources.
    pub(super) fn outdated(&self) -> Vec<Slot> {
        let outdated =
            |slot: &Slot| self.cache.outdated(&self.federation, slot) && self.sizing().may_restart();
        let slots: Vec<Slot> = self.local_slots().into_iter().filter(outdated).collect();
        let mut since = self.outdated_since.lock();
        *since = (!slots.is_empty()).then(|| since.unwrap_or_else(Clock::start));
        if since.is_some_and(|since| since.elapsed() >= GATHER) { slots } else { Vec::new() }
    }

    /// When [`Self::outdated`] may change without a change of any pod.
    pub(super) fn recheck_after(&self) -> Duration {
        self.outdated_since.lock().and_then(|since| GATHER.checked_sub(since.elapsed())).unwrap_or(RECHECK)
    }

    /// Opens the budget of the member that has the token, and replaces its pod if that is outdated.
    pub(super) async fn permit_eviction(&self, slot: Option<&Slot>) -> Result<(), Fault> {
        let (unguarded, slots) = (self.unguarded.lock().await, self.local_slots());
        if !slots.is_empty() {
            self.member_objects
                .permit_eviction(&self.federation, &slots, slot.or(unguarded.as_ref()))
                .await?;
        }
        drop(unguarded);
        let Some(slot) = slot.filter(|slot| self.outdated().contains(slot)) else { return Ok(()) };
        match self.member_objects.pod(&self.federation, &self.slot_name(slot)).await? {
            Some(pod) => self.member_objects.replace(&self.federation, &pod).await,
            None => Ok(()),
        }
    }

    /// Keeps the budget of a single voter open while its spec calls it safe to evict: no later moment is better.
    pub(super) async fn guard(&self, described: &Described, section: &Kubernetes) -> Result<(), Fault> {
        let (mut unguarded, slots) = (self.unguarded.lock().await, self.local_slots());
        let safe = section.pods.annotations.as_ref().and_then(|all| all.get(names::SAFE_TO_EVICT));
        let alone = described.single
            && slots.len() == 1
            && self.topology.borrow().all.as_ref().is_none_or(|all| all.len() <= 1);
        let next = slots.first().filter(|_| alone && safe.is_some_and(|safe| safe == "true"));
        if unguarded.is_some() || next.is_some() {
            // Remembered first: a request that fails may have opened the budget.
            *unguarded = next.cloned().or_else(|| unguarded.take());
            self.member_objects.permit_eviction(&self.federation, &slots, next).await?;
            *unguarded = next.cloned();
        }
        Ok(())
    }
}
