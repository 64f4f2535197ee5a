//! The manifest of a backup: entries that are created and never changed, each with the hash of the previous one.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_link::durable::sha256_hex;
use quorate_snapshot::manifest::{Checkpoint, Entry, FORMAT, Kind, Prev};

use crate::Error;
use crate::store::Store;

/// Entries that are read at the same time.
const PARALLEL: usize = 16;

/// The folder of a federation in its store.
pub fn folder(federation: &str) -> String {
    format!("q1/{federation}")
}

fn key(folder: &str, seq: u64) -> String {
    format!("{folder}/manifest/{seq:020}.json")
}

fn seq_of(key: &str) -> Option<u64> {
    key.rsplit('/').next()?.strip_suffix(".json")?.parse().ok()
}

/// The manifest of one backup.
#[derive(Debug, Clone)]
pub struct Journal {
    store: Store,
    folder: String,
    /// All entries, in order; of those before a checkpoint only what still applies.
    pub entries: Vec<Entry>,
    last: Option<Prev>,
    /// The number of the oldest entry in the store, and of the last checkpoint.
    first: u64,
    checkpoint: Option<u64>,
    /// The keys of all entries, if one is missing or damaged.
    damaged: Vec<String>,
}

impl Journal {
    /// Reads the manifest; every entry must have the hash that its successor names.
    pub async fn read(store: &Store, federation: &str) -> Result<Self, Error> {
        Self::load(store, federation, true).await
    }

    /// Reads the manifest, and skips damaged entries. Then it [is damaged](Journal::is_damaged).
    pub async fn salvage(store: &Store, federation: &str) -> Result<Self, Error> {
        Self::load(store, federation, false).await
    }

    async fn load(store: &Store, federation: &str, strict: bool) -> Result<Self, Error> {
        let folder = folder(federation);
        let objects = store.list(&format!("{folder}/manifest")).await?;
        let read = stream::iter(objects.into_iter().map(|object| async move {
            let bytes = store.read(&object.key).await?;
            Ok::<_, Error>((object.key, bytes))
        }));
        let read: Vec<_> = read.buffered(PARALLEL).try_collect().await?;
        let mut journal = Self {
            store: store.clone(),
            folder,
            entries: Vec::new(),
            last: None,
            first: 1,
            checkpoint: None,
            damaged: Vec::new(),
        };
        let mut damaged = false;
        for (key, bytes) in &read {
            let key = key.clone();
            let place = || store.url().to_owned();
            let newer = |key| Error::Newer { place: place(), key };
            let Ok(entry) = serde_json::from_slice::<Entry>(bytes) else {
                let value = serde_json::from_slice::<serde_json::Value>(bytes).unwrap_or_default();
                if strict || value.get("format").is_some_and(|format| format != FORMAT) {
                    return Err(newer(key));
                }
                // Any other file in that folder is not ours to remove.
                damaged |= seq_of(&key).is_some();
                continue;
            };
            if entry.format != FORMAT || (entry.kind == Kind::Other && entry.critical) {
                return Err(newer(key));
            }
            if journal.last.is_some() && entry.prev != journal.last {
                if strict {
                    return Err(Error::Changed { place: place(), key });
                }
                damaged = true;
            }
            if journal.last.is_none() {
                journal.first = entry.seq;
            }
            journal.note(entry, bytes);
        }
        if damaged {
            journal.damaged =
                read.into_iter().map(|(key, _)| key).filter(|key| seq_of(key).is_some()).collect();
        }
        Ok(journal)
    }

    /// Whether [`Journal::salvage`] has skipped something.
    pub const fn is_damaged(&self) -> bool {
        !self.damaged.is_empty()
    }

    /// Replaces a damaged manifest by `entry` as a checkpoint of what was salvaged.
    pub async fn repair(&mut self, entry: Entry) -> Result<(), Error> {
        let Some(seq) = self.damaged.iter().filter_map(|key| seq_of(key)).max() else { return Ok(()) };
        self.last = Some(Prev { seq, sha256: String::new() });
        if !self.restate(entry, Checkpoint::of(&self.entries)).await? {
            return Err(Error::Taken { place: self.store.url().to_owned(), key: self.key(seq + 1) });
        }
        for key in std::mem::take(&mut self.damaged) {
            self.store.remove(&key).await?;
        }
        self.first = seq + 1;
        Ok(())
    }

    /// The number of entries that the store has to have, and the sequence number of the last one.
    pub fn extent(&self) -> (u64, u64) {
        self.last.as_ref().map_or((0, 0), |last| ((last.seq + 1).saturating_sub(self.first), last.seq))
    }

    /// Takes the next entry of the store. A checkpoint may list files that no earlier entry has.
    fn note(&mut self, entry: Entry, bytes: &[u8]) {
        self.last = Some(Prev { seq: entry.seq, sha256: sha256_hex(bytes) });
        if entry.kind == Kind::Checkpoint {
            self.checkpoint = Some(entry.seq);
            self.entries.clear();
        }
        self.entries.extend(entry.unfold());
    }

    /// The federation of the backup.
    pub fn federation(&self) -> &str {
        self.folder.trim_start_matches("q1/")
    }

    fn key(&self, seq: u64) -> String {
        key(&self.folder, seq)
    }

    /// Reads the entries again that have this number in [`Journal::entries`]: one, or all of a checkpoint.
    pub async fn entries_at(store: &Store, federation: &str, seq: u64) -> Result<Vec<Entry>, Error> {
        let key = key(&folder(federation), seq);
        let entry = serde_json::from_slice::<Entry>(&store.read(&key).await?);
        entry.map(Entry::unfold).map_err(|_| Error::Changed { place: store.url().to_owned(), key })
    }

    /// Writes `entry` as a checkpoint, after `each` entries since the last one, and removes what was before that one:
    /// concurrent readers still find a complete manifest. If another writer interferes, the next call tries again.
    pub async fn shorten(&mut self, entry: Entry, each: u64) -> Result<(), Error> {
        let Some(last) = &self.last else { return Ok(()) };
        let before = self.checkpoint.unwrap_or(self.first);
        if last.seq + 1 - before < each || !self.restate(entry, Checkpoint::of(&self.entries)).await? {
            return Ok(());
        }
        // In order, and not beyond one that the store still locks: a gap would look like a lost entry.
        while self.first < before && self.store.remove(&self.key(self.first)).await.is_ok() {
            self.first += 1;
        }
        Ok(())
    }

    /// Writes `entry` as a checkpoint, which replaces what all earlier entries state. Returns false if another writer has
    /// added one since the manifest was read.
    pub async fn restate(&mut self, entry: Entry, checkpoint: Checkpoint) -> Result<bool, Error> {
        let (seq, prev) = (self.last.as_ref().map_or(1, |last| last.seq + 1), self.last.clone());
        let entry = Entry { kind: Kind::Checkpoint, seq, prev, checkpoint: Some(checkpoint), ..entry };
        let bytes = serde_json::to_vec(&entry).unwrap_or_default();
        let created = self.store.create(&self.key(seq), bytes.clone().into()).await?;
        if created {
            self.note(entry, &bytes);
        }
        Ok(created)
    }

    /// The number and the hash of the last entry.
    pub const fn last(&self) -> Option<&Prev> {
        self.last.as_ref()
    }

    /// Appends an entry, and returns it with its number and the hash of the previous one. Fails if another writer has
    /// added data meanwhile. Entries about verified or removed files do not conflict, and neither does this entry
    /// itself if it was written before and only the response was lost.
    pub async fn append(&mut self, entry: Entry) -> Result<Entry, Error> {
        loop {
            let seq = self.last.as_ref().map_or(1, |last| last.seq + 1);
            let entry = Entry { seq, prev: self.last.clone(), ..entry.clone() };
            let bytes = serde_json::to_vec(&entry).unwrap_or_default();
            let key = self.key(seq);
            let created = self.store.create(&key, bytes.clone().into()).await?;
            let there = if created { bytes.clone() } else { self.store.read(&key).await?.into() };
            let ours = there == bytes;
            let housekeeping = |found: &Entry| {
                found.prev == self.last
                    && matches!(found.kind, Kind::Verify | Kind::Retire | Kind::Checkpoint)
            };
            let found =
                if ours { Some(entry) } else { serde_json::from_slice(&there).ok().filter(housekeeping) };
            let Some(found) = found else {
                return Err(Error::Taken { place: self.store.url().to_owned(), key });
            };
            self.note(found.clone(), &there);
            if ours {
                return Ok(found);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_snapshot::manifest::{Retire, Segment, Verify, live, verified};

    use super::*;
    use crate::full::Identity;

    fn full(identity: &Identity, id: &str) -> Entry {
        let segment = Segment {
            id: id.into(),
            key: id.into(),
            kind: Kind::Full,
            chain: id.into(),
            size: 1,
            sha256: String::new(),
            content_len: 1,
            content_sha256: String::new(),
            first_rev: 0,
            last_rev: 1,
            page_size: 0,
            rows: 0,
            compact_rev: -1,
            auth_rev: 0,
            auth_enabled: false,
            served: None,
            recipients: Vec::new(),
            hashkv: None,
        };
        Entry { segment: Some(segment), ..identity.entry(Kind::Full, None) }
    }

    #[tokio::test]
    async fn files_that_another_writer_has_listed_meanwhile_stay_listed() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(&folder.path().to_string_lossy()).unwrap();
        let identity = Identity::of(7, "east".into());
        let federation = identity.federation.to_string();
        let read = || async { Journal::read(&store, &federation).await.unwrap() };
        let blank = || identity.entry(Kind::Checkpoint, None);
        let mut pruning = read().await;
        assert!(read().await.restate(blank(), Checkpoint::of(&[full(&identity, "moved")])).await.unwrap());
        pruning.append(full(&identity, "new")).await.unwrap();
        pruning.shorten(blank(), 1).await.unwrap();
        let after = read().await;
        assert_eq!((after.checkpoint, live(&after.entries).len()), (Some(3), 2));
    }

    #[tokio::test]
    async fn a_checkpoint_holds_the_same_in_one_entry() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(&folder.path().to_string_lossy()).unwrap();
        let identity = Identity::of(7, "east".into());
        let federation = identity.federation.to_string();
        let read = || async { Journal::read(&store, &federation).await.unwrap() };
        let ids = |journal: &Journal| -> Vec<String> {
            live(&journal.entries).into_iter().map(|(_, segment)| segment.id.clone()).collect()
        };
        let mut journal = read().await;
        for id in ["a", "b", "c"] {
            journal.append(full(&identity, id)).await.unwrap();
        }
        let verify = Verify { segment: "b".into(), method: "pages".into(), ok: true, detail: String::new() };
        let entry = Entry { verify: Some(verify), ..identity.entry(Kind::Verify, None) };
        journal.append(entry).await.unwrap();
        let retire = Some(Retire { segments: vec!["a".into()] });
        journal.append(Entry { retire, ..identity.entry(Kind::Retire, None) }).await.unwrap();
        let blank = || identity.entry(Kind::Checkpoint, None);
        journal.shorten(blank(), 6).await.unwrap();
        assert_eq!(read().await.checkpoint, None, "not yet");

        // Another writer adds an entry meanwhile: it must not be lost.
        let mut late = read().await;
        journal.append(full(&identity, "d")).await.unwrap();
        late.shorten(blank(), 5).await.unwrap();
        assert_eq!(ids(&read().await), ["b", "c", "d"]);

        journal.shorten(blank(), 5).await.unwrap();
        let after = read().await;
        assert_eq!((after.first, after.checkpoint, ids(&after)), (1, Some(7), ids(&journal)));
        assert!(verified(&after.entries, "b") && !verified(&after.entries, "c"));
        let again =
            Journal::entries_at(&after.store, after.federation(), after.entries[0].seq).await.unwrap();
        assert!(again.iter().any(|entry| entry.segment.as_ref().is_some_and(|segment| segment.id == "c")));

        journal.append(full(&identity, "e")).await.unwrap();
        journal.shorten(blank(), 2).await.unwrap();
        let after = read().await;
        assert_eq!((after.first, after.checkpoint, ids(&after).join("")), (7, Some(9), "bcde".to_owned()));
    }
}
