//! Ends the task of a federation when nothing is left of it, or when its record is not the one that was loaded.
//!
//! The next task starts like a restarted agent, so nothing that this one remembers reaches another etcd of the same name.

use super::{Command, Controller};
use crate::federation::observed::SiteObservation;
use crate::federation::view::REACHABLE_MS;
use crate::id::SiteName;

/// The task of a deleted federation stays at least so long, so that its last status is written and received.
const LINGER_MS: u64 = 10_000;
/// And at most so long for a site that has not concluded the deletion yet, and needs the local report for that.
const LINGER_MAX_MS: u64 = 3_600_000;

/// The end of the task.
#[derive(Debug, Default)]
pub(super) struct Ending {
    /// Local clock since which nothing is left.
    since: Option<u64>,
    /// The record counts as missing only because other sites knew an earlier one.
    pub(super) unverified: bool,
    pub(super) ended: bool,
}

impl Controller {
    /// Ends the task if that is due.
    pub(super) fn end_task(&mut self) {
        let unbound = self.record.uid.is_none();
        let nothing_left = if unbound {
            self.deleted && self.missing.is_none()
        } else {
            self.record.deleted && self.facts.record_changed && self.backups_labelled()
        };
        self.ending.since = nothing_left.then(|| self.ending.since.unwrap_or(self.now));
        let lingered = self.ending.since.map(|since| self.now.saturating_sub(since));
        let why = if unbound && self.facts.record_changed && !self.facts.record_gone {
            "a record has appeared, and is read"
        } else if unbound && self.ending.unverified && self.unknown_everywhere() {
            "no site has the earlier etcd of this name any more"
        } else if lingered.is_some_and(|ms| {
            self.local_spec.is_some() || ms >= LINGER_MAX_MS || (ms >= LINGER_MS && self.concluded())
        }) {
            "the deleted federation has no record here"
        } else {
            return;
        };
        self.event("TaskEnded", why.to_owned());
        self.commands.push(Command::End);
        (self.ending.ended, self.progress) = (true, None);
    }

    /// Whether the backups of a deleted federation need this task no longer.
    pub(super) fn backups_labelled(&self) -> bool {
        self.settings.backups.is_none() || !self.record.deleted || self.facts.backups_labelled
    }

    /// Whether the local members are stopped, and every other site has stopped its own or never had any.
    fn concluded(&self) -> bool {
        let over = |observation: &SiteObservation| {
            observation.record.deleted || observation.record.uid != self.record.uid
        };
        let over =
            |site: &SiteName| self.tracker.observation(site).is_none_or(|observation| over(observation));
        // A removed site sends nothing more, so its last observation never shows the deletion.
        let observations = self.tracker.observations(self.now);
        let departed = |site: &SiteName| {
            self.record.effective.as_ref().is_some_and(|effective| !effective.spec.has_site(site))
                && observations.iter().any(|(name, last)| name == site && last.age_ms >= REACHABLE_MS)
        };
        self.facts.reports.is_empty()
            && !self.local.active()
            && (self.record.uid.is_none() || self.others().iter().all(|site| over(site) || departed(site)))
    }

    /// Whether all other sites are reachable, and none is bound to a federation.
    fn unknown_everywhere(&self) -> bool {
        let observations = self.tracker.observations(self.now);
        let unbound = |site: &SiteName| {
            observations.iter().any(|(name, reported)| {
                name == site && reported.age_ms < REACHABLE_MS && reported.observation.record.uid.is_none()
            })
        };
        self.local_spec.is_some() && self.others().iter().all(unbound)
    }
}
