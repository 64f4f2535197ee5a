//! Hibernation: what the user wants, the stops of members, and whether its seal is true.

use std::sync::Arc;

use quorate_core::federation::member::Process;
use quorate_core::federation::spec::Spec;
use quorate_core::id::{Revision, Slot};
use quorate_core::membership::hibernation;

use crate::site::Cr;
use crate::world::World;

impl World {
    /// The user wants a hibernation, or its end, and keeps that in every later spec.
    pub(crate) fn want_hibernation(&mut self, wanted: bool) -> bool {
        let Some(cr) = self.scenario.current.clone().filter(|_| !self.scenario.not_bootstrapped) else {
            return false;
        };
        self.setup.hibernate = Some(wanted);
        self.apply_spec(cr);
        true
    }

    pub(crate) fn hibernating(&self, cr: Arc<Cr>) -> Arc<Cr> {
        let Some(wanted) = self.setup.hibernate else { return cr };
        Cr::new(Spec { hibernate: wanted.then_some(true), ..Spec::clone(&cr.spec) }, &self.key).unwrap_or(cr)
    }

    /// Stops an etcd; with `suspends` its supervisor too.
    pub(crate) fn stop_for_hibernation(&mut self, s: usize, slot: &Slot, suspends: bool) {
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
pub(crate) fn a_seal_is_true(w: &World) -> Option<String> {
    w.setup.hibernate?;
    let records = || w.sites.iter().filter_map(|site| site.store.record.as_ref());
    let stopped: Vec<_> = records().filter_map(|record| record.hibernated.as_deref()).collect();
    let sealed = hibernation::sealed(&stopped, w.truth.conf.as_ref()?.voter_count())?;
    let newest = Revision(w.clusters.last()?.nodes.iter().map(super::etcd::Node::revision).max()?);
    (sealed < newest).then(|| format!("sealed at {sealed}, but {newest} is committed"))
}
