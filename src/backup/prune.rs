//! Deletes expired backups: the manifest lists the files first, then they are removed.

use std::collections::BTreeSet;

use quorate_snapshot::manifest::{Entry, Kind, Retire, Verify, live, retired};
use quorate_snapshot::retention::{Keep, retire};

use crate::Error;
use crate::full::Identity;
use crate::journal::{Journal, folder};
use crate::location::created;
use crate::store::Store;

/// The number of manifest entries between two checkpoints (docs/design/backup.md).
const ENTRIES: u64 = 256;
/// How often expired files are selected anew, because a backup was added to the manifest meanwhile.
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

/// A backup whose expired files can be deleted.
pub struct Prune<'a> {
    /// The store that contains it.
    pub store: &'a Store,
    /// The writer.
    pub identity: &'a Identity,
    /// Its manifest.
    pub journal: Journal,
}

impl Prune<'_> {
    /// The files that can be deleted after the newest snapshot, with the given key, is verified, and the manifest entry
    /// about that. `proven`: it has the hash of the live etcd. Changes nothing yet.
    pub fn verified(&self, key: &str, proven: bool, keep: Keep) -> Option<(Entry, Vec<Expired>)> {
        let folder = folder(&self.identity.federation.to_string());
        let place = |key: &str| format!("{folder}/{key}");
        let (_, full) =
            live(&self.journal.entries).into_iter().find(|(_, segment)| place(&segment.key) == key)?;
        let method = if proven { "hashkv" } else { "pages" }.to_owned();
        let verify = Verify { segment: full.id.clone(), method, ok: true, detail: String::new() };
        // A reader that does not know this kind of entry can ignore it.
        let entry =
            Entry { verify: Some(verify), critical: false, ..self.identity.entry(Kind::Verify, None) };
        let entries = [self.journal.entries.as_slice(), std::slice::from_ref(&entry)].concat();
        let old = retire(&entries, keep, created);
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
        let mut ids: BTreeSet<_> = retire(entries, keep, created).iter().map(|old| old.id.clone()).collect();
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
