//! Counts the exits of etcd that were not planned. The count is on the volume, so that it outlives a pod. It is only
//! for display, so a file that cannot be read or written stops nothing.

use quorate_core::federation::member::{Health, Process};
use quorate_link::causes::chain;
use quorate_link::clock::Clock;

use super::{Phase, Supervisor};
use crate::volume::{Exits, Volume};

/// The count that the last supervisor of a volume has left.
pub(super) fn inherited(volume: &Volume) -> Exits {
    let mut exits = volume.exits().ok().flatten().unwrap_or_default();
    if exits.runs {
        let cause = "it ended together with its supervisor, as when memory runs out or the power fails";
        exits.health.exited(Clock::unix_seconds(), cause);
    }
    exits
}

impl Supervisor {
    pub(super) fn exited(&mut self, cause: &str) {
        self.past.health.exited(Clock::unix_seconds(), cause);
    }

    /// Stores the count when etcd has started or ended.
    pub(super) fn store_exits(&mut self) {
        let Some(id) = self.incarnation.as_ref().map(|incarnation| incarnation.id) else { return };
        if self.past.incarnation != Some(id) {
            self.past = Exits { incarnation: Some(id), ..Exits::default() };
        }
        let runs = matches!(self.phase, Phase::Running(_));
        let stored = std::mem::replace(&mut self.stored_exits, self.past.health.exits);
        if (std::mem::replace(&mut self.past.runs, runs) != runs || stored != self.stored_exits)
            && let Err(error) = self.volume.write_exits(&self.past)
        {
            tracing::debug!(error = chain(&error), "cannot store the count of exits");
        }
    }

    pub(super) fn health(&self) -> Health {
        let own = self.past.incarnation.is_some_and(|id| self.is_here(id)).then(|| self.past.health.clone());
        let (limit, silent) = match &self.phase {
            Phase::Running(running) => {
                (running.strain.limit.clone(), self.process == Process::Running && !running.answers)
            }
            Phase::Idle { .. } | Phase::Waiting { .. } => (None, false),
        };
        Health { limit, silent, ..own.unwrap_or_default() }
    }
}
