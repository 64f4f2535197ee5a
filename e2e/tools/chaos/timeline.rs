//! Records events and states: prints a line for each event, and writes a page with a graph at the end.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Result;
use quorate_harness::watch::Watch;
use quorate_harness::writer::Writer;
use quorate_link::clock::Clock;
use quorate_link::shutdown::Shutdown;
use serde::Serialize;

/// How often the state is recorded.
const EVERY: Duration = Duration::from_millis(500);
/// The page, with a placeholder for the data.
const PAGE: &str = include_str!("page.html");
const HERE: &str = "/* what happened */ null";

#[derive(Debug, Serialize)]
struct Event {
    ms: u64,
    what: &'static str,
    /// The site that it concerns; empty for all.
    site: String,
    details: String,
}

/// The state, as reported by the site that executes.
#[derive(Debug, Serialize)]
struct Sample {
    ms: u64,
    voters: Vec<String>,
    learners: Vec<String>,
    leader: Option<String>,
    margin: Option<i64>,
    /// Number of acknowledged writes so far. While it does not grow, writes fail.
    acknowledged: usize,
}

#[derive(Debug, Default, Serialize)]
struct Entries {
    sites: Vec<String>,
    events: Vec<Event>,
    samples: Vec<Sample>,
}

/// The recorded timeline.
#[derive(Clone)]
pub(crate) struct Timeline {
    clock: Clock,
    entries: Arc<Mutex<Entries>>,
}

impl Timeline {
    /// All times are relative to this call.
    pub(crate) fn start(sites: &[String]) -> Self {
        let entries = Entries { sites: sites.to_vec(), ..Entries::default() };
        Self { clock: Clock::start(), entries: Arc::new(Mutex::new(entries)) }
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records and prints an event.
    pub(crate) fn record(&self, what: &'static str, site: &str, details: &str) {
        eprintln!("{:8.1} s  {what:<8} {site:<7} {details}", self.clock.elapsed().as_secs_f64());
        let (site, details) = (site.to_owned(), details.to_owned());
        self.entries().events.push(Event { ms: self.clock.now_ms(), what, site, details });
    }

    /// Number of layouts that were reached in spite of a fault.
    pub(crate) fn disturbed(&self) -> usize {
        let (mut wrong, mut disturbed, mut count) = (false, false, 0);
        for event in &self.entries().events {
            match event.what {
                "fault" => (wrong, disturbed) = (true, true),
                "mended" => wrong = false,
                "wish" => disturbed = wrong,
                "reached" => count += usize::from(disturbed),
                _ => {}
            }
        }
        count
    }

    /// Records the state regularly, until `shutdown` ends it.
    pub(crate) fn follow(&self, watch: &Watch, writer: &Writer, shutdown: &Shutdown) {
        let (timeline, watch, writer) = (self.clone(), watch.clone(), writer.clone());
        shutdown.spawn_until(async move {
            loop {
                timeline.poll(&watch, &writer);
                tokio::time::sleep(EVERY).await;
            }
        });
    }

    fn poll(&self, watch: &Watch, writer: &Writer) {
        let statuses = watch.statuses();
        let executing = statuses.values().find(|s| s.executor.as_deref() == Some(s.observed_from.as_str()));
        let sites = |role: &str| {
            let members = executing.iter().flat_map(|status| &status.members);
            members.filter(|member| member.role == role).map(|member| member.site.clone()).collect()
        };
        let sample = Sample {
            ms: self.clock.now_ms(),
            voters: sites("voter"),
            learners: sites("learner"),
            leader: executing.and_then(|s| s.members.iter().find(|m| m.leader)).map(|m| m.site.clone()),
            margin: executing.map(|status| status.arithmetic.margin),
            acknowledged: writer.acknowledged(),
        };
        self.entries().samples.push(sample);
    }

    /// Writes the page.
    pub(crate) fn page(&self, folder: &Path) -> Result<PathBuf> {
        let path = folder.join("timeline.html");
        // A `<` in a string could end the script.
        let reported = serde_json::to_string(&*self.entries())?.replace('<', "\\u003c");
        std::fs::write(&path, PAGE.replace(HERE, &reported))?;
        Ok(path)
    }
}
