//! What must never happen. Each write is checked.

use std::collections::{BTreeSet, VecDeque};

use super::cluster::{is_ready, node_of, slot_of};
use super::controller::{Federation, slot_name};
use super::server::State;
use super::store::{Actor, Change, is_deleting};

/// More requests and calls within [`BUSY_MS`] are a loop without a pause. A start needs less than half of them.
const BUSY: usize = 400;
const BUSY_MS: u64 = 10_000;

#[derive(Default)]
pub(super) struct Rules {
    /// The number of changes that are checked.
    checked: usize,
    /// The budgets that the agent has opened.
    open: BTreeSet<String>,
    /// The pods that are down because the agent has deleted them, or has permitted that.
    stopped: BTreeSet<String>,
    /// The nodes that never come back.
    pub(super) lost: BTreeSet<String>,
    /// Recent times, each with the number of requests and calls until then.
    requests: VecDeque<(u64, usize)>,
}

impl Rules {
    pub(super) fn check(&mut self, state: &State, federation: &Federation) -> Result<(), String> {
        for change in &state.store.journal[self.checked..] {
            let Change { actor, key: (resource, name), .. } = change;
            self.check_change(change, federation)
                .map_err(|rule| format!("{actor:?}, {resource}/{name}: {rule}"))?;
        }
        self.checked = state.store.journal.len();
        self.stopped.retain(|slot| !federation.retired.contains(slot));
        let (now_ms, count) = (state.store.clock.now_ms(), state.requests.len() + state.calls);
        self.requests.push_back((now_ms, count));
        while self.requests.pop_front_if(|(at_ms, _)| *at_ms + BUSY_MS < now_ms).is_some() {}
        if state.spins || count - self.requests[0].1 > BUSY {
            return Err(format!("the agent works without a pause: {:?}", state.requests.last()));
        }
        Ok(())
    }

    fn check_change(&mut self, change: &Change, federation: &Federation) -> Result<(), &'static str> {
        let Change { actor, key: (resource, name), before, after, deleted } = change;
        let slot = slot_of(after).unwrap_or_default();
        if resource == "poddisruptionbudgets" {
            if *deleted || after["spec"]["minAvailable"] != 0 {
                self.open.remove(name);
            } else if *actor == Actor::Agent && self.open.insert(name.clone()) && self.open.len() > 1 {
                return Err("two budgets are open");
            }
        }
        if resource == "pods" && is_ready(after) {
            self.stopped.remove(slot);
        }
        if !is_deleting(after) || before.as_deref().is_some_and(is_deleting) {
            return Ok(());
        }
        let is_over = federation.ended || federation.predecessors > 0;
        let has_token = federation.token.as_ref().is_some_and(|token| slot_name(token) == slot);
        let (holds, rule) = match (actor, resource.as_str()) {
            // Their owners are a StatefulSet and a Service, whose deletions are checked.
            (Actor::Person | Actor::Kubernetes, _) | (Actor::Collector, "pods" | "tlsroutes") => {
                return Ok(());
            }
            (Actor::Collector, _) => (is_over, "it is deleted with the FederatedEtcd while the etcd runs"),
            (Actor::Agent, "pods") if node_of(after).is_none() => return Ok(()),
            (Actor::Agent, "pods") if !has_token => (false, "a member is stopped without the token"),
            (Actor::Agent | Actor::Drain, "pods") => {
                self.stopped.insert(slot.to_owned());
                (self.stopped.len() == 1, "two members are stopped at once")
            }
            (_, "statefulsets") => {
                (is_over || federation.retired.contains(name), "its member is still needed")
            }
            (_, "persistentvolumeclaims") => {
                let node = after["spec"]["volumeName"].as_str().unwrap_or_default();
                (self.lost.contains(node), "its node is not lost")
            }
            _ => (
                is_over || !["main-client", "main-client-tls"].contains(&name.as_str()),
                "applications need it",
            ),
        };
        holds.then_some(()).ok_or(rule)
    }
}
