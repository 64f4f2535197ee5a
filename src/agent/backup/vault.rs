//! The local backup store of one federation: a folder with a size limit, which `quorate snapshot` reads like any other.
//!
//! Each site has its own manifest, in the order in which files arrived. Only a summary of it stays in memory: an agent
//! may have a thousand federations.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{Stream, StreamExt as _, pin_mut};
use parking_lot::Mutex;
use quorate_api::config::SiteConfig;
use quorate_core::backup::{Copies, Moving, Wanted, Work};
use quorate_core::id::{Epoch, FederationKey, Revision, SiteName, Uid};
use quorate_core::reason::{Code, Reason};
use quorate_link::backup::incoming::{Incoming, key};
use quorate_link::backup::journal::{Journal, folder};
use quorate_link::backup::place::created;
use quorate_link::clock::Clock;
use quorate_link::durable;
use quorate_link::store::Store;
use quorate_snapshot::manifest::{Entry, Kind, Segment, live, verified};
use quorate_snapshot::seal;
use tokio::sync::{Mutex as Turn, Semaphore, watch};
use uuid::Uuid;

use super::{child, fault};
use crate::ports::{Fault, Variables};

/// This much of a disk stays free, or a twentieth of it if that is less.
const FREE: u64 = 1 << 30;
/// Verifications at the same time, each in a process of 50 MiB: an agent may have a thousand federations.
static AT_ONCE: Semaphore = Semaphore::const_new(2);
/// Pause after a failed verification; doubled each time.
const AGAIN: Duration = Duration::from_secs(20);
const AGAIN_MAX: Duration = Duration::from_mins(10);

/// See the module; cheap to clone.
#[derive(Debug, Clone)]
pub struct Vault(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    site: SiteName,
    folder: PathBuf,
    /// `quorate`, which verifies and prunes as a subprocess.
    program: PathBuf,
    /// The size limit, in bytes.
    most: AtomicU64,
    state: Turn<Option<State>>,
    held: watch::Sender<Copies>,
    /// What blocks backups, by the site or URL that it affects.
    troubles: Mutex<BTreeMap<String, Reason>>,
    /// The pods of the standby replicas that hold the newest backups too.
    keepers: Mutex<BTreeSet<String>>,
    /// Since when there may be changes that no verified backup contains; none if that is unknown here.
    covered: Mutex<Option<Clock>>,
}

#[derive(Debug)]
struct State {
    /// The manifest, without its entries.
    journal: Journal,
    /// The backup sets, in the order of their creation.
    chains: Vec<Chain>,
    /// The newest one that is verified.
    verified: Option<String>,
    used: u64,
}

/// A backup set: a full snapshot and the incremental backups after it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Chain {
    pub(super) id: String,
    epoch: u64,
    /// Creation time, in seconds since 1970.
    pub(super) made_s: u64,
    /// Size of the full snapshot in bytes.
    size: u64,
    pub(super) full: Revision,
    pub(super) last: Revision,
    /// When its last file was made, in seconds since 1970.
    pub(super) last_s: u64,
    /// Increases with each change of users and roles.
    pub(super) auth: u64,
    /// One of its files has a hash of the live etcd, so that a restore can be compared.
    pub(super) hashed: bool,
    /// Its files, with the numbers of their manifest entries.
    pub(super) files: Vec<(Uuid, u64)>,
}

impl Chain {
    /// The backup set that begins with this full snapshot.
    pub(super) fn of(entry: &Entry, full: &Segment) -> Self {
        let (last, made_s) = (revision(full.last_rev), created(entry).try_into().unwrap_or(0));
        Self {
            id: full.id.clone(),
            epoch: entry.epoch,
            made_s,
            size: full.size,
            full: last,
            last,
            last_s: made_s,
            auth: full.auth_rev,
            hashed: full.hashkv.is_some(),
            files: Vec::new(),
        }
    }
}

/// A file without an entry. It is deleted when this is dropped, as it is when leadership moves.
pub(super) struct Unlisted(Option<PathBuf>);

impl Unlisted {
    /// Keeps the file. This comes before its entry is written: an entry must never lack its file.
    pub(super) fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for Unlisted {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            // If this fails, the next start deletes it.
            let _ = std::fs::remove_file(path);
        }
    }
}

fn revision(of: u64) -> Revision {
    Revision(i64::try_from(of).unwrap_or(i64::MAX))
}

fn unread() -> Fault {
    Fault::new("the backups here are not read yet")
}

impl State {
    /// Adds the entry of an existing file.
    fn note(&mut self, entry: &Entry, segment: &Segment) {
        self.used += segment.size;
        let last = revision(segment.last_rev);
        let made_s = created(entry).try_into().unwrap_or(0);
        if segment.kind == Kind::Full {
            self.chains.push(Chain::of(entry, segment));
        }
        if let Some(chain) = self.chains.iter_mut().rfind(|chain| chain.id == segment.chain) {
            chain.last = chain.last.max(last);
            chain.last_s = made_s;
            chain.hashed |= segment.hashkv.is_some();
            chain.files.extend(Uuid::parse_str(&segment.id).ok().map(|id| (id, entry.seq)));
        }
    }

    /// The one with the most recent data.
    fn newest(&self) -> Option<&Chain> {
        self.chains.iter().max_by_key(|chain| (chain.epoch, chain.last))
    }

    fn newest_is_verified(&self) -> bool {
        self.newest().is_some_and(|chain| self.verified.as_ref() == Some(&chain.id))
    }
}

impl Vault {
    /// The backup store of a federation in the state folder of an agent.
    pub fn of(config: &SiteConfig, federation: &FederationKey, program: PathBuf) -> Self {
        // Not in the folder of the members, which is on etcd's disk.
        let name = format!("{}.{}", federation.namespace, federation.name);
        Self::new(config.site.clone(), config.state_dir.join("backups").join(name), program)
    }

    /// The backup store of a site in a folder that may not exist yet.
    pub fn new(site: SiteName, folder: PathBuf, program: PathBuf) -> Self {
        let (none, epoch) = (Revision(0), Epoch(0));
        let held = Copies {
            epoch,
            chain: None,
            full: none,
            last: none,
            at_s: 0,
            full_at_s: 0,
            verified: false,
            keepers: 0,
            wanted: Wanted::default(),
            trouble: None,
            moving: None,
        };
        Self(Arc::new(Inner {
            site,
            folder,
            program,
            most: AtomicU64::new(u64::MAX),
            state: Turn::default(),
            held: watch::Sender::new(held),
            troubles: Mutex::default(),
            keepers: Mutex::default(),
            covered: Mutex::default(),
        }))
    }

    /// The path for the supervisors of this host.
    pub fn place(&self) -> String {
        self.0.folder.display().to_string()
    }

    /// A summary of the content.
    pub fn held(&self) -> Copies {
        self.0.held.borrow().clone()
    }

    /// Requests a backup now.
    pub fn want(&self, more: Wanted) {
        self.0.held.send_if_modified(|held| {
            let all = held.wanted.and(more);
            std::mem::replace(&mut held.wanted, all) != all
        });
    }

    /// Requests a backup up to a revision, because a removal waits for a recent one (rule I17). Not while the full
    /// snapshot is being verified: then the removal waits for that, and more backups would not speed it up.
    pub fn refresh(&self, revision: Revision) {
        let Ok(state) = self.0.state.try_lock() else { return };
        let verified = state.as_ref().is_some_and(State::newest_is_verified);
        drop(state);
        if verified {
            self.want(Wanted::until(self.held().epoch, revision, Work::Changes));
        }
    }

    /// For how many seconds at most there have been changes that no verified backup contains, in whole minutes (rule
    /// I17); none if another site makes the backups.
    pub fn age_s(&self) -> Option<u64> {
        let covered = *self.0.covered.lock();
        covered.map(|since| since.elapsed().as_secs() / 60 * 60)
    }

    /// Everything up to a moment is in a backup set. That counts once its full snapshot is verified; until then the
    /// previous set counts.
    pub(super) async fn cover(&self, chain: &str, since: Clock) {
        let state = self.0.state.lock().await;
        if state.as_ref().is_some_and(|state| state.verified.as_deref() == Some(chain)) {
            let mut covered = self.0.covered.lock();
            *covered = covered.iter().copied().chain([since]).min_by_key(Clock::elapsed);
        }
    }

    /// A receiver for changes of the summary.
    pub(super) fn news(&self) -> watch::Receiver<Copies> {
        self.0.held.subscribe()
    }

    /// The size limit in bytes.
    pub fn most(&self) -> u64 {
        self.0.most.load(Ordering::Relaxed)
    }

    /// Sets the size limit in bytes.
    pub fn limit(&self, bytes: u64) {
        self.0.most.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn store(&self) -> Result<Store, Fault> {
        let store = Store::open(&self.0.folder.to_string_lossy());
        store.map_err(|error| Fault::from_error(&error))
    }

    /// Reads the content, unless that is done. An error is reported, and the next call tries again.
    pub(super) async fn open(&self, uid: Uid) {
        let mut state = self.0.state.lock().await;
        if state.is_none() {
            let read = self.sweep(uid).await;
            let site = self.0.site.clone();
            let trouble =
                |fault: &Fault| Reason::new(Code::BackupFailed).site(&site).place(fault.to_string());
            self.trouble(site.as_str(), read.as_ref().err().map(trouble));
            *state = read.ok();
            self.tell(state.as_ref());
        }
    }

    /// Deletes files without an entry: the last agent ended while writing them, or an entry has retired them. Only
    /// before new files arrive, because a file exists before its entry.
    async fn sweep(&self, uid: Uid) -> Result<State, Fault> {
        durable::create_folder(&self.0.folder).map_err(|error| Fault::from_error(&error))?;
        let (state, live) = self.read(uid).await?;
        // Not through the store, whose list leaves out unfinished uploads.
        let data = std::fs::read_dir(self.0.folder.join(folder(&uid.to_string())).join("data"));
        for path in data.into_iter().flatten().flatten().map(|file| file.path()) {
            if path.is_file() && !live.iter().any(|key| path.ends_with(key)) {
                tokio::fs::remove_file(&path)
                    .await
                    .map_err(|error| Fault::new(format!("cannot delete {}: {error}", path.display())))?;
            }
        }
        Ok(state)
    }

    /// Reads the manifest; also returns the keys of the files that it names.
    async fn read(&self, uid: Uid) -> Result<(State, Vec<String>), Fault> {
        let journal = Journal::read(&self.store()?, &uid.to_string()).await;
        let mut journal = journal.map_err(|error| fault(&error))?;
        let entries = std::mem::take(&mut journal.entries);
        let mut state = State { journal, chains: Vec::new(), verified: None, used: 0 };
        let mut keys = Vec::new();
        for (entry, segment) in live(&entries) {
            state.note(entry, segment);
            keys.push(segment.key.clone());
        }
        let good = |chain: &&Chain| verified(&entries, &chain.id);
        state.verified = state.newest().filter(good).map(|chain| chain.id.clone());
        Ok((state, keys))
    }

    fn tell(&self, state: Option<&State>) {
        let trouble = {
            let troubles = self.0.troubles.lock();
            troubles.values().next().cloned()
        };
        let keepers = self.0.keepers.lock().len().try_into().unwrap_or(u8::MAX);
        self.0.held.send_if_modified(|held| {
            let mut next = Copies { trouble, keepers, ..held.clone() };
            if let Some(chain) = state.and_then(State::newest) {
                next.epoch = Epoch(chain.epoch);
                (next.chain, next.full, next.last) = (Some(chain.id.as_str().into()), chain.full, chain.last);
                (next.at_s, next.full_at_s) = (chain.last_s, chain.made_s);
                next.verified = state.is_some_and(State::newest_is_verified);
            }
            let changed = next != *held;
            *held = next;
            changed
        });
    }

    /// Sets what blocks a site or a store, or that nothing does any more.
    pub(super) fn trouble(&self, of: &str, trouble: Option<Reason>) {
        {
            let mut troubles = self.0.troubles.lock();
            match trouble {
                Some(trouble) => {
                    if troubles.insert(of.to_owned(), trouble.clone()).as_ref() != Some(&trouble) {
                        tracing::warn!(remedy = trouble.code.remedy(), "{trouble}");
                    }
                }
                None => drop(troubles.remove(of)),
            }
        }
        self.tell(None);
    }

    /// Publishes the progress of the copy from a previous store; none if there is no such copy.
    pub(super) fn moving(&self, moving: Option<Moving>) {
        let moving = moving.map(Box::new);
        // Without a notification, which would offer all files to all sites again.
        self.0.held.send_if_modified(|held| {
            held.moving = moving;
            false
        });
    }

    /// A standby replica of this site holds the newest backups.
    pub(super) fn kept_by(&self, pod: &str) {
        if self.0.keepers.lock().insert(pod.to_owned()) {
            self.tell(None);
        }
    }

    /// Forgets what is known about these pods.
    pub(super) fn left<'a>(&self, pods: impl Iterator<Item = &'a String>) {
        for pod in pods {
            self.0.keepers.lock().remove(pod);
            self.0.troubles.lock().remove(pod);
        }
        self.tell(None);
    }

    /// Another site makes the backups now, and reports what blocks them.
    pub(super) fn resign(&self) {
        self.0.keepers.lock().clear();
        self.0.troubles.lock().clear();
        *self.0.covered.lock() = None;
        self.tell(None);
    }

    /// The newest backup set, if it is of this epoch.
    pub(super) async fn chain(&self, epoch: Epoch) -> Option<Chain> {
        let state = self.0.state.lock().await;
        state.as_ref()?.newest().cloned().filter(|chain| chain.epoch == epoch.0)
    }

    /// Reads the entry of a file again.
    pub(super) async fn entry(&self, (id, seq): (Uuid, u64)) -> Result<Entry, Fault> {
        let journal = self.0.state.lock().await.as_ref().map(|state| state.journal.clone());
        let journal = journal.ok_or_else(unread)?;
        journal.entry(seq, &id.to_string()).await.map_err(|error| fault(&error))
    }

    /// The files of this list that are missing here.
    pub async fn lacks(&self, ids: Vec<Uuid>) -> Vec<Uuid> {
        let state = self.0.state.lock().await;
        let chains = || state.iter().flat_map(|state| &state.chains);
        let here = |id: &Uuid| chains().any(|chain| chain.files.iter().any(|(known, _)| known == id));
        ids.into_iter().filter(|id| !here(id)).collect()
    }

    /// Adds an entry to the manifest; only then does its file count.
    pub(super) async fn keep(&self, entry: Entry) -> Result<(), Fault> {
        let mut turn = self.0.state.lock().await;
        let state = turn.as_mut().ok_or_else(unread)?;
        if let Some(segment) = &entry.segment {
            // Deleting files without an entry needs the same lock: a file that exists now stays.
            let file = self.0.folder.join(folder(&entry.federation)).join(&segment.key);
            std::fs::metadata(file).map_err(|error| Fault::from_error(&error))?;
        }
        let entry = match state.journal.append(entry).await {
            Ok(entry) => entry,
            Err(error) => {
                // The entry may have been written or not. The manifest is read again, and its file deleted if not.
                *turn = None;
                return Err(fault(&error));
            }
        };
        state.journal.entries.clear();
        if let Some(segment) = &entry.segment {
            state.note(&entry, segment);
        }
        self.tell(Some(state));
        Ok(())
    }

    /// Stores a copy from another site. Returns the SHA-256 of what is durable here.
    pub async fn take(
        &self,
        (uid, epoch): (Uid, Epoch),
        entry: Entry,
        parts: impl Stream<Item = Result<Vec<u8>, Fault>> + Send,
    ) -> Result<String, Fault> {
        let segment = entry.segment.as_ref().ok_or_else(|| Fault::new("it names no file"))?;
        // The path is built from a valid id, and never taken from a peer.
        let id = Uuid::parse_str(&segment.id).map_err(|error| Fault::from_error(&error))?;
        let (federation, name) = (uid.to_string(), id.to_string());
        if entry.federation != federation || segment.key != key(&name) {
            return Err(Fault::new("it belongs to another federation"));
        }
        // A restore uses the highest epoch, so it has to be one that this site has agreed to.
        if entry.epoch > epoch.0 {
            return Err(Fault::new(format!(
                "it is of epoch {}, and this site is in epoch {epoch}",
                entry.epoch
            )));
        }
        if self.lacks(vec![id]).await.is_empty() {
            return Ok(segment.sha256.clone());
        }
        self.room(segment.size, self.most()).await?;
        let store = self.store()?;
        let mut incoming =
            Incoming::begin(&store, &federation, &name).await.map_err(|error| fault(&error))?;
        pin_mut!(parts);
        let mut left = segment.size;
        while let Some(part) = parts.next().await.transpose()? {
            left =
                left.checked_sub(part.len() as u64).ok_or_else(|| Fault::new("it is longer than it says"))?;
            incoming.write(&part).await.map_err(|error| fault(&error))?;
        }
        let (found, sha256) = incoming.finish().await.map_err(|error| fault(&error))?;
        let sha256 = seal::text(&sha256);
        if sha256 != segment.sha256 || Uuid::from_bytes(found.header.federation) != Uuid::from_u128(uid.0) {
            drop(self.unlisted(&federation, &name));
            return Err(Fault::new("its bytes are not those that its entry names"));
        }
        self.keep(entry).await?;
        Ok(sha256)
    }

    /// Guards a finished file until its entry is written.
    pub(super) fn unlisted(&self, federation: &str, id: &str) -> Unlisted {
        Unlisted(Some(self.0.folder.join(folder(federation)).join(key(id))))
    }

    /// Checks that there is room for the next backup: a full snapshot takes about as much as the last one.
    pub(super) async fn room_for(&self, full: bool, database: u64) -> Result<(), Fault> {
        let before = self.0.state.lock().await.as_ref().and_then(|state| Some(state.newest()?.size));
        // The rest is for what is written meanwhile, which other sites have to accept too.
        self.room(if full { before.unwrap_or(database) } else { 0 }, self.most() / 20 * 19).await
    }

    /// Checks that so many more bytes fit (docs/design/backup.md): a backup must never fill a disk that others need.
    async fn room(&self, bytes: u64, usable: u64) -> Result<(), Fault> {
        let used = self.0.state.lock().await.as_ref().map(|state| state.used).ok_or_else(unread)?;
        let most = self.0.most.load(Ordering::Relaxed);
        let needed = used.saturating_add(bytes);
        let place = self.0.folder.display();
        if needed > usable {
            let text = format!(
                "{place} is limited to {most} bytes, and {needed} are needed; raise spec.etcd.quotaBytes"
            );
            return Err(Fault::new(text));
        }
        let disk = rustix::fs::statvfs(&self.0.folder).map_err(|error| Fault::from_error(&error))?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let kept = FREE.min(disk.f_blocks.saturating_mul(disk.f_frsize) / 20);
        if free.saturating_sub(bytes) < kept {
            return Err(Fault::new(format!(
                "the disk of {place} has {free} bytes left, and {kept} must stay free"
            )));
        }
        Ok(())
    }

    /// Verifies each new full snapshot, and then deletes expired files. Never returns.
    pub(super) async fn tend(&self) {
        let (mut news, mut wait) = (self.news(), AGAIN);
        loop {
            let chain = news.borrow_and_update().chain.clone();
            let good = self.0.state.lock().await.as_ref().and_then(|state| state.verified.clone());
            if chain.as_ref().is_some_and(|chain| good.as_deref() != Some(chain.as_str()))
                && let Err(fault) = self.prune().await
            {
                tracing::warn!(%fault, "backups not verified; nothing was deleted");
                let _ = tokio::time::timeout(wait, news.wait_for(|held| held.chain != chain)).await;
                wait = (wait * 2).min(AGAIN_MAX);
                continue;
            }
            wait = AGAIN;
            // This does not fail: the sender lives as long as `self`.
            let _ = news.wait_for(|held| held.chain != chain).await;
        }
    }

    /// Verifies the newest backup at a place in a subprocess, and deletes expired ones if it is good.
    pub(super) async fn thin(
        &self,
        place: &str,
        options: &[&str],
        credentials: Option<&Variables>,
    ) -> Result<(), Fault> {
        // The semaphore is never closed.
        let _turn = AT_ONCE.acquire().await;
        let mut prune = child::snapshot(&self.0.program, &self.0.folder);
        if let Some(variables) = credentials {
            child::only_with(&mut prune, variables);
        }
        child::run(prune.args(["prune", "--output", "json", place]).args(options)).await
    }

    async fn prune(&self) -> Result<(), Fault> {
        // Half of the room is for the next backup set, as long as that is not verified.
        let most = self.0.most.load(Ordering::Relaxed) / 2;
        self.thin(&self.place(), &["--max-size", &(most >> 20).to_string()], None).await?;
        // The remaining files, and the new entries.
        let mut state = self.0.state.lock().await;
        let federation = state.as_ref().map(|state| state.journal.federation());
        if let Some(uid) = federation.and_then(|federation| federation.parse().ok()) {
            *state = Some(self.read(uid).await?.0);
            self.tell(state.as_ref());
        }
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests;
