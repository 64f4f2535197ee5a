//! Builds the data for a seed in a subprocess (`quorate_core::backup::staging`).

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future;
use quorate_backup::store::Store;
use quorate_core::backup::StagedData;
use quorate_core::backup::staging::{FILE, Stage};
use quorate_core::federation::source::BootstrapSource;
use quorate_core::federation::spec::RestoreSpec;
use quorate_core::id::Uid;
use quorate_link::backoff::Backoff;
use quorate_link::durable;
use tokio::sync::Semaphore;

use super::reader::Place;
use super::{Backups, access, open};
use crate::adapters::Runtime;
use crate::fault::Fault;
use crate::local_backups::child::{Answer, Job, Secrets, State};
use crate::local_backups::leftovers;
use crate::local_backups::listing::{Label, labels};

/// Subprocesses at the same time: after a disaster all federations of a site start at once.
static AT_ONCE: Semaphore = Semaphore::const_new(2);
const STAGE_RETRY: Duration = Duration::from_secs(5);
const STAGE_RETRY_MAX: Duration = Duration::from_mins(1);
const FILE_POLL: Duration = Duration::from_millis(500);

/// The folder with the data, which are not encrypted. It is deleted when this is dropped.
struct Folder(PathBuf);

impl Drop for Folder {
    fn drop(&mut self) {
        // As a rule it does not exist.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Returns once the file is deleted or written to.
async fn until_changed(file: &Path) {
    let state = || fs::metadata(file).ok().map(|found| (found.len(), found.modified().ok()));
    let built = state();
    while built.is_some() && state() == built {
        tokio::time::sleep(FILE_POLL).await;
    }
}

impl<R: Runtime> Backups<R> {
    /// Never returns.
    pub(super) async fn follow_stage(&self) {
        let mut job = self.local_backups.0.job.subscribe();
        let folder = || Folder(self.local_backups.0.folder.join(FILE).with_file_name(""));
        // What a killed agent has left.
        drop(folder());
        loop {
            let stage = job.borrow_and_update().stage.clone();
            let work = async {
                let Some(stage) = &stage else { return future::pending().await };
                Box::pin(self.keep_staged(stage, folder())).await;
            };
            tokio::select! {
                biased;
                _ = job.wait_for(|job| job.stage != stage) => {}
                () = work => {}
            }
            self.local_backups.edit_state(|local| local.staged = None);
        }
    }

    async fn keep_staged(&self, stage: &Stage, folder: Folder) {
        let mut wait = Backoff::new(STAGE_RETRY, STAGE_RETRY_MAX);
        loop {
            let result =
                match (durable::create_folder(&folder.0), &stage.spec.restore, stage.spec.bootstrap_source())
                {
                    (Err(error), ..) => Err(Fault::from_error(&error)),
                    (_, Some(restore), _) => self.own_data(stage, restore).await,
                    (_, None, Some(from)) => self.other_data(stage, from).await,
                    (_, None, None) => Err(Fault::new("the spec names no data")),
                };
            let built = result.is_ok();
            let staged = stage.answered(result.map_err(|fault| fault.to_string().into()));
            self.local_backups.edit_state(|local| local.staged = Some(Box::new(staged)));
            if built {
                until_changed(&self.local_backups.0.folder.join(FILE)).await;
                self.local_backups.edit_state(|local| local.staged = None);
            }
            tokio::time::sleep(wait.pause()).await;
        }
    }

    /// From the local backups, or for a rollback else from the store, which may reach further back.
    async fn own_data(&self, stage: &Stage, restore: &RestoreSpec) -> Result<StagedData, Fault> {
        if self.local_backups.0.job.borrow().assignment.uid != Some(restore.confirm.uid) {
            return Err(Fault::new("spec.restore.confirm names another federation"));
        }
        let newest = stage.newest.map(|(epoch, revision)| (Some(epoch.0), Some(revision.0.cast_unsigned())));
        let (epoch, revision) = newest.unwrap_or((restore.revision_epoch, restore.revision));
        let (of, raise_for_epoch) = (Some(restore.confirm.uid.to_string()), Some(restore.confirm.epoch.0));
        let users_from = stage.users.as_ref().map(|_| self.local_place().url);
        let wanted =
            State { of, epoch, revision, at: None, raise_for_epoch, quota: Some(stage.quota), users_from };
        let keys = stage.spec.backup.as_ref().and_then(|backup| backup.identity_secret());
        let mut causes = match self.build(&self.local_place(), &wanted, keys).await {
            Err(fault) if newest.is_none() => vec![fault.to_string()],
            result => return result,
        };
        let stored = self.stored_places(Some(restore.confirm.uid)).await;
        causes.extend(stored.as_ref().err().map(Fault::to_string));
        for place in stored.unwrap_or_default() {
            match self.build(&place, &wanted, keys).await {
                Ok(data) => return Ok(data),
                Err(fault) => causes.push(fault.to_string()),
            }
        }
        causes.dedup();
        Err(Fault::new(causes.join("; in the store: ")))
    }

    async fn other_data(&self, stage: &Stage, from: &BootstrapSource) -> Result<StagedData, Fault> {
        let (backup, namespace) =
            (stage.spec.backup.clone().unwrap_or_default(), &self.names.federation.namespace);
        let (place, restricted) = if let Some(url) = from.store.clone() {
            let credentials = self
                .runtime
                .credentials(&url, from.credentials.as_deref().or(backup.credentials.as_deref()))
                .await?;
            let restricted = self.runtime.has_tenants() && access::is_shared(&url, credentials.as_ref());
            (Place { url, credentials }, restricted)
        } else {
            let name = format!("{namespace}.{}", from.federation.as_deref().unwrap_or_default());
            (
                Place {
                    url: self.local_backups.0.folder.with_file_name(name).display().to_string(),
                    credentials: None,
                },
                false,
            )
        };
        let of = self.choose(&open(&place.url, place.credentials.as_ref())?, from, restricted).await?;
        let (at, raise_for_epoch) = (from.at.clone(), (from.raise_revisions == Some(true)).then_some(1));
        let (revision, quota) = (from.revision, Some(stage.quota));
        let wanted = State { of, revision, at, raise_for_epoch, quota, ..State::default() };
        let data = self
            .build(&place, &wanted, from.identity_secret.as_deref().or_else(|| backup.identity_secret()))
            .await?;
        match self.runtime.supplies_data().await.filter(|approved| data.reach.1 < *approved) {
            Some(approved) => Err(Fault::new(format!("{} no longer reaches revision {approved}", place.url))),
            None => Ok(data),
        }
    }

    async fn choose(
        &self,
        store: &Store,
        from: &BootstrapSource,
        restricted: bool,
    ) -> Result<Option<String>, Fault> {
        let mut all: Vec<(Uid, Vec<Label>)> = Vec::new();
        if !store.folder().is_some_and(|path| path.is_file()) {
            for uid in leftovers::uids(store).await? {
                all.push((uid, labels(store, uid).await?));
            }
        }
        let chosen = access::source(all, &self.names.federation, from, restricted);
        chosen.map_err(|why| Fault::new(format!("{}: {why}", store.url())))
    }

    async fn build(&self, place: &Place, state: &State, keys: Option<&str>) -> Result<StagedData, Fault> {
        let (folder, identities) = (&self.local_backups.0.folder, self.identities(keys).await);
        let job = Job::Stage { place: place.url.clone(), state: state.clone(), file: folder.join(FILE) };
        // These files may not be encrypted.
        let usable = identities.clone().unwrap_or_default();
        let secrets = Secrets { identities: Some(&usable), credentials: place.credentials.as_ref() };
        // The semaphore is never closed.
        let _turn = AT_ONCE.acquire().await;
        match (job.run(&self.local_backups.0.program, folder, secrets).await, identities) {
            (Ok(Answer::Staged(data)), _) => Ok(data),
            (Ok(_), _) => Err(Fault::new("the subprocess has built no data")),
            (Err(cause), Err(fault)) => Err(Fault::new(format!("{cause}; {fault}"))),
            (Err(cause), Ok(_)) => Err(cause),
        }
    }
}
