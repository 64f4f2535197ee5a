//! What the agents know of a local data directory before etcd is started on it again (rule I5). If a whole host was
//! restored, the marks beside the directory are old too, and only the other sites have seen newer ones.

use std::collections::BTreeMap;

use crate::controller::{Command, Controller};
use crate::federation::member::{Incarnation, Mark, MemberReport};
use crate::id::Slot;

/// How long to wait for the first observations of other sites after a supervisor has asked; it waits for twice as long.
const OBSERVATIONS_TIMEOUT_MS: u64 = 1_000;

/// The same beside a standby, which is far away and may have been promoted (rule I26).
const STANDBY_TIMEOUT_MS: u64 = 1_800;

/// The requests of supervisors.
#[derive(Debug, Default)]
pub(crate) struct Vouching(BTreeMap<Slot, PendingVouch>);

#[derive(Debug)]
struct PendingVouch {
    /// The number of the start that it is about.
    starts: u64,
    since: u64,
    answered: bool,
}

impl Vouching {
    /// Whether an answer still waits for other sites.
    pub(crate) fn waits(&self) -> bool {
        self.0.values().any(|asked| !asked.answered)
    }

    /// The request in a report, unless it was answered.
    fn asked(&mut self, report: &MemberReport, now: u64) -> Option<&mut PendingVouch> {
        let fresh = || PendingVouch { starts: report.starts, since: now, answered: false };
        let asked = self.0.entry(report.slot.clone()).or_insert_with(fresh);
        if asked.starts != report.starts {
            *asked = fresh();
        }
        Some(asked).filter(|asked| !asked.answered)
    }
}

impl Controller {
    /// Answers the supervisors that ask, once every other site has sent an observation or timed out. Needs no record.
    pub(crate) fn vouch_for_directories(&mut self) {
        let now = self.now;
        let (has_standby, may_start) = (self.has_standby(), self.record.superseded.is_none());
        let timeout_ms = if has_standby { STANDBY_TIMEOUT_MS } else { OBSERVATIONS_TIMEOUT_MS };
        let reports: Vec<_> = self.facts.reports.iter().filter(|report| report.asks && may_start).collect();
        self.vouching.0.retain(|slot, _| reports.iter().any(|report| report.slot == *slot));
        let read = self.settings.backups.is_none() || self.facts.backups_listed_ms.is_some();
        let all = !reports.is_empty()
            && read
            && !(has_standby && self.awaits_store())
            && self.others().iter().all(|site| self.tracker.observation(site).is_some());
        for report in reports {
            let Some(asked) = self.vouching.asked(report, now) else { continue };
            let Some(there) = &report.incarnation else { continue };
            if !all && now.saturating_sub(asked.since) < timeout_ms {
                continue;
            }
            asked.answered = true;
            let recorded = self.record.incarnation(there.id).map(|i| i.mark);
            let mark = self.known_mark(there).max(recorded.unwrap_or_default());
            self.commands.push(Command::Vouch(report.slot.clone(), there.id, mark));
        }
    }

    /// How far other sites and the backups have seen a local member.
    pub(super) fn known_mark(&self, incarnation: &Incarnation) -> Mark {
        self.tracker.seen_mark(incarnation.id).max(self.served_mark(incarnation))
    }
}
