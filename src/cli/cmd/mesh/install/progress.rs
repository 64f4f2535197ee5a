//! Waits in several clusters at once, with one spinner.

use std::cell::RefCell;
use std::time::Duration;

use quorate_link::clock::Clock;
use serde_json::Value;

use super::site::Site;
use crate::cmd::mesh::cluster::{items, text};
use crate::failure::{Exit, Failure};
use crate::output::progress::Spinner;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The result of one check.
pub(super) enum Polled<T> {
    Done(T),
    /// What is still missing.
    Pending(String),
}

pub(super) struct Progress {
    spinner: RefCell<Spinner>,
    timeout: Duration,
}

impl Progress {
    pub(super) fn start(timeout: Duration) -> Self {
        Self { spinner: RefCell::new(Spinner::start("reading the clusters")), timeout }
    }

    pub(super) fn show(&self, text: &str) {
        self.spinner.borrow_mut().set_message(text);
    }

    /// Prints a line that stays.
    pub(super) fn done(&self, text: &str) {
        self.spinner.borrow_mut().keep(text);
    }

    /// The time limit of each wait.
    pub(super) const fn seconds(&self) -> u64 {
        self.timeout.as_secs()
    }

    /// Like [`Self::until`]. A timeout shows the newest event of the objects whose names contain `name`.
    pub(super) async fn until_in<T>(
        &self,
        site: &Site,
        name: &str,
        hint: &str,
        check: impl AsyncFn() -> Result<Polled<T>, Failure>,
    ) -> Result<T, Failure> {
        match self.until(site.name(), hint, check).await {
            Err(failure) if failure.exit == Exit::Timeout => {
                let events = site.cluster.get(&["events"]).await.unwrap_or_default();
                Err(match newest(&events["items"], name) {
                    Some(event) => failure.also(&Failure::message(Exit::Timeout, event)),
                    None => failure,
                })
            }
            result => result,
        }
    }

    /// Repeats a check in one cluster, also while that does not answer. `hint` is for the timeout.
    pub(super) async fn until<T>(
        &self,
        site: &str,
        hint: &str,
        check: impl AsyncFn() -> Result<Polled<T>, Failure>,
    ) -> Result<T, Failure> {
        let (clock, mut shown) = (Clock::start(), String::new());
        loop {
            let late = clock.elapsed() >= self.timeout;
            let missing = match check().await {
                Ok(Polled::Done(value)) => return Ok(value),
                Ok(Polled::Pending(missing)) => format!("{site}: {missing}"),
                Err(failure) if matches!(failure.exit, Exit::Unreachable | Exit::Timeout) && !late => {
                    format!("{site}: no answer yet")
                }
                Err(failure) => return Err(failure),
            };
            if late {
                return Err(Failure::message(
                    Exit::Timeout,
                    format!("timed out after {} s: {missing}", self.timeout.as_secs()),
                )
                .hint(hint));
            }
            if missing != shown {
                // Without this word it would read like a failure.
                let prefix = if missing.contains("waiting") { "" } else { "waiting: " };
                self.show(&format!("{prefix}{missing}"));
                shown = missing;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The newest event that may explain a wait. Provisioners of volumes and load balancers report theirs as normal.
pub(super) fn newest(events: &Value, name: &str) -> Option<String> {
    let explains = |event: &&Value| {
        let object = &event["involvedObject"];
        text(&object["name"]).contains(name)
            && !["WaitForFirstConsumer", "WaitForPodScheduled"].contains(&text(&event["reason"]))
            && (event["type"] == "Warning"
                || ["PersistentVolumeClaim", "Service"].contains(&text(&object["kind"])))
    };
    let time = |event: &&Value| {
        [&event["series"]["lastObservedTime"], &event["lastTimestamp"], &event["eventTime"]]
            .map(|time| text(time).to_owned())
            .into_iter()
            .max()
    };
    let event = items(events).filter(explains).max_by_key(time)?;
    let [kind, object] = ["kind", "name"].map(|field| text(&event["involvedObject"][field]));
    Some(format!(
        "the newest event, of {kind} {object}: {}: {}",
        text(&event["reason"]),
        text(&event["message"])
    ))
}
