//! The events in the logs of the agents.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;
use std::sync::PoisonError;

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

/// What was read of one log. A wait for an event asks fifty times a second, so each line is parsed once.
#[derive(Debug, Default)]
pub(super) struct ReadLog {
    /// The beginning of the file, with the time of its first line. It tells whether the log was replaced.
    head: Vec<u8>,
    length: u64,
    events: Vec<LoggedEvent>,
}

impl ReadLog {
    fn update(&mut self, path: &Path) -> io::Result<()> {
        let (mut file, mut head, mut new) = (File::open(path)?, Vec::new(), Vec::new());
        file.by_ref().take(64).read_to_end(&mut head)?;
        if head != self.head || file.metadata()?.len() < self.length {
            *self = Self { head, ..Self::default() };
        }
        file.seek(SeekFrom::Start(self.length))?;
        file.read_to_end(&mut new)?;
        // The last line may be incomplete.
        new.truncate(new.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1));
        self.length += new.len() as u64;
        self.events.extend(String::from_utf8_lossy(&new).lines().filter_map(LoggedEvent::parse));
        Ok(())
    }
}

impl Sites {
    /// All events that the agents have logged, in order of time, including those of agents that have ended. If an agent
    /// did not learn how a step ended, the next executor logs the step again. Such repetitions are left out.
    pub fn history(&self) -> Vec<LoggedEvent> {
        let (mut logs, mut all) = (self.logs.lock().unwrap_or_else(PoisonError::into_inner), Vec::new());
        for site in &self.mesh.sites {
            let log = logs.entry(site.name.clone()).or_default();
            // The log may not exist yet.
            if log.update(&site.log()).is_ok() {
                all.extend(log.events.iter().cloned());
            }
        }
        all.sort_by_key(|event| event.timestamp);
        let mut known = BTreeSet::new();
        all.retain(|event| event.once().is_none_or(|step| known.insert(step)));
        all
    }
}

#[test]
fn a_log_is_followed_until_it_is_replaced() {
    let line = |second: u8| {
        format!(
            r#"{{"timestamp":"2027-01-01T00:00:0{second}Z","site":"east","event":"{second}","message":""}}"#
        )
    };
    let (file, mut log) = (tempfile::NamedTempFile::new().unwrap(), ReadLog::default());
    let mut events = |text: String| {
        std::fs::write(file.path(), text).unwrap();
        log.update(file.path()).unwrap();
        log.events.iter().map(|logged| logged.event.as_str()).collect::<String>()
    };
    assert_eq!(events(format!("{}\n{}", line(1), &line(2)[..20])), "1");
    assert_eq!(events(format!("{}\n{}\n", line(1), line(2))), "12");
    assert_eq!(events(format!("{}\n{}\n{}\n", line(3), line(4), line(5))), "345");
}
