//! The events in the logs of the agents.

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde::Deserialize;

use super::Sites;

/// An event in an agent's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoggedEvent {
    /// Time on the clock of the machine.
    pub timestamp: Timestamp,
    /// The site of the agent.
    pub site: String,
    /// The name of the event.
    pub event: String,
    /// Its description.
    pub message: String,
}

#[derive(Deserialize)]
struct Line {
    timestamp: String,
    site: String,
    event: String,
    message: String,
}

impl LoggedEvent {
    /// Reads a line of an agent's log; none if it is no event.
    pub fn parse(line: &str) -> Option<Self> {
        let Line { timestamp, site, event, message } = serde_json::from_str(line).ok()?;
        Some(Self { timestamp: timestamp.parse().ok()?, site, event, message })
    }

    /// Identifies a promotion or a removal by the id of the member, which occurs only once in an etcd cluster.
    fn once(&self) -> Option<String> {
        let once = ["LearnerPromoted", "LearnerRemoved", "VoterRemoved"].contains(&self.event.as_str());
        let (step, _) = self.message.split_once(" (")?;
        once.then(|| format!("{} {step}", self.event))
    }
}

impl Sites {
    /// All events that the agents have logged, in order of time, including those of agents that have ended. If an agent
    /// did not learn how a step ended, the next executor logs the step again. Such repetitions are left out.
    pub fn history(&self) -> Vec<LoggedEvent> {
        let mut all = Vec::new();
        for site in &self.mesh.sites {
            // The log may not exist yet, and its last line may be incomplete.
            let text = std::fs::read_to_string(site.log()).unwrap_or_default();
            all.extend(text.lines().filter_map(LoggedEvent::parse));
        }
        all.sort_by_key(|event| event.timestamp);
        let mut known = BTreeSet::new();
        all.retain(|event| event.once().is_none_or(|step| known.insert(step)));
        all
    }
}
