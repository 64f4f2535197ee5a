//! Versions of etcd: which program starts on which data, when the format of the data changes, and what the user wants.

use std::sync::Arc;

use quorate_core::federation::member::{Grant, GrantKind, Process};
use quorate_core::federation::observed::Version;
use quorate_core::federation::spec::{Spec, UpdateSpec};
use quorate_core::id::Slot;
use quorate_core::reason::{Code, Reason};
use quorate_core::restart::upgrade::minor;

use crate::etcd::Cluster;
use crate::site::Cr;
use crate::world::World;

/// The versions between which the user of a history changes.
pub(crate) const WANTED: [&str; 4] = ["3.6", "3.6.17", "3.7", "3.5"];

/// How long the replacement of a pod takes.
const POD_MS: u64 = 4_000;

/// The program that a version of the spec leads to.
pub(crate) fn program(version: &str) -> Version {
    let patch = version.split('.').nth(2).and_then(|patch| patch.parse().ok()).unwrap_or(16);
    Version { major: 3, minor: minor(version), patch }
}

impl Cluster {
    /// Whether this program starts on the data.
    pub(crate) fn suits(&self, version: &str) -> bool {
        (self.format..=self.format + 1).contains(&minor(version))
    }

    /// The leader raises the format, or ends a downgrade, once every listed member runs the same minor.
    pub(crate) fn follow_versions(&mut self) {
        let Some(leader) = self.true_leader() else { return };
        let goal = self.format + u16::from(!self.downgrading);
        let runs = |(at, _): &(usize, bool)| self.nodes[*at].running && self.nodes[*at].version.minor == goal;
        if self.nodes[leader].conf().members.iter().all(runs) {
            (self.format, self.downgrading) = (goal, false);
        }
    }
}

impl World {
    pub(crate) fn inspect(&self, s: usize, version: &str) -> Result<Version, Reason> {
        let missing = Reason::new(Code::EtcdMissing).detail(version);
        if self.sites[s].setup.lacks_etcd { Err(missing) } else { Ok(program(version)) }
    }

    /// Whether a grant only replaces the supervisor of a member by one with the image of another version.
    pub(crate) fn replaces_image(&mut self, s: usize, grant: &Grant) -> bool {
        let (v, version) = (self.volume(s, &grant.slot), &grant.settings.version);
        let volume = &mut self.sites[s].volumes[v];
        let image = volume.image.as_ref().or_else(|| volume.grant.as_ref().map(|old| &old.settings.version));
        if !self.setup.images || grant.kind != GrantKind::Resume || image.is_none_or(|image| image == version)
        {
            return false;
        }
        (volume.image, volume.blocked) = (Some(version.clone()), None);
        if volume.process == Process::Running {
            self.interrupt(s, v, POD_MS);
        } else {
            volume.process = Process::Starting;
        }
        self.note(|| format!("replaces its pod for {version}"), Some(s));
        true
    }

    /// Whether the supervisor does not run, because its image cannot be pulled.
    pub(crate) fn lacks_image(&mut self, s: usize, v: usize) -> bool {
        let broken = self.sites[s].setup.broken_image;
        let volume = &mut self.sites[s].volumes[v];
        let lacks = broken.is_some() && volume.image.as_deref() == broken;
        if lacks {
            (volume.process, volume.running, volume.blocked) =
                (Process::Unknown, None, Some(Code::HostFault));
        }
        lacks
    }

    pub(crate) fn downgrade(&mut self, s: usize, slot: &Slot, to: Option<u16>) -> Result<(), String> {
        let (c, _) = self.running(s, slot).ok_or("no answer")?;
        let cluster = &mut self.clusters[c];
        cluster.true_leader().ok_or("no leader")?;
        match to {
            Some(to) if !cluster.downgrading && to + 1 == cluster.format => cluster.format = to,
            None if cluster.downgrading => {}
            _ => return Err("invalid downgrade".to_owned()),
        }
        cluster.downgrading = to.is_some();
        Ok(())
    }

    /// The user wants another version, and keeps it in every later spec.
    pub(crate) fn want_version(&mut self, version: &'static str) -> bool {
        let three = |cr: &Option<Arc<Cr>>| cr.as_ref().is_none_or(|cr| cr.layout.voters() >= 3);
        let possible =
            !self.scenario.not_bootstrapped && three(&self.scenario.first) && three(&self.scenario.wanted);
        let current = self.scenario.current.clone().filter(|cr| possible && cr.layout.voters() >= 3);
        let Some(cr) = current else { return false };
        self.setup.version = Some(version);
        self.apply_spec(cr);
        true
    }

    /// A spec with the version that the user wants.
    pub(crate) fn versioned(&self, cr: Arc<Cr>) -> Arc<Cr> {
        let Some(version) = self.setup.version else { return cr };
        let update = Some(UpdateSpec { pause: None, soak_seconds: Some(0), allow_downgrade: Some(true) });
        Cr::new(Spec { version: Some(version.to_owned()), update, ..Spec::clone(&cr.spec) }, &self.key)
            .unwrap_or(cr)
    }
}
