//! Faults in which something neither works nor is dead, and what has to hold while they last (rules I27 and I28).

mod checks;

use std::sync::Arc;

use quorate_core::boots::Boot;
use quorate_core::federation::observed::SiteObservation;
use quorate_core::id::Slot;
use quorate_core::reason::Reason;

use crate::etcd::{At, Stuck};
use crate::faults::{Fault, Timed};
use crate::rng::Rng;
use crate::world::{Event, World};
pub(crate) use checks::epilogue;

/// A flapping link changes its state at this interval.
const FLAP_MS: u64 = 5_000;

/// One such fault, with its sites.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HalfBroken {
    /// The agent is stopped beside its living etcd.
    AgentAway(usize),
    /// One link is cut, perhaps in both directions.
    Cut(usize, usize, bool),
    /// One link comes and goes.
    Flaps(usize, usize),
    /// The site drops all packets.
    Silent(usize),
    /// The etcd is stuck.
    Stuck(usize, Stuck),
    /// A firewall forgets all connections between members.
    DeadConnections,
    /// Each sync takes 400 ms.
    SlowSyncs(usize),
    /// The disk for the backups hangs.
    BackupsHang(usize),
    /// A copy of the machine runs beside it.
    SecondBoot(usize),
}

/// Draws one. Half of them strike the site `likely`.
fn draw(rng: &mut Rng, sites: usize, likely: usize) -> HalfBroken {
    let pick = |rng: &mut Rng| usize::try_from(rng.below(sites as u64)).unwrap_or(0);
    let (s, other) = (if rng.chance(50) { likely } else { pick(rng) }, pick(rng));
    let other = if other == s { (s + 1) % sites } else { other };
    match rng.below(12) {
        0 | 1 => HalfBroken::AgentAway(s),
        2 => HalfBroken::Cut(s, other, true),
        3 => HalfBroken::Cut(other, s, false),
        4 => HalfBroken::Flaps(s, other),
        5 => HalfBroken::Silent(s),
        6 => HalfBroken::Stuck(s, Stuck::Frozen),
        7 => HalfBroken::Stuck(s, Stuck::Hung),
        8 => HalfBroken::DeadConnections,
        9 => HalfBroken::SlowSyncs(s),
        10 => HalfBroken::BackupsHang(s),
        _ => HalfBroken::SecondBoot(s),
    }
}

/// One that meets the other faults and the operation of some histories.
pub(crate) fn draw_short(rng: &mut Rng, sites: usize, from: u64, to: u64) -> Option<Timed> {
    let fault = Fault::HalfBroken(draw(rng, sites, 0), rng.range(15_000, 90_000));
    rng.chance(12).then(|| Timed { at: rng.range(from, to), fault })
}

fn boot(number: u8) -> Boot {
    Boot { id: vec![number], from: [10, 0, 0, number].into() }
}

impl World {
    /// The running members of a site, the leader first.
    fn members_at(&self, s: usize) -> impl Iterator<Item = (usize, At)> {
        let own = self.sites[s].volumes.iter().filter_map(|volume| volume.node);
        self.leading(s).into_iter().chain(own).filter(|(c, at)| self.clusters[*c].nodes[*at].running)
    }

    fn cut_for(&mut self, from: usize, to: usize, ms: u64) {
        self.set_link(from, to, false);
        self.schedule(ms, Event::Link(from, to, true));
    }

    /// Begins a fault that ends after so many ms; false if it does not fit.
    pub(crate) fn break_half(&mut self, fault: HalfBroken, ms: u64) -> bool {
        self.truth.disturbed_until = self.truth.disturbed_until.max(self.now + ms);
        match fault {
            HalfBroken::AgentAway(s) => self.restart_agent(s, ms),
            HalfBroken::Cut(a, b, _) | HalfBroken::Flaps(a, b) if a == b => return false,
            HalfBroken::Cut(a, b, both) => {
                [(a, b), (b, a)]
                    .into_iter()
                    .take(1 + usize::from(both))
                    .for_each(|(from, to)| self.cut_for(from, to, ms));
            }
            HalfBroken::Flaps(a, b) => {
                for turn in 0..ms / FLAP_MS / 2 * 2 {
                    self.schedule(turn * FLAP_MS, Event::Link(a, b, turn % 2 == 1));
                    self.schedule(turn * FLAP_MS, Event::Link(b, a, turn % 2 == 1));
                }
            }
            HalfBroken::Silent(s) => return self.apply_fault(Fault::CutOff(s, ms)),
            HalfBroken::Stuck(s, how) => {
                let Some((c, at)) = self.members_at(s).next() else { return false };
                self.clusters[c].set_stuck(at, Some(how));
            }
            HalfBroken::DeadConnections => {
                // Those of a single member are none.
                for cluster in self
                    .clusters
                    .iter_mut()
                    .filter(|cluster| cluster.nodes.iter().filter(|node| node.running).count() > 1)
                {
                    (0..cluster.nodes.len()).for_each(|at| cluster.set_stuck(at, Some(Stuck::Disconnected)));
                }
            }
            HalfBroken::SlowSyncs(s) => {
                self.sites[s].volumes.iter_mut().for_each(|volume| volume.sync_ms = 400);
            }
            HalfBroken::BackupsHang(s) => self.sites[s].setup.backups_hang = Some(self.now),
            HalfBroken::SecondBoot(s) => {
                let mut reported = self.agent(s).and_then(|agent| agent.mailbox.last());
                // Its etcds do not start, since their peers refuse them.
                for copy in reported.iter_mut().map(Arc::make_mut) {
                    (copy.leader, copy.members) = (None, Vec::new());
                }
                self.sites[s].setup.copy = reported;
            }
        }
        self.schedule(ms, Event::Whole(fault));
        true
    }

    pub(crate) fn make_whole(&mut self, fault: HalfBroken) {
        match fault {
            HalfBroken::Stuck(..) | HalfBroken::DeadConnections => {
                for cluster in &mut self.clusters {
                    (0..cluster.nodes.len()).for_each(|at| cluster.set_stuck(at, None));
                }
            }
            HalfBroken::SlowSyncs(s) => {
                self.sites[s].volumes.iter_mut().for_each(|volume| volume.sync_ms = 10);
            }
            HalfBroken::BackupsHang(s) => self.sites[s].setup.backups_hang = None,
            HalfBroken::SecondBoot(s) => self.sites[s].setup.copy = None,
            HalfBroken::AgentAway(_)
            | HalfBroken::Cut(..)
            | HalfBroken::Flaps(..)
            | HalfBroken::Silent(_) => {}
        }
    }

    /// The supervisor kills an etcd, unless that serves a read.
    pub(crate) fn restart_stuck(&mut self, s: usize, slot: &Slot) {
        let v = self.volume(s, slot);
        let node = self.sites[s].volumes[v]
            .node
            .filter(|(c, at)| self.clusters[*c].linearizable_list(*at).is_none());
        if let Some((c, at)) = node.filter(|(c, at)| self.clusters[*c].nodes[*at].running) {
            *self.truth.operations.entry(checks::RESTARTED).or_default() += 1;
            // Only the process ends: what it has written reaches the disk.
            self.clusters[c].stop(at);
            self.etcd_ended(s, v);
        }
    }

    /// The observation that a site takes when one of the original agent arrives, followed by one of its copy.
    pub(crate) fn accepted(
        &mut self,
        from: usize,
        to: usize,
        original: Arc<SiteObservation>,
    ) -> Arc<SiteObservation> {
        let Some(copy) = self.sites[from].setup.copy.clone() else { return original };
        let boots = self.sites[to].setup.boots.entry(from).or_default();
        boots.received(&boot(1), self.now);
        if boots.admits(&boot(2), self.now) { copy } else { original }
    }

    pub(crate) fn duplicates(&self, s: usize) -> Vec<Reason> {
        self.sites[s]
            .setup
            .boots
            .iter()
            .filter_map(|(of, boots)| boots.duplicate(&self.names[*of], self.now))
            .collect()
    }
}
