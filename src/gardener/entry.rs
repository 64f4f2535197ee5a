//! The backups of one `Etcd` in a bucket, those of etcd-backup-restore and those of quorate.

use std::collections::BTreeMap;

use quorate_agent::adapters::Variables;
use quorate_agent::fault::Fault;
use quorate_backup::journal::Journal;
use quorate_backup::location::Location;
use quorate_backup::store::{Object, Store};

use crate::bucket::Bucket;
use crate::origin::{Initial, NewestBackup, named_final};
use crate::tombstone::{self, is_tombstone};

/// The folder of the objects that say which `Etcd` has started from which backup.
const RESTORED: &str = "restored/";
/// Bytes that are copied at once.
const PART: u64 = 4 << 20;

/// The folders of one `Etcd` in a bucket.
pub(crate) struct Entry {
    of_druid: Store,
    own: Store,
}

fn failed(error: impl std::error::Error + 'static) -> Fault {
    Fault::from_error(&error)
}

impl Entry {
    pub(crate) fn open(bucket: &Bucket, variables: &BTreeMap<String, String>) -> Result<Self, Fault> {
        let variables: Variables =
            variables.iter().map(|(name, value)| (name.into(), value.into())).collect();
        // Not every provider has conditional writes, and gardenlet does one thing at a time.
        let open = |url: &str| quorate_agent::backup::open(url, Some(&variables)).map(Store::of_one_writer);
        Ok(Self { of_druid: open(&bucket.of_druid)?, own: open(&bucket.url)? })
    }

    /// The newest backup. Files in which none is found are an error, never an empty bucket.
    pub(crate) async fn newest(&self) -> Result<Option<NewestBackup>, Fault> {
        let mut all = Vec::new();
        for store in [&self.of_druid, &self.own] {
            let keys: Vec<String> =
                store.list("").await.map_err(failed)?.into_iter().map(|object| object.key).collect();
            if let Some(key) = keys.iter().find(|key| key.contains("/q1/")) {
                return Err(Fault::new(format!("{} has a folder for each site, as in {key}", store.url())));
            }
            let Some(first) = keys.iter().find(|key| !key.starts_with(RESTORED) && !is_tombstone(key)) else {
                continue;
            };
            let (location, before) = (Location::of(store.clone()).await.map_err(failed)?, all.len());
            all.extend(
                location
                    .backups
                    .iter()
                    .filter_map(|(of, files)| NewestBackup::of(store.url(), of, files, &keys)),
            );
            if all.len() == before {
                return Err(Fault::new(format!("{} has {first}, but no backup to restore", store.url())));
            }
        }
        Ok(NewestBackup::newest(&all))
    }

    /// The minor of the etcd that a backup of quorate is from, if its manifest has it.
    pub(crate) async fn minor(&self, backup: &Initial) -> Result<Option<String>, Fault> {
        let journal = Journal::read(&self.own, &backup.of).await.map_err(failed)?;
        let mut files = journal.entries.iter().rev().filter(|entry| entry.segment.is_some());
        Ok(files.find_map(|entry| Some(entry.etcd.version.rsplit_once('.')?.0.to_owned())))
    }

    /// Notes that an `Etcd` starts from a backup. Returns whether another one has done so before.
    pub(crate) async fn claim(&self, backup: &Initial, uid: &str) -> Result<bool, Fault> {
        let key = format!("{RESTORED}{}", backup.revision);
        self.own.create(&key, uid.to_owned().into()).await.map_err(failed)?;
        Ok(self.own.read(&key).await.map_err(failed)? != uid.as_bytes())
    }

    /// Marks the backups of etcd-backup-restore as outdated.
    pub(crate) async fn write_tombstone(&self) -> Result<(), Fault> {
        let objects = self.of_druid.list("").await.map_err(failed)?;
        let key = tombstone::key(objects.iter().map(|object| object.key.as_str()));
        self.of_druid.create(&key, tombstone::TEXT.into()).await.map(drop).map_err(failed)
    }

    /// Copies what the other entry lacks, until it lacks nothing. Nothing is overwritten.
    pub(crate) async fn copy_to(&self, other: &Self) -> Result<(), Fault> {
        for (from, to) in [(&self.of_druid, &other.of_druid), (&self.own, &other.own)] {
            while copy_missing(from, to).await? {}
        }
        Ok(())
    }
}

/// Files before their manifest, and what is final last: an interrupted copy must never look complete.
fn rank(key: &str) -> u8 {
    if key.contains("/final/") || named_final(key) { 2 } else { key.contains("/manifest/").into() }
}

/// Returns whether anything was missing.
async fn copy_missing(from: &Store, to: &Store) -> Result<bool, Fault> {
    let there = to.list("").await.map_err(failed)?.into_iter().map(|object| (object.key, object.size));
    let (there, mut missing): (BTreeMap<_, _>, _) = (there.collect(), from.list("").await.map_err(failed)?);
    let differs = |object: &&Object| there.get(&object.key).is_some_and(|size| *size != object.size);
    if let Some(Object { key, .. }) = missing.iter().find(differs) {
        return Err(Fault::new(format!("{key} differs between {} and {}", from.url(), to.url())));
    }
    missing.retain(|object| !there.contains_key(&object.key));
    missing.sort_by_key(|object| rank(&object.key));
    for Object { key, size, .. } in &missing {
        if *size <= PART {
            to.create(key, from.read(key).await.map_err(failed)?).await.map_err(failed)?;
            continue;
        }
        let (mut upload, mut at) = (to.upload(key).await.map_err(failed)?, 0);
        while at < *size {
            let end = (at + PART).min(*size);
            upload.write(&from.range(key, at..end).await.map_err(failed)?).await.map_err(failed)?;
            at = end;
        }
        upload.finish().await.map_err(failed)?;
    }
    Ok(!missing.is_empty())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    const FULL: &str = "etcd-main/v2/Full-00000000-00000009-1700000000.gz.final";

    fn entry(root: &Path) -> Entry {
        let open = |folder| {
            fs::create_dir_all(root.join(folder)).unwrap();
            Store::open(&root.join(folder).to_string_lossy()).unwrap().of_one_writer()
        };
        Entry { of_druid: open("etcd-main"), own: open("quorate-main") }
    }

    fn put(root: &Path, key: &str, content: &[u8]) {
        fs::create_dir_all(root.join(key).parent().unwrap()).unwrap();
        fs::write(root.join(key), content).unwrap();
    }

    #[tokio::test]
    async fn a_copy_has_every_byte_and_overwrites_nothing() {
        let (old, new) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (from, to) = (entry(old.path()), entry(new.path()));
        let large: Vec<u8> = (0..251).cycle().take(usize::try_from(2 * PART + 1).unwrap()).collect();
        put(old.path(), FULL, &large);
        from.copy_to(&to).await.unwrap();
        assert!(fs::read(new.path().join(FULL)).unwrap().eq(&large));
        assert!(to.newest().await.unwrap().is_some_and(|found| found.is_final));
        put(new.path(), FULL, b"another");
        assert!(from.copy_to(&to).await.unwrap_err().to_string().contains("differs"));
        assert_eq!(fs::read(new.path().join(FULL)).unwrap(), b"another");
    }

    #[tokio::test]
    async fn a_tombstone_follows_the_newest_file_once_and_is_no_backup() {
        let root = tempfile::tempdir().unwrap();
        let entry = entry(root.path());
        entry.write_tombstone().await.unwrap();
        assert_eq!(entry.newest().await.unwrap(), None);
        put(root.path(), FULL, b"data");
        put(root.path(), "etcd-main/v2/Incr-00000010-00000012-1700000005.gz", b"data");
        let before = entry.newest().await.unwrap();
        for _ in 0..2 {
            entry.write_tombstone().await.unwrap();
        }
        assert_eq!(entry.newest().await.unwrap(), before);
        let keys = entry.of_druid.list("").await.unwrap().into_iter().map(|object| object.key);
        assert_eq!(
            keys.filter(|key| is_tombstone(key)).collect::<Vec<_>>(),
            ["00000001-0", "00000013-1700000005"]
                .map(|at| format!("v2/Full-00000000-{at}.superseded_by_quorate"))
        );
    }

    #[tokio::test]
    async fn one_etcd_starts_from_a_backup_and_unknown_files_are_no_empty_bucket() {
        let root = tempfile::tempdir().unwrap();
        let entry = entry(root.path());
        assert_eq!(entry.newest().await.unwrap(), None);
        put(root.path(), FULL, b"data");
        let found = entry.newest().await.unwrap().unwrap();
        for (uid, used) in [("1", false), ("1", false), ("2", true)] {
            assert_eq!(entry.claim(&found.backup, uid).await.unwrap(), used);
        }
        assert_eq!(entry.newest().await.unwrap(), Some(found));
        put(root.path(), "quorate-main/notes", b"text");
        assert!(entry.newest().await.unwrap_err().to_string().contains("has notes, but no backup"));
        put(root.path(), "quorate-main/east/q1/uid/data/file", b"data");
        assert!(entry.newest().await.unwrap_err().to_string().contains("a folder for each site"));
    }
}
