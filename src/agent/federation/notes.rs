//! Writes the notes of the controller to the log, the metrics and the list of recent events.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::controller::publish::events::Events;
use quorate_core::controller::{Failure, Granted, Names, Note};
use quorate_link::clock::Clock;
use quorate_link::repeats::{Failing, Repeats};

use crate::metrics::Metrics;

pub(super) struct Notes {
    pub(super) metrics: Arc<Metrics>,
    pub(super) events: Events,
    /// The operations that currently fail: a retry that fails for the same reason is not logged again.
    failing: BTreeMap<&'static str, Failing>,
    repeats: Repeats,
}

impl Notes {
    pub(crate) fn new(metrics: Arc<Metrics>) -> Self {
        Self { metrics, events: Events::default(), failing: BTreeMap::new(), repeats: Repeats::default() }
    }

    /// A reconcile has taken so long, including its writes.
    pub(super) fn reconciled(&self, ms: u64) {
        self.metrics.loop_seconds.observe(Duration::from_millis(ms).as_secs_f64());
    }

    pub(crate) fn take(&mut self, names: &Names, note: Note) {
        let Names { site, federation } = names;
        match note {
            Note::Event(kind, text) => {
                tracing::info!(%federation, %site, event = kind, "{text}");
                self.metrics.event(kind);
                self.events.push(kind, text, Clock::unix_seconds());
            }
            Note::Refusal(reason) => self.metrics.refused(reason),
            Note::Granted(Granted { member, term, inherited }) => {
                tracing::debug!(%federation, %member, %term, inherited, "restart token granted");
            }
            Note::Intent(kind, outcome) => self.metrics.intent(kind, outcome),
            Note::Rejected(step, violation) => {
                self.metrics.rejected(step.name());
                tracing::error!(%federation, %step, %violation, "the independent check refused the planned step: a bug");
            }
            Note::Failed(what, Failure { text, problem: None }) => {
                if self.failing.entry(what).or_default().is_new(&text) {
                    tracing::warn!(%federation, what, fault = text, "operation failed; will retry");
                }
            }
            Note::Failed(what, Failure { problem: Some(problem), .. }) => {
                if self.failing.entry(what).or_default().is_new(&problem.to_string()) {
                    let (reason, remedy) = (problem.code.name(), problem.code.remedy());
                    tracing::error!(%federation, what, reason, remedy, "{problem}");
                }
            }
            Note::Succeeded(what) => {
                self.failing.remove(what);
                tracing::info!(%federation, what, "operation succeeded after failures");
            }
            Note::Warning { peer, message, cause } => {
                if self.repeats.is_new(format!("{peer:?} {message} {cause}")) {
                    let (peer, reason) =
                        (peer.as_ref().map(tracing::field::display), Some(cause).filter(|c| !c.is_empty()));
                    tracing::warn!(%federation, peer, reason, "{message}");
                }
            }
            #[cfg(feature = "crash-points")]
            Note::Moment(step, number, moment) => super::crash::reached(step, number, &moment),
            #[cfg(not(feature = "crash-points"))]
            Note::Moment(..) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::id::{FederationKey, ObjectName, SiteName};

    use super::*;

    #[test]
    fn refusals_are_counted_and_events_are_kept() {
        let name = ObjectName::new("main").unwrap();
        let federation = FederationKey { namespace: name.clone(), name };
        let names = Names { site: SiteName::new("east").unwrap(), federation };
        let mut notes = Notes::new(Metrics::shared());
        for note in
            [Note::Refusal("NotAMember"), Note::Refusal("NotAMember"), Note::Event("Seeded", String::new())]
        {
            notes.take(&names, note);
        }
        assert!(notes.metrics.render().contains("quorate_refusals_total{reason=\"NotAMember\"} 2"));
        assert_eq!(notes.events.list()[0].kind, "Seeded");
    }
}
