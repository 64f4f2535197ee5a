//! The state folder: the permanent identity of this site, the records, and the marks outside the member volumes.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_core::controller::Loaded;
use quorate_core::federation::member::OutsideMark;
use quorate_core::id::{FederationKey, ObjectName, SiteName, Slot};
use quorate_core::intent::record::Record;
use quorate_link::durable;
use quorate_link::lock::{self, Lock};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::adapters::Records;
use crate::fault::Fault;

const SITE: &str = "quorate.site/1";
const SITE_FILE: &str = "site.json";
/// The format of a record.
pub const RECORD: &str = quorate_api::document::format::RECORD;
/// Supervisors read this format too.
pub const MARK: &str = "quorate.highwater/1";

/// Why the state folder cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A document cannot be read or written.
    #[error(transparent)]
    Document(#[from] durable::Error),
    /// Another agent uses the folder, or it cannot be locked.
    #[error(transparent)]
    Lock(#[from] lock::Error),
    /// The folder belongs to another site or mesh.
    #[error(
        "{} contains {field} {theirs:?}, the configuration {ours:?}; it is fixed: undo the change, or use another \
         state folder",
        path.display()
    )]
    OtherSite {
        /// The file that contains the identity.
        path: PathBuf,
        /// The field that differs.
        field: &'static str,
        /// The value in the folder.
        theirs: String,
        /// The value in the configuration.
        ours: String,
    },
}

/// The identity of a site; fixed at the first start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SiteIdentity {
    /// The site's name.
    pub site: SiteName,
    /// The mesh.
    pub mesh: String,
    /// The trust domain.
    pub trust_domain: String,
}

impl SiteIdentity {
    /// The identity in a state folder; none if it has none yet.
    pub fn read(root: &Path) -> Result<Option<Self>, Error> {
        Ok(durable::read(&root.join(SITE_FILE), SITE)?)
    }
}

/// The locked state folder of the running agent.
#[derive(Debug)]
pub struct StateFolder {
    root: PathBuf,
    _lock: Lock,
}

impl StateFolder {
    /// Locks the folder and checks that it belongs to this site; the first start writes the identity.
    pub fn open(root: &Path, fixed: &SiteIdentity) -> Result<Self, Error> {
        durable::create_folder(root)?;
        let lock = Lock::acquire(root)?;
        let path = root.join(SITE_FILE);
        match SiteIdentity::read(root)? {
            None => {
                durable::write(&path, SITE, fixed)?;
            }
            Some(found) => {
                let pairs = [
                    ("site", found.site.to_string(), fixed.site.to_string()),
                    ("mesh", found.mesh, fixed.mesh.clone()),
                    ("trustDomain", found.trust_domain, fixed.trust_domain.clone()),
                ];
                if let Some((field, theirs, ours)) =
                    pairs.into_iter().find(|(_, theirs, ours)| theirs != ours)
                {
                    return Err(Error::OtherSite { path, field, theirs, ours });
                }
            }
        }
        Ok(Self { root: root.to_owned(), _lock: lock })
    }

    /// Replaces the identity, for a site that nothing relies on yet.
    pub fn identify(&self, identity: &SiteIdentity) -> Result<(), Error> {
        durable::write(&self.root.join(SITE_FILE), SITE, identity)?;
        Ok(())
    }

    /// The federations that have a folder here.
    pub fn federations(&self) -> Vec<FederationKey> {
        let Ok(entries) = fs::read_dir(self.root.join("federations")) else { return Vec::new() };
        let key = |name: &str| {
            let (namespace, name) = name.split_once('.')?;
            Some(FederationKey {
                namespace: ObjectName::new(namespace).ok()?,
                name: ObjectName::new(name).ok()?,
            })
        };
        entries.flatten().filter_map(|entry| key(&entry.file_name().to_string_lossy())).collect()
    }

    /// The folder of one federation.
    pub fn federation(&self, key: &FederationKey) -> PathBuf {
        folder(&self.root, key)
    }
}

/// `<state>/federations/<ns>.<name>`; neither part can contain a dot.
pub fn folder(state: &Path, key: &FederationKey) -> PathBuf {
    state.join("federations").join(format!("{}.{}", key.namespace, key.name))
}

/// `<federation>/highwater/<slot>.json`.
pub fn mark_path(federation: &Path, slot_name: &str) -> PathBuf {
    federation.join("highwater").join(format!("{slot_name}.json"))
}

/// The record file of one federation. The lock on the state folder excludes other processes, the version other tasks.
#[derive(Debug)]
pub struct FileRecords {
    folder: PathBuf,
    name: ObjectName,
    version: Arc<Mutex<u64>>,
    /// The file that was read or written last.
    known: parking_lot::Mutex<Option<Stamp>>,
}

/// Tells one file from another at the same path: device, inode, size and time of the last change.
type Stamp = (u64, u64, u64, i64);

impl FileRecords {
    /// The record of one federation in `folder`.
    pub fn new(folder: PathBuf, key: &FederationKey) -> Self {
        Self { folder, name: key.name.clone(), version: Arc::default(), known: parking_lot::Mutex::default() }
    }

    fn record(&self) -> PathBuf {
        self.folder.join("record.json")
    }

    fn stamp(&self) -> Option<Stamp> {
        fs::metadata(self.record()).ok().map(|file| (file.dev(), file.ino(), file.len(), file.mtime()))
    }

    /// Copies an unreadable record aside before it is rebuilt, so that the operator can still inspect it.
    fn keep_unreadable(&self) {
        let aside = (0..1_000)
            .map(|n| self.folder.join(format!("record.json.unreadable-{n}")))
            .find(|path| !path.exists());
        let Some(aside) = aside else { return };
        if let Err(error) = fs::copy(self.record(), &aside) {
            tracing::warn!(path = %aside.display(), %error, "cannot copy the unreadable record");
        }
    }

    fn mark_file(&self, slot: &Slot) -> PathBuf {
        mark_path(&self.folder, &slot.name(&self.name))
    }
}

/// fsync takes milliseconds, which would block other tasks of the thread.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, durable::Error> + Send + 'static,
) -> Result<T, Fault> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result.map_err(|error| Fault::from_error(&error)),
        Err(error) => Err(Fault::from_error(&error)),
    }
}

impl Records for FileRecords {
    async fn load(&self) -> Loaded {
        let path = self.record();
        let volumes = self.folder.join("members");
        let version = *self.version.lock().await;
        *self.known.lock() = self.stamp();
        match blocking(move || durable::read::<Record>(&path, RECORD)).await {
            Ok(Some(record)) => Loaded::Found(Box::new(record), version),
            Err(fault) => {
                self.keep_unreadable();
                Loaded::Unreadable(fault.to_string())
            }
            Ok(None) => {
                let any = fs::read_dir(volumes).is_ok_and(|mut entries| entries.next().is_some());
                if any { Loaded::Missing } else { Loaded::Fresh }
            }
        }
    }

    async fn store(&self, record: &Record, version: u64) -> Result<u64, Fault> {
        let mut current = self.version.lock().await;
        if *current != version {
            return Err(Fault::new("the record was changed concurrently; it is read again"));
        }
        // Or its disk was mounted meanwhile.
        if self.known.lock().is_none() && self.stamp().is_some() {
            return Err(Fault::new("a record has appeared; it is read first"));
        }
        let (path, record) = (self.record(), record.clone());
        // A write that failed half-way left the old record, or a new one that was reported to no peer: both are safe.
        let written = blocking(move || durable::write(&path, RECORD, &record)).await;
        *self.known.lock() = self.stamp();
        written?;
        *current += 1;
        Ok(*current)
    }

    fn changed(&self) -> bool {
        *self.known.lock() != self.stamp()
    }

    async fn mark(&self, slot: &Slot, mark: &OutsideMark) -> Result<(), Fault> {
        let (path, mark) = (self.mark_file(slot), mark.clone());
        blocking(move || durable::write(&path, MARK, &mark)).await.map(drop)
    }

    async fn marked(&self, slot: &Slot) -> Option<OutsideMark> {
        let path = self.mark_file(slot);
        blocking(move || durable::read(&path, MARK)).await.ok().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fixed(site: &str) -> SiteIdentity {
        SiteIdentity {
            site: SiteName::new(site).unwrap(),
            mesh: "m".to_owned(),
            trust_domain: "t.test".to_owned(),
        }
    }

    fn key() -> FederationKey {
        FederationKey { namespace: ObjectName::new("etcd").unwrap(), name: ObjectName::new("main").unwrap() }
    }

    #[test]
    fn a_state_folder_is_of_one_site_permanently() {
        let folder = tempfile::tempdir().unwrap();
        let open = StateFolder::open(folder.path(), &fixed("east")).unwrap();
        assert!(matches!(StateFolder::open(folder.path(), &fixed("east")), Err(Error::Lock(_))));
        drop(open);
        let error = StateFolder::open(folder.path(), &fixed("west")).unwrap_err().to_string();
        assert!(error.contains("site \"east\"") && error.contains("\"west\""), "{error}");
        StateFolder::open(folder.path(), &fixed("east")).unwrap();
    }

    #[tokio::test]
    async fn a_record_is_found_again_or_missed_and_never_invented() {
        let folder = tempfile::tempdir().unwrap();
        let records = FileRecords::new(folder.path().to_owned(), &key());
        assert_eq!(records.load().await, Loaded::Fresh);
        let mut record = Record::new(key());
        let version = records.store(&record, 0).await.unwrap();
        assert_eq!(records.load().await, Loaded::Found(Box::new(record.clone()), version));
        record.epoch = record.epoch.next();
        assert!(records.store(&record, 0).await.is_err(), "an old version");
        records.store(&record, version).await.unwrap();
        let path = folder.path().join("record.json");
        fs::write(&path, "{").unwrap();
        assert!(matches!(records.load().await, Loaded::Unreadable(why) if why.contains("record.json")));
        assert_eq!(fs::read(folder.path().join("record.json.unreadable-0")).unwrap(), b"{");
        fs::remove_file(path).unwrap();
        assert_eq!(records.load().await, Loaded::Fresh);
        fs::create_dir_all(folder.path().join("members/main-east-0")).unwrap();
        assert_eq!(records.load().await, Loaded::Missing);
    }
}
