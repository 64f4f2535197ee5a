//! Databases with free pages, and their defragmentation.

use quorate_core::controller::Input;
use quorate_core::federation::member::Process;
use quorate_core::id::Slot;

use crate::etcd::At;
use crate::world::World;

/// The free pages of a fragmented database.
const FREE: u64 = 200 << 20;
/// How long a member is away for a defragmentation, and a slow one: longer than a token is valid.
const DEFRAGMENT_MS: [u64; 2] = [3_000, 40_000];

impl World {
    pub(crate) fn db_size(&self, s: usize, at: At) -> u64 {
        let mut volumes = self.sites[s].volumes.iter();
        let fragmented =
            volumes.any(|volume| volume.fragmented && volume.node.is_some_and(|(_, node)| node == at));
        self.setup.data + if fragmented { FREE } else { 0 }
    }

    /// Clients have deleted most keys; the operator may ask a site for the space.
    pub(crate) fn fragment(&mut self, asks: Option<usize>) -> bool {
        let volumes = self.sites.iter_mut().flat_map(|site| &mut site.volumes);
        volumes.for_each(|volume| volume.fragmented = volume.node.is_some());
        if let Some((s, boot)) = asks.and_then(|s| Some((s, self.agent(s)?.boot))) {
            self.with_agent(s, boot, |world, agent| world.drive(s, agent, Input::Reclaim));
        }
        !self.clusters.is_empty()
    }

    /// Disarms NOSPACE. A running member whose database has not shrunk raises it again at once.
    pub(crate) fn disarm(&mut self) -> bool {
        let full = |s: usize| {
            self.sites[s].volumes.iter().any(|v| v.fragmented && self.running(s, &v.slot).is_some())
        };
        self.setup.full = (0..self.sites.len()).any(full);
        self.clusters.iter_mut().for_each(|cluster| cluster.no_space = self.setup.full);
        true
    }

    pub(crate) fn defragment(&mut self, s: usize, slot: &Slot) {
        let (v, unix_s) = (self.volume(s, slot), self.now / 1_000);
        if self.sites[s].volumes[v].process != Process::Running {
            return;
        }
        let leads = self.leading(s).is_some_and(|node| self.sites[s].volumes[v].node == Some(node));
        self.note(|| format!("defragments{}", if leads { " as leader" } else { "" }), Some(s));
        let volume = &mut self.sites[s].volumes[v];
        (volume.fragmented, volume.defragmented_s) = (false, Some(unix_s));
        self.interrupt(s, v, DEFRAGMENT_MS[usize::from(self.seed.is_multiple_of(5))]);
    }
}
