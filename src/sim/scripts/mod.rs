//! Scripted tests of the controller in the simulated world. Every invariant of the histories is checked here too.

mod bootstrap;
mod changes;
mod deletion;
mod evictions;
mod fleet;
mod half_broken;
mod hibernation;
mod leaving;
mod maintenance;
mod peers;
mod records;
mod restarts;
mod rollback;
mod rotation;
mod tiebreaker;
mod upgrades;
mod ways_out;

use std::sync::Arc;

use quorate_core::condition::{Condition, ConditionType, Status};
use quorate_core::controller::publish::events::Events;
use quorate_core::controller::{Input, Published, Question, Reply, RequestId};
use quorate_core::federation::member::Process;
use quorate_core::federation::observed::ListedMember;
use quorate_core::id::{FederationKey, ObjectName, SiteName};
use quorate_core::intent::record::Record;
use quorate_core::reason::Code;
use serde_json::{Value, json};

use crate::etcd::{At, Node};
use crate::scenario::Scenario;
use crate::site::{Cr, Site, Volume};
use crate::world::{Event, Options, World};

const THREE: [&str; 3] = ["east", "north", "west"];
/// West is replaced by south.
const SWAPPED: [&str; 3] = ["east", "north", "south"];
const FOUR: [&str; 4] = ["east", "north", "south", "west"];
const PLACEMENT_AFTER_MS: u64 = 60_000;

fn site(name: &str) -> SiteName {
    SiteName::new(name).unwrap()
}

/// A spec with the default number of voters at these sites.
fn over(sites: &[&str]) -> Value {
    json!({"clusters": sites.iter().map(|name| json!({"name": name})).collect::<Vec<_>>()})
}

/// A spec with one voter at east.
fn single() -> Value {
    json!({"clusters": [{"name": "east"}], "members": 1, "allowSingleVoter": true})
}

/// The world, with sites by name.
struct Play(World);

impl Play {
    /// Agents without a spec.
    fn of(sites: &[&str]) -> Self {
        Self::beside(sites, 0)
    }

    /// The same beside an external etcd with so many voters, at the first site.
    fn beside(sites: &[&str], external: usize) -> Self {
        Self::named(("etcd", "main"), sites, external)
    }

    /// The same with another namespace and name.
    fn named((namespace, name): (&str, &str), sites: &[&str], external: usize) -> Self {
        let [namespace, name] = [namespace, name].map(|name| ObjectName::new(name).unwrap());
        let scenario = Scenario {
            name: "script",
            key: FederationKey { namespace, name },
            names: sites.iter().map(|name| site(name)).collect(),
            first: None,
            current: None,
            wanted: None,
            not_bootstrapped: true,
            loses: false,
            external,
            tiebreaker: None,
        };
        let mut world =
            World::begin(1, scenario, Options { backups: false, questions: 0, keep_views: 0 }, true);
        (world.setup.scripted, world.setup.placement_after_ms) = (true, PLACEMENT_AFTER_MS);
        let mut play = Self(world);
        for name in sites {
            play.restart(name);
        }
        play
    }

    /// One voter at each of [`THREE`], led by east; the other sites have no spec.
    fn three(sites: &[&str]) -> Self {
        let mut play = Self::of(sites);
        play.apply(&THREE, &over(&THREE));
        play.settle(3, 30);
        play
    }

    fn number(&self, name: &str) -> usize {
        self.0.site(&site(name)).unwrap()
    }

    fn at(&self, name: &str) -> &Site {
        &self.0.sites[self.number(name)]
    }

    fn set(&mut self, name: &str) -> &mut Site {
        let s = self.number(name);
        &mut self.0.sites[s]
    }

    /// The volume of the first slot.
    fn volume(&mut self, name: &str) -> &mut Volume {
        &mut self.set(name).volumes[0]
    }

    /// Its etcd.
    fn node(&mut self, name: &str) -> &mut Node {
        let (cluster, at) = self.volume(name).node.unwrap();
        &mut self.0.clusters[cluster].nodes[at]
    }

    fn record(&self, name: &str) -> Option<&Record> {
        self.at(name).store.record.as_deref()
    }

    fn apply(&mut self, at: &[&str], spec: &Value) {
        let cr = Cr::new(serde_json::from_value(spec.clone()).unwrap(), &self.0.key).unwrap();
        for name in at {
            (self.set(name).cr, self.set(name).deleted) = (Some(Arc::clone(&cr)), false);
            self.send(name, Input::Tick);
        }
    }

    /// The agents of some sites trust the roots of these, and of no others.
    fn introduce(&mut self, at: &[&str], targets: &[&str]) {
        let roots = targets.iter().fold(0, |all, name| all | self.at(name).trust.own);
        for name in at {
            self.0.set_trusted(self.number(name), roots);
        }
    }

    fn delete(&mut self, at: &[&str]) {
        for name in at {
            self.0.schedule(0, Event::Delete(self.number(name)));
        }
    }

    fn send(&mut self, name: &str, input: Input) {
        let s = self.number(name);
        let boot = self.0.agent(s).unwrap().boot;
        self.0.with_agent(s, boot, |world, agent| world.drive(s, agent, input));
    }

    /// The reply to a request, which has to come at once.
    fn ask(&mut self, at: &str, from: &str, question: Question) -> Reply {
        self.send(at, Input::Request { id: RequestId(0), site: site(from), question });
        self.set(at).agents[0].mailbox.stray.take().unwrap()
    }

    /// Restarts the agent of a site; its members keep running.
    fn restart(&mut self, name: &str) {
        self.set(name).agents.clear();
        self.0.start_agent(self.number(name));
    }

    /// Stops the etcd of the first slot until it [returns](Self::returns); its supervisor reports this process.
    fn end(&mut self, name: &str, process: Process) {
        self.0.stop_etcd(self.number(name), 0);
        (self.volume(name).process, self.volume(name).held_until) = (process, u64::MAX / 2);
    }

    fn returns(&mut self, name: &str) {
        self.volume(name).held_until = 0;
        self.0.schedule(0, Event::Supervise(self.number(name), 0));
    }

    /// Switches the machine of a site off.
    fn off(&mut self, name: &str) {
        self.end(name, Process::Exited);
        self.set(name).agents.clear();
    }

    fn on(&mut self, name: &str) {
        self.restart(name);
        self.returns(name);
    }

    /// Empties the data directory of the first slot.
    fn wipe(&mut self, name: &str) {
        assert!(self.0.apply_fault(super::faults::Fault::Wipe(self.number(name))));
    }

    /// Runs for so many ms, or until a condition holds.
    fn run(&mut self, ms: u64, holds: impl Fn(&Self) -> bool) -> Option<u64> {
        let began = self.0.now;
        while !holds(self) {
            if self.0.now >= began + ms {
                return None;
            }
            let next = self.0.now + 250;
            self.0.run_until(next);
            assert_eq!(self.0.violations, [], "{}", self.story());
        }
        Some(self.0.now - began)
    }

    fn wait(&mut self, seconds: u64) {
        self.run(seconds * 1_000, |_| false);
    }

    /// Waits until a condition holds; returns the ms that it took.
    #[track_caller]
    fn until(&mut self, limit_s: u64, holds: impl Fn(&Self) -> bool) -> u64 {
        let Some(took) = self.run(limit_s * 1_000, holds) else { panic!("not in time: {}", self.story()) };
        took
    }

    /// Checks that a condition keeps holding.
    #[track_caller]
    fn keeps(&mut self, seconds: u64, holds: impl Fn(&Self) -> bool) {
        assert_eq!(self.run(seconds * 1_000, |play| !holds(play)), None, "{}", self.story());
    }

    /// Waits until so many voters are alive, and every site of the effective spec has an empty plan.
    #[track_caller]
    fn settle(&mut self, voters: usize, limit_s: u64) -> u64 {
        self.until(limit_s, |play| play.settled(voters))
    }

    fn settled(&self, voters: usize) -> bool {
        let Some(leader) = self.leader().filter(|leader| !self.at(leader).agents.is_empty()) else {
            return false;
        };
        let done = |name: &SiteName| {
            let Status { arithmetic, plan, .. } = self.status(name.as_str());
            (arithmetic.alive, arithmetic.voters) == (voters, voters) && plan.is_empty()
        };
        let spec = self.published(leader).effective;
        self.listed().len() == voters && spec.is_some_and(|spec| spec.sites().all(done))
    }

    fn published(&self, name: &str) -> Published {
        self.at(name).agents[0].controller.published(Events::default(), &[])
    }

    fn status(&self, name: &str) -> Status {
        self.published(name).status
    }

    fn reason(&self, name: &str) -> Option<Code> {
        self.status(name).reason.map(|reason| reason.code)
    }

    fn condition(&self, name: &str, kind: ConditionType) -> Condition {
        self.status(name).conditions.into_iter().find(|condition| condition.kind == kind).unwrap()
    }

    /// The site whose member leads.
    fn leader(&self) -> Option<&str> {
        self.0.leading_site().map(|s| self.0.names[s].as_str())
    }

    /// The members, as the last leader has listed them.
    fn listed(&self) -> Vec<ListedMember> {
        self.0.truth.conf.iter().flat_map(|conf| conf.list.iter().cloned()).collect()
    }

    /// How many etcds run at a site.
    fn running(&self, name: &str) -> usize {
        let runs = |(cluster, at): &(usize, At)| self.0.clusters[*cluster].nodes[*at].running;
        self.at(name).volumes.iter().filter_map(|volume| volume.node).filter(runs).count()
    }

    /// How many etcd clusters there have been.
    fn bootstrap_limit(&self) -> usize {
        self.0.clusters.len()
    }

    /// What follows these words in the lines of the log; with a site, only in its lines.
    fn log(&self, site: Option<&str>, words: &str) -> Vec<&str> {
        let words = site.map_or_else(|| format!(" {words}"), |name| format!(" {name:8} {words}"));
        self.0.trace.iter().flatten().filter_map(|line| Some(line.split_once(&words)?.1)).collect()
    }

    /// The kinds of all calls to etcd.
    fn calls(&self) -> Vec<&str> {
        self.log(None, "sends ").into_iter().filter_map(|call| call.split('(').next()).collect()
    }

    /// The timers and peer ports of each planned restart.
    fn restarts(&self) -> Vec<&str> {
        self.log(None, "restarts with ")
    }

    /// The end of the log, and what each agent has decided.
    fn story(&self) -> String {
        let log = self.0.trace.as_deref().unwrap_or_default();
        let running = self.0.sites.iter().filter(|site| !site.agents.is_empty());
        let decisions: Vec<_> = running.map(|site| self.status(site.name.as_str()).decision).collect();
        format!("at {}\n{}\n{decisions:#?}", self.0.now, log[log.len().saturating_sub(25)..].join("\n"))
    }
}
