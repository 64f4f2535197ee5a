//! Limits of the faults, so that recovery stays possible. A majority of intact directories always remains, and a
//! simulated operator takes every decision that a rule leaves to the operator.

use quorate_core::federation::change::Change::Remove;
use quorate_core::federation::member::IncarnationState;
use quorate_core::membership::quorum::quorum;

use crate::etcd::Node;
use crate::world::World;

impl World {
    /// Whether members of a site may be destroyed. Without a majority of intact ones no software could recover.
    pub(crate) fn may_destroy(&self, s: usize, volume: Option<usize>) -> bool {
        let Some(cluster) = self.clusters.last() else { return false };
        let Some(leader) = cluster.true_leader() else { return false };
        let conf = cluster.nodes[leader].conf();
        let one = volume.and_then(|v| self.sites[s].volumes[v].node).map(|(_, at)| at);
        let goes = |at: usize| one.map_or(cluster.nodes[at].site == s, |one| one == at);
        let intact = conf.voters().filter(|at| !goes(*at) && !self.doomed(&cluster.nodes[*at]));
        // Also after a promotion, which may be decided on observations from before the loss.
        let learners = conf.members.len() - conf.voter_count();
        let here = conf.members.iter().any(|(at, _)| goes(*at));
        // Also after a removal that may be in progress.
        let going = |at: &usize| self.being_removed(cluster.nodes[*at].id);
        let rest = intact.clone().filter(|at| !going(at)).count();
        let removal = !conf.voters().any(|at| going(&at)) || rest >= quorum(conf.voter_count() - 1);
        !here || (removal && intact.count() >= quorum(conf.voter_count() + learners))
    }

    pub(crate) fn without_record(&self, s: usize) -> bool {
        let site = &self.sites[s];
        let record = site.store.record.as_ref();
        record.is_none_or(|r| (r.epoch, r.seq()) < self.truth.highest_at(s))
            || site.agents.iter().any(|agent| agent.missing())
    }

    /// Its removal is acknowledged somewhere and may be in progress.
    pub(crate) fn being_removed(&self, id: quorate_core::id::MemberId) -> bool {
        let held = self.sites.iter().filter_map(|site| site.store.record.as_ref()?.intent.as_ref());
        held.filter(|held| held.open()).any(|held| {
            matches!(held.intent.kind, quorate_core::intent::IntentKind::Change(Remove { member, .. }) if member == id)
        })
    }

    /// Whether a member counts as lost: also if it will lose writes without fsync when it ends, or if it does not run
    /// and its agent has lost the record that proves its state.
    pub(crate) fn doomed(&self, node: &Node) -> bool {
        let site = &self.sites[node.site];
        let record = site.store.record.is_none() || site.agents.iter().any(|agent| agent.missing());
        // A backup proves how far the log of the member that served it has been.
        let mut served =
            site.backups.values().flat_map(|folder| &folder.files).filter_map(|file| file.listed.served);
        !node.started
            || node.slow_disk
            || node.stalled
            || node.stuck().is_some()
            || served.any(|(id, mark)| id == node.id && mark.index.0 > node.durable() as u64)
            || self.truth.lost(node)
            || self.attested_lost(node.id)
            || (record && !node.running)
    }

    /// Whether an agent may not have learnt yet that the loss of a member was taken back. While faults strike that can
    /// take any time.
    pub(crate) fn still_counted_lost(&self, id: quorate_core::id::MemberId) -> bool {
        let reported_by = |until: &u64| (*until).max(self.truth.disturbed_until) + 2 * crate::truth::GRACE_MS;
        self.truth.attested_until.get(&id).is_some_and(|until| self.now <= reported_by(until))
    }

    /// Whether the record of any site attests that the data of a member are lost.
    pub fn attested_lost(&self, id: quorate_core::id::MemberId) -> bool {
        self.sites.iter().filter_map(|site| site.store.record.as_ref()).any(|record| {
            record.incarnations.iter().any(|i| i.member == Some(id) && i.state == IncarnationState::Lost)
        })
    }
}
