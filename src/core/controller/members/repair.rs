//! Repairs local members for which the token cannot help, as [`stuck`] and [`stranded`] decide.

use crate::controller::members::local::OnSuccess;
use crate::controller::{Action, Controller};
use crate::federation::member::{Incarnation, Process};
use crate::id::IncarnationId;
use crate::membership::stranded;
use crate::reason::Code;
use crate::restart::stuck;

/// Delay before a volume that was given up is given up again, which the host takes a moment to report.
const ABANDON_RETRY_MS: u64 = 10_000;

/// The state of these repairs.
#[derive(Debug, Default)]
pub(crate) struct Repairing {
    /// The stuck members, each with the local clock since when, and its restarts meanwhile.
    stuck: Vec<(IncarnationId, u64, u32)>,
    /// Why a volume is not given up yet.
    refused: Option<Code>,
    abandon_at: u64,
}

impl Controller {
    /// The election timeout of a member that is stuck.
    fn stuck_with(&self, i: &Incarnation) -> Option<u32> {
        let (view, spec) = (self.view()?, &self.record.effective.as_ref()?.spec);
        let report = self.facts.reports.iter().find(|report| report.slot == i.slot)?;
        let runs = report.process == Process::Running && report.incarnation.as_ref()?.id == i.id;
        let unread = self.facts.roots.unread(self.held(&i.slot)?).any(|site| spec.has_site(site));
        let stuck =
            runs && unread && stuck::serves_nothing(view, i.member?, self.observer.statuses.get(&i.slot));
        Some(report.options.as_ref().filter(|_| stuck)?.election_ms)
    }

    /// Restarts a member that serves nothing, so that it reads the CA roots of its site.
    pub(crate) fn restart_stuck_member(&mut self) {
        let before = std::mem::take(&mut self.repairing.stuck);
        if self.hibernation().is_some() || self.at_rest() {
            return;
        }
        let mut next = None;
        for i in &self.record.incarnations {
            let Some(election_ms) = self.stuck_with(i) else { continue };
            let known = before.iter().find(|(id, ..)| *id == i.id);
            let (_, mut since, mut restarts) = known.copied().unwrap_or((i.id, self.now, 0));
            let earlier =
                self.layout().map_or(0, |layout| layout.slots.iter().filter(|slot| **slot < i.slot).count());
            let due = self.now >= since + stuck::wait_ms(election_ms, earlier, restarts);
            if due && next.is_none() && self.local.free(self.now) {
                (next, since, restarts) = (Some((i.slot.clone(), i.id)), self.now, restarts + 1);
            }
            self.repairing.stuck.push((i.id, since, restarts));
        }
        if let Some((slot, id)) = next {
            self.event("Restarting", format!("{slot}: it has no leader, and reads the current CA roots"));
            self.act(OnSuccess::Other("restart"), Action::Restart { slot, id, defragment: false });
        }
    }

    /// Gives up the volume of a member whose node was deleted.
    pub(crate) fn abandon_stranded_volume(&mut self) {
        let Some(slot) = self.facts.stranded.first().cloned() else { return self.repairing.refused = None };
        let is_paused = self.local_spec.as_ref().is_none_or(|own| own.paused) || self.hibernation().is_some();
        let free = !is_paused && self.local.free(self.now) && self.now >= self.repairing.abandon_at;
        let Some((view, desired)) = self.view().zip(self.desired()).filter(|_| free) else { return };
        match stranded::may_abandon(view, &desired, &slot) {
            Ok(()) => {
                self.repairing.abandon_at = self.now + ABANDON_RETRY_MS;
                self.event(
                    "VolumeAbandoned",
                    format!("{slot}: the node with its volume was deleted; it gets a new one"),
                );
                self.act(OnSuccess::Other("abandon"), Action::AbandonVolume(slot));
            }
            Err(reason) => {
                if self.repairing.refused.replace(reason.code) != Some(reason.code) {
                    self.event(
                        "ReplacementWaits",
                        format!("{slot} keeps the volume of its deleted node: {reason}"),
                    );
                }
            }
        }
    }
}
