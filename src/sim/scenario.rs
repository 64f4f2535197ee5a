//! How a history starts and what its user wants: always something that needs a membership operation.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::federation::member::{
    EtcdOptions, Grant, GrantKind, Incarnation, IncarnationState, Mark, OutsideMark, Process,
};
use quorate_core::federation::observed::Seeded;
use quorate_core::federation::spec::{AdoptSpec, BackupSpec, ClusterSpec, Spec};
use quorate_core::id::{
    Epoch, FederationKey, Generation, IncarnationId, Index, MemberId, ObjectName, PeerUrl, SiteName, Slot,
    Term, Uid, ZoneName,
};
use quorate_core::intent::record::{Activated, Record};
use quorate_core::node::etcd_name;
use smol_str::SmolStr;

use crate::etcd::Cluster;
use crate::files::Folders;
use crate::rng::Rng;
use crate::setup::SiteSetup;
use crate::site::{Cr, Site, Store};
use crate::world::{Event, Options, World};

/// Worlds start a little after the bootstrap of their etcd.
pub const BEGIN_MS: u64 = 10_000;

/// The first change or loss happens so long after the start.
const SPEC_CHANGE_MS: u64 = 2_000;

/// The sites, and the specs that the user applies.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// A name for display.
    pub name: &'static str,
    /// The federation.
    pub key: FederationKey,
    /// The sites of the mesh.
    pub names: Vec<SiteName>,
    /// The spec at the beginning.
    pub first: Option<Arc<Cr>>,
    /// The spec that the user wants now.
    pub current: Option<Arc<Cr>>,
    /// The spec that the user applies after a while.
    pub wanted: Option<Arc<Cr>>,
    /// There is no etcd at the beginning: the sites vote.
    pub not_bootstrapped: bool,
    /// Something is lost at the beginning, so that it must be replaced.
    pub loses: bool,
    /// The voters of the external etcd that the first site declares; none = there is none.
    pub external: usize,
    /// The site that is a tiebreaker in every spec that gives it one voter.
    pub tiebreaker: Option<usize>,
}

fn names(count: usize) -> Vec<SiteName> {
    ["a", "b", "c", "d", "e", "f"].iter().take(count).filter_map(|name| SiteName::new(name).ok()).collect()
}

fn spec(clusters: &[(&str, u32)], single: bool) -> Spec {
    let zone = |name: &str| ZoneName::new(name).ok();
    let cluster = |(name, members): &(&str, u32)| {
        let zones: Vec<ZoneName> = ["x", "y", "z"].into_iter().filter_map(zone).collect();
        Some(ClusterSpec {
            name: SiteName::new(name).ok()?,
            members: Some(*members),
            zones: (zones.len() == 3).then_some(zones).filter(|_| clusters.len() == 1 && *members == 3),
            preferred: None,
            lost_members: None,
            role: None,
        })
    };
    Spec {
        members: None,
        clusters: clusters.iter().filter_map(cluster).collect(),
        survive: None,
        version: None,
        update: None,
        maintenance: None,
        hibernate: None,
        leader: None,
        etcd: None,
        standby: None,
        primary: None,
        allow_single_voter: single.then_some(true),
        bootstrap: None,
        adopt: None,
        backup: Some(BackupSpec {
            store: Some("s3://bucket".to_owned()),
            changes_interval_seconds: Some(10),
            ..BackupSpec::default()
        }),
        restore: None,
        exception: None,
    }
}

/// Voters by site.
type Voters = &'static [(&'static str, u32)];

impl Scenario {
    /// Draws a scenario.
    pub fn draw(rng: &mut Rng) -> Option<Self> {
        let key =
            FederationKey { namespace: ObjectName::new("etcd").ok()?, name: ObjectName::new("main").ok()? };
        let abc: Voters = &[("a", 1), ("b", 1), ("c", 1)];
        let (name, sites, first, wanted): (_, _, Voters, Voters) = match rng.below(100) {
            0..=21 => ("replace-a-site", 4, abc, &[("a", 1), ("b", 1), ("d", 1)]),
            22..=47 => ("replace-a-lost-member", 3, abc, abc),
            48..=55 => ("grow-3-to-5", 3, abc, &[("a", 2), ("b", 2), ("c", 1)]),
            56..=63 => ("shrink-5-to-3", 3, &[("a", 2), ("b", 2), ("c", 1)], abc),
            64..=69 => ("one-site", 1, &[("a", 3)], &[("a", 3)]),
            70..=75 => ("move-two-sites", 2, &[("a", 2), ("b", 1)], &[("a", 1), ("b", 2)]),
            76..=79 => ("move-all", 2, &[("a", 3)], &[("b", 3)]),
            80..=84 => ("grow-1-to-3", 3, &[("a", 1)], abc),
            85..=88 => ("shrink-3-to-1", 3, abc, &[("b", 1)]),
            89..=94 => ("birth", 3, abc, abc),
            95..=96 => {
                let five: Voters = &[("a", 1), ("b", 1), ("c", 1), ("d", 1), ("e", 1)];
                ("five-sites", 5, five, five)
            }
            _ => ("spare-site", 4, abc, abc),
        };
        if rng.chance(5) {
            let external = if rng.chance(50) { 1 } else { 3 };
            return Some(Self {
                not_bootstrapped: true,
                loses: false,
                external,
                ..Self::of("adopt", key, 3, abc, abc)?
            });
        }
        Self::of(name, key, sites, first, wanted)
    }

    /// Seven voters at five sites, one of which is lost: for the benchmark.
    pub fn seven() -> Option<Self> {
        let key =
            FederationKey { namespace: ObjectName::new("etcd").ok()?, name: ObjectName::new("main").ok()? };
        let sites: &[(&str, u32)] = &[("a", 2), ("b", 2), ("c", 1), ("d", 1), ("e", 1)];
        Self::of("seven", key, 5, sites, sites)
    }

    fn of(
        name: &'static str,
        key: FederationKey,
        sites: usize,
        first: &[(&str, u32)],
        wanted: &[(&str, u32)],
    ) -> Option<Self> {
        let single = |clusters: &[(&str, u32)]| clusters.iter().map(|(_, n)| n).sum::<u32>() == 1;
        let any = single(first) || single(wanted);
        let first_cr = Cr::new(spec(first, any), &key)?;
        let wanted_cr = Cr::new(spec(wanted, any), &key)?;
        let changes = first != wanted;
        Some(Self {
            name,
            names: names(sites),
            current: Some(Arc::clone(&first_cr)),
            first: Some(first_cr),
            wanted: changes.then_some(wanted_cr),
            not_bootstrapped: name == "birth",
            loses: !changes && name != "birth",
            external: 0,
            key,
            tiebreaker: None,
        })
    }
}

/// The address of a slot.
pub fn url(key: &FederationKey, slot: &Slot) -> PeerUrl {
    PeerUrl(format!("https://{}.{}.quorate.test:2380", slot.name(&key.name), slot.site).into())
}

impl World {
    /// Builds the world at the beginning of its scenario.
    pub fn begin(seed: u64, scenario: Scenario, options: Options, trace: bool) -> Self {
        let mut world = Self::new(seed, scenario, options, trace);
        if world.scenario.external > 0 {
            world.start_external();
        }
        for (s, name) in world.names.clone().into_iter().enumerate() {
            let cr = world.scenario.current.clone();
            world.sites.push(Site {
                name,
                cr,
                store: Store::default(),
                volumes: Vec::new(),
                deleted: false,
                was_deleted: false,
                admitted: None,
                agents: Vec::new(),
                armed: Vec::new(),
                skew: 0,
                backups: Folders::new(),
                maintenance: false,
                older_etcd: false,
                certificates_end: false,
                lie: None,
                gone: false,
                setup: SiteSetup::default(),
                polls: 0,
                trusts_external: false,
                trust: super::roots::Trust::default(),
                rng: Rng::new(seed, 100 + s as u64),
            });
        }
        world.introduce_all();
        if !world.scenario.not_bootstrapped {
            world.bootstrap();
        }
        for s in 0..world.sites.len() {
            world.start_agent(s);
        }
        world.schedule(500, Event::Write);
        if world.scenario.wanted.is_some() {
            world.schedule(SPEC_CHANGE_MS, Event::Apply(usize::MAX));
        }
        if world.scenario.loses {
            let lost = usize::try_from(seed % world.sites.len() as u64).unwrap_or(0);
            let gone = world.scenario.name == "spare-site";
            let fault = if gone {
                super::faults::Fault::Gone(lost % 3)
            } else if seed.is_multiple_of(2) {
                super::faults::Fault::Wipe(lost)
            } else {
                super::faults::Fault::LoseVolume(lost)
            };
            world.schedule(SPEC_CHANGE_MS, Event::Strike(fault));
        }
        world
    }

    /// In some histories the sites are far apart, or those without a member were set up after the etcds had started.
    pub(crate) fn vary(&mut self, rng: &mut Rng) {
        if rng.chance(3) {
            self.setup.rtt_us = u32::try_from(rng.range(20_000, 150_000)).unwrap_or(0);
        }
        if rng.chance(20) && !self.scenario.not_bootstrapped {
            self.set_up_late();
        }
    }

    /// Creates an external etcd at the first site, and the spec that adopts it.
    fn start_external(&mut self) {
        let address = |n: usize, port: u16| format!("https://10.0.0.{n}:{port}");
        let members =
            (0..self.scenario.external).map(|n| (PeerUrl(address(n, 2380).into()), "default".into(), 0));
        let cluster = self.start_cluster("external", members.collect());
        let endpoints = (0..self.scenario.external).map(|n| address(n, 2379)).collect();
        let peer_ca = "-----BEGIN CERTIFICATE-----".to_owned();
        let adopt = AdoptSpec {
            cluster: self.names[0].clone(),
            cluster_id: cluster.id,
            endpoints,
            peer_ca,
            mode: None,
        };
        self.clusters.push(cluster);
        let spec =
            self.scenario.current.as_ref().map(|cr| Spec { adopt: Some(adopt), ..Spec::clone(&cr.spec) });
        self.scenario.current = spec.and_then(|spec| Cr::new(spec, &self.key));
    }

    /// An etcd cluster that has run since the time began.
    fn start_cluster(&self, token: &str, members: Vec<(PeerUrl, SmolStr, usize)>) -> Cluster {
        let mut cluster = Cluster::bootstrap(token, members, 0, Rng::new(self.seed, 6));
        (0..cluster.nodes.len()).for_each(|at| cluster.start(at));
        for ms in [1_000, 1_500, 2_000, 3_000, self.now] {
            cluster.advance(ms);
        }
        cluster
    }

    /// Creates a running etcd cluster, with the records and volumes that its bootstrap has left.
    fn bootstrap(&mut self) {
        let Some(cr) = self.scenario.first.clone() else { return };
        let mut rng = Rng::new(self.seed, 5);
        let (uid, epoch) = (Uid(rng.wide()), Epoch(1));
        let incarnations: Vec<(Slot, IncarnationId)> =
            cr.layout.slots.iter().map(|slot| (slot.clone(), IncarnationId(rng.wide()))).collect();
        let site_of = |slot: &Slot| self.names.iter().position(|name| *name == slot.site).unwrap_or(0);
        let members = incarnations
            .iter()
            .map(|(slot, id)| (url(&self.key, slot), etcd_name(&self.key, slot, *id), site_of(slot)))
            .collect();
        let cluster = self.start_cluster(&format!("{uid}/{epoch}"), members);
        let seeded = Seeded { epoch, cluster: cluster.id, member: cluster.nodes[0].id };
        let activated = Arc::new(Activated {
            generation: Generation(1),
            digest: cr.digest,
            spec: Arc::clone(&cr.spec),
            timing: None,
        });
        self.clusters.push(cluster);
        self.truth.note_bootstrap(uid, epoch, site_of(&incarnations[0].0));
        for s in 0..self.sites.len() {
            let mut record = Record::new(self.key.clone());
            if cr.spec.has_site(&self.names[s]) {
                record.uid = Some(uid);
                record.epoch = epoch;
                record.seeded = Some(seeded);
                record.effective = Some(Arc::clone(&activated));
                record.removed = BTreeSet::new();
                let name = self.names[s].clone();
                for (at, (slot, id)) in
                    incarnations.iter().enumerate().filter(|(_, (slot, _))| slot.site == name)
                {
                    let incarnation = self.settle(s, at, slot, *id, uid, seeded);
                    record.incarnations.push(incarnation);
                }
                let record = Arc::new(record);
                self.sites[s].store = Store {
                    version: 1,
                    copy: Some(Arc::clone(&record)),
                    record: Some(record),
                    written: true,
                };
            }
        }
    }

    /// One running member with its volume.
    fn settle(
        &mut self,
        s: usize,
        at: usize,
        slot: &Slot,
        id: IncarnationId,
        uid: Uid,
        seeded: Seeded,
    ) -> Incarnation {
        let node = &self.clusters[0].nodes[at];
        let (member, mark) = (node.id, Mark { term: Term(node.term()), index: Index(node.durable() as u64) });
        let incarnation = Incarnation {
            slot: slot.clone(),
            id,
            state: IncarnationState::Voter,
            epoch: seeded.epoch,
            cluster: Some(seeded.cluster),
            member: Some(member),
            mark,
            seed: false,
            granted: true,
            archived: false,
        };
        let grant = self.old_grant(slot, id, uid, seeded, member);
        let (trust, node) = (&self.sites[s].trust, &mut self.clusters[0].nodes[at]);
        (node.root, node.trusts) = (trust.own, trust.trusted);
        let v = self.volume(s, slot);
        let volume = &mut self.sites[s].volumes[v];
        volume.placed = true;
        volume.supervised = true;
        volume.incarnation = Some(Incarnation { state: IncarnationState::Started, ..incarnation.clone() });
        volume.running = Some(grant.settings.clone());
        volume.grant = Some(grant);
        volume.node = Some((0, at));
        volume.process = Process::Running;
        volume.outside = Some(OutsideMark { incarnation: id, state: IncarnationState::Voter, mark });
        volume.starts = 1;
        incarnation
    }

    fn old_grant(&self, slot: &Slot, id: IncarnationId, uid: Uid, seeded: Seeded, member: MemberId) -> Grant {
        Grant {
            federation: self.key.clone(),
            uid,
            epoch: seeded.epoch,
            slot: slot.clone(),
            incarnation: id,
            kind: GrantKind::Join,
            cluster: Some(seeded.cluster),
            member: Some(member),
            name: etcd_name(&self.key, slot, id),
            peer_url: url(&self.key, slot),
            initial_cluster: Vec::new(),
            mark: Mark::default(),
            settings: EtcdOptions::default(),
            restore: None,
        }
    }

    /// The user applies the wanted spec, site after site.
    pub fn apply_wanted(&mut self) {
        let Some(wanted) = self.scenario.wanted.take() else { return };
        self.apply_spec(wanted);
    }

    pub(crate) fn apply_spec(&mut self, cr: Arc<Cr>) {
        self.note(|| format!("the user wants {} voters: {:?}", cr.layout.voters(), cr.layout.slots), None);
        self.scenario.current = Some(self.scenario.with_roles(self.hibernating(self.versioned(cr))));
        for s in 0..self.sites.len() {
            let ms = self.clients.below(2_500);
            self.schedule(ms, Event::Apply(s));
        }
    }

    /// The user changes the spec once more: other sites, and in some cases another setting.
    pub fn edit_again(&mut self, s: usize) -> bool {
        let declared =
            self.scenario.current.as_ref().is_some_and(|cr| cr.spec.lost_members().next().is_some());
        if self.scenario.not_bootstrapped || declared || self.sites.len() < 3 {
            return false;
        }
        let names = self.names.clone();
        let pick = |i: usize| names[(s + i) % names.len()].as_str();
        let spec = match s % 3 {
            0 => spec(&[(pick(0), 1), (pick(1), 1), (pick(2), 1)], false),
            1 => spec(&[(pick(0), 1), (pick(1), 1), (pick(2), 1)], true),
            _ => {
                let mut again = spec(&[(pick(0), 1), (pick(1), 1), (pick(2), 1)], false);
                again.etcd.get_or_insert_default().election_ms = Some(1_100);
                again
            }
        };
        let Some(cr) = Cr::new(spec, &self.key) else { return false };
        if self.sites.iter().any(|site| site.gone && cr.spec.has_site(&site.name)) {
            return false;
        }
        self.scenario.wanted = None;
        self.apply_spec(cr);
        true
    }

    /// The operator removes a lost site from the spec, adds the spare one, and lists the lost ids.
    pub fn declare_lost(&mut self, s: usize) {
        let lost: Vec<MemberId> = self.sites[s]
            .volumes
            .iter()
            .filter_map(|v| v.node)
            .map(|(c, at)| self.clusters[c].nodes[at].id)
            .collect();
        let mut usable: Vec<usize> = (0..self.sites.len()).filter(|o| !self.sites[*o].gone).collect();
        usable.sort_by_key(|o| !self.sites[*o].volumes.iter().any(|v| v.node.is_some()));
        let clusters: Vec<(&str, u32)> =
            usable.iter().take(3).map(|o| (self.names[*o].as_str(), 1)).collect();
        let mut spec = spec(&clusters, false);
        if let Some(first) = spec.clusters.first_mut() {
            first.lost_members = Some(lost);
        }
        if let Some(cr) = Cr::new(spec, &self.key) {
            self.scenario.wanted = None;
            self.apply_spec(cr);
        }
    }
}
