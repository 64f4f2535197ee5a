//! The file that keeps etcd-druid from starting with outdated data. Pure.
//!
//! A seed with etcd-druid reads only the folder of etcd-backup-restore. It would start from the backups that are left
//! there, or empty if there are none. That program takes a tombstone for its newest full snapshot, and fails on its
//! suffix. For quorate a file with an unknown suffix is no snapshot.

use quorate_snapshot::artefact::Name;

/// On the `FederatedEtcd`: the folder that has got a tombstone since the last hibernation.
pub(crate) const WRITTEN: &str = "quorate.dev/tombstone";
/// The content, for an operator who opens the file.
pub(crate) const TEXT: &str = "quorate has run this etcd since, and its backups are in the folder quorate-* beside \
    this one. To start etcd-druid from them, use `quorate snapshot hand-over`. Do not delete this file: etcd-druid \
    would start with outdated data, or empty.\n";
const SUFFIX: &str = ".superseded_by_quorate";

pub(crate) fn is_tombstone(key: &str) -> bool {
    key.ends_with(SUFFIX)
}

/// The key of the tombstone for a folder with these keys. etcd-backup-restore orders by revision and then by time, so
/// it follows a late compaction of the old backups too, and precedes a hand-over that has any further write.
pub(crate) fn key<'a>(keys: impl Iterator<Item = &'a str>) -> String {
    let names = keys.filter_map(|key| Name::parse(key.rsplit('/').next()?));
    let (last, created) = names.map(|name| (name.last, name.created)).max().unwrap_or_default();
    format!("v2/Full-00000000-{:08}-{created}{SUFFIX}", last.saturating_add(1))
}
