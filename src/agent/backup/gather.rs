//! Before a restore from a backup, each site reads its files, adds what the store has, and passes all good files on.
//! The restore then has every revision of which any place holds a good copy.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future;
use quorate_core::backup::{Assignment, Depth, File};
use quorate_core::id::{Epoch, SiteName, Uid};
use quorate_link::clock::Clock;

use super::Backups;
use crate::adapters::Runtime;
use crate::fault::Fault;
use crate::local_backups::STILL_READING;
use crate::local_backups::repository::Repository;

/// Delay between two attempts to gather the backups.
const GATHER_RETRY: Duration = Duration::from_secs(1);
/// A site that fails for so long is left out: it may be a lost one.
const SITE_TIMEOUT: Duration = Duration::from_secs(10);
/// A store that cannot even be listed for so long is left out too.
const STORE_TIMEOUT: Duration = Duration::from_secs(45);

impl<R: Runtime> Backups<R> {
    pub(crate) async fn gather(&self, assignment: &Assignment, uid: Uid, epoch: Epoch) {
        if self.local_backups.edit_unpublished(|local| local.gathered) >= epoch {
            return;
        }
        let federation = &self.names.federation;
        if let Err(fault) = self.local_backups.scan(Depth::All).await {
            tracing::warn!(%federation, %fault, "the local backups cannot be read for the restore");
        }
        if let Err(fault) = self.local_backups.merge_tail(uid).await {
            tracing::warn!(%federation, %fault, "the restore goes on without the end of the tail");
        }
        self.local_backups.0.read_for.fetch_max(epoch.0, Ordering::Relaxed);
        let late = |_| Err(Fault::new("it does not answer"));
        let stores = tokio::time::timeout(STORE_TIMEOUT, self.stores(assignment)).await.unwrap_or_else(late);
        let mut failed = stores.as_ref().err().cloned();
        for store in stores.unwrap_or_default() {
            let there = Repository::new(store, uid, self.names.site.clone());
            let fetched = async { there.list(false).await.and(self.fetch(assignment, &there).await) };
            failed = fetched.await.err().or(failed);
        }
        if let Some(fault) = failed {
            tracing::warn!(%federation, %fault, "the restore goes on without some backups of the store");
        }
        let others = assignment.others.iter().filter(|site| !assignment.lost.contains(site));
        future::join_all(others.map(|site| self.pass_on(assignment, site, epoch))).await;
        self.local_backups.edit_state(|local| local.gathered = epoch);
    }

    /// Copies from a store what gets further than the local files. A damaged file there does not hold up the others.
    pub(super) async fn fetch(&self, assignment: &Assignment, there: &Repository) -> Result<(), Fault> {
        let (sets, uid, mut result) = (there.sets(), there.uid, Ok(()));
        // etcd has gone another way than the store. Files of both histories would restore one that never existed.
        if let Some(kept) = sets.newest().filter(|_| sets.divergence().is_some())
            && !self.local_backups.sets()?.reaches(kept)
        {
            let here = self.local_backups.repository()?;
            here.unlist(|ours| ours.forked_from(&sets)).await?;
            self.local_backups.found(&here, Ok(()))?;
        }
        for set in sets.newest_first().into_iter().filter(|set| set.head.epoch <= assignment.epoch) {
            let ours = self.local_backups.sets()?;
            if ours.reaches(set) {
                break;
            }
            let lacking = |file: &&File| file.is_good() && !ours.lacks(&[file.id]).is_empty();
            for entry in
                there.entries(&set.files().iter().filter(lacking).copied().collect::<Vec<_>>()).await?
            {
                let (here, _) = self.local_backups.admit((uid, assignment.epoch), &entry)?;
                self.local_backups
                    .room(
                        entry.segment.as_ref().map_or(0, |segment| segment.size),
                        self.local_backups.size_limit(),
                    )
                    .await?;
                result = here.take(&there.store, entry).await.and(result);
                self.local_backups.found(&here, Ok(()))?;
            }
        }
        result
    }

    async fn pass_on(&self, assignment: &Assignment, site: &SiteName, epoch: Epoch) {
        let mut good = Clock::start();
        loop {
            let passed = async {
                let sets = self.local_backups.sets()?;
                self.replicate(
                    assignment,
                    (site.as_str(), &self.peers.channel_to(site)?),
                    &sets.worth_passing_on(),
                    Some(epoch),
                )
                .await
            };
            match passed.await {
                Ok(_) => return,
                Err(fault) if fault.to_string().contains(STILL_READING) => good = Clock::start(),
                Err(fault) if good.elapsed() > SITE_TIMEOUT => {
                    return tracing::warn!(federation = %self.names.federation, %site, %fault, "no backups are passed on for the restore");
                }
                Err(_) => {}
            }
            tokio::time::sleep(GATHER_RETRY).await;
        }
    }
}
