//! One history: the world of a seed, its faults, their repair, and the result.

use std::collections::BTreeMap;

use quorate_core::federation::view::{Desired, View};
use quorate_core::reason::Rule;

use crate::faults::{self, Fault, Timed};
use crate::invariants::unsettled;
use crate::rng::Rng;
use crate::scenario::{BEGIN_MS, Scenario};
use crate::world::{Event, Options, Violation, World};

/// Percentage of histories in which one site lies.
const LIARS: u64 = 10;
/// Faults strike within this time after the start.
const FAULTS_MS: u64 = 22_000;
/// Everything that can be repaired is repaired at this time.
pub(crate) const HEALED_AT: u64 = BEGIN_MS + 28_000;
/// After the repair the world must reach the desired state within this time: unstable leaders block changes for five
/// minutes, and the operator may be needed before and after.
const CONVERGE_TIMEOUT_MS: u64 = 900_000;

/// The result of a history.
#[derive(Debug, Clone)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// Name of the scenario.
    pub scenario: &'static str,
    /// Events.
    pub events: u64,
    /// Faults that struck.
    pub faults: u64,
    /// Steps by kind.
    pub steps: BTreeMap<&'static str, u64>,
    /// Events of the agents by reason.
    pub operations: BTreeMap<&'static str, u64>,
    /// The world reached the desired state.
    pub converged: bool,
    /// A membership operation was completed.
    pub completed: bool,
    /// Broken invariants.
    pub violations: Vec<Violation>,
    /// Refusals by rule.
    pub refusals: [u64; Rule::ALL.len()],
    /// The readable log.
    pub trace: Vec<String>,
    /// Acknowledged writes.
    pub writes: usize,
    /// Views for the benchmark.
    pub views: Vec<(View, Desired)>,
}

/// The faults of a seed.
pub fn faults_of(seed: u64) -> Vec<Timed> {
    faults_among(seed, LIARS)
}

/// The same, with another percentage of histories in which one site lies.
pub(crate) fn faults_among(seed: u64, liars: u64) -> Vec<Timed> {
    let sites = Scenario::draw(&mut Rng::new(seed, 1)).map_or(3, |scenario| scenario.names.len());
    let (from, to) = (BEGIN_MS + 2_500, BEGIN_MS + FAULTS_MS);
    let mut faults = faults::generate(&mut Rng::new(seed, 2), sites, from, to);
    // A stream of its own, so that the histories of older seeds stay the same.
    let mut liar = Rng::new(seed, 8);
    if liar.chance(liars) {
        let site = usize::try_from(liar.below(sites as u64)).unwrap_or(0);
        let lie = Fault::Lie(site, liar.next(), liar.range(5_000, 20_000));
        faults.push(Timed { at: liar.range(from, to), fault: lie });
    }
    faults.extend(faults::operations(&mut Rng::new(seed, 9), sites, from, to));
    faults.extend(faults::updates(&mut Rng::new(seed, 10), from, to));
    faults.extend(faults::upkeep(&mut Rng::new(seed, 11), sites, from, to));
    faults.extend(faults::lasting(&mut Rng::new(seed, 14), sites, from, to));
    faults.extend(crate::half_broken::draw_short(&mut Rng::new(seed, 16), sites, from, to));
    if has_backups(seed) {
        faults.extend(faults::backups(&mut Rng::new(seed, 12), sites, from, to));
    }
    faults.sort_by_key(|timed| timed.at);
    faults
}

fn has_backups(seed: u64) -> bool {
    Rng::new(seed, 7).chance(40)
}

/// Plays a seed with its own faults, or with those that are given.
pub fn play(seed: u64, given: Option<&[Timed]>, trace: bool) -> Report {
    play_with(seed, given, trace, Options { backups: has_backups(seed), questions: 25, keep_views: 0 }, None)
}

/// Plays a seed with other options, or another scenario.
pub fn play_with(
    seed: u64,
    given: Option<&[Timed]>,
    trace: bool,
    options: Options,
    scenario: Option<Scenario>,
) -> Report {
    let drawn = if given.is_none() { faults_of(seed) } else { Vec::new() };
    let faults = given.unwrap_or(&drawn);
    let scenario = scenario.or_else(|| Some(Scenario::draw(&mut Rng::new(seed, 1))?.vary_roles(seed)));
    let Some(scenario) = scenario else { return nothing(seed) };
    let name = scenario.name;
    let mut world = World::begin(seed, scenario, options, trace);
    world.vary(&mut Rng::new(seed, 15));
    for timed in faults {
        world.schedule(timed.at.saturating_sub(world.now), Event::Strike(timed.fault));
    }
    while world.now < HEALED_AT && world.violations.is_empty() && world.step() {}
    heal(&mut world);
    let end = world.now + CONVERGE_TIMEOUT_MS;
    let mut why = unsettled(&world);
    while why.is_some() && world.now < end && world.violations.is_empty() && world.step() {
        why = if world.events.is_multiple_of(8) { unsettled(&world) } else { why };
    }
    if let (Some(why), true) = (&why, world.violations.is_empty()) {
        world.violate("the operator is stuck", format!("{why}; {}", world.reasons()));
    }
    if world.violations.is_empty() {
        super::epilogue::play(&mut world);
    }
    if world.violations.is_empty() {
        super::half_broken::epilogue(&mut world);
    }
    if world.violations.is_empty() {
        super::tiebreaker::epilogue(&mut world);
    }
    if world.clusters.iter().any(|cluster| !cluster.leader_holds_everything()) {
        world.violate("no acknowledged write is lost", "the leader lacks an acknowledged write".to_owned());
    }
    if let Some(second) = super::standby::history::play(seed, &world.key, trace).filter(|_| given.is_none()) {
        world.add_results(second);
    }
    let operations = ["AddLearner", "Promote", "Remove", "UpdateUrl"];
    Report {
        seed,
        scenario: name,
        events: world.events,
        faults: world.faults,
        converged: why.is_none(),
        completed: operations.iter().any(|kind| world.truth.steps.contains_key(kind)),
        steps: world.truth.steps,
        operations: world.truth.operations,
        violations: world.violations,
        refusals: world.refusals,
        trace: world.trace.unwrap_or_default(),
        writes: world.clusters.iter().map(super::etcd::Cluster::acknowledged).sum(),
        views: world.views,
    }
}

impl World {
    /// Counts what has happened in another world too.
    fn add_results(&mut self, other: Self) {
        self.violations.extend(other.violations);
        self.trace.iter_mut().zip(other.trace).for_each(|(own, lines)| own.extend(lines));
        self.refusals.iter_mut().zip(other.refusals).for_each(|(own, more)| *own += more);
        for (kind, count) in other.truth.operations {
            *self.truth.operations.entry(kind).or_default() += count;
        }
        self.events += other.events;
    }
}

const fn nothing(seed: u64) -> Report {
    Report {
        seed,
        scenario: "none",
        events: 0,
        faults: 0,
        steps: BTreeMap::new(),
        operations: BTreeMap::new(),
        converged: false,
        completed: false,
        violations: Vec::new(),
        refusals: [0; Rule::ALL.len()],
        trace: Vec::new(),
        writes: 0,
        views: Vec::new(),
    }
}

/// Ends the faults that pass: links, machines and agents are back, and all sites have the same spec. Lost data stay lost,
/// and the rest is left to the operator.
fn heal(world: &mut World) {
    world.note(|| "everything is repaired".to_owned(), None);
    world.healed = true;
    world.good_network();
    world.apply_wanted();
    for s in 0..world.sites.len() {
        for other in 0..world.sites.len() {
            world.set_link(s, other, true);
        }
        world.ease(s);
        world.sites[s].armed.clear();
        // The older one has lost its lease, as always.
        let elder = world.sites[s].agents.len().saturating_sub(1);
        world.sites[s].agents.drain(..elder);
        world.sites[s].agents.iter_mut().for_each(|agent| agent.paused_until = 0);
        world.schedule(2_500, Event::SameSpec(s));
        world.schedule(10, Event::StartAgent(s));
        for v in 0..world.sites[s].volumes.len() {
            world.sites[s].volumes[v].held_until = 0;
            if let Some((c, at)) = world.sites[s].volumes[v].node {
                world.clusters[c].nodes[at].slow_disk = false;
            }
            world.schedule(20, Event::Supervise(s, v));
        }
    }
    world.schedule(10, Event::Space);
    world.schedule(super::operator::POLL_INTERVAL_MS, Event::Operator);
}
