//! Hibernation: what the user wants, the stops of members, the backup that all sites hold, and whether its seal is true.

use std::sync::Arc;

use super::site::Cr;
use super::world::World;
use crate::backup::{Copies, Wanted};
use crate::federation::member::Process;
use crate::federation::spec::Spec;
use crate::id::{Revision, Slot};
use crate::membership::hibernation;

impl World {
    /// The user wants a hibernation, or its end, and keeps that in every later spec.
    pub(super) fn want_hibernation(&mut self, wanted: bool) -> bool {
        let Some(cr) = self.scenario.current.clone().filter(|_| !self.scenario.unborn) else { return false };
        self.setup.hibernate = Some(wanted);
        self.apply_spec(cr);
        true
    }

    pub(super) fn hibernating(&self, cr: Arc<Cr>) -> Arc<Cr> {
        let Some(wanted) = self.setup.hibernate else { return cr };
        Cr::new(Spec { hibernate: wanted.then_some(true), ..Spec::clone(&cr.spec) }, &self.key).unwrap_or(cr)
    }

    /// The backup that a site holds. Only histories with a hibernation have its content.
    pub(super) fn copies(&self, s: usize) -> Option<Copies> {
        let record = self.sites[s]
            .store
            .record
            .as_ref()
            .filter(|_| self.setup.hibernate.is_some() && self.options.backups)?;
        let (epoch, chain, last, wanted) =
            (record.epoch, Some("all".into()), self.truth.saved, Wanted::default());
        Some(Copies {
            epoch,
            chain,
            full: last,
            last,
            at_s: 0,
            full_at_s: 0,
            verified: true,
            keepers: 0,
            wanted,
            trouble: None,
            moving: None,
        })
    }

    /// A site backs up what its running members have applied.
    pub(super) fn save(&mut self, s: usize) {
        let nodes =
            (0..self.sites[s].volumes.len()).filter_map(|v| self.node(s, v)).filter(|node| node.running);
        let newest = nodes.map(|node| Revision(node.revision())).max().filter(|_| !self.setup.unsaved);
        self.truth.saved = self.truth.saved.max(newest.unwrap_or_default());
    }

    /// Stops an etcd; with `suspends` its supervisor too.
    pub(super) fn stop_for_hibernation(&mut self, s: usize, slot: &Slot, suspends: bool) {
        if self.setup.hibernate.is_none() {
            self.violate(
                "hibernation",
                format!("site {} stops a member although no user has asked", self.names[s]),
            );
        }
        let v = self.volume(s, slot);
        self.stop_etcd(s, v);
        let volume = &mut self.sites[s].volumes[v];
        (volume.process, volume.running, volume.asks, volume.interrupted) =
            (Process::Stopped, None, None, false);
        volume.supervised &= !suspends;
    }
}

/// A backup that the stored records prove to be sealed has everything that any member has applied.
pub(super) fn a_seal_is_true(w: &World) -> Option<String> {
    w.setup.hibernate?;
    let records = || w.sites.iter().filter_map(|site| site.store.record.as_ref());
    let stopped: Vec<_> = records().filter_map(|record| record.hibernated.as_deref()).collect();
    let sealed = hibernation::sealed(&stopped, w.truth.conf.as_ref()?.voter_count())?;
    let newest = Revision(w.clusters.last()?.nodes.iter().map(super::etcd::Node::revision).max()?);
    (sealed.min(w.truth.saved) < newest)
        .then(|| format!("sealed at {sealed} and saved up to {}, but {newest} is committed", w.truth.saved))
}
