//! What the agents know of a local data directory before etcd is started on it again (rule I5). If a whole host was
//! restored, the marks beside the directory are old too, and only the other sites have seen newer ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::federation::member::MemberReport;
use quorate_core::id::Slot;

use super::{Event, Federation};
use crate::ports::{Runtime as _, World};

/// How long to wait for the first observations of other sites after a supervisor has asked; it waits for twice as long.
const PATIENCE_MS: u64 = 1_000;

/// The requests of supervisors.
#[derive(Debug, Default)]
pub(super) struct Vouching(BTreeMap<Slot, Asked>);

#[derive(Debug)]
struct Asked {
    /// The number of the start that it is about.
    starts: u64,
    since: u64,
    answered: bool,
}

impl Vouching {
    /// Whether an answer still waits for other sites.
    pub(super) fn waits(&self) -> bool {
        self.0.values().any(|asked| !asked.answered)
    }

    /// The request in a report, unless it was answered.
    fn asked(&mut self, report: &MemberReport, now: u64) -> Option<&mut Asked> {
        let fresh = || Asked { starts: report.starts, since: now, answered: false };
        let asked = self.0.entry(report.slot.clone()).or_insert_with(fresh);
        if asked.starts != report.starts {
            *asked = fresh();
        }
        Some(asked).filter(|asked| !asked.answered)
    }
}

impl<W: World> Federation<W> {
    /// Answers the supervisors that ask, once every other site has sent an observation or timed out. Needs no record.
    pub(super) fn vouch(&mut self) {
        let now = self.now();
        let heard = self.tracker.heard(now);
        let all = self.others().iter().all(|site| heard.iter().any(|(name, _)| name == site));
        let reports: Vec<_> = self.ports.runtime.reports().into_iter().filter(|report| report.asks).collect();
        self.vouching.0.retain(|slot, _| reports.iter().any(|report| report.slot == *slot));
        for report in reports {
            let Some(asked) = self.vouching.asked(&report, now) else { continue };
            let Some(id) = report.incarnation.as_ref().map(|i| i.id) else { continue };
            if !all && now.saturating_sub(asked.since) < PATIENCE_MS {
                continue;
            }
            asked.answered = true;
            let recorded = self.record.incarnations.iter().find(|i| i.id == id).map(|i| i.mark);
            let mark = self.tracker.seen_mark(id).max(recorded.unwrap_or_default());
            let (runtime, slot) = (Arc::clone(&self.ports.runtime), report.slot);
            self.spawn(async move {
                if let Err(error) = runtime.vouch(&slot, id, mark).await {
                    tracing::debug!(%slot, %error, "the supervisor did not accept the mark for its directory");
                }
                Event::Vouched
            });
        }
    }
}
