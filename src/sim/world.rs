//! The world: sites, etcd, a network, a queue of events, and the true state of all of them.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use quorate_core::controller::Input;
use quorate_core::federation::view::{Desired, View};
use quorate_core::id::{FederationKey, SiteName};
use quorate_core::reason::Rule;

use crate::agent::Agent;
use crate::etcd::{Cluster, Node, Request};
use crate::faults::Fault;
use crate::files::Folders;
use crate::network::{Links, Message};
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::setup::Setup;
use crate::site::{Site, Volume};
use crate::truth::Truth;

/// An event.
#[derive(Debug)]
pub enum Event {
    /// The timer of an agent.
    Tick(usize, u32),
    /// A message arrives.
    Deliver {
        /// Sender.
        from: usize,
        /// Receiver.
        to: usize,
        /// The message.
        message: Box<Message>,
    },
    /// The call of an executor is sent, or may have its answer.
    Call(usize, u32),
    /// A read from etcd is complete.
    Read(usize, u32, Box<Input>),
    /// A host evicts a member.
    Evict(usize, usize),
    /// The user deletes the resource at a site.
    Delete(usize),
    /// One turn of a supervisor.
    Supervise(usize, usize),
    /// An agent starts, if none runs.
    StartAgent(usize),
    /// The older of two agents ends.
    EndSecondAgent(usize),
    /// A client writes.
    Write,
    /// A fault strikes.
    Strike(Fault),
    /// A link is restored.
    Mend(usize, usize),
    /// The network between agents is good again.
    GoodNetwork,
    /// A site has the common spec again.
    SameSpec(usize),
    /// The user applies the present spec at a site.
    Apply(usize),
    /// The user wants this version of etcd.
    Version(&'static str),
    /// The user wants a hibernation, or its end.
    Hibernate(bool),
    /// A voter's disk is lost, whether or not the other faults are over.
    Wipe(usize),
    /// A volume is mounted again, with its data directory.
    Mount(usize, usize, Box<Volume>, Box<Node>),
    /// The quota is raised.
    Space,
    /// Slowness, maintenance, old versions, expiring certificates and lies of a site are over.
    Ease(usize),
    /// The power of a member's machine fails.
    KillNow(usize, usize),
    /// A half-broken state ends.
    Whole(crate::half_broken::HalfBroken),
    /// A link is cut, or restored.
    Link(usize, usize, bool),
    /// The operator reads the statuses.
    Operator,
    /// The operator declares the members of a site lost.
    DeclareLost(usize),
}

#[derive(Debug)]
struct Due {
    at: u64,
    order: u64,
    event: Event,
}

impl PartialEq for Due {
    fn eq(&self, other: &Self) -> bool {
        (self.at, self.order) == (other.at, other.order)
    }
}
impl Eq for Due {}
impl PartialOrd for Due {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Due {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.order).cmp(&(other.at, other.order))
    }
}

/// The options of a history.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// Backups run, so rule I17 applies.
    pub backups: bool,
    /// Percentage of planner runs with a question about an illegal step.
    pub questions: u64,
    /// Views to keep for the benchmark.
    pub keep_views: usize,
}

/// A broken invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// Its name.
    pub invariant: &'static str,
    /// What happened.
    pub text: String,
    /// When.
    pub at: u64,
}

/// The complete state of a history.
#[derive(Debug)]
pub struct World {
    /// The history's seed.
    pub seed: u64,
    /// World time, ms.
    pub now: u64,
    /// The federation.
    pub key: FederationKey,
    /// All sites of the mesh.
    pub names: Vec<SiteName>,
    /// The sites.
    pub sites: Vec<Site>,
    /// Every etcd cluster that was ever bootstrapped; normally one.
    pub clusters: Vec<Cluster>,
    /// The store.
    pub bucket: Folders,
    /// Links between sites.
    pub links: Links,
    /// What the user wants, and when.
    pub scenario: Scenario,
    /// The options of this history.
    pub options: Options,
    /// What a scripted test has changed.
    pub setup: Setup,
    /// The true state.
    pub truth: Truth,
    /// Broken invariants.
    pub violations: Vec<Violation>,
    /// How often each rule refused.
    pub refusals: [u64; Rule::ALL.len()],
    /// Faults that struck.
    pub faults: u64,
    /// Events so far.
    pub events: u64,
    /// Agent starts so far.
    pub boots: u32,
    /// The readable log, if wanted.
    pub trace: Option<Vec<String>>,
    /// Views for the benchmark.
    pub views: Vec<(View, Desired)>,
    pub(crate) healed: bool,
    pub(crate) standby: super::standby::Standby,
    pub(crate) notes: super::operator::Notes,
    pub(crate) clients: Rng,
    queue: BinaryHeap<Reverse<Due>>,
    order: u64,
}

impl World {
    /// An empty world for a scenario.
    pub fn new(seed: u64, scenario: Scenario, options: Options, trace: bool) -> Self {
        Self {
            seed,
            now: super::scenario::BEGIN_MS,
            key: scenario.key.clone(),
            names: scenario.names.clone(),
            sites: Vec::new(),
            clusters: Vec::new(),
            bucket: Folders::new(),
            links: Links::new(Rng::new(seed, 3)),
            truth: Truth::new(scenario.names.len()),
            scenario,
            options,
            setup: Setup::default(),
            violations: Vec::new(),
            refusals: [0; Rule::ALL.len()],
            faults: 0,
            events: 0,
            boots: 0,
            trace: trace.then(Vec::new),
            views: Vec::new(),
            healed: false,
            standby: super::standby::Standby::default(),
            notes: Vec::new(),
            clients: Rng::new(seed, 4),
            queue: BinaryHeap::with_capacity(64),
            order: 0,
        }
    }

    /// Schedules an event, `ms` from now.
    pub fn schedule(&mut self, ms: u64, event: Event) {
        self.order += 1;
        self.queue.push(Reverse(Due { at: self.now + ms, order: self.order, event }));
    }

    /// Adds a line to the readable log.
    pub fn note(&mut self, text: impl FnOnce() -> String, site: Option<usize>) {
        if let Some(trace) = &mut self.trace {
            let name = site.and_then(|s| self.names.get(s)).map_or("", SiteName::as_str);
            let (seconds, ms) = (self.now / 1_000, self.now % 1_000);
            trace.push(format!("{seconds:>5}.{ms:03} s  {:>5}  {name:8} {}", self.events, text()));
        }
    }

    /// Counts a refusal by a rule.
    pub fn count(&mut self, rule: Option<Rule>) {
        if let Some(rule) = rule {
            self.refusals[rule as usize] += 1;
        }
    }

    /// Records a broken invariant.
    pub fn violate(&mut self, invariant: &'static str, text: String) {
        let violation = Violation { invariant, text, at: self.now };
        self.note(|| format!("VIOLATION {invariant}: {}", violation.text), None);
        if self.violations.len() < 8 {
            self.violations.push(violation);
        }
    }

    /// Advances etcd to the present time.
    pub fn advance_etcd(&mut self) {
        let now = self.now;
        for cluster in &mut self.clusters {
            cluster.advance(now);
        }
    }

    /// Handles the next event; false if there is none.
    pub fn step(&mut self) -> bool {
        let Some(Reverse(due)) = self.queue.pop() else { return false };
        self.now = due.at;
        self.events += 1;
        self.handle(due.event);
        super::invariants::after_event(self);
        true
    }

    /// Handles all events up to a time.
    pub fn run_until(&mut self, at: u64) {
        while self.queue.peek().is_some_and(|Reverse(due)| due.at <= at) && self.step() {}
        self.now = at;
        self.advance_etcd();
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Tick(s, boot) => self.with_agent(s, boot, |world, agent| world.tick(s, agent)),
            Event::Deliver { from, to, message } => self.deliver(from, to, *message),
            Event::Call(s, boot) => self.with_agent(s, boot, |world, agent| world.continue_call(s, agent)),
            Event::Read(s, boot, read) => {
                self.with_agent(s, boot, |world, agent| world.drive(s, agent, *read));
            }
            Event::Evict(s, v) => self.evict(s, v),
            Event::Delete(s) => {
                let site = &mut self.sites[s];
                (site.cr, site.deleted, site.was_deleted) = (None, true, true);
            }
            Event::Supervise(s, v) => {
                self.advance_etcd();
                self.supervise(s, v);
            }
            Event::StartAgent(s) => {
                if self.sites[s].agents.is_empty() && !self.sites[s].gone {
                    self.start_agent(s);
                }
            }
            Event::EndSecondAgent(s) => {
                if self.sites[s].agents.len() > 1 {
                    self.sites[s].agents.remove(0);
                    self.sites[s].agents[0].mailbox.repeat();
                }
            }
            Event::Write => self.write(),
            Event::Strike(fault) => {
                if !self.healed {
                    self.strike(fault);
                }
            }
            Event::Mend(a, b) => {
                self.set_link(a, b, true);
                self.set_link(b, a, true);
            }
            Event::GoodNetwork => self.good_network(),
            Event::Apply(usize::MAX) => self.apply_wanted(),
            Event::SameSpec(s) | Event::Apply(s) => {
                (self.sites[s].cr, self.sites[s].deleted) = (self.scenario.current.clone(), false);
            }
            Event::Version(version) => drop(self.want_version(version)),
            Event::Hibernate(wanted) => drop(self.want_hibernation(wanted)),
            Event::Wipe(s) => drop(self.apply_fault(Fault::Wipe(s))),
            Event::Mount(s, v, disk, node) => self.mount(s, v, *disk, *node),
            Event::Space => self.clusters.iter_mut().for_each(|cluster| cluster.no_space = self.setup.full),
            Event::Ease(s) => self.ease(s),
            Event::KillNow(s, v) => self.kill_now(s, v),
            Event::Whole(fault) => self.make_whole(fault),
            Event::Link(from, to, up) => self.set_link(from, to, up),
            Event::Operator => self.operate(),
            Event::DeclareLost(s) => self.declare_lost(s),
        }
    }

    /// Ends the faults of the network between agents.
    pub(crate) const fn good_network(&mut self) {
        self.links.loss = 0;
        self.links.double = 0;
        self.links.late = 0;
    }

    /// Ends the temporary faults of a site, including lies.
    pub(crate) fn ease(&mut self, s: usize) {
        let site = &mut self.sites[s];
        site.maintenance = false;
        site.older_etcd = false;
        site.certificates_end = false;
        site.lie = None;
        for volume in &site.volumes {
            if let Some((c, at)) = volume.node {
                self.clusters[c].nodes[at].intake = usize::MAX;
            }
        }
    }

    /// A client writes through any member that runs.
    fn write(&mut self) {
        self.advance_etcd();
        let s = usize::try_from(self.clients.below(self.sites.len() as u64)).unwrap_or(0);
        let nodes = self.sites[s].volumes.iter().filter_map(|v| v.node);
        let running = nodes.into_iter().find(|(c, at)| self.clusters[*c].nodes[*at].running);
        if let Some((c, at)) = running {
            self.clusters[c].call(at, &Request::Put, 5_000, 0);
        }
        self.clusters.iter_mut().for_each(Cluster::follow_versions);
        self.schedule(1_700, Event::Write);
    }

    /// The number of a site.
    pub fn site(&self, name: &SiteName) -> Option<usize> {
        self.names.iter().position(|other| other == name)
    }

    /// The agent that represents a site: the first one.
    pub fn agent(&self, s: usize) -> Option<&Agent> {
        self.sites[s].agents.first().map(Box::as_ref)
    }
}
