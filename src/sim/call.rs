//! The executor's call to etcd: it may be sent late, be applied late, or lose its answer.

use quorate_core::controller::Input;
use quorate_core::executor::{Call, CallResult};
use quorate_core::federation::change::Change::AddLearner;
use quorate_core::id::{IncarnationId, OpId, Slot};
use quorate_core::intent::{Intent, IntentKind};

use crate::agent::Agent;
use crate::etcd::{Answer, Request, Ticket};
use crate::faults::{Io, When};
use crate::world::{Event, World};

/// The call in progress.
#[derive(Debug)]
pub(crate) enum Calling {
    /// It is about to be sent, after a pause of the process if there is one.
    Due {
        slot: Slot,
        call: Call,
        deadline_ms: u64,
        not_after_ms: u64,
    },
    Sent {
        cluster: usize,
        ticket: Ticket,
        until: u64,
        op: Option<OpId>,
        lost: bool,
    },
}

impl World {
    pub(crate) fn begin_call(
        &mut self,
        s: usize,
        agent: &mut Agent,
        slot: Slot,
        call: Call,
        times: (u64, u64),
    ) {
        let (deadline_ms, not_after_ms) = times;
        let pause = self.pause_before_send(s);
        self.await_call(s, agent, Calling::Due { slot, call, deadline_ms, not_after_ms }, pause);
    }

    fn await_call(&mut self, s: usize, agent: &mut Agent, calling: Calling, ms: u64) -> Option<CallResult> {
        agent.calling = Some(calling);
        self.schedule(ms, Event::Call(s, agent.boot));
        None
    }

    /// Sends the call, or looks for its answer.
    pub(crate) fn continue_call(&mut self, s: usize, agent: &mut Agent) {
        let Some(calling) = agent.calling.take() else { return };
        self.advance_etcd();
        let result = match calling {
            _ if agent.paused_until > self.now => {
                self.await_call(s, agent, calling, agent.paused_until - self.now)
            }
            Calling::Due { not_after_ms, .. } if agent.clock(self.now) > not_after_ms => {
                Some(CallResult::NotSent)
            }
            Calling::Due { slot, call, deadline_ms, .. } => {
                self.send_call(s, agent, &slot, &call, deadline_ms)
            }
            Calling::Sent { cluster, ticket, until, op, lost } => {
                match self.clusters[cluster].peek(ticket).filter(|_| !lost) {
                    Some(Answer::Done) => Some(CallResult::Done),
                    Some(Answer::Refused(refusal)) => {
                        self.truth.note_refused(op);
                        self.note(|| format!("etcd refuses: {}", refusal.message()), Some(s));
                        Some(CallResult::Refused(refusal.message().to_owned()))
                    }
                    None if self.now >= until => Some(CallResult::Unknown),
                    None => self.await_call(s, agent, calling, (until - self.now).min(1_000)),
                }
            }
        };
        if let Some(result) = result.filter(|_| !agent.dies) {
            self.drive(s, agent, Input::Called(result));
        }
    }

    fn send_call(
        &mut self,
        s: usize,
        agent: &mut Agent,
        slot: &Slot,
        call: &Call,
        deadline_ms: u64,
    ) -> Option<CallResult> {
        let member = self.running(s, slot).filter(|_| !self.io(s, agent, Io::Etcd, When::Before));
        let Some((cluster, at)) = member else { return Some(CallResult::Unknown) };
        let intent = agent.controller.intent().cloned();
        self.judge_send(s, cluster, at, call, intent.as_deref());
        let (request, late) = (self.request_of(s, call, intent.as_deref()), self.late_call(s));
        let ticket = self.clusters[cluster].call(at, &request, deadline_ms, late);
        self.note(|| format!("sends {call:?}"), Some(s));
        let lost = self.io(s, agent, Io::Etcd, When::After);
        let (until, op) = (self.now + deadline_ms, intent.map(|intent| intent.op));
        self.await_call(s, agent, Calling::Sent { cluster, ticket, until, op, lost }, 20)
    }

    fn request_of(&self, s: usize, call: &Call, intent: Option<&Intent>) -> Request {
        match call {
            Call::AddLearner(url) => {
                let (slot, incarnation) = match intent.map(|i| &i.kind) {
                    Some(IntentKind::Change(AddLearner { slot, incarnation, .. })) => {
                        (Some(slot), *incarnation)
                    }
                    _ => (None, IncarnationId(0)),
                };
                let site = slot.and_then(|slot| self.site(&slot.site)).unwrap_or(s);
                let name =
                    slot.map_or_default(|slot| quorate_core::node::etcd_name(&self.key, slot, incarnation));
                Request::Add { url: url.clone(), learner: true, name, site }
            }
            Call::Promote(member) => Request::Promote(*member),
            Call::Remove(member) => Request::Remove(*member),
            Call::Update(member, url) => Request::Update(*member, url.clone()),
            Call::MoveLeader(member) => Request::MoveLeader(*member),
        }
    }
}
