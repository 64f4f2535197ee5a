//! Deletes expired backups, but only after the newest one was verified. The manifest lists the files first, then they are
//! removed. [`quorate_snapshot::retention`] selects them.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_link::clock::Clock;
use quorate_snapshot::catalogue::{Plan, RestorePoint, plans};
use quorate_snapshot::manifest::{Entry, Kind, Retire, Verify, live, retired};
use quorate_snapshot::restore::Refused;
use quorate_snapshot::retention::{Keep, retire};

use crate::Error;
use crate::encryption::Identities;
use crate::full::Identity;
use crate::journal::{Journal, folder};
use crate::location::{Location, created};
use crate::remote::{self, Meter};
use crate::scratch::Scratch;
use crate::store::Store;

/// The number of manifest entries between two checkpoints (docs/internals/backup.md).
const ENTRIES: u64 = 256;
/// How often expired files are selected again, because a backup was added to the manifest meanwhile.
const TRIES: u32 = 3;

/// An expired backup file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expired {
    /// Its key in the store.
    pub key: String,
    /// Its size in bytes.
    pub size: u64,
    /// Why the store does not delete it yet; the next run tries again.
    pub locked: Option<String>,
}

/// Which backup is pruned, and what is kept of it.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// Its folder or URL.
    pub url: &'a str,
    /// Its name, if there are several.
    pub of: Option<&'a str>,
    /// Keeps this number of newest snapshots, instead of hourly, daily and weekly ones.
    pub newest: Option<usize>,
    /// Keeps only as many of the hourly, daily and weekly ones as fit into this size.
    pub max_bytes: Option<u64>,
    /// Keeps every change of so many hours.
    pub changes_hours: Option<u32>,
    /// Without its key an encrypted backup is verified by its checksums.
    pub identities: &'a Identities,
    /// Verifies and selects, but changes nothing.
    pub dry_run: bool,
}

/// The result of [`verify_and_prune`].
#[derive(Debug)]
pub struct Pruned {
    /// The revision up to which the backup was verified.
    pub verified: u64,
    /// How, see [`Verify::method`].
    pub method: &'static str,
    /// The files that were deleted, or would be.
    pub expired: Vec<Expired>,
}

/// Why a backup was not pruned.
#[derive(Debug, thiserror::Error)]
pub enum NotPruned {
    /// The backup of this name belongs to another tool.
    #[error("{0:?} is a backup of etcd-backup-restore, which quorate never changes")]
    OtherTool(String),
    /// The newest snapshot has failed its verification.
    #[error(transparent)]
    Damaged(#[from] Refused),
    /// The newest snapshot, with this key, is no longer in the manifest.
    #[error("{0} was deleted during its verification; nothing else was changed")]
    Deleted(String),
    /// The store or the manifest cannot be used.
    #[error(transparent)]
    Failed(#[from] Error),
}

/// Verifies the newest backup set, which `progress` shows, and then deletes the expired files.
pub async fn verify_and_prune(request: Request<'_>, progress: Box<dyn Meter>) -> Result<Pruned, NotPruned> {
    let mut location = Location::open(request.url).await?;
    location.identities = request.identities.clone();
    let (name, files) = location.backup(request.of)?;
    let federation = name.parse().map_err(|_| NotPruned::OtherTool(name.to_owned()))?;
    // Taken from the list above: a snapshot that is added in the meantime is not the one that gets verified.
    let plan = plans(files, RestorePoint::Latest).into_iter().next();
    let newest = plan.as_ref().map_or_default(|plan| plan.full.key.clone());
    let store = Store::open(request.url).map_err(Error::from)?;
    let (revision, method) = if let Some(plan) =
        plan.filter(|plan| !plan.files().all(|file| request.identities.fit(&file.recipients)))
    {
        (checksums(&store, name, &plan).await?, "checksum")
    } else {
        let scratch = Arc::new(Scratch::new(progress));
        let meter: Arc<dyn Meter> = scratch.clone();
        let built = location
            .with(Some(name), RestorePoint::Latest, &meter, move |chain| Ok(scratch.verify(chain)?))
            .await??;
        (built.revision, if built.proven.is_some() { "hashkv" } else { "pages" })
    };

    let journal = Journal::read(&store, name).await?;
    let epoch = journal.entries.last().and_then(|entry| entry.epoch.try_into().ok()).unwrap_or(1);
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let identity = Identity { federation, epoch, ..Identity::of(0, host) };
    let now = Clock::unix_seconds().cast_signed();
    let keep = match (request.newest, request.max_bytes) {
        (Some(count), _) => Keep::Newest(count),
        (None, Some(bytes)) => Keep::Within(now, bytes),
        (None, None) => Keep::Tiered(now),
    };
    let changes_since = request.changes_hours.map(|hours| now - i64::from(hours) * 3_600);
    let mut prune = Prune { store: &store, identity: &identity, journal, changes_since };
    let expired = match prune.verified(&newest, method, keep) {
        Some((_, expired)) if request.dry_run => expired,
        Some((entry, _)) => prune.run(entry, keep).await?,
        None => return Err(NotPruned::Deleted(newest)),
    };
    Ok(Pruned { verified: revision, method, expired })
}

/// Compares the files of a set with their checksums, and returns its last revision.
async fn checksums(store: &Store, name: &str, plan: &Plan<'_>) -> Result<u64, Error> {
    for (_, segment) in live(&Journal::read(store, name).await?.entries) {
        let name = format!("{}/{}", folder(name), segment.key);
        if plan.files().any(|file| file.key == name) {
            remote::check(store, &name, segment).await?.map_err(|source| Error::File { name, source })?;
        }
    }
    let after = plan.end();
    if plan.files().any(|file| file.last > after) {
        return Err(Error::Gap { after, why: "an incremental backup is missing".to_owned() });
    }
    Ok(after)
}

/// A backup whose expired files can be deleted.
pub struct Prune<'a> {
    /// The store that contains it.
    pub store: &'a Store,
    /// The writer.
    pub identity: &'a Identity,
    /// Its manifest.
    pub journal: Journal,
    /// See [`retire`].
    pub changes_since: Option<i64>,
}

impl Prune<'_> {
    /// The files that can be deleted after the newest snapshot, with the given key, is verified, and the manifest entry
    /// about that. Changes nothing yet.
    pub fn verified(&self, key: &str, method: &str, keep: Keep) -> Option<(Entry, Vec<Expired>)> {
        let folder = folder(&self.identity.federation.to_string());
        let place = |key: &str| format!("{folder}/{key}");
        let (_, full) =
            live(&self.journal.entries).into_iter().find(|(_, segment)| place(&segment.key) == key)?;
        let method = method.to_owned();
        let verify = Verify { segment: full.id.clone(), method, ok: true, detail: String::new() };
        // A reader that does not know this kind of entry can ignore it.
        let entry =
            Entry { verify: Some(verify), critical: false, ..self.identity.entry(Kind::Verify, None) };
        let entries = [self.journal.entries.as_slice(), std::slice::from_ref(&entry)].concat();
        let old = retire(&entries, keep, self.changes_since, created);
        let old = old.iter().map(|old| Expired { key: place(&old.key), size: old.size, locked: None });
        Some((entry, old.collect::<BTreeSet<_>>().into_iter().collect()))
    }

    /// Records the verification, and deletes expired files, leftovers of earlier runs and old manifest entries.
    pub async fn run(&mut self, verified: Entry, keep: Keep) -> Result<Vec<Expired>, Error> {
        let mut removed = self.remove(verified.clone(), keep).await;
        for _ in 1..TRIES {
            if !matches!(removed, Err(Error::Taken { .. })) {
                break;
            }
            self.journal = Journal::read(self.store, &self.identity.federation.to_string()).await?;
            removed = self.remove(verified.clone(), keep).await;
        }
        let old = removed?;
        self.journal.shorten(self.identity.entry(Kind::Checkpoint, None), ENTRIES).await?;
        Ok(old)
    }

    async fn remove(&mut self, verified: Entry, keep: Keep) -> Result<Vec<Expired>, Error> {
        self.journal.append(verified).await?;
        let folder = folder(&self.identity.federation.to_string());
        let entries = &self.journal.entries;
        let mut ids: BTreeSet<_> =
            retire(entries, keep, self.changes_since, created).iter().map(|old| old.id.clone()).collect();
        let before = retired(entries);
        let mut old = Vec::new();
        for object in self.store.list(&format!("{folder}/data")).await? {
            let id = object.key.rsplit('/').next().unwrap_or_default().trim_end_matches(".qseg").to_owned();
            if ids.contains(&id) || before.contains(&id) {
                ids.insert(id);
                old.push(Expired { key: object.key, size: object.size, locked: None });
            }
        }
        if ids.is_empty() {
            return Ok(old);
        }
        // This fails if a backup was added since the manifest was read, so nothing is deleted on old knowledge.
        let retire = Some(Retire { segments: ids.into_iter().collect() });
        self.journal.append(Entry { retire, ..self.identity.entry(Kind::Retire, None) }).await?;
        for old in &mut old {
            old.locked = self.store.remove(&old.key).await.err().map(|error| error.to_string());
        }
        Ok(old)
    }
}
