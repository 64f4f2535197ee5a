//! What quorate has to get out of a half-broken world. Every expectation follows from the true state.

use quorate_core::controller::publish::events::Events;
use quorate_core::federation::view::View;
use quorate_core::reason::{Code, Rule};

use super::{HalfBroken, draw};
use crate::agent::Agent;
use crate::backups::OVERDUE_MS;
use crate::etcd::{At, Cluster, Stuck};
use crate::invariants::unsettled;
use crate::rng::Rng;
use crate::scenario::BEGIN_MS;
use crate::truth::GRACE_MS;
use crate::world::World;

/// The name under which restarts of stuck members are counted.
pub(super) const RESTARTED: &str = "StuckRestarted";
/// Percentage of the histories that end with such faults.
const SOME: u64 = 6;
/// How long they last.
const LASTS_MS: u64 = 200_000;
/// So many moves of the leader and restarts are permitted meanwhile.
const MOVES: usize = 3;
const RESTARTS: u64 = 4;

impl World {
    /// No status says `QuorumLost` beside a member that serves reads.
    pub(crate) fn judge_quorum(&mut self, s: usize, agent: &mut Agent) {
        let cluster = agent.controller.record().seeded.map(|seeded| seeded.cluster);
        let reads = |(c, at): (usize, At)| {
            Some(self.clusters[c].id) == cluster && self.clusters[c].linearizable_list(at).is_some()
        };
        let (serves, now) = (self.members_at(s).any(reads) && !agent.missing(), self.now);
        // A longer pause of the agent begins the count again.
        let since = agent.served.filter(|(_, last)| now < last + 3_000).map_or(now, |(since, _)| since);
        // So does a start of a member, or a true loss of the quorum, between two calls.
        let started = self.members_at(s).filter_map(|(_, at)| self.truth.steady_since.get(at).copied()).min();
        let since = since.max(started.unwrap_or(0)).max(self.truth.leaderless_at);
        agent.served = serves.then_some((since, now));
        let is_whole = |view: &View| view.leader.is_some() && view.voters().all(|m| m.liveness.alive());
        let is_lost = || {
            let status = agent.controller.published(Events::default(), &[]).status;
            status.conditions.iter().any(|condition| condition.reason == Code::QuorumLost.name())
        };
        if serves
            && since + GRACE_MS < now
            && agent.controller.view().is_some_and(|view| !is_whole(view))
            && is_lost()
        {
            self.violate(
                "status",
                format!("site {} reports QuorumLost while its member serves reads", self.names[s]),
            );
        }
    }

    fn restarted(&self) -> u64 {
        self.truth.operations.get(RESTARTED).copied().unwrap_or(0)
    }

    /// The highest revision in the backups of any site.
    fn saved_revision(&self) -> i64 {
        let files = self.sites.iter().flat_map(|site| site.backups.values()).flat_map(|folder| &folder.files);
        let own = self.clusters.last().map(|cluster| cluster.id);
        files.filter(|file| file.listed.cluster == own).map(|file| file.to.revision.0).max().unwrap_or(0)
    }

    /// What one fault must not have prevented. `written` is the revision of half a minute ago.
    fn shortcoming(&self, fault: HalfBroken, written: i64) -> Option<String> {
        let cluster = self.clusters.last()?;
        let voters: Vec<At> = self.truth.conf.as_ref()?.voters().collect();
        let site = |at: At| cluster.nodes[at].site;
        let hub =
            voters.iter().any(|one| voters.iter().all(|other| self.links.both(site(*one), site(*other))));
        let serves = |at: &&At| cluster.linearizable_list(**at).is_some();
        // A stuck follower is left to the operator, and a link that flaps has no state to judge.
        let mut expected = voters.iter().filter(|at| {
            hub && cluster.nodes[**at].stuck().is_none() && !matches!(fault, HalfBroken::Flaps(..))
        });
        if let Some(at) = expected.find(|at| !serves(at)) {
            return Some(format!("site {} cannot write", self.names[site(*at)]));
        }
        if matches!(fault, HalfBroken::Stuck(..) | HalfBroken::DeadConnections)
            && !voters.iter().any(|at| serves(&at))
        {
            return Some("the stuck members are not restarted".to_owned());
        }
        let leader = site(cluster.true_leader()?);
        let elsewhere = |s: usize| voters.iter().filter(|at| site(**at) != s).count();
        let (others, makes_backups) = match fault {
            HalfBroken::AgentAway(s) => {
                (Some(s).filter(|s| 2 * elsewhere(*s) > voters.len()), elsewhere(s) > 0)
            }
            HalfBroken::SlowSyncs(s) => (Some(s).filter(|s| elsewhere(*s) > 0), true),
            HalfBroken::BackupsHang(s) => (None, elsewhere(s) > 0),
            _ => (None, true),
        };
        if others == Some(leader) {
            return Some("the leader has not moved".to_owned());
        }
        if self.options.backups && makes_backups && self.saved_revision() < written {
            return Some(format!("no site has a backup of revision {written}"));
        }
        let HalfBroken::SecondBoot(s) = fault else { return None };
        let other = voters
            .iter()
            .map(|at| site(*at))
            .find(|other| *other != s && self.sites[s].setup.copy.is_some())?;
        let status = self.agent(other)?.controller.published(Events::default(), &[]).status;
        let is_named = status.warnings.iter().any(|warning| warning.reason == Code::DuplicateAgent.name());
        (elsewhere(s) < voters.len() && (!is_named || status.arithmetic.alive < voters.len()))
            .then(|| "the copy is not named, or accepted".to_owned())
    }
}

fn revision(cluster: &Cluster) -> i64 {
    cluster.nodes.iter().map(crate::etcd::Node::revision).max().unwrap_or(0)
}

/// Some histories end with one such fault, which quorate has to make up for, or with two, which have to do no harm.
pub(crate) fn epilogue(w: &mut World) {
    let mut rng = Rng::new(w.seed, 17);
    if !rng.chance(SOME) || w.sites.iter().any(|site| site.gone) {
        return;
    }
    w.run_until(w.truth.disturbed_until.max(BEGIN_MS + w.scenario_ends_ms()).max(w.now) + GRACE_MS);
    let settled = w.until("the desired state", |w| unsettled(w).is_none());
    let Some(leader) = w.leading_site().filter(|_| settled.is_ok() && !w.has_stragglers()) else { return };
    w.announce("HalfBroken");
    let faults: Vec<_> =
        (0..=u8::from(rng.chance(30))).map(|_| draw(&mut rng, w.sites.len(), leader)).collect();
    w.note(|| format!("FAULT {faults:?}"), None);
    let earlier =
        w.agent(leader).and_then(|agent| agent.controller.view()).map_or(0, |view| view.history.moves);
    let (began, restarted) = (w.now, w.restarted());
    // Each earlier move doubles the waits.
    let lasts_ms = (LASTS_MS << earlier.min(2))
        + if matches!(faults[..], [HalfBroken::BackupsHang(_)]) { OVERDUE_MS } else { 0 };
    let struck = faults.iter().filter(|fault| w.break_half(**fault, lasts_ms)).count();
    let (mut written, mut moves) = (0, 0);
    while w.now + 2_000 < began + lasts_ms && w.violations.is_empty() {
        w.run_until(w.now + 1_000);
        if w.now + 32_000 < began + lasts_ms {
            written = w.clusters.last().map_or(0, revision);
        }
        let views = w.sites.iter().filter_map(|site| site.agents.first()?.controller.view());
        moves = views
            .map(|view| view.history.moves.saturating_sub(earlier) as usize)
            .max()
            .unwrap_or(0)
            .max(moves);
    }
    w.count((moves > 0).then_some(Rule::I27));
    let is_stuck = |fault: &HalfBroken| {
        matches!(fault, HalfBroken::Stuck(_, Stuck::Frozen | Stuck::Hung) | HalfBroken::DeadConnections)
    };
    let (restarts, most) =
        (w.restarted() - restarted, if faults.iter().any(is_stuck) { RESTARTS } else { 0 });
    let excess = (moves > MOVES * faults.len() || restarts > most * faults.len() as u64)
        .then(|| format!("{moves} moves and {restarts} restarts"));
    let short = faults
        .first()
        .filter(|_| (faults.len(), struck) == (1, 1))
        .and_then(|fault| w.shortcoming(*fault, written));
    if let (Some(what), true) = (excess.or(short), w.violations.is_empty()) {
        w.violate("half-broken", format!("{faults:?}: {what}; {}", w.reasons()));
    }
    w.run_until(began + lasts_ms);
    if w.until("the repair", |w| unsettled(w).is_none()).is_err() && w.violations.is_empty() {
        w.violate(
            "the operator is stuck",
            format!("after {faults:?}: {}; {}", unsettled(w).unwrap_or_default(), w.reasons()),
        );
    }
}
