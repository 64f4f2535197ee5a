//! Restores what was deleted outside quorate: the record, the high-water marks, and the objects of the runtime.

use quorate_core::federation::member::Incarnation;
use quorate_core::intent::record::Record;
use quorate_core::reason::{Code, Reason};

use super::{Federation, RECORD, recover};
use crate::ports::{Loaded, Records as _, Runtime as _, World};

/// After a failed attempt.
const AGAIN_MS: u64 = 2_000;

impl<W: World> Federation<W> {
    /// Applies the desired state once more.
    pub(super) async fn reconcile(&mut self) {
        // What is left of an ended federation may be deleted by the operator.
        if self.has_ended() {
            return;
        }
        self.ports.runtime.renew();
        self.drains.distrust();
        self.mark_again().await;
    }

    /// Whether the federation has ended here, or was neither declared nor joined.
    fn has_ended(&self) -> bool {
        self.at_rest() || (self.own.is_none() && self.record.uid.is_none())
    }

    /// Restores a deleted record, or has it rebuilt from the other sites. Nothing is promised before that, because no
    /// write of it succeeds.
    pub(super) async fn heed_loss(&mut self) {
        let wanted = self.own.is_some() || !self.has_ended();
        if !wanted || self.now() < self.restore_at || !self.ports.records.gone().await {
            return;
        }
        // The record of an ended federation may be deleted by the operator, unless other sites may have data of it.
        let forgets = self.at_rest() && self.others().is_empty();
        let restored = match self.missing {
            // A record that is being rebuilt is not in memory.
            Some(_) => Ok(self.ports.records.load().await),
            None => self.ports.records.restore(&self.record, forgets).await,
        };
        match restored {
            Ok(Loaded::Found(record, version)) if record.federation == self.names.federation => {
                (self.record, self.record_version, self.missing) = (*record, version, None);
                self.hindered.retain(|_, reason| reason.code != Code::NamespaceTerminating);
                self.succeeded(RECORD);
                self.event("RecordRestored", "it was deleted, and is restored".to_owned());
                self.mark_again().await;
            }
            Ok(Loaded::Fresh) if forgets => {
                let why = "it was deleted with all volumes after the federation ended";
                self.event("RecordGivenUp", why.to_owned());
                (self.record, self.record_version) = (Record::new(self.names.federation.clone()), 0);
            }
            Ok(_) => {
                // As after a restart: nothing that may be outdated is written or published.
                (self.record, self.record_version) = (Record::new(self.names.federation.clone()), 0);
                let why = "it was deleted, and this agent may not have the newest version";
                if self.missing.is_none() {
                    self.event("RecordLost", format!("{why}: asking the other sites"));
                    self.recovery = recover::Recovery::default();
                    self.missing = Some(why.to_owned());
                }
            }
            Err(fault) => {
                self.restore_at = self.now() + AGAIN_MS;
                self.refused(RECORD, &fault);
            }
        }
    }

    /// Writes the marks outside the volumes again, from the record.
    async fn mark_again(&mut self) {
        // A grant writes its own marks, before and after it.
        if self.local.active() || self.missing.is_some() {
            return;
        }
        let marked = |i: &&Incarnation| i.granted && !i.archived;
        let all: Vec<Incarnation> = self.record.incarnations.iter().filter(marked).cloned().collect();
        for incarnation in all {
            self.mark_outside(&incarnation).await;
        }
    }

    /// Set while the namespace is being deleted: nothing can be created in it.
    pub(super) fn namespace_ends(&self) -> Option<&Reason> {
        self.hindered.values().find(|reason| reason.code == Code::NamespaceTerminating)
    }
}
