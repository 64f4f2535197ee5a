//! The federations: three voters each, one at every site or all in one seed, bootstrapped long ago, with their records
//! and reports.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use quorate_api::manifest;
use quorate_core::ballot::Ballot;
use quorate_core::federation::change::Change::Promote;
use quorate_core::federation::member::{
    EtcdOptions, Incarnation, IncarnationState, Mark, MemberReport, Process, VolumeUse,
};
use quorate_core::federation::observed::{
    DataCheck, LeaderClaim, Link, ListedMember, LocalMember, MemberEndpoint, MemberList, Sample, Seeded,
    Seen, SiteObservation, Status, Version,
};
use quorate_core::id::{
    ClusterId, Epoch, Generation, IncarnationId, Index, MemberId, OpId, PeerUrl, Revision, Seq, SiteName,
    Slot, Term, Uid,
};
use quorate_core::intent::record::{Activated, Record};
use quorate_core::intent::{
    HeldIntent, Intent, IntentKind, IntentState, LastChange, Operation, OperationKind,
};
use quorate_core::node;
use quorate_core::timing::Timing;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::seed;

/// The sites. The measured agent is at the first one.
pub(crate) const SITES: [&str; 3] = ["east", "north", "west"];
/// The version that etcd reports.
pub(crate) const VERSION: &str = "3.6.16";
pub(crate) const TERM: Term = Term(2);
pub(crate) const INDEX: Index = Index(120);
pub(crate) const REVISION: Revision = Revision(40);
pub(crate) const DB_SIZE: u64 = 20_480;
/// Number of federations in a /24 network.
const ROW: usize = 250;
/// The distance of two sites in the third octet of an address.
const SITE_STEP: usize = 64;
const FIRST_ROW: usize = 16;

/// One federation.
#[derive(Debug)]
pub(crate) struct Federation {
    /// The `FederatedEtcd`.
    pub(crate) object: Value,
    pub(crate) manifest: manifest::Manifest,
    pub(crate) uid: Uid,
    pub(crate) cluster: ClusterId,
    /// Three, in the order of [`SITES`].
    pub(crate) members: Vec<Member>,
    /// The index of the leader.
    pub(crate) leader: usize,
    pub(crate) list: MemberList,
    /// The address of the Service for clients. It is fixed: the API server might assign that of a member.
    pub(crate) clients: Ipv4Addr,
}

/// A simulated member.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) slot: Slot,
    /// The index of its site.
    pub(crate) site: usize,
    /// The host of its peer URL.
    pub(crate) host: String,
    /// The name of its slot, of its Service and of its StatefulSet.
    pub(crate) name: String,
    pub(crate) id: MemberId,
    pub(crate) incarnation: IncarnationId,
    pub(crate) peer_url: PeerUrl,
    /// The address of its Service in the cluster of the measured agent.
    pub(crate) address: Ipv4Addr,
    /// Whether its etcd runs.
    pub(crate) runs: watch::Sender<bool>,
}

/// The address of the first pod. The others follow it.
const FIRST_POD: u32 = Ipv4Addr::new(10, 100, 0, 1).to_bits();

/// The number of the federation and the index of the member whose Service or pod has this address.
pub(crate) fn at(address: Ipv4Addr) -> Option<(usize, usize)> {
    if let Some(place) = address.to_bits().checked_sub(FIRST_POD).map(|place| place as usize) {
        return Some((place / SITES.len(), place % SITES.len()));
    }
    let [_, _, row, place] = address.octets().map(usize::from);
    let row = row.checked_sub(FIRST_ROW)?;
    Some(((row % SITE_STEP) * ROW + place.checked_sub(1)?, row / SITE_STEP))
}

fn address(number: usize, index: usize) -> Result<Ipv4Addr> {
    let row = u8::try_from(FIRST_ROW + index * SITE_STEP + number / ROW)?;
    Ok(Ipv4Addr::new(10, 96, row, u8::try_from(number % ROW + 1)?))
}

impl Federation {
    /// The federation with this number, over all sites.
    pub(crate) fn spread(number: usize) -> Result<Self> {
        let spec = json!({"clusters": SITES.map(|site| json!({"name": site}))});
        Self::new(number, "etcd", &format!("f{number:04}"), &spec)
    }

    /// The federation with this number in a seed.
    pub(crate) fn of_shoot(number: usize) -> Result<Self> {
        let namespace = format!("shoot--bench--s{:03}", number / seed::ETCDS.len());
        let name = seed::ETCDS[number % seed::ETCDS.len()];
        Self::new(number, &namespace, name, &seed::spec(&namespace, name))
    }

    fn new(number: usize, namespace: &str, name: &str, spec: &Value) -> Result<Self> {
        let object = json!({
            "apiVersion": "quorate.dev/v1alpha1", "kind": "FederatedEtcd",
            "metadata": {"name": name, "namespace": namespace}, "spec": spec,
        });
        let manifest =
            manifest::parse(&object.to_string())?.pop().context("one document gives one manifest")?;
        let wide = u128::try_from(number)? + 1;
        let uid = Uid((wide << 96) | 0x4000_8000_0000_0000_0000);
        let mut members = Vec::new();
        for (index, slot) in manifest.layout.slots.iter().cloned().enumerate() {
            let name = slot.name(&manifest.key.name).to_string();
            let place = u64::try_from(number * SITES.len() + index)?;
            let host = format!("{name}.{namespace}.svc");
            members.push(Member {
                peer_url: PeerUrl(format!("https://{host}:2380").into()),
                host,
                site: SITES.iter().position(|site| *site == slot.site.as_str()).context("an unknown site")?,
                id: MemberId(0x8e9e_0000_0000_0000 + place),
                incarnation: IncarnationId((u128::from(place) + 1) << 96),
                address: address(number, index)?,
                runs: watch::Sender::new(true),
                slot,
                name,
            });
        }
        let listed = |m: &Member| ListedMember {
            id: m.id,
            name: node::etcd_name(&manifest.key, &m.slot, m.incarnation),
            peer_url: m.peer_url.clone(),
            learner: false,
        };
        let list = MemberList::new(members.iter().map(listed).collect());
        let cluster = ClusterId(0xcdf8_0000_0000_0000 + u64::try_from(number)?);
        let clients = address(number, SITES.len())?;
        Ok(Self { object, manifest, uid, cluster, leader: number % SITES.len(), list, members, clients })
    }

    pub(crate) fn namespace(&self) -> &str {
        self.manifest.key.namespace.as_str()
    }

    pub(crate) fn clients_host(&self) -> String {
        format!("{}-client.{}.svc", self.manifest.key.name, self.namespace())
    }

    fn sites(&self) -> Vec<SiteName> {
        let mut sites: Vec<_> = self.members.iter().map(|m| m.slot.site.clone()).collect();
        sites.dedup();
        sites
    }

    fn member(&self, index: usize) -> &Member {
        &self.members[index]
    }

    pub(crate) fn leader(&self) -> &Member {
        self.member(self.leader)
    }

    fn incarnation(&self, index: usize) -> Incarnation {
        let Member { slot, id, incarnation, .. } = self.member(index);
        Incarnation {
            slot: slot.clone(),
            id: *incarnation,
            state: IncarnationState::Voter,
            epoch: Epoch(1),
            cluster: Some(self.cluster),
            member: Some(*id),
            mark: Mark { term: TERM, index: Index(INDEX.0 - 1) },
            seed: index == 0,
            granted: true,
            archived: false,
        }
    }

    /// The record of a site's agent after bootstrap and scale-up.
    pub(crate) fn record(&self, site: usize) -> Record {
        let spec = Arc::new(self.manifest.spec.clone());
        let (digest, timing) = (self.manifest.digest, Some(Timing::default()));
        let sites = self.sites();
        let ballot = Ballot {
            uid: self.uid,
            epoch: Epoch(1),
            spec_digest: digest,
            spec: Arc::clone(&spec),
            sites: sites.clone(),
            skipped: Vec::new(),
            seed: self.member(0).slot.clone(),
            timing,
            restore: None,
        };
        let (newest, seed) = (self.member(SITES.len() - 1).id, self.member(0).id);
        let kind = IntentKind::Change(Promote { member: newest });
        let operation = Operation { kind: OperationKind::ScaleUp, source: None, new: Some(newest) };
        let number = (Seq(4), OpId(self.uid.0 + 4));
        let executors = sites.into_iter().take(1).collect();
        let plain = Intent::new((self.uid, Epoch(1)), number, kind.clone(), operation, executors);
        let intent = Intent { list: self.list.digest(), term: TERM, ..plain };
        let held = HeldIntent::new(Arc::new(intent), IntentState::Applied, false);
        Record {
            uid: Some(self.uid),
            epoch: Epoch(1),
            vote: Some(Arc::new(ballot)),
            seeded: Some(Seeded { epoch: Epoch(1), cluster: self.cluster, member: seed }),
            intent: Some(Arc::new(held)),
            effective: Some(Arc::new(Activated { generation: Generation(1), digest, spec, timing })),
            incarnations: (0..self.members.len())
                .filter(|index| self.member(*index).site == site)
                .map(|index| self.incarnation(index))
                .collect(),
            changed: Some(Arc::new(LastChange { kind, operation })),
            seeds: self.members.iter().take(1).map(|m| m.slot.site.clone()).collect(),
            ..Record::new(self.manifest.key.clone())
        }
    }

    fn options(&self) -> EtcdOptions {
        let trusts = self.sites().into_iter().collect();
        EtcdOptions { trusts, ..node::options(&self.manifest.spec, Some(Timing::default())) }
    }

    /// The report of a member's supervisor.
    pub(crate) fn report(&self, index: usize, runs: bool) -> MemberReport {
        MemberReport {
            volume: Some(VolumeUse { size: 8 << 30, free: 7 << 30, defragmented_s: None, sync_ms: Some(10) }),
            incarnation: Some(self.incarnation(index)),
            process: if runs { Process::Running } else { Process::Exited },
            pid: runs.then_some(7),
            starts: 1,
            options: runs.then(|| self.options()),
            ..MemberReport::unknown(self.member(index).slot.clone())
        }
    }

    /// The state of a running etcd, as sampled by its supervisor.
    pub(crate) fn sample(&self, index: usize) -> Sample {
        let clients = self.members.iter().map(|m| (m.id, format!("https://{}:2379", m.host)));
        let leading = (index == self.leader).then(|| self.list.clone());
        Sample { status: self.status(index), clients: clients.collect(), leading }
    }

    fn status(&self, index: usize) -> Status {
        Status {
            cluster: self.cluster,
            member: self.member(index).id,
            leader: Some(self.leader().id),
            term: TERM,
            index: INDEX,
            applied: INDEX,
            revision: REVISION,
            db_size: DB_SIZE,
            db_in_use: Some(DB_SIZE),
            version: Version { major: 3, minor: 6, patch: 16 },
            learner: false,
            alarm: false,
            alarms: Vec::new(),
            faulty: false,
            list: Some(self.list.digest()),
            ready: true,
            downgrading: false,
            storage: None,
        }
    }

    /// What the agent of another site publishes. `number` is that of the federation.
    pub(crate) fn observation(&self, number: usize, site: usize) -> SiteObservation {
        let member = self.member(site);
        let runs = *member.runs.borrow();
        let report = self.report(site, runs);
        let others = || self.members.iter().filter(|m| m.id != member.id);
        let attention = self.members.iter().any(|m| !*m.runs.borrow());
        let link = |m: &Member| Link {
            member: m.id,
            misses: 0,
            good_ms: 6_000,
            rtt_us: 400,
            least_us: 300,
            refuses_new: false,
            unreliable: None,
            // Agents probe every second only while there is a problem.
            stale: !attention,
        };
        let seen = |m: &Member| Seen {
            site: m.slot.site.clone(),
            epoch: Epoch(1),
            seq: Seq(4),
            marks: vec![(m.incarnation, Mark { term: TERM, index: Index(INDEX.0 - 1) })],
        };
        let check = |m: &Member| DataCheck {
            member: m.id,
            revision: REVISION,
            equal: true,
            as_voter: true,
            was_equal: false,
            other: None,
        };
        let leads = (self.leader == site && runs).then(|| LeaderClaim {
            member: member.id,
            term: TERM,
            commit: INDEX,
            list: self.list.clone(),
            checks: others().map(check).collect(),
        });
        SiteObservation {
            spec: Some(self.manifest.digest),
            record: Arc::new(self.record(site).summary()),
            members: vec![LocalMember {
                slot: member.slot.clone(),
                incarnation: member.incarnation,
                state: IncarnationState::Voter,
                member: Some(member.id),
                peer_url: member.peer_url.clone(),
                process: report.process,
                options: report.options,
                moves_to: None,
                restart: false,
                admitted: false,
                volume: None,
                status: runs.then(|| self.status(site)),
                certificates_good: true,
                health: None,
                stuck: false,
            }],
            links: self.members.iter().map(link).collect(),
            leader: leads,
            active: attention,
            has_data: true,
            seen: others().map(seen).collect(),
            endpoints: vec![MemberEndpoint {
                hosts: Vec::new(),
                gateway: false,
                slot: member.slot.clone(),
                seq: 1,
                addresses: vec![pod_address(number, site)],
                clients: Vec::new(),
            }],
            ..SiteObservation::empty(member.slot.site.clone())
        }
    }
}

/// The address of a member's pod. All sites share one flat network.
pub(crate) fn pod_address(number: usize, index: usize) -> SocketAddr {
    let place = u32::try_from(number * SITES.len() + index).unwrap_or(0);
    SocketAddr::new(Ipv4Addr::from_bits(FIRST_POD + place).into(), 2380)
}
