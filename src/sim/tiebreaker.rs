//! A site with the role `Tiebreaker`, and what has to hold for it (rule I23).

use std::sync::Arc;

use quorate_core::controller::publish::events::Events;
use quorate_core::federation::spec::{Role, Spec};
use quorate_core::id::SiteName;
use quorate_core::reason::Rule;

use crate::agent::Agent;
use crate::invariants::unsettled;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::site::Cr;
use crate::world::World;

/// Percentage of the histories that have one.
const SOME: u64 = 15;
/// The round trip to it is longer by this time.
const FARTHER_US: u32 = 30_000;
/// Each move doubles the wait for the next one, until it is an hour ago.
const HANDS_OVER_MS: u64 = 3_600_000;

impl Scenario {
    /// In some histories one site is a tiebreaker.
    pub(crate) fn vary_roles(mut self, seed: u64) -> Self {
        let mut rng = Rng::new(seed, 19);
        if rng.chance(SOME) && self.external == 0 {
            self.tiebreaker = usize::try_from(rng.below(self.names.len() as u64)).ok();
            let [first, current, wanted] =
                [&self.first, &self.current, &self.wanted].map(|cr| cr.clone().map(|cr| self.with_roles(cr)));
            (self.first, self.current, self.wanted) = (first, current, wanted);
        }
        self
    }

    /// The spec with that role, where it is valid.
    pub(crate) fn with_roles(&self, cr: Arc<Cr>) -> Arc<Cr> {
        let Some(s) = self.tiebreaker else { return cr };
        let mut spec = Spec::clone(&cr.spec);
        for cluster in spec.clusters.iter_mut().filter(|cluster| cluster.name == self.names[s]) {
            cluster.role = Some(Role::Tiebreaker);
        }
        Cr::new(spec, &self.key).unwrap_or(cr)
    }
}

impl World {
    /// The round-trip time between two sites.
    pub(crate) fn rtt_us(&self, one: usize, other: usize) -> u32 {
        let is_far = one != other && self.scenario.tiebreaker.is_some_and(|far| far == one || far == other);
        self.setup.rtt_us + if is_far { FARTHER_US } else { 0 }
    }

    /// The operator applies the spec without the role of a site.
    pub(crate) fn drop_role(&mut self, site: &SiteName) -> bool {
        self.scenario.tiebreaker = None;
        self.edit_spec(|spec| {
            spec.clusters.iter_mut().filter(|one| one.name == *site).for_each(|one| one.role = None);
        })
    }

    /// Whether a site has that role in the effective spec of another one.
    fn is_tiebreaker(&self, s: usize, seen_from: usize) -> bool {
        let effective =
            self.sites[seen_from].store.record.as_ref().and_then(|record| record.effective.as_ref());
        effective.is_some_and(|effective| effective.spec.tiebreakers().contains(&self.names[s]))
    }

    /// No application of a site is led to a tiebreaker, and its own members refuse them all.
    pub(crate) fn judge_routes(&mut self, s: usize, agent: &Agent) {
        let Some(far) = self
            .scenario
            .tiebreaker
            .filter(|far| self.is_tiebreaker(*far, s) && self.events.is_multiple_of(16))
        else {
            return;
        };
        let (controller, name) = (&agent.controller, &self.names[far]);
        if self.sites[s].store.record.as_deref() != Some(controller.record()) {
            return;
        }
        let seeded = controller.record().seeded.map(|seeded| seeded.cluster);
        let nodes = self
            .clusters
            .iter()
            .filter(|cluster| Some(cluster.id) == seeded)
            .flat_map(|cluster| &cluster.nodes);
        // The slot of a member is unknown until its site has reported.
        let is_placed = |id| controller.view().is_some_and(|view| view.site_of(id).is_some());
        let clients: Vec<_> = nodes
            .filter(|node| node.site == far && is_placed(node.id))
            .map(|node| (node.id, String::new()))
            .collect();
        let is_listed = !controller.published(Events::default(), &clients).status.endpoints.is_empty();
        let is_fallback =
            controller.other_members().fallbacks.iter().flatten().any(|slot| slot.site == *name);
        if is_listed || is_fallback || controller.refuses_applications() != Some(s == far) {
            self.violate("i23", format!("applications of {} may reach the tiebreaker", self.names[s]));
        }
    }
}

/// After the faults the tiebreaker does not stay the leader.
pub(crate) fn epilogue(w: &mut World) {
    let leads = |w: &World| w.leading_site().is_some_and(|s| w.is_tiebreaker(s, s));
    if !leads(w) || unsettled(w).is_some() {
        return;
    }
    w.count(Some(Rule::I23));
    let end = w.now + HANDS_OVER_MS;
    while leads(w) && w.now < end && w.violations.is_empty() {
        w.run_until(w.now + 1_000);
    }
    if leads(w) && w.violations.is_empty() {
        w.violate("i23", format!("the tiebreaker still leads; {}", w.reasons()));
    }
}
