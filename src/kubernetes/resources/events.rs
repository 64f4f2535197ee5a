//! The Kubernetes events of a `FederatedEtcd`: one for each change of a condition, and for each eviction of backups.

use std::sync::Arc;

use kube::api::DynamicObject;
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use kube::{Client, Resource as _};
use parking_lot::Mutex;
use quorate_core::condition::{Condition, ConditionStatus, ConditionType};
use quorate_core::reason::Code;
use quorate_link::causes::chain;

use crate::client::resource;
use crate::names;

/// The API server refuses notes of this many bytes and more.
const NOTE: usize = 1023;
/// A recorder keeps its events, in order to merge repeated ones, and never returns that memory. It is replaced after so many.
const REMEMBERED: usize = 200;

/// Publishes the events of all federations; cheap to clone.
#[derive(Clone)]
pub(crate) struct Events {
    client: Client,
    /// With the number of its events.
    recorder: Arc<Mutex<Option<(Recorder, usize)>>>,
}

impl Events {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, recorder: Arc::default() }
    }

    /// The recorder for one more event.
    fn recorder(&self) -> Recorder {
        let mut current = self.recorder.lock();
        let (recorder, count) =
            current.take().filter(|(_, count)| *count < REMEMBERED).unwrap_or_else(|| {
                let (controller, instance) = (names::MANAGER.to_owned(), std::env::var("POD_NAME").ok());
                (Recorder::new(self.client.clone(), Reporter { controller, instance }), 0)
            });
        current.insert((recorder, count + 1)).0.clone()
    }

    /// Publishes events. Best effort, without a retry: the status contains the same information.
    pub(crate) async fn publish(&self, object: &DynamicObject, changes: Vec<Event>) {
        let about = object.object_ref(&resource());
        for event in changes {
            if let Err(error) = self.recorder().publish(&event, &about).await {
                tracing::debug!(reason = event.reason, error = chain(&error), "event not published");
            }
        }
    }
}

/// The events for conditions that differ from `before`. A changed message alone is no change. An object without a
/// status gets an event only if it is stalled, since all its conditions are new.
pub(crate) fn changes(before: &[Condition], now: &[Condition]) -> Vec<Event> {
    let changed = |condition: &&Condition| {
        let old = before.iter().find(|old| old.kind == condition.kind);
        // These are derived from the others.
        if matches!(condition.kind, ConditionType::Ready | ConditionType::Reconciling) {
            return false;
        }
        let stalled = condition.kind == ConditionType::Stalled && condition.status == ConditionStatus::True;
        old.map_or(stalled, |old| {
            let again = stalled && old.observed_generation != condition.observed_generation;
            again || old.status != condition.status || old.reason != condition.reason
        })
    };
    now.iter().filter(changed).map(event).collect()
}

/// A warning with the reason and the message of an event of the agent.
pub(crate) fn warning(event: &quorate_core::controller::publish::events::Event) -> Event {
    Event {
        type_: EventType::Warning,
        reason: event.kind.to_owned(),
        note: Some(event.text[..event.text.floor_char_boundary(NOTE)].to_owned()),
        action: event.kind.to_owned(),
        secondary: None,
    }
}

fn event(condition: &Condition) -> Event {
    let Condition { kind, status, reason, message, .. } = condition;
    // A step, or nothing left to do; anything else is a refusal.
    let goes_on = *status == ConditionStatus::True || reason == Code::AsWished.name();
    let well = if *kind == ConditionType::Progressing { goes_on } else { *status == kind.good() };
    Event {
        type_: if well { EventType::Normal } else { EventType::Warning },
        reason: reason.clone(),
        note: Some(message[..message.floor_char_boundary(NOTE)].to_owned()),
        // Events with the same action and reason are merged, and would keep the cause of an earlier spec.
        action: match condition.observed_generation.filter(|_| *kind == ConditionType::Stalled) {
            Some(generation) => format!("{kind:?}/{generation}"),
            None => format!("{kind:?}"),
        },
        secondary: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn condition(kind: ConditionType, status: ConditionStatus, reason: &str) -> Condition {
        Condition::new(kind, status, reason, "é".repeat(600))
    }

    #[test]
    fn each_change_is_reported_once_and_only_problems_warn() {
        let old =
            |kind, reason| Condition::new(kind, ConditionStatus::True, reason, "said otherwise".to_owned());
        let before = [
            old(ConditionType::Quorate, "Quorate"),
            old(ConditionType::Frozen, "Frozen"),
            old(ConditionType::Progressing, "AddLearner"),
            old(ConditionType::PeersReachable, "Reachable"),
        ];
        let now = [
            condition(ConditionType::Quorate, ConditionStatus::False, "QuorumLost"),
            condition(ConditionType::Frozen, ConditionStatus::False, "NotFrozen"),
            condition(ConditionType::Progressing, ConditionStatus::False, "QuorumLost"),
            condition(ConditionType::PeersReachable, ConditionStatus::True, "Reachable"),
        ];
        let reported = changes(&before, &now);
        let words: Vec<_> = reported.iter().map(|e| (e.action.as_str(), e.type_)).collect();
        assert_eq!(
            words,
            [
                ("Quorate", EventType::Warning),
                ("Frozen", EventType::Normal),
                ("Progressing", EventType::Warning)
            ]
        );
        assert!(reported.iter().all(|event| event.note.as_ref().is_some_and(|note| note.len() <= NOTE)));
        assert!(changes(&[], &now).is_empty());
    }
}
