//! Collects what the adapters know without waiting, for the controller.

use quorate_api::calendar;
use quorate_core::backup::{Copies, StandbyFacts};
use quorate_core::controller::{Address, Env, Facts, Input, Needs, Sampled};
use quorate_core::federation::spec::WindowSpec;
use quorate_core::federation::view::Opening;
use quorate_core::id::{PeerUrl, Slot, Uid};
use quorate_link::clock::Clock;

use super::{Federation, Ports};
use crate::adapters::{Records, Runtime};
use crate::local_backups::LocalBackups;

pub(super) struct Adapters<'a, T, R> {
    pub(super) ports: &'a Ports<T, R>,
    pub(super) local_backups: Option<&'a LocalBackups>,
}

impl<T: Runtime, R: Records> Env for Adapters<'_, T, R> {
    fn now_ms(&self) -> u64 {
        self.ports.clock.now_ms()
    }

    fn backups(&self) -> Option<Copies> {
        self.local_backups.map(LocalBackups::copies)
    }

    fn opening(&self, windows: &[WindowSpec], uid: Uid, until_s: u64) -> Option<Opening> {
        calendar::opening(windows, uid, until_s)
    }

    fn facts(&self, needs: &Needs) -> Facts {
        let Ports { runtime, peers, records, .. } = self.ports;
        let address = |(slot, listed): &(Slot, Option<PeerUrl>)| {
            Some(Address {
                serving: runtime.serving(slot)?,
                slot: slot.clone(),
                strays: listed.as_ref().is_some_and(|listed| runtime.strays(slot, listed)),
                certificates_good: runtime.certificates_good(slot),
            })
        };
        let mut addresses = Vec::with_capacity(needs.len());
        addresses.extend(needs.iter().filter_map(address));
        let (backup_age_s, backups_listed_ms, backups_labelled) =
            self.local_backups.map_or_default(LocalBackups::facts);
        Facts {
            unix_s: Clock::unix_seconds(),
            reports: runtime.supervisors().reports(),
            addresses,
            leaving: runtime.leaving(),
            outdated: runtime.outdated(),
            stranded: runtime.stranded(),
            stale: runtime.supervisors().stale(),
            roots: peers.roots(),
            bundles_written: runtime.supervisors().bundles.written(),
            issuers: peers.issuers(),
            user_roots: runtime.user_roots(),
            untrusted: peers.untrusted(),
            duplicates: peers.duplicates(),
            autoscaled: runtime.autoscaled(),
            images: runtime.images(),
            // No runtime restores a member of a running cluster.
            maintenance: false,
            endpoints: runtime.endpoints(),
            nodes: runtime.nodes(),
            mesh: peers.mesh().into_iter().map(|site| (site.clone(), peers.round_trip(&site))).collect(),
            record_gone: records.gone(),
            record_changed: records.changed(),
            backups: self.backups(),
            backup_age_s,
            backups_listed_ms,
            backups_labelled,
            standby: self.local_backups.and_then(LocalBackups::standby_facts).map(|facts| {
                let (room, lacks_credentials) = (runtime.room(), !runtime.applications_current());
                Box::new(StandbyFacts { room, lacks_credentials, ..facts })
            }),
        }
    }
}

impl<T: Runtime, R: Records> Federation<T, R> {
    /// What the supervisors have reported or sent since the last call.
    pub(super) fn news(&mut self) -> Option<Input> {
        let supervisors = self.ports.runtime.supervisors();
        let before = std::mem::replace(&mut self.seen, supervisors.version());
        if before.reports != self.seen.reports {
            return Some(Input::Reported);
        }
        if before.facts != self.seen.facts {
            // A sample that has arrived at the same time is taken by the next call.
            self.seen.samples = before.samples;
            return Some(Input::Facts);
        }
        let sample_of = |slot: Slot| supervisors.sample(&slot).map(|(sample, age)| (slot, sample, age));
        let samples: Vec<_> =
            self.controller.listens_to()?.into_iter().map(sample_of).collect::<Option<_>>()?;
        let true_at = self.ports.clock.now_ms().saturating_sub(samples.iter().map(|(.., age)| *age).max()?);
        for (slot, sample, _) in &samples {
            self.ports.etcd.take_supervisor_sample(slot, sample);
        }
        let leading = samples
            .iter()
            .find_map(|(slot, sample, _)| Some((slot.clone(), sample.leading.clone()?, sample.status.term)));
        let statuses = samples.into_iter().map(|(slot, sample, _)| (slot, sample.status.clone())).collect();
        Some(Input::SupervisorSample(Box::new(Sampled { true_at, statuses, leading })))
    }
}
