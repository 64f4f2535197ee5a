//! Stops a federation whose `FederatedEtcd` was deleted at every site, and resumes it when it is declared again.

use crate::controller::Controller;
use crate::controller::durable::{Change, Stored};
use crate::federation::view::REACHABLE_MS;
use crate::reason::{Code, Reason};
use crate::{ballot, deletion};

impl Controller {
    pub(crate) fn handle_deletion(&mut self) {
        // What is declared after the record of a deleted federation was removed is for the next task.
        let removed = self.record.deleted && self.facts.record_changed;
        if removed || !(self.deleted || self.record.deleted) {
            return;
        }
        let (me, observations, parts) = (&self.names.site, self.tracker.observations(self.now), self.sites());
        let deletion = deletion::judge(me, self.deleted, &self.record, &parts, &observations);
        let Some(next) = self.record.deleted_by(self.local_spec.is_some(), &deletion) else { return };
        let stopped = "deleted in every cluster: members are stopped, data and record stay".to_owned();
        if !next.deleted {
            let text = "declared again: members start on their data".to_owned();
            self.write(Change::record(next).event("Resumed", text));
        } else if self.namespace_ends().is_some() {
            // Nothing can be written there any more, and the record is deleted with the namespace. No site needs it:
            // the others know of the deletion from their own FederatedEtcd.
            self.record = Stored::new(next.into(), self.record.version());
            self.event("Deleted", stopped);
            self.start_over();
        } else {
            self.write(Change::record(next).event("Deleted", stopped));
        }
    }

    /// Whether no member should run here.
    pub(crate) fn at_rest(&self) -> bool {
        self.record.departed() || self.record.deleted
    }

    /// The reason to report while there is no readable record.
    pub(crate) fn why_missing(&self) -> Reason {
        let observations = self.tracker.observations(self.now);
        let me = &self.names.site;
        let reports =
            |site| observations.iter().any(|(name, reported)| name == site && reported.age_ms < REACHABLE_MS);
        let asked = self
            .local_spec
            .as_ref()
            .is_some_and(|own| own.spec.sites().all(|site| site == me || reports(site)));
        let code = if asked { ballot::missing(&observations, false) } else { Code::NoRecord };
        Reason::new(code).site(me)
    }
}
