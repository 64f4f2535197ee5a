//! What happens to some federations after they have reached the desired state: events that concern all sites at once.

use quorate_core::backup;
use quorate_core::controller::publish::events::Events;
use quorate_core::federation::spec::Spec;

use crate::invariants::unsettled;
use crate::rng::Rng;
use crate::scenario::url;
use crate::site::{Cr, Site, Store, Volume};
use crate::truth::Truth;
use crate::world::{Event, World};

/// Percentage of the histories with backups that have an epilogue.
const SOME: u64 = 25;
/// How long each part of one may take. Unstable leaders block changes for five minutes.
const CONVERGE_TIMEOUT_MS: u64 = 600_000;
/// After the faults have ended, each site gets the common spec again within this time.
const HEALED_MS: u64 = 3_000;

/// Plays the epilogue of a history, if it has one. It ends in the desired state again, with a backup.
pub(crate) fn play(w: &mut World) {
    let mut rng = Rng::new(w.seed, 13);
    if !w.options.backups
        || w.scenario.external > 0
        || w.sites.iter().any(|site| site.gone)
        || !rng.chance(SOME)
    {
        return;
    }
    // The last events of the history may still be on their way.
    let ended = (w.now + HEALED_MS).max(super::scenario::BEGIN_MS + w.scenario_ends_ms());
    w.run_until(ended);
    w.scenario.not_bootstrapped = false;
    if w.has_stragglers() {
        return;
    }
    let played = w.saved().and_then(|()| match rng.below(9) {
        0 => w.create_again(&mut rng),
        kind @ (1 | 2) => {
            w.late_disks(&mut rng, kind == 1);
            Ok(())
        }
        3 => w.put_back(&mut rng),
        5 | 6 => w.disaster(&mut rng),
        7 | 8 => {
            w.roll_back(&mut rng);
            Ok(())
        }
        _ => w.reinstall(),
    });
    if let (Err(what), true) = (played.and_then(|()| w.saved()), w.violations.is_empty()) {
        w.violate(
            "the operator is stuck",
            format!("{what}: {}; {}", unsettled(w).unwrap_or_default(), w.reasons()),
        );
    }
}

/// What was waited for in vain.
type Played = Result<(), &'static str>;

impl World {
    /// How long after the start the user may still take back a hibernation or a version.
    pub(crate) const fn scenario_ends_ms(&self) -> u64 {
        if self.setup.hibernate.is_some() || self.setup.version.is_some() { 150_000 } else { 0 }
    }

    /// Whether a site outside the spec has not learnt that it has left. No deletion or hibernation reaches it.
    pub(crate) fn has_stragglers(&self) -> bool {
        let outside =
            |site: &&Site| self.scenario.current.as_ref().is_some_and(|cr| !cr.spec.has_site(&site.name));
        let mut agents = self.sites.iter().filter(outside).flat_map(|site| &site.agents);
        agents.any(|agent| !agent.controller.published(Events::default(), &[]).gone)
    }

    pub(crate) fn until(&mut self, what: &'static str, holds: impl Fn(&Self) -> bool) -> Played {
        let end = self.now + CONVERGE_TIMEOUT_MS;
        while !holds(self) {
            if self.now >= end || !self.violations.is_empty() {
                return Err(what);
            }
            self.run_until(self.now + 500);
        }
        Ok(())
    }

    pub(crate) fn announce(&mut self, epilogue: &'static str) {
        *self.truth.operations.entry(epilogue).or_default() += 1;
        self.note(|| format!("EPILOGUE {epilogue}"), None);
    }

    /// Waits for the desired state and for `BackupReady`, and asks for a backup.
    fn saved(&mut self) -> Played {
        let ready = |w: &Self| {
            let view = w.leading_site().and_then(|s| w.agent(s)?.controller.view());
            view.is_some_and(|view| backup::ready(view, None).is_ok())
        };
        self.until("BackupReady", |w| unsettled(w).is_none() && ready(w))?;
        let Some(s) = self.leading_site().filter(|s| self.save_now(*s)) else { return Err("a leader") };
        self.until("--now", |w| w.agent(s).is_none_or(|agent| agent.asked.is_none()))
    }

    pub(crate) fn restart_agent(&mut self, s: usize, after_ms: u64) {
        self.sites[s].agents.clear();
        self.schedule(after_ms, Event::StartAgent(s));
    }

    /// Takes the volumes of a site away, and with `record` its record and marks too.
    pub(crate) fn unmount(&mut self, s: usize, record: bool) -> (Vec<Volume>, Option<Store>) {
        let site = &mut self.sites[s];
        let before = site.volumes.clone();
        for volume in &mut site.volumes {
            let empty = Volume::new(volume.slot.clone(), url(&self.key, &volume.slot));
            let (url, listed) = (volume.url.clone(), volume.listed.clone());
            *volume = Volume {
                issuer: volume.issuer,
                outside: volume.outside.take().filter(|_| !record),
                url,
                listed,
                ..empty
            };
        }
        let empty = Store { version: site.store.version + 1, ..Store::default() };
        (before, record.then(|| std::mem::replace(&mut site.store, empty)))
    }

    fn power_cut(&mut self) {
        for cluster in &mut self.clusters {
            (0..cluster.nodes.len()).for_each(|at| cluster.crash(at));
        }
        (0..self.sites.len()).for_each(|s| self.restart_agent(s, 1_000));
    }

    /// For the invariants the next etcd is the first one.
    pub(crate) fn forget_etcd(&mut self) {
        let before = std::mem::replace(&mut self.truth, Truth::new(self.sites.len()));
        (self.truth.steps, self.truth.operations, self.truth.files) =
            (before.steps, before.operations, before.files);
        self.clusters.clear();
    }

    /// The federation is deleted with its records and volumes, and created again.
    fn create_again(&mut self, rng: &mut Rng) -> Played {
        self.announce("SecondLife");
        (0..self.sites.len()).for_each(|s| self.schedule(0, Event::Delete(s)));
        let gone = |w: &Self| {
            let mut agents = w.sites.iter().flat_map(|site| &site.agents);
            let stopped = w.clusters.iter().flat_map(|cluster| &cluster.nodes).all(|node| !node.running);
            stopped && agents.all(|agent| agent.controller.published(Events::default(), &[]).gone)
        };
        self.until("the deletion", gone)?;
        for s in 0..self.sites.len() {
            let deleted = self.sites[s].store.record.as_ref().is_some_and(|record| record.deleted);
            self.unmount(s, true);
            if !deleted || rng.chance(30) {
                self.restart_agent(s, 100);
            }
        }
        self.forget_etcd();
        let pause = rng.below(20_000);
        (0..self.sites.len()).for_each(|s| self.schedule(pause + rng.below(5_000), Event::Apply(s)));
        self.until("the second etcd", |w| !w.clusters.is_empty())
    }

    /// After a power cut the agents start before the disks of all sites are mounted.
    fn late_disks(&mut self, rng: &mut Rng, records: bool) {
        self.announce(if records { "LateRecords" } else { "LateVolumes" });
        self.power_cut();
        let disks: Vec<_> = (0..self.sites.len()).map(|s| self.unmount(s, records)).collect();
        self.run_until(self.now + rng.range(5_000, 70_000));
        for (s, (volumes, store)) in disks.into_iter().enumerate() {
            if let Some(store) = store {
                self.sites[s].store = Store { version: self.sites[s].store.version + 1, ..store };
            }
            for (v, before) in volumes.into_iter().enumerate() {
                let volume = &mut self.sites[s].volumes[v];
                if volume.incarnation.is_none() {
                    (volume.incarnation, volume.grant, volume.node) =
                        (before.incarnation, before.grant, before.node);
                    volume.outside = volume.outside.take().or(before.outside);
                    self.recheck_volume(s, v);
                }
            }
            self.run_until(self.now + rng.below(2_000));
        }
    }

    /// The volumes of a hibernated federation are put back from copies without the last write. The right ones follow.
    fn put_back(&mut self, rng: &mut Rng) -> Played {
        self.announce("PutBack");
        self.want_hibernation(true);
        let stopped =
            |w: &Self| w.clusters.iter().flat_map(|cluster| &cluster.nodes).all(|node| !node.running);
        self.until("the hibernation", stopped)?;
        self.run_until(self.now + 10_000);
        (0..self.sites.len()).for_each(|s| self.restart_agent(s, 1_000));
        let Some(cluster) = self.clusters.last_mut() else { return Err("an etcd") };
        let right = cluster.nodes.clone();
        (0..right.len()).for_each(|at| cluster.lose_last_write(at));
        self.want_hibernation(false);
        self.run_until(self.now + rng.range(10_000, 30_000));
        for s in 0..self.sites.len() {
            for v in 0..self.sites[s].volumes.len() {
                if let Some((c, at)) =
                    self.sites[s].volumes[v].node.filter(|(c, at)| self.clusters[*c].nodes[*at].behind)
                {
                    self.clusters[c].nodes[at] = right[at].clone();
                    self.recheck_volume(s, v);
                }
            }
        }
        Ok(())
    }

    /// All machines are new, and only the bucket is left. After a while the operator gives the old etcd up.
    fn reinstall(&mut self) -> Played {
        self.announce("Reinstalled");
        self.power_cut();
        for s in 0..self.sites.len() {
            self.unmount(s, true);
            self.sites[s].backups.clear();
        }
        self.forget_etcd();
        self.run_until(self.now + 20_000);
        if !self.clusters.is_empty() {
            self.violate("i20", "an empty etcd was bootstrapped beside the backups in the bucket".to_owned());
        }
        let Some(mut spec) = self.scenario.current.as_ref().map(|cr| Spec::clone(&cr.spec)) else {
            return Ok(());
        };
        spec.bootstrap.get_or_insert_default().abandon = Some(self.bucket.keys().copied().collect());
        self.apply_spec(Cr::new(spec, &self.key).ok_or("a valid spec")?);
        self.until("the second etcd", |w| !w.clusters.is_empty())
    }
}
