//! The local backup store of one federation: a folder with a size limit, which `quorate snapshot` reads like any other.
//!
//! It has a subfolder for each uid that the name has had, and works on the one that is assigned. Each site has its own
//! manifest, in the order in which files arrived.

pub mod child;
pub(crate) mod leftovers;
pub(crate) mod listing;
pub(crate) mod maintain;
pub mod pack;
pub(crate) mod repository;
pub mod standby;
pub(crate) mod tail;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures::{Stream, StreamExt as _, pin_mut};
use parking_lot::Mutex;
use quorate_api::config::SiteConfig;
use quorate_backup::encryption::Identities;
use quorate_backup::incoming::{Incoming, key};
use quorate_backup::room::reserve;
use quorate_backup::store::Store;
use quorate_core::backup::{BackupJob, BackupState, Copies, Depth, Sets, StandbyFacts, Wanted};
use quorate_core::federation::spec::LocalCopies;
use quorate_core::id::{Epoch, FederationKey, FileId, Revision, SiteName, Uid};
use quorate_core::reason::Reason;
use quorate_link::clock::Clock;
use quorate_link::durable;
use quorate_snapshot::manifest::Entry;
use quorate_snapshot::seal;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use crate::fault::Fault;
use repository::Repository;

/// The answer to an offer for a restore that comes too early.
pub(crate) const STILL_READING: &str = "the files here are not read for this restore yet";

/// The backups of one federation in the state folder of this site; cheap to clone.
#[derive(Debug, Clone)]
pub struct LocalBackups(pub(crate) Arc<Inner>);

#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) site: SiteName,
    pub(crate) folder: PathBuf,
    /// `quorate`, which verifies and prunes as a subprocess.
    pub(crate) program: PathBuf,
    pub(crate) clock: Clock,
    /// The size limit, in bytes.
    most: AtomicU64,
    /// [`Offer::newest_only`], at a standby replica.
    newest_only: AtomicBool,
    pub(crate) job: watch::Sender<BackupJob>,
    local: Mutex<BackupState>,
    repository: Mutex<Option<Arc<Repository>>>,
    held: watch::Sender<Copies>,
    /// Changes with the sets.
    pub(crate) files: watch::Sender<()>,
    /// Makes the next listing due.
    pub(crate) list_now: Notify,
    /// The last restore for which all files were read.
    pub(crate) read_for: AtomicU64,
    /// The messages of events that the task of the federation has not taken yet.
    evictions: Mutex<Vec<String>>,
    /// The private keys, as they were read last.
    pub(crate) identities: Mutex<Identities>,
    /// Tells [`Inner::clock`] from that of another start.
    boot: u64,
    /// Held while etcd is watched for changes, so that the tail adds no second watch.
    pub(crate) watching: tokio::sync::Mutex<()>,
    /// Held while the files of the tail are changed.
    tail: tokio::sync::Mutex<()>,
}

/// `<state>/backups`. Not in the folder of the members, which is on etcd's disk.
pub(crate) fn root(config: &SiteConfig) -> PathBuf {
    config.state_dir.join("backups")
}

/// The folder of a federation in that one.
pub(crate) fn folder(root: &Path, federation: &FederationKey) -> PathBuf {
    root.join(format!("{}.{}", federation.namespace, federation.name))
}

/// Opens a folder that may not exist yet.
pub(crate) fn store(folder: &Path) -> Result<Store, Fault> {
    Store::open(&folder.to_string_lossy()).map_err(|error| Fault::from_error(&error))
}

fn unread() -> Fault {
    Fault::new("the backups here are not read yet")
}

impl LocalBackups {
    /// The backup store of a federation in the state folder of an agent.
    pub fn of(config: &SiteConfig, federation: &FederationKey, program: PathBuf) -> Self {
        Self::new(config.site.clone(), folder(&root(config), federation), program)
    }

    /// The backup store of a site in a folder that may not exist yet.
    pub fn new(site: SiteName, folder: PathBuf, program: PathBuf) -> Self {
        let local = BackupState::new(site.clone());
        Self(Arc::new(Inner {
            site,
            folder,
            program,
            clock: Clock::start(),
            most: AtomicU64::new(u64::MAX),
            newest_only: AtomicBool::new(false),
            job: watch::Sender::default(),
            held: watch::Sender::new(local.copies()),
            local: Mutex::new(local),
            repository: Mutex::default(),
            files: watch::Sender::default(),
            list_now: Notify::new(),
            read_for: AtomicU64::new(0),
            evictions: Mutex::default(),
            identities: Mutex::default(),
            boot: uuid::Uuid::from_u128(crate::ids::uuid()).as_u64_pair().1,
            watching: tokio::sync::Mutex::default(),
            tail: tokio::sync::Mutex::default(),
        }))
    }

    /// The path for the supervisors of this host.
    pub fn path(&self) -> String {
        self.0.folder.display().to_string()
    }

    pub(crate) fn identities(&self) -> Identities {
        self.0.identities.lock().clone()
    }

    /// What the site publishes.
    pub fn copies(&self) -> Copies {
        self.0.held.borrow().clone()
    }

    /// A receiver for changes of that, and of the other facts.
    pub fn subscribe(&self) -> watch::Receiver<Copies> {
        self.0.held.subscribe()
    }

    /// Changes what the site knows, and publishes the result.
    pub(crate) fn edit_state<T>(&self, change: impl FnOnce(&mut BackupState) -> T) -> T {
        let mut local = self.0.local.lock();
        let result = change(&mut local);
        let next = local.copies();
        self.0.held.send_if_modified(|held| std::mem::replace(held, next) != *held);
        result
    }

    /// Gives access to the state for work that does not change the published summary.
    pub(crate) fn edit_unpublished<T>(&self, read: impl FnOnce(&mut BackupState) -> T) -> T {
        read(&mut self.0.local.lock())
    }

    /// Has the task of the federation read the facts again.
    pub(crate) fn announce(&self) {
        self.0.held.send_modify(|_| {});
    }

    /// Replaces the job.
    pub fn assign(&self, job: BackupJob) {
        if self.0.job.borrow().assignment != job.assignment {
            let (uid, survey) = (job.assignment.uid, job.assignment.survey);
            self.0.repository.lock().take_if(|repository| Some(repository.uid) != uid);
            self.edit_state(|local| {
                local.assign(uid);
                local.survey.take_if(|found| Some(found.spec) != survey);
            });
        }
        self.0.job.send_replace(job);
    }

    /// Requests a backup now.
    pub fn want(&self, more: Wanted) {
        self.edit_state(|local| local.want(more));
    }

    /// See [`BackupState::refresh`].
    pub fn refresh(&self, revision: Revision) {
        self.edit_state(|local| local.refresh(revision));
    }

    /// Has the files listed now.
    pub fn audit(&self) {
        self.0.list_now.notify_one();
    }

    /// For how many seconds there have been changes without a verified backup, how many ms ago the files were listed,
    /// and whether they are labelled as those of a deleted federation.
    pub fn facts(&self) -> (Option<u64>, Option<u64>, bool) {
        let now_ms = self.0.clock.now_ms();
        self.edit_unpublished(|local| (local.age_s(now_ms), local.listed_ago_ms(now_ms), local.labelled))
    }

    /// What is known of the tail and of promotions, in a federation with a standby.
    pub fn standby_facts(&self) -> Option<StandbyFacts> {
        let standby = self.0.job.borrow().assignment.duties.as_ref()?.standby.clone();
        // In this order the time up to which the standby has everything comes out too early, if anything.
        let (unix_ms, now_ms) = (Clock::unix_millis(), self.0.clock.now_ms());
        Some(StandbyFacts {
            unix_ms,
            ..self.edit_unpublished(|local| local.standby_facts(standby.as_ref(), now_ms))
        })
    }

    pub(crate) fn is_standby(&self) -> bool {
        self.0.job.borrow().assignment.standby() == Some(&self.0.site)
    }

    /// The messages about backups of deleted federations that were removed to make room, since the last call.
    pub fn evictions(&self) -> Vec<String> {
        std::mem::take(&mut self.0.evictions.lock())
    }

    /// The size limit in bytes.
    pub fn size_limit(&self) -> u64 {
        self.0.most.load(Ordering::Relaxed)
    }

    /// Sets the size limit in bytes.
    pub fn set_size_limit(&self, bytes: u64) {
        self.0.most.store(bytes, Ordering::Relaxed);
    }

    /// Whether only the newest verified set is kept.
    pub(crate) fn keeps_newest_only(&self) -> bool {
        self.0.newest_only.load(Ordering::Relaxed)
            || self.0.job.borrow().assignment.spec.local_copies == Some(LocalCopies::Newest)
    }

    /// Sets what blocks the copy to a site, a pod or a store, or that nothing does any more.
    pub(crate) fn set_problem(&self, place: &str, problem: Option<Reason>) {
        if let (true, Some(problem)) =
            (self.edit_state(|local| local.set_problem(place, problem.clone())), problem)
        {
            tracing::warn!(remedy = problem.code.remedy(), "{problem}");
        }
    }

    /// The backups of the assigned uid.
    pub(crate) fn repository(&self) -> Result<Arc<Repository>, Fault> {
        let uid = self.edit_unpublished(|local| local.uid()).ok_or_else(unread)?;
        let mut known = self.0.repository.lock();
        if let Some(known) = known.as_ref().filter(|known| known.uid == uid) {
            return Ok(Arc::clone(known));
        }
        Ok(Arc::clone(known.insert(Repository::new(store(&self.0.folder)?, uid, self.0.site.clone()))))
    }

    /// The sets, once they are read.
    pub(crate) fn sets(&self) -> Result<Arc<Sets>, Fault> {
        self.edit_unpublished(|local| local.sets().cloned()).ok_or_else(unread)
    }

    /// Publishes what a repository has found, or why it cannot be read.
    pub(crate) fn found(&self, repository: &Repository, result: Result<(), Fault>) -> Result<(), Fault> {
        let changed = self.edit_state(|local| {
            // Under the lock, so that an older state never replaces a newer one.
            let sets = result.as_ref().map(|()| repository.sets()).map_err(ToString::to_string);
            let same = local.sets().zip(sets.as_ref().ok()).is_some_and(|(old, new)| Arc::ptr_eq(old, new));
            local.load(repository.uid, sets);
            !same
        });
        if changed {
            self.0.files.send_replace(());
        }
        result
    }

    /// Lists the files, reads those of a depth, and publishes the result.
    pub(crate) async fn scan(&self, depth: Depth) -> Result<(), Fault> {
        let (repository, begun_ms) = (self.repository()?, self.0.clock.now_ms());
        let listed = repository.list(depth >= Depth::Newest).await;
        self.edit_unpublished(|local| local.listed(begun_ms));
        self.found(&repository, listed)?;
        let read = repository.read(depth).await;
        self.found(&repository, read)
    }

    /// The offered files that are missing or bad here. For a restore that is known once all files were read.
    pub fn lacks(&self, offered: &[FileId], restore: Option<Epoch>) -> Result<Vec<FileId>, Fault> {
        if restore.is_some_and(|epoch| self.0.read_for.load(Ordering::Relaxed) < epoch.0) {
            return Err(Fault::new(STILL_READING));
        }
        Ok(self.sets()?.lacks(offered))
    }

    /// Stores a copy from another site. Returns the SHA-256 of what is durable here.
    pub async fn store_copy(
        &self,
        (uid, epoch): (Uid, Epoch),
        entry: Entry,
        parts: impl Stream<Item = Result<Vec<u8>, Fault>> + Send,
    ) -> Result<String, Fault> {
        let (repository, id) = self.admit((uid, epoch), &entry)?;
        let Some(segment) = &entry.segment else { return Err(unread()) };
        let sets = self.sets()?;
        if sets.lacks(&[id]).is_empty() {
            return Ok(segment.sha256.clone());
        }
        let continues =
            sets.current(Epoch(entry.epoch)).is_some() && self.0.job.borrow().assignment.gather.is_none();
        if continues && sets.divergence().is_some() {
            return Err(Fault::new(
                "etcd does not hold the state of the backups here, so they are not continued",
            ));
        }
        self.room(segment.size, self.size_limit()).await?;
        let file = repository.arriving(id);
        let incoming = Incoming::begin(&repository.store, &entry.federation, &id.to_string()).await;
        let mut incoming = incoming.map_err(|error| fault(&error))?;
        pin_mut!(parts);
        let mut left = segment.size;
        while let Some(part) = parts.next().await.transpose()? {
            left =
                left.checked_sub(part.len() as u64).ok_or_else(|| Fault::new("it is longer than it says"))?;
            incoming.write(&part).await.map_err(|error| fault(&error))?;
        }
        // Before the file gets its name: that may be the name of a listed one.
        let (sha256, other) =
            (seal::text(&incoming.sha256()), || Fault::new("its bytes are not those that its entry names"));
        if sha256 != segment.sha256 {
            return Err(other());
        }
        let header = incoming.finish_copy(segment).await.map_err(|error| fault(&error))?;
        if header.is_some_and(|header| header.federation != uid.0.to_be_bytes()) {
            return Err(other());
        }
        repository.commit(entry, file).await?;
        self.found(&repository, Ok(())).map(|()| sha256)
    }

    /// Checks the entry of a file from elsewhere.
    pub(crate) fn admit(
        &self,
        (uid, epoch): (Uid, Epoch),
        entry: &Entry,
    ) -> Result<(Arc<Repository>, FileId), Fault> {
        let segment = entry.segment.as_ref().ok_or_else(|| Fault::new("it names no file"))?;
        // The path is built from a valid id, and never taken from a peer.
        let id =
            FileId(uuid::Uuid::parse_str(&segment.id).map_err(|error| Fault::from_error(&error))?.as_u128());
        if entry.federation != uid.to_string() || segment.key != key(&id.to_string()) {
            return Err(Fault::new("it belongs to another federation"));
        }
        // A restore uses the highest epoch, so it has to be one that this site has agreed to.
        if entry.epoch > epoch.0 {
            return Err(Fault::new(format!(
                "it is of epoch {}, and this site is in epoch {epoch}",
                entry.epoch
            )));
        }
        Some(self.repository()?)
            .filter(|repository| repository.uid == uid)
            .map(|found| (found, id))
            .ok_or_else(unread)
    }

    /// Takes the files that cannot be used out of the manifest, because a restore is about to read it.
    pub async fn before_restore(&self) -> Result<(), Fault> {
        self.scan(Depth::Modified).await?;
        let repository = self.repository()?;
        repository.unlist(Sets::unusable).await?;
        self.found(&repository, Ok(()))
    }

    /// Checks that there is room for the next backup: a full snapshot takes about as much as the last one.
    pub(crate) async fn room_for(&self, full: bool, database: u64) -> Result<(), Fault> {
        let before = self.sets()?.newest().map(|set| set.head.file.size);
        // The rest is for what is written meanwhile, which other sites have to accept too.
        self.room(if full { before.unwrap_or(database) } else { 0 }, self.size_limit() / 20 * 19).await
    }

    /// Checks that so many more bytes fit (docs/internals/backup.md): a backup must never fill a disk that others need.
    pub(crate) async fn room(&self, bytes: u64, usable: u64) -> Result<(), Fault> {
        let (needed, most, place) =
            (self.sets()?.size().saturating_add(bytes), self.size_limit(), self.0.folder.display());
        if needed > usable {
            let text = format!(
                "{place} is limited to {most} bytes, and {needed} are needed; raise spec.etcd.quotaBytes"
            );
            return Err(Fault::new(text));
        }
        durable::create_folder(&self.0.folder).map_err(|error| Fault::from_error(&error))?;
        let disk = rustix::fs::statvfs(&self.0.folder).map_err(|error| Fault::from_error(&error))?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let size = disk.f_blocks.saturating_mul(disk.f_frsize);
        let kept = reserve(size, self.keeps_newest_only().then_some(needed));
        let lacking = kept.saturating_add(bytes).saturating_sub(free);
        if lacking > 0 && !Box::pin(self.evict(lacking)).await {
            return Err(Fault::new(format!(
                "the disk of {place} has {free} bytes left, and {kept} must stay free"
            )));
        }
        Ok(())
    }

    /// Frees so many bytes by removing backups of deleted federations; false if those are too few.
    pub(crate) async fn evict(&self, bytes: u64) -> bool {
        let Some(root) = self.0.folder.parent() else { return false };
        let (removed, enough) =
            leftovers::evict(root, bytes, self.edit_unpublished(|local| local.uid())).await;
        if !removed.is_empty() {
            self.0.evictions.lock().extend(removed);
            self.announce();
        }
        enough
    }
}

#[cfg(test)]
pub(crate) mod tests;

/// The event about backups of a deleted federation that were removed to make room.
pub const EVICTED: &str = "BackupsEvicted";

/// The question to an agent that keeps copies of backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// Files, by their ids.
    pub files: Vec<FileId>,
    /// The maximum size of all backups of the federation there, in bytes; a site that knows the spec uses that instead.
    pub most: u64,
    /// The restore that needs the files, by its epoch. The answer waits until the files there were read for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Epoch>,
    /// For a standby replica: only the newest verified set is kept.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub newest_only: bool,
    /// For a standby replica: the federation was deleted on purpose.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    /// For a standby replica: the operator removes the backups of the sender's uid.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub remove: bool,
}

pub(crate) fn fault(error: &quorate_backup::Error) -> Fault {
    Fault::from_error(error)
}
