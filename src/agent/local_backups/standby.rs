//! A standby replica keeps copies of the backups that the active agent makes: a federation in a single Kubernetes
//! cluster has no other site for them (docs/internals/backup.md). They are there when the replica becomes active.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use quorate_api::config::SiteConfig;
use quorate_core::backup::{Assignment, BackupJob, Depth};
use quorate_core::id::{Epoch, FederationKey, FileId, Uid};
use quorate_link::shutdown::Shutdown;

use super::{LocalBackups, Offer, leftovers};
use crate::fault::Fault;
use crate::local_backups;

/// The local backup stores of all federations with copies here. Only the active agent may call it: a standby replica
/// has no record to judge others by.
pub struct StandbyBackups {
    config: Arc<SiteConfig>,
    program: PathBuf,
    /// Each with the signal that ends its audits.
    federations: Mutex<BTreeMap<FederationKey, (LocalBackups, Shutdown)>>,
    shutdown: Shutdown,
}

impl StandbyBackups {
    /// Works until `shutdown` is signalled.
    pub fn new(config: Arc<SiteConfig>, program: PathBuf, shutdown: Shutdown) -> Self {
        Self { config, program, federations: Mutex::default(), shutdown }
    }

    /// The backup store of a federation, for the uid that the active agent sends for.
    pub(crate) fn local_backups(&self, federation: &FederationKey, uid: Uid, epoch: Epoch) -> LocalBackups {
        let new = || {
            let (local_backups, shutdown) =
                (LocalBackups::of(&self.config, federation, self.program.clone()), self.shutdown.child());
            let maintained = local_backups.clone();
            shutdown.spawn_until(async move { maintained.maintain().await });
            (local_backups, shutdown)
        };
        let local_backups = self.federations.lock().entry(federation.clone()).or_insert_with(new).0.clone();
        let assignment = Assignment { uid: Some(uid), bound: true, epoch, ..Assignment::default() };
        local_backups.assign(BackupJob { assignment, ..BackupJob::default() });
        local_backups
    }

    /// Answers an offer of the active agent with the files that are missing here now.
    pub(crate) async fn offered(
        &self,
        federation: &FederationKey,
        uid: Uid,
        epoch: Epoch,
        offer: &Offer,
    ) -> Result<Vec<FileId>, Fault> {
        let root = local_backups::root(&self.config);
        if offer.remove {
            return leftovers::remove(&root, federation, uid).await.map(|()| Vec::new());
        }
        if offer.deleted {
            self.federations.lock().remove(federation).iter().for_each(|(_, shutdown)| shutdown.start());
            return leftovers::label_all(&local_backups::folder(&root, federation)).await.map(|_| Vec::new());
        }
        let local_backups = self.local_backups(federation, uid, epoch);
        local_backups.set_size_limit(offer.most);
        local_backups.0.newest_only.store(offer.newest_only, Ordering::Relaxed);
        local_backups.scan(Depth::Modified).await?;
        local_backups.evictions().iter().for_each(|text| tracing::info!(event = super::EVICTED, "{text}"));
        local_backups.lacks(&offer.files, None)
    }
}
