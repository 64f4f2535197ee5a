//! On-demand backup of everything that etcd holds at this moment.

use std::sync::Arc;

use quorate_core::backup::{Wanted, Work};
use quorate_core::id::Revision;
use tokio::sync::oneshot;

use super::Federation;
use super::message::Event;
use crate::ports::{Etcd as _, World};

impl<W: World> Federation<W> {
    /// Determines the revision to back up. A member that has given a linearizable answer has everything that was
    /// acknowledged before; a site without one uses the newest revision that other sites have reported.
    pub(super) fn save(&self, how: Work, answer: oneshot::Sender<Option<Revision>>) {
        if self.settings.vault.is_none() {
            // The caller may have given up.
            let _ = answer.send(None);
            return;
        }
        let (etcd, slots, heard) = (Arc::clone(&self.ports.etcd), self.own_slots(), self.newest_revision());
        self.spawn(async move {
            for slot in &slots {
                if etcd.list(slot).await.is_some()
                    && let Some(status) = etcd.status(slot).await
                {
                    return Event::Newest(status.revision.max(heard), how, answer);
                }
            }
            Event::Newest(heard, how, answer)
        });
    }

    /// The backup is requested from now on, even if the caller no longer waits for it.
    pub(super) fn wanted_until(
        &self,
        newest: Revision,
        how: Work,
        answer: oneshot::Sender<Option<Revision>>,
    ) {
        if let Some(vault) = &self.settings.vault {
            vault.want(Wanted::until(self.record.epoch, newest, how));
        }
        let _ = answer.send(Some(newest));
    }
}
