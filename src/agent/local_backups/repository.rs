//! The backups of one uid at one place, a folder or a bucket: its manifest, and what audits have found of its files.
//!
//! Only a summary of the manifest stays in memory: an agent may have a thousand federations.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_backup::encryption::Identities;
use quorate_backup::full::Identity;
use quorate_backup::incoming::{Incoming, key};
use quorate_backup::journal::{Journal, folder};
use quorate_backup::location::created;
use quorate_backup::store::Store;
use quorate_backup::{Error, remote, work};
use quorate_core::backup::{Auth, Depth, Earlier, File, FileState, Listed, Set, Sets, fingerprint};
use quorate_core::controller::DataHash;
use quorate_core::federation::member::Mark;
use quorate_core::id::{ClusterId, Epoch, FileId, Index, MemberId, Revision, SiteName, Term, Uid};
use quorate_snapshot::artefact::Bytes;
use quorate_snapshot::manifest::{self, Checkpoint, Entry, Kind, live, retired, verified};
use quorate_snapshot::segment::Segment;
use quorate_snapshot::{bolt, seal};
use tokio::sync::{Mutex as Turn, Semaphore};

use super::fault;
use super::listing::{Label, Listing, file_id};
use crate::fault::Fault;

/// Bytes that are copied at once.
const PART: u64 = 1 << 20;
/// Listings and reads of whole files at the same time, of all federations. A slow bucket does not hold up the disk.
static LISTINGS: Semaphore = Semaphore::const_new(2);
static READS: [Semaphore; 2] = [Semaphore::const_new(2), Semaphore::const_new(2)];

/// The manifest and the files of one uid in a folder or a bucket.
#[derive(Debug)]
pub(crate) struct Repository {
    pub(crate) store: Store,
    pub(crate) uid: Uid,
    site: SiteName,
    /// None until it is read, and when it may have changed.
    manifest: Turn<Option<Manifest>>,
    sets: Mutex<Arc<Sets>>,
    labels: Mutex<Vec<Label>>,
    /// The different lists of public keys for which files are encrypted.
    recipients: Mutex<Vec<Vec<String>>>,
    /// The files that are being written, and have no entry yet.
    arriving: Mutex<Vec<FileId>>,
}

#[derive(Debug)]
struct Manifest {
    /// Without its entries.
    journal: Journal,
    retired: Vec<FileId>,
}

/// A file that is being written. Unless it is listed by then, a local one is deleted when this is dropped.
pub(crate) struct Arriving {
    repository: Arc<Repository>,
    pub(crate) id: FileId,
    stays: bool,
}

impl Drop for Arriving {
    fn drop(&mut self) {
        let Self { repository, id, stays } = self;
        let mut arriving = repository.arriving.lock();
        if let Some(at) = arriving.iter().position(|other| other == id) {
            arriving.swap_remove(at);
        }
        let needed = *stays || arriving.contains(id) || repository.sets().file(*id).is_some();
        if let Some(root) = repository.store.folder().filter(|_| !needed) {
            // If this fails, the next sweep deletes it.
            let _ = std::fs::remove_file(root.join(repository.key(*id)));
        }
    }
}

pub(crate) fn revision(of: u64) -> Revision {
    Revision(i64::try_from(of).unwrap_or(i64::MAX))
}

/// The file of an entry, in the terms of the decisions.
pub(crate) fn listed(entry: &Entry, state: FileState) -> Option<Listed> {
    let segment = entry.segment.as_ref()?;
    let hash = |hash: manifest::Hash| {
        (revision(hash.rev), DataHash { hash: hash.hash, compacted: Revision(hash.compact_rev) })
    };
    let served =
        |by: manifest::Served| (MemberId(by.member), Mark { term: Term(by.term), index: Index(by.index) });
    Some(Listed {
        file: File {
            id: segment.id.parse().ok()?,
            seq: entry.seq,
            size: segment.size,
            first: revision(segment.first_rev),
            last: revision(segment.last_rev),
            made_s: created(entry).try_into().unwrap_or(0),
            modified_s: 0,
            state,
        },
        set: segment.chain.parse().ok()?,
        epoch: Epoch(entry.epoch),
        cluster: Some(ClusterId(entry.etcd.cluster_id)).filter(|cluster| cluster.0 != 0),
        auth: Auth { enabled: segment.auth_enabled, revision: segment.auth_rev },
        hash: segment.hashkv.map(hash),
        served: segment.served.map(served),
        keys: fingerprint(&segment.recipients),
    })
}

/// What entries list, before any audit of the files.
fn sets(entries: &[Entry]) -> Sets {
    let mut sets = Sets::default();
    let mut all: Vec<Listed> =
        live(entries).into_iter().filter_map(|(entry, _)| listed(entry, FileState::Unread)).collect();
    // A full snapshot that was copied again comes after its incremental backups.
    all.sort_by_key(|listed| listed.file.id != listed.set);
    for listed in &all {
        sets.add(listed);
    }
    sets.verified(|set| verified(entries, &set.to_string()));
    sets
}

/// What a folder holds, if any backup file. Changes nothing, and counts files whose manifest cannot be read.
pub(crate) async fn earlier(store: &Store, uid: Uid) -> Result<Option<Earlier>, Fault> {
    let listing = Listing::of(store, uid, None).await?;
    if listing.files.is_empty() {
        return Ok(None);
    }
    let entries = match Journal::salvage(store, &uid.to_string()).await {
        Err(Error::Newer { .. }) => Vec::new(),
        read => read.map_err(|error| fault(&error))?.entries,
    };
    let mut sets = sets(&entries);
    sets.compare(|id| listing.files.get(&id).copied());
    let best = sets.best().and_then(|set| Some((set.head.epoch, *set.usable().last()?)));
    let newest = best.or_else(|| sets.newest().map(|set| (set.head.epoch, *set.last())));
    let (epoch, revision, saved_at) = newest.map_or_default(|(epoch, file)| (epoch, file.last, file.made_s));
    // A federation that was declared again has gone on, even if the label could not be removed.
    let deleted_at = listing.labels.iter().filter_map(|label| match label {
        Label::Deleted(reach, at) if *reach >= (epoch, revision) => Some(*at),
        _ => None,
    });
    let size = listing.files.values().flatten().map(|(size, _)| size).sum();
    Ok(Some(Earlier {
        uid,
        epoch,
        revision,
        saved_at,
        size,
        place: store.url().into(),
        deleted_at: deleted_at.max(),
        unnamed: false,
    }))
}

/// Copies a backup file. It appears in the other store only if it is the one that its entry describes.
pub(crate) async fn copy(
    from: &Store,
    to: &Store,
    federation: &str,
    segment: &manifest::Segment,
) -> Result<(), Fault> {
    let place = format!("{}/{}", folder(federation), segment.key);
    let mut incoming = Incoming::begin(to, federation, &segment.id).await.map_err(|error| fault(&error))?;
    let mut at = 0;
    while at < segment.size {
        let end = (at + PART).min(segment.size);
        let part = from.range(&place, at..end).await.map_err(|error| fault(&error.into()))?;
        incoming.write(&part).await.map_err(|error| fault(&error))?;
        at = end;
    }
    if seal::text(&incoming.sha256()) != segment.sha256 {
        return Err(Fault::new(format!("{place} is damaged in {}", from.url())));
    }
    incoming.finish_copy(segment).await.map(drop).map_err(|error| fault(&error))
}

impl Repository {
    /// Reads nothing yet. `site` is the one that writes.
    pub(crate) fn new(store: Store, uid: Uid, site: SiteName) -> Arc<Self> {
        let (manifest, sets, labels, recipients, arriving) = Default::default();
        Arc::new(Self { store, uid, site, manifest, sets, labels, recipients, arriving })
    }

    /// The sets, as they were found last.
    pub(crate) fn sets(&self) -> Arc<Sets> {
        Arc::clone(&self.sets.lock())
    }

    /// The public keys for which a set is encrypted.
    pub(crate) fn recipients(&self, set: &Set) -> Vec<String> {
        self.recipients
            .lock()
            .iter()
            .find(|list| fingerprint(list) == set.head.keys)
            .cloned()
            .unwrap_or_default()
    }

    fn note_recipients(&self, entries: &[Entry]) {
        let mut known = self.recipients.lock();
        for segment in entries.iter().filter_map(|entry| entry.segment.as_ref()) {
            if !segment.recipients.is_empty() && !known.contains(&segment.recipients) {
                known.push(segment.recipients.clone());
            }
        }
    }

    fn change(&self, change: impl FnOnce(&mut Sets)) {
        let mut sets = self.sets.lock();
        let mut next = Sets::clone(&sets);
        change(&mut next);
        if next != **sets {
            *sets = Arc::new(next);
        }
    }

    fn key(&self, id: FileId) -> String {
        format!("{}/{}", folder(&self.uid.to_string()), key(&id.to_string()))
    }

    /// An entry to fill in.
    pub(crate) fn blank(&self, kind: Kind, epoch: Epoch) -> Entry {
        let identity = Identity::of(0, self.site.to_string());
        Entry { federation: self.uid.to_string(), epoch: epoch.0, ..identity.entry(kind, None) }
    }

    fn checkpoint(&self, journal: &Journal) -> Entry {
        self.blank(
            Kind::Checkpoint,
            Epoch(journal.entries.iter().map(|entry| entry.epoch).max().unwrap_or(1)),
        )
    }

    /// Reads the manifest. One with a missing or damaged entry is replaced by what the others say.
    async fn journal(&self) -> Result<Journal, Fault> {
        let federation = self.uid.to_string();
        if let Ok(journal) = Journal::read(&self.store, &federation).await {
            return Ok(journal);
        }
        // Or a prune has removed its oldest entries meanwhile.
        let mut journal = Journal::salvage(&self.store, &federation).await.map_err(|error| fault(&error))?;
        if journal.is_damaged() {
            tracing::warn!(
                place = self.store.url(),
                uid = federation,
                "the manifest is damaged, and is written anew"
            );
            journal.repair(self.checkpoint(&journal)).await.map_err(|error| fault(&error))?;
        }
        Ok(journal)
    }

    async fn load(&self) -> Result<Manifest, Fault> {
        let mut journal = self.journal().await?;
        let entries = std::mem::take(&mut journal.entries);
        self.note_recipients(&entries);
        self.change(|known| {
            let before = std::mem::replace(known, sets(&entries));
            known.inherit(&before);
            known.diverged = before.diverged;
        });
        Ok(Manifest {
            journal,
            retired: retired(&entries).into_iter().filter_map(|id| id.parse().ok()).collect(),
        })
    }

    /// Compares the manifest with the files that exist. It is read again if it has other entries, or with `thorough`.
    pub(crate) async fn list(&self, thorough: bool) -> Result<(), Fault> {
        let mut manifest = self.manifest.lock().await;
        // The semaphore is never closed.
        let _turn = if self.store.folder().is_some() { LISTINGS.acquire().await.ok() } else { None };
        let before = self.sets();
        let mut measured: Vec<FileId> =
            before.newest().iter().flat_map(|set| set.files()).map(|file| file.id).collect();
        measured.sort_unstable();
        let known = manifest.take().filter(|_| !thorough);
        let listing = Listing::of(&self.store, self.uid, known.is_some().then_some(measured)).await?;
        *manifest = Some(match known.filter(|known| known.journal.extent() == listing.entries) {
            Some(known) => known,
            None => self.load().await?,
        });
        let diverged = listing.labels.iter().filter_map(|label| match label {
            Label::Diverged(at) => Some(*at),
            _ => None,
        });
        self.change(|sets| {
            sets.diverged = diverged.max();
            sets.compare(|id| listing.files.get(&id).copied());
        });
        *self.labels.lock() = listing.labels;
        Ok(())
    }

    /// Opens a file; few of its bytes are read.
    pub(crate) async fn open<T: Send + 'static>(
        &self,
        file: &File,
        identities: Identities,
        read: impl FnOnce(Segment<Bytes>) -> Result<T, quorate_snapshot::Error> + Send + 'static,
    ) -> Result<Result<T, quorate_snapshot::Error>, Fault> {
        let bytes = remote::open(&self.store, &self.key(file.id), file.size).await;
        let bytes = bytes.map_err(|error| Fault::from_error(&error))?;
        Ok(work(move || read(Segment::open(identities.open(bytes)?)?)).await)
    }

    /// Lists the files, and reads those of a depth.
    pub(crate) async fn audit(&self, depth: Depth) -> Result<(), Fault> {
        self.list(depth >= Depth::Newest).await?;
        self.read(depth).await
    }

    /// Checks the files of a depth against their checksums.
    pub(super) async fn read(&self, depth: Depth) -> Result<(), Fault> {
        let local = self.store.folder().is_some();
        let mut done = Vec::new();
        let mut result = Ok(());
        let files = self.sets().to_read(depth);
        // The checksum inside an encrypted file needs the key; that in its entry does not.
        let plain = self.recipients.lock().is_empty();
        let mut entries = self.entries(if plain { &[] } else { &files }).await?.into_iter();
        for file in files {
            let _turn = READS[usize::from(local)].acquire().await;
            let checked = match entries.next().and_then(|entry| entry.segment) {
                Some(listed) => remote::check(&self.store, &self.key(file.id), &listed)
                    .await
                    .map_err(|error| Fault::from_error(&error)),
                None => self.open(&file, Identities::default(), |segment| segment.check()).await,
            };
            match checked {
                Ok(Ok(())) => done.push(file),
                // A bucket that does not answer says nothing about the file.
                Ok(Err(quorate_snapshot::Error::Database(bolt::Error::Io(error))))
                    if !local && error.kind() != ErrorKind::UnexpectedEof =>
                {
                    result = Err(Fault::from_error(&error));
                    break;
                }
                Ok(Err(error)) => {
                    tracing::warn!(place = self.store.url(), file = self.key(file.id), %error, "a backup file is damaged");
                    self.change(|sets| sets.read(&file, false));
                }
                // It may have been pruned meanwhile.
                Err(fault) => {
                    self.list(false).await?;
                    if self.sets().file(file.id).is_some_and(|file| file.state != FileState::Missing) {
                        result = Err(fault);
                    }
                }
            }
        }
        self.change(|sets| done.iter().for_each(|file| sets.read(file, true)));
        result
    }

    /// The entries of these files, in that order.
    pub(crate) async fn entries(&self, files: &[File]) -> Result<Vec<Entry>, Fault> {
        let mut found = BTreeMap::new();
        // A checkpoint has the entries of many files.
        for seq in files.iter().map(|file| file.seq).collect::<BTreeSet<_>>() {
            let entries = Journal::entries_at(&self.store, &self.uid.to_string(), seq).await;
            for entry in entries.map_err(|error| fault(&error))? {
                found.extend(listed(&entry, FileState::Unread).map(|listed| (listed.file.id, entry)));
            }
        }
        let entry = |file: &File| {
            found.remove(&file.id).ok_or_else(|| Fault::new(format!("{} has no entry", file.id)))
        };
        files.iter().map(entry).collect()
    }

    /// Announces a file, before its first byte is written.
    pub(crate) fn arriving(self: &Arc<Self>, id: FileId) -> Arriving {
        self.arriving.lock().push(id);
        Arriving { repository: Arc::clone(self), id, stays: false }
    }

    /// Lists a file that was written and checked; only then does it count. One that replaces a bad file has its entry.
    pub(crate) async fn commit(&self, entry: Entry, mut file: Arriving) -> Result<(), Fault> {
        let mut turn = self.manifest.lock().await;
        // After an error the entry may have been written or not.
        let mut manifest = match turn.take() {
            Some(manifest) => manifest,
            None => self.load().await?,
        };
        file.stays = true;
        self.note_recipients(std::slice::from_ref(&entry));
        let (seq, external) = if let Some(known) = self.sets().file(file.id) {
            (known.seq, false)
        } else {
            if manifest.retired.contains(&file.id) {
                self.restate(|_| true).await?;
                manifest = self.load().await?;
            }
            let next = manifest.journal.extent().1 + 1;
            let seq = manifest.journal.append(entry.clone()).await.map_err(|error| fault(&error))?.seq;
            (seq, seq != next)
        };
        manifest.journal.entries.clear();
        self.change(|sets| {
            if let Some(listed) = listed(&Entry { seq, ..entry }, FileState::Whole) {
                sets.add(&listed);
            }
        });
        *turn = Some(if external { self.load().await? } else { manifest });
        Ok(())
    }

    /// Copies the file of an entry from another place, and lists it.
    pub(crate) async fn take(self: &Arc<Self>, from: &Store, entry: Entry) -> Result<(), Fault> {
        let named = entry.segment.as_ref().zip(listed(&entry, FileState::Whole));
        let (segment, listed) = named.ok_or_else(|| Fault::new("the entry names no file"))?;
        let file = self.arriving(listed.file.id);
        copy(from, &self.store, &self.uid.to_string(), segment).await?;
        self.commit(entry, file).await
    }

    /// Writes a checkpoint with the files that pass a test.
    async fn restate(&self, stays: impl Fn(FileId) -> bool) -> Result<(), Fault> {
        let mut journal = self.journal().await?;
        let mut all = Checkpoint::of(&journal.entries);
        all.live.retain(|kept| kept.segment.id.parse().is_ok_and(&stays));
        let ids: BTreeSet<&String> = all.live.iter().map(|kept| &kept.segment.id).collect();
        all.verified.retain(|id| ids.contains(id));
        let written = journal.restate(self.checkpoint(&journal), all).await.map_err(|error| fault(&error))?;
        written.then_some(()).ok_or_else(|| Fault::new("the manifest was changed meanwhile"))
    }

    /// Takes the files that a choice names out of the manifest, so that no restore stumbles over them. Unlike a retired
    /// file, such a one can be copied here again.
    pub(crate) async fn unlist(&self, choice: impl FnOnce(&Sets) -> Vec<FileId>) -> Result<(), Fault> {
        let mut manifest = self.manifest.lock().await;
        let sets = self.sets();
        let gone: BTreeSet<FileId> = choice(&sets).into_iter().collect();
        if !gone.is_empty() {
            *manifest = None;
            self.restate(|id| !gone.contains(&id)).await?;
            *manifest = Some(self.load().await?);
        }
        Ok(())
    }

    /// Deletes the files of a folder that have no entry: an agent has ended while writing them, or they were unlisted.
    /// Complete ones stay until the newest set is whole, since it may be the manifest that is lost.
    pub(super) async fn sweep(&self) -> Result<(), Fault> {
        let Some(root) = self.store.folder() else { return Ok(()) };
        let _turn = self.manifest.lock().await;
        let data = root.join(folder(&self.uid.to_string())).join("data");
        let names = work({
            let data = data.clone();
            move || {
                data.read_dir()
                    .into_iter()
                    .flatten()
                    .flatten()
                    .map(|file| file.file_name())
                    .collect::<Vec<_>>()
            }
        });
        let (names, sets) = (names.await, self.sets());
        let whole = sets.newest().is_some_and(Set::is_whole) && sets.divergence().is_none();
        let listed = sets.ids();
        for name in names.iter().map(|name| name.to_string_lossy()) {
            let arrives = self.arriving.lock().iter().any(|id| name.starts_with(&id.to_string()));
            let kept = file_id(&name).is_some_and(|id| !whole || listed.contains(&id));
            let path = data.join(&*name);
            if !arrives && !kept && path.is_file() {
                let removed = tokio::fs::remove_file(&path).await;
                removed.map_err(|error| Fault::new(format!("cannot delete {}: {error}", path.display())))?;
            }
        }
        Ok(())
    }

    /// Stores a label, unless the last listing has it.
    pub(crate) async fn label(&self, label: Label) -> Result<(), Fault> {
        if !self.labels.lock().contains(&label) {
            let store = self.store.clone().of_one_writer();
            store
                .create(&label.key(self.uid), "label\n".into())
                .await
                .map_err(|error| Fault::from_error(&error))?;
            self.labels.lock().push(label);
        }
        Ok(())
    }

    /// Removes the labels of a kind that the last listing has.
    pub(crate) async fn unlabel(&self, of_kind: fn(&Label) -> bool) -> Result<(), Fault> {
        let labels: Vec<Label> = self.labels.lock().iter().filter(|label| of_kind(label)).cloned().collect();
        for label in labels {
            self.store.remove(&label.key(self.uid)).await.map_err(|error| Fault::from_error(&error))?;
            self.labels.lock().retain(|other| *other != label);
        }
        Ok(())
    }

    /// Stores that etcd lacks the state of these backups, or that it has it after all.
    pub(crate) async fn diverged(&self, at: Option<(Epoch, Revision)>) -> Result<(), Fault> {
        match at {
            Some(at) => self.label(Label::Diverged(at)).await?,
            None => self.unlabel(|label| matches!(label, Label::Diverged(_))).await?,
        }
        self.list(false).await
    }
}
