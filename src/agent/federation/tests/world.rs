//! Fakes of all ports: several sites in one process with one etcd between them. Time only advances while all tasks
//! wait.

mod etcd;
mod peers;
mod records;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate_api::config::MemberPorts;
use quorate_api::manifest::Manifest;
use quorate_core::controller::births::Births;
use quorate_core::executor::{Call, CallResult};
use quorate_core::federation::distance::Distance;
use quorate_core::federation::member::{
    EtcdOptions, Grant, GrantKind, Incarnation, IncarnationState, Mark, MemberReport, OutsideMark, Process,
};
use quorate_core::federation::observed::{
    self, Alarm, AlarmKind, ListedMember, MemberEndpoint, MemberList, Sample, Status,
};
use quorate_core::id::{ClusterId, IncarnationId, Index, MemberId, PeerUrl, Revision, SiteName, Slot, Term};
use quorate_core::intent::record::Record;
use quorate_core::intent::retirement::Retired;
use quorate_core::reason::{Code, Reason};
use quorate_link::clock::Clock;
use quorate_link::drain::Drain;
use tokio::sync::watch;

use super::abroad::FakeAdoption;
pub(super) use super::specs::{key, manifest_without, site};
use super::specs::{manifest, of_one, waiting};
use crate::federation::{Federation, Handle, Message, Names, Question, Reply, Settings};
use crate::metrics::Metrics;
use crate::ports::{
    self, DataHash, Etcd, Fault, Loaded, Others, Parting, Peers, Ports, Publication, Records, Runtime,
    Sender, Serving, Supervised, Target, Version, World,
};
use crate::process::Address;
use etcd::FakeEtcd;
use peers::FakePeers;
use records::FakeRecords;

/// How often supervisors send samples of their etcds.
const TELLS_MS: u64 = 1_500;
/// The setting `placementAfter` of all sites.
pub(super) const PLACEMENT_AFTER_MS: u64 = 60_000;

/// The alarm of etcd 3.5, which does not name the member with different data.
const UNNAMED: Alarm = Alarm { member: MemberId(0), kind: AlarmKind::Corrupt };

/// The etcd that all sites share.
#[derive(Debug, Default)]
pub(super) struct Cluster {
    pub(super) births: u64,
    pub(super) members: Vec<ListedMember>,
    running: BTreeSet<MemberId>,
    pub(super) term: u64,
    pub(super) index: u64,
    ids: u64,
    /// Membership calls never return.
    pub(super) hang: bool,
    /// Whether leadership can be moved, and to which member it was.
    pub(super) moves: bool,
    pub(super) moved: Option<MemberId>,
    pub(super) calls: Vec<String>,
    /// Planned restarts: the site, whether it led, and its new timers.
    pub(super) restarts: Vec<String>,
    /// The fewest voters that ran during one of them.
    pub(super) fewest: Option<usize>,
    /// etcd has found a difference between members, and does not name one.
    pub(super) corrupt: bool,
    /// Writes since the first one.
    pub(super) writes: i64,
}

impl Cluster {
    pub(super) fn leader(&self) -> Option<MemberId> {
        let voters: Vec<MemberId> = self.members.iter().filter(|m| !m.learner).map(|m| m.id).collect();
        let up = voters.iter().filter(|id| self.running.contains(id)).count();
        let able = |id: &&MemberId| self.running.contains(id);
        let moved = voters.iter().filter(able).find(|id| self.moved == Some(**id));
        let first = moved.or_else(|| voters.iter().find(able)).copied();
        first.filter(|_| up * 2 > voters.len())
    }

    fn add(&mut self, url: &PeerUrl, learner: bool) -> MemberId {
        self.ids += 1;
        let id = MemberId(0x100 + self.ids);
        self.members.push(ListedMember { id, name: "".into(), peer_url: url.clone(), learner });
        id
    }

    pub(super) fn voters(&self) -> usize {
        self.members.iter().filter(|m| !m.learner).count()
    }

    /// The external members.
    fn foreign(&self) -> impl Iterator<Item = &ListedMember> {
        self.members.iter().filter(|m| m.peer_url.slot(&key().name).is_none())
    }

    /// Adds an external etcd that existed before all agents.
    pub(super) fn abroad(&mut self, voters: u64) {
        (self.births, self.term, self.moves) = (1, 2, true);
        for number in 1..=voters {
            let id = self.add(&PeerUrl(format!("https://10.0.0.{number}:2380").into()), false);
            self.members.iter_mut().for_each(|m| m.name = "default".into());
            self.running.insert(id);
        }
    }

    fn list(&self) -> MemberList {
        MemberList::new(self.members.clone())
    }

    fn apply(&mut self, call: &Call) -> CallResult {
        self.calls.push(format!("{call:?}"));
        self.index += 1;
        match call {
            Call::AddLearner(url) if self.members.iter().any(|m| m.learner || m.peer_url == *url) => {
                return CallResult::Refused("too many learner members".to_owned());
            }
            Call::AddLearner(url) => drop(self.add(url, true)),
            Call::Promote(id) => {
                self.members.iter_mut().filter(|m| m.id == *id).for_each(|m| m.learner = false);
            }
            Call::Remove(id) => {
                self.members.retain(|m| m.id != *id);
                self.running.remove(id);
            }
            Call::MoveLeader(id) if self.moves => {
                self.moved = Some(*id);
                self.term += 1;
            }
            Call::Update(id, url) => {
                self.members.iter_mut().filter(|m| m.id == *id).for_each(|m| m.peer_url = url.clone());
            }
            Call::MoveLeader(_) => {}
        }
        CallResult::Done
    }
}

/// What all sites share.
#[derive(Debug, Default)]
pub(super) struct Net {
    pub(super) cluster: Mutex<Cluster>,
    handles: Mutex<BTreeMap<SiteName, Handle>>,
    /// All sites that ever had an agent.
    mesh: Mutex<BTreeSet<SiteName>>,
    arrivals: AtomicU64,
    /// Round-trip time between any two agents, microseconds.
    pub(super) distance_us: AtomicU32,
    /// Agents that neither send nor receive.
    pub(super) cut: Mutex<BTreeSet<SiteName>>,
    /// Unreachable peer URLs.
    pub(super) unreachable: Mutex<BTreeSet<PeerUrl>>,
    /// Peer URLs of members whose data differ from all others'.
    pub(super) divergent: Mutex<BTreeSet<PeerUrl>>,
}

impl Net {
    pub(super) fn cluster(&self) -> MutexGuard<'_, Cluster> {
        self.cluster.lock().unwrap()
    }

    fn handle(&self, from: &SiteName, to: &SiteName) -> Option<Handle> {
        let cut = self.cut.lock().unwrap();
        let open = !cut.contains(from) && !cut.contains(to);
        self.handles.lock().unwrap().get(to).filter(|_| open).cloned()
    }
}

#[derive(Debug)]
pub(super) struct FakeRuntime {
    net: Arc<Net>,
    reports: Mutex<BTreeMap<Slot, MemberReport>>,
    version: watch::Sender<u64>,
    archive: Mutex<Vec<String>>,
    /// Volumes without a supervisor.
    vault: Mutex<BTreeMap<Slot, MemberReport>>,
    /// Slots whose address was released.
    retired: Mutex<BTreeSet<Slot>>,
    /// Addresses of slots whose voter had to move.
    addresses: Mutex<BTreeMap<Slot, Address>>,
    /// The domain and port that the configuration sets for peers.
    pub(super) configured: Mutex<(String, u16)>,
    /// The sites whose peer roots are available.
    pub(super) trusts: Mutex<Vec<SiteName>>,
    /// The slots whose host wants to evict their member.
    pub(super) leaving: Mutex<Vec<Slot>>,
    /// The slot whose member the host may evict.
    pub(super) admitted: Mutex<Option<Slot>>,
    /// The host only starts an eviction that is permitted already.
    pub(super) autoscaled: AtomicBool,
    /// The host refuses to change what it may evict.
    pub(super) budgets_refused: AtomicBool,
    /// Delay between the answer to a grant and the report that shows it, ms.
    pub(super) lag_ms: AtomicU64,
    late: Mutex<Option<(u64, MemberReport)>>,
    /// The answers of the agent: when, for which incarnation, and the mark.
    pub(super) vouched: Mutex<Vec<(u64, IncarnationId, Mark)>>,
    /// Whether its supervisors send samples.
    pub(super) tells: AtomicBool,
    listened: AtomicBool,
    /// How often an etcd of the site was polled.
    pub(super) asked: AtomicU64,
    clock: Clock,
}

impl FakeRuntime {
    fn set(&self, report: MemberReport) {
        self.reports.lock().unwrap().insert(report.slot.clone(), report);
        self.version.send_modify(|version| *version += 1);
    }

    fn wanted(&self, slot: &Slot) -> PeerUrl {
        let (domain, port) = self.configured.lock().unwrap().clone();
        PeerUrl(format!("https://main-{}-{}.{domain}:{port}", slot.site, slot.ordinal).into())
    }

    fn address(&self, slot: &Slot) -> Address {
        let url = format!("https://main-{}-{}.{}.test:2380", slot.site, slot.ordinal, slot.site);
        let ports = MemberPorts { member: 8444, http: 8081, client: 2379, peer: 2380, metrics: 2381 };
        let fresh = Address {
            ordinal: slot.ordinal,
            bind: std::net::Ipv4Addr::LOCALHOST.into(),
            ports,
            peer_url: PeerUrl(url.into()),
            also: Vec::new(),
        };
        self.addresses.lock().unwrap().get(slot).cloned().unwrap_or(fresh)
    }

    /// The timers of the members of this site: heartbeat and election timeout, ms.
    pub(super) fn timers(&self) -> Vec<(u32, u32)> {
        let options = self.reports().into_iter().filter_map(|report| report.options);
        options.map(|o| (o.heartbeat_ms, o.election_ms)).collect()
    }

    /// A running etcd stops if its grant has other settings, and is back a moment later.
    async fn stop_for_restart(&self, grant: &Grant) {
        let Some(report) = self.reports().into_iter().find(|report| report.slot == grant.slot) else {
            return;
        };
        let other = report.options.as_ref().is_some_and(|options| *options != grant.settings);
        let Some(id) = grant.member.filter(|_| other && report.process == Process::Running) else { return };
        {
            let mut cluster = self.net.cluster();
            let leads = if cluster.leader() == Some(id) { " leads" } else { "" };
            let EtcdOptions { heartbeat_ms, election_ms, peer_ports, .. } = &grant.settings;
            let ports = if peer_ports.is_empty() { String::new() } else { format!(" {peer_ports:?}") };
            cluster.restarts.push(format!("{}{leads} {heartbeat_ms} {election_ms}{ports}", grant.slot.site));
            cluster.running.remove(&id);
            let up = cluster.members.iter().filter(|m| !m.learner && cluster.running.contains(&m.id)).count();
            cluster.fewest = Some(cluster.fewest.map_or(up, |fewest| fewest.min(up)));
        }
        self.set(MemberReport { process: Process::Starting, ..report });
        tokio::time::sleep(Duration::from_secs(2)).await;
    }

    fn member(&self, slot: &Slot) -> Option<MemberId> {
        self.reports.lock().unwrap().get(slot)?.incarnation.as_ref()?.member
    }

    /// Whether the supervisors send samples, and are asked to.
    fn told(&self) -> bool {
        self.tells.load(Ordering::Relaxed) && self.listened.load(Ordering::Relaxed)
    }

    /// The status of the etcd of a slot.
    fn status(&self, slot: &Slot) -> Option<Status> {
        let cluster = self.net.cluster();
        let abroad = cluster.foreign().map(|m| m.id).find(|id| Slot::external(&slot.site, *id) == *slot);
        let member = abroad.or_else(|| self.member(slot))?;
        cluster.running.get(&member)?;
        let learner = cluster.members.iter().find(|m| m.id == member)?.learner;
        Some(Status {
            cluster: ClusterId(cluster.births),
            member,
            leader: cluster.leader(),
            term: Term(cluster.term),
            index: Index(cluster.index),
            applied: Index(cluster.index),
            revision: Revision(1 + cluster.writes),
            db_size: 4096,
            version: observed::Version { major: 3, minor: 6, patch: 16 },
            learner,
            alarm: cluster.corrupt,
            alarms: cluster.corrupt.then_some(UNNAMED).into_iter().collect(),
            faulty: false,
            list: (!learner).then(|| cluster.list().digest()),
            ready: true,
            downgrading: false,
        })
    }

    /// Number of members that run here.
    pub(super) fn running(&self) -> usize {
        let reports = self.reports.lock().unwrap();
        reports.values().filter(|report| report.process == Process::Running).count()
    }

    /// Why directories were archived here.
    pub(super) fn kept(&self) -> Vec<String> {
        self.archive.lock().unwrap().clone()
    }

    /// Stops all processes of the site, or starts them again as far as they may run.
    pub(super) fn power(&self, on: bool) {
        let mut cluster = self.net.cluster();
        for report in self.reports.lock().unwrap().values() {
            let member = report.incarnation.as_ref().and_then(|i| i.member);
            let Some(id) = member.filter(|_| report.process == Process::Running) else { continue };
            let listed = cluster.members.iter().any(|m| m.id == id);
            if on && listed {
                cluster.running.insert(id);
            } else if cluster.running.remove(&id) {
                cluster.term += 1;
            }
        }
    }

    /// Stops the etcd of the first slot; its supervisor reports this process from now on.
    pub(super) fn ends(&self, process: Process) {
        let mut report = self.reports().remove(0);
        let id = self.member(&report.slot);
        if id.is_some_and(|id| self.net.cluster().running.remove(&id)) {
            self.net.cluster().term += 1;
        }
        report.process = process;
        self.set(report);
    }

    /// The supervisor of the first slot asks before it restarts etcd.
    pub(super) fn asks(&self) {
        let report = self.reports().remove(0);
        let starts = report.starts + 1;
        self.set(MemberReport { asks: true, process: Process::Unknown, starts, ..report });
    }

    /// Restarts the etcd of the first slot.
    pub(super) fn returns(&self) {
        let mut report = self.reports().remove(0);
        self.net.cluster().running.extend(self.member(&report.slot));
        report.process = Process::Running;
        self.set(report);
    }

    /// Number of slots whose address was released.
    pub(super) fn retired(&self) -> usize {
        self.retired.lock().unwrap().len()
    }

    /// Deletes the volumes of slots without a supervisor.
    pub(super) fn clear(&self) {
        self.vault.lock().unwrap().clear();
    }

    /// Wipes the data directory of a slot; its guard refuses it.
    pub(super) fn wipe(&self) {
        self.ends(Process::Quarantined(Code::DataLost.into()));
    }
}

impl Runtime for FakeRuntime {
    async fn place(&self, slots: &[Slot]) -> Result<(), Fault> {
        self.retired.lock().unwrap().retain(|slot| !slots.contains(slot));
        Ok(())
    }

    fn serving(&self, slot: &Slot) -> Option<Serving> {
        let address = (!self.retired.lock().unwrap().contains(slot)).then(|| self.address(slot))?;
        let moves_to = Some(self.wanted(slot)).filter(|wanted| address.also.contains(wanted));
        let ports = address.peer_ports();
        Some(Serving {
            peer_url: address.peer_url,
            also: address.also,
            moves_to,
            ports,
            trusts: self.trusts.lock().unwrap().clone(),
        })
    }

    fn strays(&self, slot: &Slot, listed: &PeerUrl) -> bool {
        self.address(slot).follow(Some(&self.wanted(slot)), listed).is_some()
    }

    async fn follow(&self, slot: &Slot, listed: &PeerUrl) -> Result<(), Fault> {
        if let Some(next) = self.address(slot).follow(Some(&self.wanted(slot)), listed) {
            self.addresses.lock().unwrap().insert(slot.clone(), next);
        }
        Ok(())
    }

    async fn supervise(&self, wanted: &Supervised) -> Result<(), Fault> {
        if let Some(report) = self.vault.lock().unwrap().remove(&wanted.slot) {
            self.set(report);
            self.power(true);
        }
        if !self.reports.lock().unwrap().contains_key(&wanted.slot) {
            self.set(waiting(&wanted.slot));
        }
        Ok(())
    }

    async fn resume(&self) -> Result<(), Fault> {
        Ok(())
    }

    async fn grant(&self, grant: &Grant) -> Result<(), Fault> {
        self.stop_for_restart(grant).await;
        let member = {
            let mut cluster = self.net.cluster();
            let id = match grant.kind {
                GrantKind::Seed => {
                    cluster.births += 1;
                    cluster.term = 2;
                    cluster.add(&grant.peer_url, false)
                }
                GrantKind::Join | GrantKind::Resume => grant.member.unwrap(),
            };
            let listed =
                cluster.members.iter_mut().find(|m| m.id == id).ok_or_else(|| Fault::new("not listed"))?;
            listed.name = grant.name.clone();
            cluster.running.insert(id);
            cluster.index += 1;
            id
        };
        let incarnation = Incarnation {
            slot: grant.slot.clone(),
            id: grant.incarnation,
            state: IncarnationState::Started,
            epoch: grant.epoch,
            cluster: Some(ClusterId(self.net.cluster().births)),
            member: Some(member),
            mark: Mark::default(),
            seed: grant.kind == GrantKind::Seed,
            granted: false,
            archived: false,
        };
        let report = MemberReport {
            incarnation: Some(incarnation),
            dir: None,
            process: Process::Running,
            starts: 1,
            options: Some(grant.settings.clone()),
            ..waiting(&grant.slot)
        };
        match self.lag_ms.load(Ordering::Relaxed) {
            0 => self.set(report),
            lag => *self.late.lock().unwrap() = Some((self.clock.now_ms() + lag, report)),
        }
        Ok(())
    }

    async fn vouch(&self, slot: &Slot, id: IncarnationId, mark: Mark) -> Result<(), Fault> {
        let now = self.clock.now_ms();
        self.vouched.lock().unwrap().push((now, id, mark));
        let report = self.reports().into_iter().find(|report| report.slot == *slot);
        self.set(MemberReport { asks: false, ..report.unwrap() });
        Ok(())
    }

    async fn stop(&self, slot: &Slot, _: IncarnationId, archive: Option<&str>) -> Result<(), Fault> {
        let member = self.member(slot);
        if let Some(member) = member {
            self.net.cluster().running.remove(&member);
        }
        self.archive.lock().unwrap().extend(archive.map(ToOwned::to_owned));
        self.set(waiting(slot));
        Ok(())
    }

    async fn retire(&self, slot: &Slot) -> Result<(), Fault> {
        if let Some(member) = self.member(slot) {
            self.net.cluster().running.remove(&member);
        }
        if let Some(report) = self.reports.lock().unwrap().remove(slot) {
            self.vault.lock().unwrap().insert(slot.clone(), report);
        }
        self.retired.lock().unwrap().insert(slot.clone());
        self.version.send_modify(|version| *version += 1);
        Ok(())
    }

    async fn stop_all(&self) {}

    fn reports(&self) -> Vec<MemberReport> {
        let due = self.late.lock().unwrap().take_if(|(at, _)| *at <= self.clock.now_ms());
        if let Some((_, report)) = due {
            self.set(report);
        }
        self.reports.lock().unwrap().values().cloned().collect()
    }

    fn listen(&self, wanted: bool) {
        self.listened.store(wanted, Ordering::Relaxed);
    }

    fn sample(&self, slot: &Slot) -> Option<(Arc<Sample>, u64)> {
        let status = self.told().then(|| self.status(slot)).flatten()?;
        let leading = (status.leader == Some(status.member)).then(|| self.net.cluster().list());
        let sample = Sample { status, clients: Vec::new(), leading };
        Some((Arc::new(sample), self.clock.now_ms() % TELLS_MS))
    }

    fn version(&self) -> Version {
        let samples = if self.told() { self.clock.now_ms() / TELLS_MS } else { 0 };
        Version { reports: *self.version.borrow(), samples }
    }

    async fn changed(&self, seen: Version) {
        let mut version = self.version.subscribe();
        let told = async {
            while self.version().samples == seen.samples {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            _ = version.wait_for(|now| *now != seen.reports) => {}
            () = told => {}
        }
    }

    fn leaving(&self) -> Vec<Slot> {
        self.leaving.lock().unwrap().clone()
    }

    fn autoscaled(&self) -> bool {
        self.autoscaled.load(Ordering::Relaxed)
    }

    async fn admit(&self, slot: Option<&Slot>) -> Result<(), Fault> {
        if self.budgets_refused.load(Ordering::Relaxed) {
            return Err(Fault::new("refused by admission"));
        }
        *self.admitted.lock().unwrap() = slot.cloned();
        Ok(())
    }

    fn endpoints(&self) -> Vec<MemberEndpoint> {
        Vec::new()
    }

    fn reach(&self, _: Others) {}

    fn share(&self, _: Vec<SiteName>) {}

    fn renew(&self) {}

    fn certificates_good(&self, _: &Slot) -> bool {
        true
    }
}

#[derive(Debug)]
pub(super) struct FakeClock(Clock);

impl ports::Clock for FakeClock {
    fn now_ms(&self) -> u64 {
        self.0.now_ms()
    }

    fn unix_s(&self) -> u64 {
        self.0.now_ms() / 1_000
    }
}

pub(super) struct Fakes;

impl World for Fakes {
    type Etcd = FakeEtcd;
    type Runtime = FakeRuntime;
    type Adoption = FakeAdoption;
    type Peers = FakePeers;
    type Records = FakeRecords;
    type Clock = FakeClock;
}

/// One site with its running task.
pub(super) struct Site {
    pub(super) handle: Handle,
    pub(super) runtime: Arc<FakeRuntime>,
    pub(super) records: Arc<FakeRecords>,
    pub(super) adoption: Arc<FakeAdoption>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) drain: Drain,
}

/// Several sites.
pub(super) struct Sites {
    pub(super) net: Arc<Net>,
    pub(super) clock: Clock,
    running: BTreeMap<SiteName, Site>,
}

impl Sites {
    pub(super) fn none() -> Self {
        Self { net: Arc::default(), clock: Clock::start(), running: BTreeMap::new() }
    }

    /// Starts all sites with the same manifest.
    pub(super) async fn start(names: &[&str]) -> Self {
        let mut all = Self::none();
        all.begin(names).await;
        all
    }

    pub(super) async fn begin(&mut self, names: &[&str]) {
        self.begin_with(names, &manifest(names)).await;
    }

    pub(super) async fn begin_with(&mut self, names: &[&str], manifest: &Arc<Manifest>) {
        for name in names {
            self.add(name, Arc::default(), None).await;
        }
        for name in names {
            self.get(name).handle.tell(Message::Spec(Some(Arc::clone(manifest)))).await;
        }
    }

    /// Adds a site whose agent receives observations before it has a manifest; then all get one that names it.
    pub(super) async fn join_late(&mut self, name: &str, names: &[&str]) {
        self.add(name, Arc::default(), None).await;
        for other in names.iter().filter(|other| **other != name) {
            self.get(other).handle.tell(Message::Spec(Some(manifest(names)))).await;
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
        self.get(name).handle.tell(Message::Spec(Some(manifest(names)))).await;
    }

    pub(super) fn get(&self, name: &str) -> &Site {
        &self.running[&site(name)]
    }

    /// Adds a site whose agent runs without a manifest.
    pub(super) async fn spare(&mut self, name: &str) {
        self.add(name, Arc::default(), None).await;
    }

    /// Gives a site a manifest with a single voter, and one more line in the spec.
    pub(super) async fn single(&self, site: &str, more: &str) {
        let manifest = of_one(site, &if more.is_empty() { String::new() } else { format!("  {more}") });
        self.get(site).handle.tell(Message::Spec(Some(manifest))).await;
    }

    /// Gives all these sites a manifest over `names`.
    pub(super) async fn apply(&self, to: &[&str], names: &[&str]) {
        for site in to {
            self.get(site).handle.tell(Message::Spec(Some(manifest(names)))).await;
        }
    }

    /// Switches the machine of a site off, including its members.
    pub(super) fn off(&mut self, name: &str) -> Site {
        let old = self.running.remove(&site(name)).unwrap();
        old.drain.start();
        self.net.handles.lock().unwrap().remove(&site(name));
        old.runtime.power(false);
        old
    }

    /// Switches it on again.
    pub(super) async fn on(&mut self, name: &str, old: Site) {
        old.runtime.power(true);
        self.add(name, old.records, Some(old.runtime)).await;
    }

    /// Restarts the agent of a site; its members keep running.
    pub(super) async fn restart(&mut self, name: &str, names: &[&str]) {
        let old = self.running.remove(&site(name)).unwrap();
        old.drain.start();
        self.add(name, old.records, Some(old.runtime)).await;
        self.get(name).handle.tell(Message::Spec(Some(manifest(names)))).await;
    }

    /// The same, before its manifest is read.
    pub(super) async fn restart_bare(&mut self, name: &str) {
        let old = self.running.remove(&site(name)).unwrap();
        old.drain.start();
        self.add(name, old.records, Some(old.runtime)).await;
    }

    async fn add(&mut self, name: &str, records: Arc<FakeRecords>, runtime: Option<Arc<FakeRuntime>>) {
        let (me, drain, net) = (site(name), Drain::new(), Arc::clone(&self.net));
        let fresh = || FakeRuntime {
            net: Arc::clone(&net),
            reports: Mutex::default(),
            version: watch::Sender::new(1),
            archive: Mutex::default(),
            vault: Mutex::default(),
            retired: Mutex::default(),
            addresses: Mutex::default(),
            configured: Mutex::new((format!("{name}.test"), 2380)),
            trusts: Mutex::default(),
            leaving: Mutex::default(),
            admitted: Mutex::default(),
            autoscaled: AtomicBool::default(),
            budgets_refused: AtomicBool::default(),
            lag_ms: AtomicU64::new(0),
            late: Mutex::default(),
            vouched: Mutex::default(),
            tells: AtomicBool::default(),
            listened: AtomicBool::default(),
            asked: AtomicU64::default(),
            clock: self.clock,
        };
        let runtime = runtime.unwrap_or_else(|| Arc::new(fresh()));
        let adoption: Arc<FakeAdoption> = Arc::default();
        let peers = FakePeers {
            me: me.clone(),
            net: Arc::clone(&net),
            drain: drain.clone(),
            clock: self.clock,
            told: Mutex::default(),
            parted: Mutex::default(),
        };
        let ports: Ports<Fakes> = Ports {
            etcd: Arc::new(FakeEtcd { net: Arc::clone(&net), runtime: Arc::clone(&runtime) }),
            runtime: Arc::clone(&runtime),
            adoption: Arc::clone(&adoption),
            peers: Arc::new(peers),
            records: Arc::clone(&records),
            clock: Arc::new(FakeClock(self.clock)),
        };
        let names = Names { site: me.clone(), federation: key() };
        let metrics = Metrics::shared();
        let mut last = (9 << 64) | (u128::from(name.as_bytes()[0]) * 1000);
        let ids = Box::new(move || {
            last += 1;
            last
        });
        let births = Births::default();
        let settings = Settings { placement_after_ms: PLACEMENT_AFTER_MS, births, vault: None, ids };
        net.mesh.lock().unwrap().insert(me.clone());
        let (task, handle) = Federation::open(names, settings, ports, Arc::clone(&metrics)).await;
        drain.spawn(Box::new(task).run(drain.clone()));
        net.handles.lock().unwrap().insert(me.clone(), handle.clone());
        self.running.insert(me, Site { handle, runtime, records, adoption, metrics, drain });
    }

    /// Waits until a condition holds; returns the milliseconds that it took.
    pub(super) async fn until(&self, what: &str, limit_s: u64, holds: impl Fn(&Self) -> bool) -> u64 {
        let began = self.clock.now_ms();
        while !holds(self) {
            let status: Vec<_> =
                self.running.values().map(|s| s.handle.snapshot().status.decision.clone()).collect();
            let waited = self.clock.now_ms() - began;
            assert!(waited < limit_s * 1000, "{what}: {status:?}, {:?}", self.net.cluster());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        self.clock.now_ms() - began
    }

    /// Whether all voters are alive, and every site has an empty plan.
    pub(super) fn settled(&self, voters: usize) -> bool {
        let names: Vec<&str> = self.running.keys().map(SiteName::as_str).collect();
        self.settled_at(&names, voters)
    }

    /// The same for these sites.
    pub(super) fn settled_at(&self, names: &[&str], voters: usize) -> bool {
        let done = |name: &&str| {
            let status = &self.get(name).handle.snapshot().status;
            status.arithmetic.alive == voters && status.arithmetic.voters == voters && status.plan.is_empty()
        };
        self.net.cluster().voters() == voters && names.iter().all(done)
    }
}
