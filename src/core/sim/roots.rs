//! The restarts that a rotation of CA roots asks for. Its phases have a model of their own, in `rotation/tests.rs`.

use super::site::Volume;
use super::world::World;
use crate::controller::Stale;
use crate::federation::member::Process;
use crate::id::Slot;

/// How long a member is away for a restart.
const RESTART_MS: u64 = 1_500;

impl World {
    /// All running etcds have to read their roots again.
    pub(super) fn rotate(&mut self, urgent: bool) -> bool {
        for site in &mut self.sites {
            let stale = |volume: &Volume| Stale { slot: volume.slot.clone(), starts: volume.starts, urgent };
            site.setup.stale =
                site.volumes.iter().filter(|v| v.process == Process::Running).map(stale).collect();
        }
        !self.clusters.is_empty()
    }

    pub(super) fn reread(&mut self, s: usize, slot: &Slot) {
        let v = self.volume(s, slot);
        if self.sites[s].volumes[v].process == Process::Running {
            let leads = self.leading(s).is_some_and(|node| self.sites[s].volumes[v].node == Some(node));
            self.note(|| format!("rereads{}", if leads { " as leader" } else { "" }), Some(s));
            self.interrupt(s, v, RESTART_MS);
        }
    }
}
