//! The runtime of a site: its facts, addresses and supervisors, and the host that evicts members.

use std::sync::Arc;

use quorate_core::backup::{Copies, StandbyFacts};
use quorate_core::controller::{Action, Address, Env, Facts, Failure, Needs};
use quorate_core::federation::distance::Distance;
use quorate_core::federation::member::{Mark, MemberReport, Process};
use quorate_core::federation::spec::WindowSpec;
use quorate_core::federation::view::Opening;
use quorate_core::id::{PeerUrl, Slot, Uid};

use crate::agent::Agent;
use crate::backups::LocalBackups;
use crate::faults::{Io, When};
use crate::scenario::url;
use crate::site::Volume;
use crate::world::{Event, World};

/// So long after the permission a host evicts a member, and so long that stays away.
const EVICTS_MS: u64 = 700;
const AWAY_MS: u64 = 3_000;

/// A site as its agent sees it.
pub(crate) struct Host<'a> {
    world: &'a World,
    s: usize,
    follows: u32,
    version: u64,
    local_backups: &'a LocalBackups,
    now: u64,
}

impl<'a> Host<'a> {
    /// For an agent that follows these volumes, and has read this version of the store.
    pub(crate) const fn new(
        world: &'a World,
        s: usize,
        (follows, version): (u32, u64),
        local_backups: &'a LocalBackups,
        now: u64,
    ) -> Self {
        Self { world, s, follows, version, local_backups, now }
    }
}

impl Env for Host<'_> {
    fn now_ms(&self) -> u64 {
        self.now
    }

    fn backups(&self) -> Option<Copies> {
        self.world.options.backups.then(|| self.local_backups.copies.clone())
    }

    /// In the model `start` is a number: the second at which the window opens, once.
    fn opening(&self, windows: &[WindowSpec], _: Uid, until_s: u64) -> Option<Opening> {
        let lasts = |window: &WindowSpec| {
            window.start.parse().ok().filter(|at| at + u64::from(window.hours) * 3_600 > until_s)
        };
        windows
            .iter()
            .filter_map(lasts)
            .min()
            .map(|unix_s: u64| Opening { unix_s, text: unix_s.to_string().into() })
    }

    fn facts(&self, needs: &Needs) -> Facts {
        let Self { world, s, follows, .. } = *self;
        let (site, assignment) = (&world.sites[s], &self.local_backups.job.assignment);
        let address = |(slot, listed): &(Slot, Option<PeerUrl>)| {
            let volume = site.volumes.iter().find(|volume| volume.slot == *slot && volume.placed)?;
            Some(Address {
                slot: slot.clone(),
                serving: volume.serving(&site.trust),
                strays: listed.as_ref().is_some_and(|listed| volume.strays(listed)),
                certificates_good: !site.certificates_end,
            })
        };
        let followed =
            site.volumes.iter().enumerate().filter(|(v, volume)| volume.supervised && follows >> v & 1 == 1);
        let others = world.names.iter().enumerate().filter(|(other, _)| *other != s);
        let distance = |to| Distance { rtt_us: world.rtt_us(s, to), least_us: world.rtt_us(s, to) };
        let report = |(v, volume): (usize, &Volume)| match &volume.stale {
            Some((until, report)) if world.now < *until => MemberReport::clone(report),
            _ => volume.report(world.dir(s, v)),
        };
        Facts {
            unix_s: (world.now / 1_000).saturating_add_signed(site.setup.ahead_s),
            reports: followed.map(report).collect(),
            stale: site.setup.stale.clone(),
            roots: if site.setup.old_agent { Arc::default() } else { Arc::clone(&site.trust.roots) },
            untrusted: world.untrusted(s),
            duplicates: world.duplicates(s),
            autoscaled: site.setup.autoscaled,
            images: world.setup.images,
            record_gone: site.setup.record_gone.is_some(),
            addresses: needs.iter().filter_map(address).collect(),
            leaving: site
                .volumes
                .iter()
                .filter(|volume| volume.leaving)
                .map(|volume| volume.slot.clone())
                .collect(),
            maintenance: site.maintenance,
            mesh: others
                .map(|(other, name)| {
                    (
                        name.clone(),
                        (!world.sites[other].gone && world.connected(s, other)).then(|| distance(other)),
                    )
                })
                .collect(),
            backups: self.backups(),
            backup_age_s: self.local_backups.local.age_s(self.now),
            backups_listed_ms: self.local_backups.local.listed_ago_ms(self.now),
            backups_labelled: self.local_backups.local.labelled,
            standby: assignment.duties.as_ref().map(|_| {
                let facts = self.local_backups.local.standby_facts(assignment.standby(), self.now);
                Box::new(StandbyFacts { unix_ms: world.wall(s).cast_unsigned(), ..facts })
            }),
            record_changed: site.setup.record_gone.is_some() || site.store.version != self.version,
            ..Facts::default()
        }
    }
}

impl World {
    /// The volume of a slot; an empty one if it had none.
    pub(crate) fn volume(&mut self, s: usize, slot: &Slot) -> usize {
        let volumes = &mut self.sites[s].volumes;
        volumes.iter().position(|volume| volume.slot == *slot).unwrap_or_else(|| {
            volumes.push(Volume::new(slot.clone(), url(&self.key, slot)));
            volumes.len() - 1
        })
    }

    /// Does something that may fail before it happens, or lose its answer.
    fn attempt(
        &mut self,
        s: usize,
        agent: &mut Agent,
        work: impl FnOnce(&mut Self, &mut Agent),
    ) -> Result<(), Failure> {
        let failed = self.io(s, agent, Io::Peer, When::Before) || {
            work(self, agent);
            self.io(s, agent, Io::Peer, When::After)
        };
        if failed { Err(Failure::new("a fault")) } else { Ok(()) }
    }

    pub(crate) fn act(&mut self, s: usize, agent: &mut Agent, action: Action) -> Result<(), Failure> {
        if matches!(&action, Action::Grant(grant) if self.replaces_image(s, grant)) {
            return Err(Failure::new("the pod is replaced"));
        }
        self.attempt(s, agent, |world, agent| match action {
            Action::Place(slots) => {
                for slot in slots {
                    let v = world.volume(s, &slot);
                    world.sites[s].volumes[v].placed = true;
                }
            }
            Action::Follow(slot, listed) => {
                let v = world.volume(s, &slot);
                world.sites[s].volumes[v].follow(&listed);
            }
            Action::Supervise(wanted) => {
                let v = world.volume(s, &wanted.slot);
                agent.follows |= 1 << v;
                let volume = &mut world.sites[s].volumes[v];
                if !std::mem::replace(&mut volume.supervised, true) {
                    (volume.placed, volume.process) = (true, Process::Unknown);
                    world.supervise(s, v);
                }
            }
            Action::Resume => agent.follows = u32::MAX,
            Action::Grant(grant) => {
                let v = world.volume(s, &grant.slot);
                if let lag @ 1.. = world.sites[s].setup.lag_ms {
                    let report = world.sites[s].volumes[v].report(world.dir(s, v));
                    world.sites[s].volumes[v].stale = Some((world.now + lag, Box::new(report)));
                }
                world.granted(s, v, *grant);
            }
            Action::Restart { slot, defragment: true, .. } => world.defragment(s, &slot),
            Action::Restart { slot, defragment: false, .. } | Action::RestartStuck(slot, _, 0) => {
                world.reread(s, &slot);
            }
            Action::RestartStuck(slot, ..) => world.restart_stuck(s, &slot),
            Action::Archive(slot, id, why) => {
                let v = world.volume(s, &slot);
                if world.sites[s].volumes[v].incarnation.as_ref().is_some_and(|there| there.id == id) {
                    world.note(|| format!("archives a directory: {why}"), Some(s));
                    world.judge_archive(s, v);
                    let left = world.left(s, v).filter(|_| why == "removed");
                    world.archive(s, v);
                    if left.is_some() {
                        world.sites[s].volumes[v].left = left;
                    }
                }
            }
            Action::Fence(slot, id) => world.fence(s, &slot, id),
            Action::Stop(slot, _) => world.stop_for_hibernation(s, &slot, false),
            Action::Suspend(slot) => world.stop_for_hibernation(s, &slot, true),
            // No volume is stranded here: one that is lost is empty at once.
            Action::AbandonVolume(_) => {}
            Action::Retire(slot) => {
                let v = world.volume(s, &slot);
                world.judge_retirement(s, v);
                world.stop_etcd(s, v);
                let volume = &mut world.sites[s].volumes[v];
                (volume.supervised, volume.placed) = (false, false);
            }
        })
    }

    /// The agent answers a supervisor.
    pub(crate) fn vouched(&mut self, s: usize, slot: &Slot, mark: Mark) {
        let v = self.volume(s, slot);
        self.note(|| format!("vouches for index {}", mark.index), Some(s));
        if self.sites[s].volumes[v].asks.is_some() {
            self.sites[s].volumes[v].seen = Some(mark);
            self.supervise(s, v);
        }
    }

    pub(crate) fn admit(&mut self, s: usize, agent: &mut Agent, slot: Option<Slot>) -> Result<(), Failure> {
        if self.sites[s].setup.budgets_refused {
            return Err(Failure::new("refused by admission"));
        }
        self.attempt(s, agent, |world, _| {
            if let Some(slot) = slot.as_ref().filter(|_| !world.setup.scripted) {
                let v = world.volume(s, slot);
                world.schedule(EVICTS_MS, Event::Evict(s, v));
            }
            world.sites[s].admitted = slot;
        })
    }

    /// The host evicts a member, if it still wants to and may.
    pub(crate) fn evict(&mut self, s: usize, v: usize) {
        self.advance_etcd();
        let volume = &self.sites[s].volumes[v];
        if volume.leaving && self.sites[s].admitted.as_ref() == Some(&volume.slot) {
            self.sites[s].volumes[v].leaving = false;
            self.interrupt(s, v, AWAY_MS);
        }
    }

    /// The wall clock of a site, ms.
    pub(crate) fn wall(&self, s: usize) -> i64 {
        i64::try_from(self.now).unwrap_or(i64::MAX) + self.sites[s].skew
    }
}
