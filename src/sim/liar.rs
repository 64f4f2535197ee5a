//! A compromised site. With its valid certificate it publishes steps that never existed, or real ones with another
//! content or outcome. At worst it delays changes.
//!
//! Its agent and members keep working meanwhile, and it does not deny what it has sent: an attacker who controls a
//! member can send any request to etcd, and needs no lie for that.

use std::sync::Arc;

use quorate_core::federation::change::Change::{AddLearner, Promote, Remove, UpdateUrl};
use quorate_core::federation::observed::RecordSummary;
use quorate_core::id::{Digest, MemberId, OpId, PeerUrl, SiteName};
use quorate_core::intent::{HeldIntent, Intent, IntentKind, IntentState, Operation, OperationKind};
use quorate_core::membership::quorum::quorum;

use crate::rng::Rng;
use crate::world::World;

impl World {
    /// The record summary that a site publishes. A lie stays the same until it ends, whatever the record contains.
    pub(crate) fn published_summary(&self, s: usize, record: &Arc<RecordSummary>) -> Arc<RecordSummary> {
        let sent = record.intent.as_ref().is_some_and(|held| held.sent_by_me);
        match self.sites[s].lie {
            Some(lie) if !sent && !record.missing && !self.rules_alone(s) => {
                let mut summary = record.as_ref().clone();
                summary.intent = self.invented(s, record, Rng::new(lie, 8)).or(summary.intent);
                Arc::new(summary)
            }
            _ => Arc::clone(record),
        }
    }

    /// Whether a site has a quorum of voters alone: then no other site can detect whether it lies.
    fn rules_alone(&self, s: usize) -> bool {
        let (Some(conf), Some(cluster)) = (&self.truth.conf, self.clusters.last()) else { return true };
        let here = conf.voters().filter(|at| cluster.nodes[*at].site == s).count();
        here >= quorum(conf.voter_count())
    }

    fn invented(&self, s: usize, record: &RecordSummary, mut rng: Rng) -> Option<Arc<HeldIntent>> {
        // Never a higher number: peers that have seen it would permanently take the true record for a rolled-back one.
        let seq = record.seq();
        let state = [IntentState::Open, IntentState::Open, IntentState::Applied, IntentState::Void];
        let state = *rng.pick(&state)?;
        let mut intent = match &record.intent {
            Some(held) if rng.chance(50) => held.intent.as_ref().clone(),
            _ => self.any_step(s, record, &mut rng)?,
        };
        intent.seq = seq;
        match rng.below(6) {
            0 => intent.closed.clear(),
            1 => intent.closed.push(Arc::new(self.any_step(s, record, &mut rng)?)),
            2 => intent.closes_ops.clear(),
            3 => intent.executors = vec![rng.pick(&self.names)?.clone()],
            4 => intent.kind = self.any_kind(s, record, &mut rng)?,
            _ => {}
        }
        Some(Arc::new(HeldIntent::new(Arc::new(intent), state, rng.chance(50))))
    }

    fn any_step(&self, s: usize, record: &RecordSummary, rng: &mut Rng) -> Option<Intent> {
        let kinds = [OperationKind::ScaleUp, OperationKind::ReplaceLive, OperationKind::ReplaceDead];
        let executors: Vec<SiteName> = vec![self.names[s].clone()];
        let (run, number) = ((record.uid?, record.epoch), (record.seq(), OpId(rng.wide())));
        let kind = self.any_kind(s, record, rng)?;
        let operation = Operation { kind: *rng.pick(&kinds)?, source: None, new: None };
        Some(Intent {
            term: quorate_core::id::Term(1),
            ..Intent::new(run, number, kind, operation, executors)
        })
    }

    fn any_kind(&self, s: usize, record: &RecordSummary, rng: &mut Rng) -> Option<IntentKind> {
        let listed: Vec<MemberId> = self.truth.conf.as_ref()?.list.iter().map(|member| member.id).collect();
        let member = *rng.pick(&listed)?;
        let peer_url = PeerUrl("https://elsewhere:2380".into());
        Some(match rng.below(7) {
            0 | 1 => IntentKind::Change(Remove { member, learner: rng.chance(30) }),
            2 => IntentKind::Change(Promote { member }),
            3 => IntentKind::Change(UpdateUrl { member, peer_url }),
            4 => {
                let slot = self.sites[s].volumes.first()?.slot.clone();
                let incarnation = quorate_core::id::IncarnationId(rng.wide());
                IntentKind::Change(AddLearner { slot, peer_url, incarnation })
            }
            5 => {
                let generation = quorate_core::id::Generation(record.generation.0 + 1);
                IntentKind::ActivateSpec { generation, digest: Digest([7; 32]), timing: None }
            }
            _ => {
                let known = record.intent.as_ref().map(|held| held.intent.op);
                IntentKind::Void { closes: known.unwrap_or_else(|| OpId(rng.wide())) }
            }
        })
    }
}
