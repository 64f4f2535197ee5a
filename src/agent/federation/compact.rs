//! Compacts the history if no client does, before the database is full.

use std::sync::Arc;

use super::{Event, Federation};
use crate::ports::{Etcd as _, World};

impl<W: World> Federation<W> {
    /// Tracks the revisions of the local member, so that the next leader knows their age, and compacts if it is leader.
    pub(super) fn compact(&mut self, now: u64) {
        let mut own = self.look.statuses.iter().filter(|(slot, _)| !slot.is_external());
        let Some((slot, status)) = own.next() else { return };
        self.look.history.note(now, status.revision);
        let leads = self.look.claim.as_ref().is_some_and(|(leading, ..)| leading == slot);
        let Some((spec, _)) = self.spec().filter(|_| leads) else { return };
        // The operator has configured the compaction.
        if spec.etcd.as_ref().is_some_and(|etcd| etcd.auto_compaction_mode.is_some()) {
            return;
        }
        let Some(options) = self.options() else { return };
        let Some(revision) = self.look.history.due(now, status.db_size, options.quota_bytes) else { return };
        let (etcd, slot) = (Arc::clone(&self.ports.etcd), slot.clone());
        self.spawn(async move { Event::Compacted(revision, etcd.compact(&slot, revision).await) });
    }
}
