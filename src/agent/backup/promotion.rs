//! A promotion in the store, where the old sites find it without any link to the new one, and the last data of those
//! sites (rule I26).

use std::time::Duration;

use futures::StreamExt as _;
use quorate_backup::incoming::{Incoming, key};
use quorate_core::backup::{Assignment, Set};
use quorate_core::federation::standby::Promotion;
use quorate_core::id::{FileId, Revision, SiteName, Slot, Uid};
use quorate_core::standby;
use quorate_link::backoff::Backoff;
use quorate_link::durable;
use quorate_snapshot::manifest::{Entry, Kind};

use super::{Backups, open};
use crate::adapters::Runtime;
use crate::fault::{Fault, Interrupted};
use crate::local_backups::listing::{Label, labels};
use crate::local_backups::repository::Repository;
use crate::local_backups::{self, fault};

/// The time between two listings of the labels, and the time limit for one.
const LIST_INTERVAL: Duration = Duration::from_secs(4);
/// The time limit for opening a store, which takes several requests.
const OPEN_TIMEOUT: Duration = Duration::from_secs(6);
const SAVE_RETRY: Duration = Duration::from_secs(5);
const SAVE_RETRY_MAX: Duration = Duration::from_mins(5);

async fn within<T>(limit: Duration, requests: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
    tokio::time::timeout(limit, requests).await.unwrap_or_else(|_| Err(Fault::new("it does not answer")))
}

impl<R: Runtime> Backups<R> {
    async fn top_folder(
        &self,
        assignment: &Assignment,
        url: &str,
    ) -> Result<quorate_backup::store::Store, Fault> {
        let folders = self.folders(assignment, url, assignment.spec.credentials.as_deref()).await?;
        folders.permit(url)?;
        open(url, folders.credentials.as_ref())
    }

    /// Labels the store with the local promotion.
    pub(super) async fn announce(
        &self,
        assignment: &Assignment,
        (uid, url): (Uid, &str),
        promotion: &Promotion,
    ) {
        let label = Label::Promoted((promotion.epoch, promotion.revision), promotion.site.clone());
        let labelled = || async {
            let store = self.top_folder(assignment, url).await?;
            if labels(&store, uid).await?.contains(&label) {
                return Ok(());
            }
            Repository::new(store, uid, self.names.site.clone()).label(label.clone()).await
        };
        while let Err(fault) = within(3 * OPEN_TIMEOUT, Box::pin(labelled())).await {
            tracing::debug!(federation = %self.names.federation, %fault, "the promotion is not in the store yet");
            tokio::time::sleep(LIST_INTERVAL).await;
        }
    }

    /// Keeps looking for a promotion of the standby in the store. Never returns.
    pub(super) async fn watch_for_promotion(
        &self,
        assignment: &Assignment,
        (uid, url): (Uid, &str),
        standby: &SiteName,
    ) {
        let promotion = |label| match label {
            Label::Promoted((epoch, revision), site) if site == *standby => {
                Some(Promotion { site, epoch, revision, lost: Vec::new() })
            }
            _ => None,
        };
        loop {
            // The backups report a store that fails.
            if let Ok(store) = within(OPEN_TIMEOUT, Box::pin(self.top_folder(assignment, url))).await {
                while let Ok(all) = within(LIST_INTERVAL, Box::pin(labels(&store, uid))).await {
                    let found = all.into_iter().filter_map(promotion).max_by_key(|one| one.epoch);
                    let is_news = self.local_backups.edit_unpublished(|local| {
                        let known = local.standby();
                        let is_first = !std::mem::replace(&mut known.has_listed, true);
                        std::mem::replace(&mut known.announced, found.clone()) != found || is_first
                    });
                    if is_news {
                        self.local_backups.announce();
                    }
                    tokio::time::sleep(LIST_INTERVAL).await;
                }
            }
            tokio::time::sleep(LIST_INTERVAL / 4).await;
        }
    }

    /// Saves the last data of a fenced member, in a backup of their own that nothing prunes.
    pub(super) async fn save_late_writes(
        &self,
        assignment: &Assignment,
        uid: Uid,
        (slot, fork): &(Slot, Revision),
    ) {
        let mut wait = Backoff::new(SAVE_RETRY, SAVE_RETRY_MAX);
        loop {
            let saved = Box::pin(self.late_writes(assignment, uid, slot, *fork)).await;
            let result = saved.as_ref().map(drop).map_err(|fault| fault.to_string().into());
            self.local_backups.edit_unpublished(|local| local.standby().late_writes = Some(result));
            self.local_backups.announce();
            if saved.is_ok() {
                return;
            }
            tokio::time::sleep(wait.pause()).await;
        }
    }

    async fn late_writes(
        &self,
        assignment: &Assignment,
        uid: Uid,
        slot: &Slot,
        fork: Revision,
    ) -> Result<(), Fault> {
        let (here, epoch) = (self.local_backups.repository()?, assignment.epoch);
        let folder = self.local_backups.0.folder.join(standby::late_writes(epoch));
        durable::create_folder(&folder).map_err(|error| Fault::from_error(&error))?;
        let there = Repository::new(local_backups::store(&folder)?, uid, self.names.site.clone());
        here.list(false).await?;
        there.list(false).await?;
        // etcd may have compacted the revision of the fork, and the comparison needs it.
        let sets = here.sets();
        let has_fork = |set: &&Set| set.head.epoch <= epoch && set.head.file.last <= fork;
        let before = sets.newest_first().into_iter().find(has_fork).map_or(&[][..], Set::usable);
        let lacking: Vec<_> = before
            .iter()
            .filter(|file| file.first <= fork && there.sets().file(file.id).is_none())
            .copied()
            .collect();
        let size = sets.newest().map_or(0, |set| set.head.file.size);
        self.local_backups.room(size + lacking.iter().map(|file| file.size).sum::<u64>(), u64::MAX).await?;
        for entry in here.entries(&lacking).await? {
            there.take(&here.store, entry).await?;
        }
        let interrupted = |interrupted| match interrupted {
            Interrupted::Gone(why) => Fault::new(why),
            Interrupted::Fault(fault) => fault,
        };
        let mut parts = self.runtime.supervisors().last_segment(slot, epoch).await.map_err(interrupted)?;
        let arriving = there.arriving(FileId(crate::ids::uuid()));
        let id = arriving.id.to_string();
        let incoming = Incoming::begin(&there.store, &uid.to_string(), &id).await;
        let incoming = incoming.and_then(|incoming| incoming.encrypted(assignment.spec.recipients()));
        let mut incoming = incoming.map_err(|error| fault(&error))?;
        while let Some(part) = parts.next().await.transpose().map_err(interrupted)? {
            incoming.write(&part).await.map_err(|error| fault(&error))?;
        }
        let (found, sha256) = incoming.finish().await.map_err(|error| fault(&error))?;
        let segment = Some(found.describe(id.clone(), key(&id), id, &sha256, None));
        there.commit(Entry { segment, ..there.blank(Kind::Full, epoch) }, arriving).await
    }
}
