//! A site that is not to be trusted with the members of others sends requests that only the executor may send.

use std::sync::Arc;

use quorate_core::controller::{Input, Question, RequestId};
use quorate_core::federation::change::Change::Remove;
use quorate_core::id::{Generation, OpId, Seq, SiteName};
use quorate_core::intent::retirement::Retired;
use quorate_core::intent::{Intent, IntentKind, IntentState, Operation, OperationKind, Resolution};

use crate::world::World;

impl World {
    /// Claims at site `s` that its member is removed; the draw decides who does so, and how. A participant is
    /// contradicted only by a local voter that knows its leader, so it strikes only then; an outsider at any time.
    pub(crate) fn forge(&mut self, s: usize, draw: u64) -> bool {
        let Some(agent) = self.agent(s).filter(|agent| agent.paused_until <= self.now) else { return false };
        let (boot, record) = (agent.boot, agent.controller.record());
        let Some(((c, at), uid)) = self.filled(s).and_then(|v| self.sites[s].volumes[v].node).zip(record.uid)
        else {
            return false;
        };
        let (cluster, member) = (&self.clusters[c], self.clusters[c].nodes[at].id);
        let alive = agent
            .controller
            .view()
            .and_then(|view| view.member(member))
            .is_some_and(|m| m.liveness.alive() && !m.learner);
        let led = cluster
            .linearizable_list(at)
            .and_then(|_| cluster.nodes[at].leader())
            .filter(|_| alive && self.sites[s].armed.is_empty());
        let insider = usize::try_from(draw / 3).unwrap_or(0) % self.names.len();
        let from = match led {
            Some(leader) if insider != s && insider != cluster.nodes[leader].site => {
                Ok(self.names[insider].clone())
            }
            _ => SiteName::new("outsider"),
        };
        let Ok(site) = from else { return false };
        let (epoch, seq, op) = (record.epoch, Seq(record.seq().0 + 1_000), OpId(u128::from(draw)));
        let kind = IntentKind::Change(Remove { member, learner: false });
        let operation = Operation { kind: OperationKind::ReplaceLive, source: None, new: None };
        let intent = Arc::new(Intent::new((uid, epoch), (seq, op), kind, operation, vec![site.clone()]));
        let ask = |question| Input::Request { id: RequestId(0), site: site.clone(), question };
        let input = match draw % 3 {
            0 => ask(Question::Propose(intent)),
            1 => {
                let (state, closed) = (IntentState::Applied, Vec::new());
                ask(Question::Resolve(Arc::new(Resolution { uid, epoch, seq, op, state, closed, intent })))
            }
            _ => {
                let notice = Retired { uid, epoch, generation: Generation(99), removed: vec![member] };
                Input::Retired { site: site.clone(), notice: Box::new(notice) }
            }
        };
        self.with_agent(s, boot, |world, agent| {
            world.drive(s, agent, input);
            let record = agent.controller.record();
            if record.seq() == seq || record.retired == Some(Generation(99)) {
                world.violate("forgery", format!("site {site} was believed"));
            }
        });
        *self.truth.operations.entry("ForgeryRefused").or_default() += 1;
        true
    }
}
