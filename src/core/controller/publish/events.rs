//! Events of a federation. Each goes to the log, to a counter and to a short ring buffer that users can read.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use serde::Serialize;

/// Events in the ring buffer.
const KEPT: usize = 200;

/// One event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Event {
    /// Sequence number, from one in each run of the agent.
    pub number: u64,
    /// The wall clock in seconds, for display only.
    pub unix_seconds: u64,
    /// The event reason.
    pub kind: &'static str,
    /// The message.
    pub text: String,
}

/// The last events of one federation; cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Events {
    ring: Arc<Mutex<VecDeque<Event>>>,
}

impl Events {
    /// Adds an event.
    pub fn push(&self, kind: &'static str, text: String, unix_seconds: u64) {
        let mut ring = self.ring.lock().unwrap_or_else(PoisonError::into_inner);
        let number = ring.back().map_or(1, |last| last.number + 1);
        if ring.len() == KEPT {
            ring.pop_front();
        }
        ring.push_back(Event { number, unix_seconds, kind, text });
    }

    /// All events in the buffer, oldest first.
    pub fn list(&self) -> Vec<Event> {
        self.since(0)
    }

    /// The events after the one with this number.
    pub fn since(&self, number: u64) -> Vec<Event> {
        let ring = self.ring.lock().unwrap_or_else(PoisonError::into_inner);
        ring.iter().filter(|event| event.number > number).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ring_forgets_the_oldest() {
        let events = Events::default();
        for n in 0..=KEPT {
            events.push("Seeded", format!("{n}"), 0);
        }
        let kept = events.list();
        assert_eq!((kept.len(), kept[0].number), (KEPT, 2));
    }
}
