//! Restores what was deleted outside quorate: the record, the high-water marks, and the objects of the runtime.

use super::rebuild_record;
use crate::controller::durable::{Change, RECORD, Stored};
use crate::controller::{Command, Controller, Failure, Loaded};
use crate::reason::{Code, Reason};

/// Delay after a failed attempt.
const WRITE_RETRY_MS: u64 = 2_000;

/// What is still to be restored.
#[derive(Debug, Default)]
pub(crate) struct Restoring {
    /// A deleted record is not restored before this time, local clock.
    again_at: u64,
    marks: bool,
}

impl Controller {
    /// Applies the desired state once more.
    pub(crate) fn reconcile(&mut self) {
        // What is left of an ended federation may be deleted by the operator.
        if self.has_ended() {
            return;
        }
        self.commands.push(Command::Renew);
        self.restarts.distrust();
        self.restoring.marks = true;
    }

    /// Whether the federation has ended here, or was neither declared nor joined.
    fn has_ended(&self) -> bool {
        self.at_rest() || (self.local_spec.is_none() && self.record.uid.is_none())
    }

    /// Restores a deleted record, or has it rebuilt from the other sites. Nothing is promised before that, because no
    /// write of it succeeds.
    pub(crate) fn restore_deleted_record(&mut self) {
        // The next namespace of the same name gets nothing before it has the `FederatedEtcd`.
        let wanted = self.local_spec.is_some() || (!self.has_ended() && self.namespace_ends().is_none());
        // The task of a deleted federation ends with its record.
        if self.facts.record_gone && wanted && !self.record.deleted && self.now >= self.restoring.again_at {
            // The record of an ended federation may be deleted by the operator, unless other sites may have data of it.
            self.write_again(self.at_rest() && self.others().is_empty());
        }
    }

    pub(crate) fn restored(&mut self, restored: Result<Loaded, Failure>, forgets: bool) {
        match restored {
            Ok(Loaded::Found(record, version)) if record.federation == self.names.federation => {
                (self.record, self.missing) = (Stored::new(record.into(), version), None);
                for problem in self.failing.values_mut() {
                    problem.take_if(|reason| reason.code == Code::NamespaceTerminating);
                }
                self.succeeded(RECORD);
                self.event("RecordRestored", "it was deleted, and is restored".to_owned());
                self.restoring.marks = true;
            }
            Ok(Loaded::Fresh) if forgets => {
                let why = "it was deleted with all volumes after the federation ended";
                self.event("RecordGivenUp", why.to_owned());
                self.record = Stored::empty(&self.names.federation, 0);
            }
            Ok(_) => {
                // As after a restart: nothing that may be outdated is written or published.
                self.record = Stored::empty(&self.names.federation, 0);
                let why = "it was deleted, and this agent may not have the newest version";
                if self.missing.is_none() {
                    self.event("RecordLost", format!("{why}: asking the other sites"));
                    self.recovery = rebuild_record::Recovery::default();
                    self.missing = Some(why.to_owned());
                }
            }
            Err(failure) => {
                self.restoring.again_at = self.now + WRITE_RETRY_MS;
                self.refused(RECORD, failure);
            }
        }
    }

    /// Writes the marks outside the volumes again, from the record.
    pub(crate) fn restore_deleted_marks(&mut self) {
        // A grant writes its own marks, before and after it.
        if self.local.active() || !std::mem::take(&mut self.restoring.marks) {
            return;
        }
        if self.missing.is_none() && !self.has_ended() {
            let marked = self.record.incarnations.iter().filter(|i| i.granted && !i.archived);
            self.write(marked.fold(Change::default(), Change::mark));
        }
    }

    /// Set while the namespace is being deleted: nothing can be created in it.
    pub(crate) fn namespace_ends(&self) -> Option<&Reason> {
        self.problems().find(|reason| reason.code == Code::NamespaceTerminating)
    }
}
