//! Decides from which backup a new `Etcd` starts. Pure.
//!
//! Only a final snapshot has every acknowledged write of its etcd, and only until another etcd has started from it.
//! Any other backup needs the confirmation of the operator.

use quorate_agent::local_backups::pack::final_key;
use quorate_snapshot::catalogue::Listed;
use serde::{Deserialize, Serialize};

use crate::refusal::Refusal;

/// On the namespace, since gardenlet replaces the annotations of an `Etcd`: the revision that the operator accepts.
pub(crate) const CONFIRM: &str = "quorate.dev/restore-revision";

/// Whether etcd-backup-restore has named a file as its final snapshot.
pub(crate) fn named_final(key: &str) -> bool {
    key.rsplit('.').next() == Some("final")
}

/// The backup of another etcd, with which a new federation starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Initial {
    /// The URL of its store.
    pub(crate) store: String,
    /// Its name there, as for `quorate snapshot restore --of`.
    pub(crate) of: String,
    /// Its last revision, according to the names of its files.
    pub(crate) revision: u64,
}

/// The newest state in the backups of one etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NewestBackup {
    pub(crate) backup: Initial,
    /// Seconds since 1970.
    created: i64,
    /// A final snapshot, with nothing after it.
    pub(crate) is_final: bool,
}

impl NewestBackup {
    /// `keys` are all objects of the store.
    pub(crate) fn of(store: &str, of: &str, files: &[Listed], keys: &[String]) -> Option<Self> {
        let last = files.iter().max_by_key(|file| (file.epoch, file.last, file.created))?;
        let marked = keys.contains(&final_key(of, last.last));
        let mut fulls =
            files.iter().filter(|file| file.full && (file.epoch, file.last) == (last.epoch, last.last));
        let backup = Initial { store: store.to_owned(), of: of.to_owned(), revision: last.last };
        Some(Self {
            backup,
            created: last.created,
            is_final: fulls.any(|file| marked || named_final(&file.key)),
        })
    }

    /// The latest of them. Each etcd continues the revisions of the one before it; if times and revisions disagree,
    /// they have different histories.
    pub(crate) fn newest(all: &[Self]) -> Option<Self> {
        let newest = all.iter().max_by_key(|found| (found.created, found.backup.revision))?;
        let highest = all.iter().all(|found| found.backup.revision <= newest.backup.revision);
        Some(Self { is_final: newest.is_final && highest, ..newest.clone() })
    }

    /// Whether an etcd may start from it. `used`: another `Etcd` has done so.
    pub(crate) fn permit(&self, used: bool, confirmed: Option<&str>) -> Result<(), Refusal> {
        let Initial { store, revision, .. } = &self.backup;
        let why = match (self.is_final, used) {
            _ if confirmed == Some(revision.to_string().as_str()) => return Ok(()),
            (true, false) => return Ok(()),
            (true, true) => "another etcd has started from them",
            (false, _) => "they do not end with a final snapshot",
        };
        let text = format!(
            "{store} has backups up to revision {revision}, but {why}, so later writes may be lost. If the former etcd \
             has stopped for good, annotate the namespace with {CONFIRM}={revision}"
        );
        Err(Refusal::new("ERR_DATA_EXIST", text))
    }
}
