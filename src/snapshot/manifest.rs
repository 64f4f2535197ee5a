//! The manifest: entries that list the files of a backup, each linked to the previous one (docs/internals/backup.md).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::mvcc::HashKv;

/// The format of new entries.
pub const FORMAT: &str = "quorate.manifest/1";

/// A manifest entry. Unknown fields are not lost, because entries are never rewritten.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// [`FORMAT`], or a newer one.
    pub format: String,
    /// The federation that is backed up.
    pub federation: String,
    /// Incremented by each restore.
    #[serde(with = "decimal")]
    pub epoch: u64,
    /// Its sequence number, from 1 on.
    #[serde(with = "decimal")]
    pub seq: u64,
    /// A reader that does not know the kind must stop.
    pub critical: bool,
    /// The previous entry.
    pub prev: Option<Prev>,
    /// What it records.
    pub kind: Kind,
    /// Who wrote it.
    pub writer: Writer,
    /// Time of writing. Restore by time and retention by age use it; the order of entries is that of `seq`.
    pub at: String,
    /// The etcd cluster and member that it describes.
    pub etcd: Etcd,
    /// A full snapshot or an incremental backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub segment: Option<Segment>,
    /// Why incremental backups after a file are missing.
    #[serde(default, rename = "break", skip_serializing_if = "Option::is_none")]
    pub gap: Option<Break>,
    /// The result of a verification.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify: Option<Verify>,
    /// Backup files that must no longer be used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retire: Option<Retire>,
    /// A summary of all entries that still apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<Checkpoint>,
}

/// What an entry records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A full snapshot.
    Full,
    /// An incremental backup.
    Delta,
    /// Incremental backups are missing from here on; a full snapshot follows.
    Break,
    /// A verification of a full snapshot with its incremental backups.
    Verify,
    /// The deletion of old backup files.
    Retire,
    /// A summary of all entries that still apply: the entries before it need not be read.
    Checkpoint,
    /// A kind of a newer version.
    #[serde(other)]
    Other,
}

/// A reference to the previous entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prev {
    /// Its sequence number.
    #[serde(with = "decimal")]
    pub seq: u64,
    /// The SHA-256 of its bytes.
    pub sha256: String,
}

/// Who wrote an entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writer {
    /// The site, or the host.
    pub cluster: String,
    /// Identifies one run of the program.
    pub boot: String,
    /// The member that was backed up.
    #[serde(with = "hex")]
    pub member: u64,
    /// Its raft term.
    #[serde(with = "decimal")]
    pub raft_term: u64,
}

/// The etcd that an entry describes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Etcd {
    /// Its cluster id.
    #[serde(with = "hex")]
    pub cluster_id: u64,
    /// The version of the member.
    pub version: String,
    /// The version of its storage; empty below 3.6.
    pub storage_version: String,
}

/// A backup file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// Its id.
    pub id: String,
    /// Its key in the store, below the folder of the federation.
    pub key: String,
    /// Full snapshot or incremental backup.
    pub kind: Kind,
    /// The id of the full snapshot that it extends; a full snapshot has its own id here.
    pub chain: String,
    /// Size of the file in bytes.
    #[serde(with = "decimal")]
    pub size: u64,
    /// The SHA-256 of the file.
    pub sha256: String,
    /// Size of its content before compression in bytes.
    #[serde(with = "decimal")]
    pub content_len: u64,
    /// The SHA-256 of its content; for a full snapshot the checksum of its database.
    pub content_sha256: String,
    /// The first revision of an incremental backup; 0 for a full snapshot.
    #[serde(with = "decimal")]
    pub first_rev: u64,
    /// The last revision.
    #[serde(with = "decimal")]
    pub last_rev: u64,
    /// Page size of its database in bytes; 0 for an incremental backup.
    pub page_size: u32,
    /// Number of rows in an incremental backup; 0 for a full snapshot.
    #[serde(with = "decimal")]
    pub rows: u64,
    /// The compact revision of etcd at its end, as far as known; −1 if nothing was ever compacted.
    #[serde(with = "decimal")]
    pub compact_rev: i64,
    /// etcd's auth revision, incremented by each change of users and roles; 0 if unknown.
    #[serde(with = "decimal")]
    pub auth_rev: u64,
    /// HashKV of the live etcd for these data.
    pub hashkv: Option<Hash>,
    /// Whether a full snapshot has authentication enabled, which does not raise the auth revision.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub auth_enabled: bool,
    /// The member that an agent has made it from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub served: Option<Served>,
    /// The public keys of age for which the file is encrypted. Size and SHA-256 are those of the encrypted file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recipients: Vec<String>,
}

/// How far the log of a member was when it was backed up. It must never start on a shorter one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Served {
    /// The member.
    #[serde(with = "hex")]
    pub member: u64,
    /// Its raft term.
    #[serde(with = "decimal")]
    pub term: u64,
    /// An index that it had applied.
    #[serde(with = "decimal")]
    pub index: u64,
}

/// HashKV of a live etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hash {
    /// The revision of the hash.
    #[serde(with = "decimal")]
    pub rev: u64,
    /// The hash.
    pub hash: u32,
    /// The compact revision at that time.
    #[serde(with = "decimal")]
    pub compact_rev: i64,
}

impl From<Hash> for HashKv {
    fn from(hash: Hash) -> Self {
        Self { hash: hash.hash, revision: hash.rev, compact_revision: hash.compact_rev }
    }
}

/// Why incremental backups are missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Break {
    /// The last revision before the gap.
    #[serde(with = "decimal")]
    pub after_rev: u64,
    /// Compacted, AuthChanged, BacklogTooLarge, Gap.
    pub reason: String,
}

/// The result of a verification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verify {
    /// The full snapshot.
    pub segment: String,
    /// `hashkv` if HashKV equals that of the live etcd, `pages` if that one is unknown and only the pages were read,
    /// `checksum` if the files are encrypted and there is no key.
    pub method: String,
    /// It can be restored.
    pub ok: bool,
    /// What is wrong.
    pub detail: String,
}

/// Backup files to delete. They are recorded here before they are removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retire {
    /// Their ids.
    pub segments: Vec<String>,
}

/// What the entries before a checkpoint state, as far as it still applies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The existing backup files, in order.
    pub live: Vec<Kept>,
    /// The ids of the full snapshots among them that passed verification.
    pub verified: Vec<String>,
}

/// A backup file with the fields of its own entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kept {
    /// Incremented by each restore.
    #[serde(with = "decimal")]
    pub epoch: u64,
    /// Time of writing.
    pub at: String,
    /// The backup file.
    pub segment: Segment,
}

impl Checkpoint {
    /// Summarises all entries.
    pub fn of(entries: &[Entry]) -> Self {
        let kept = |(entry, segment): (&Entry, &Segment)| Kept {
            epoch: entry.epoch,
            at: entry.at.clone(),
            segment: segment.clone(),
        };
        let live: Vec<_> = live(entries).into_iter().map(kept).collect();
        let verified = live.iter().map(|kept| &kept.segment.id).filter(|id| verified(entries, id)).cloned();
        Self { verified: verified.collect(), live }
    }

    /// The files of two manifests of one federation, in the order of their revisions: retention relies on that order.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        let known: BTreeSet<_> = self.live.iter().map(|kept| kept.segment.id.clone()).collect();
        self.live.extend(other.live.into_iter().filter(|kept| !known.contains(&kept.segment.id)));
        self.live.sort_by_key(|kept| (kept.epoch, kept.segment.last_rev, kept.segment.kind != Kind::Full));
        // What is known of a file here counts, even if it was good elsewhere.
        let others = other.verified.into_iter().filter(|id| !known.contains(id));
        let verified: BTreeSet<_> = self.verified.into_iter().chain(others).collect();
        Self { live: self.live, verified: verified.into_iter().collect() }
    }
}

impl Entry {
    /// Expands a checkpoint into the entries that it repeats. Any other entry stays as it is.
    pub fn unfold(self) -> Vec<Self> {
        let Some(Checkpoint { live, verified }) = &self.checkpoint else { return vec![self] };
        let bare = Self { checkpoint: None, ..self.clone() };
        let segments = live.iter().map(|kept| Self {
            kind: kept.segment.kind,
            epoch: kept.epoch,
            at: kept.at.clone(),
            segment: Some(kept.segment.clone()),
            ..bare.clone()
        });
        let verified = verified.iter().map(|id| {
            let verify =
                Verify { segment: id.clone(), method: String::new(), ok: true, detail: String::new() };
            Self { kind: Kind::Verify, verify: Some(verify), ..bare.clone() }
        });
        segments.chain(verified).collect()
    }
}

/// Whether a full snapshot passed its last verification.
pub fn verified(entries: &[Entry], full: &str) -> bool {
    let mut reported = entries.iter().filter_map(|entry| entry.verify.as_ref());
    reported.rfind(|verify| verify.segment == full).is_some_and(|verify| verify.ok)
}

/// The ids of the backup files that entries delete.
pub fn retired(entries: &[Entry]) -> BTreeSet<&String> {
    entries.iter().filter_map(|entry| entry.retire.as_ref()).flat_map(|retire| &retire.segments).collect()
}

/// The existing backup files, in order: those that no later entry deletes.
pub fn live(entries: &[Entry]) -> Vec<(&Entry, &Segment)> {
    let gone = retired(entries);
    let segments = entries.iter().filter_map(|entry| Some((entry, entry.segment.as_ref()?)));
    segments.filter(|(_, segment)| !gone.contains(&segment.id)).collect()
}

/// 64-bit numbers as text, because JSON readers round them.
mod decimal {
    use std::fmt::Display;
    use std::str::FromStr;

    use serde::{Deserialize, Deserializer, Serializer, de};

    pub(super) fn serialize<T: Display, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(value)
    }

    pub(super) fn deserialize<'de, T: FromStr, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(|_| de::Error::custom("a number in quotes was expected"))
    }
}

/// Ids in hexadecimal, like in etcd's tools.
mod hex {
    use serde::{Deserialize, Deserializer, Serializer, de};

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks for it")]
    pub(super) fn serialize<S: Serializer>(id: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{id:x}"))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
        let text = String::deserialize(deserializer)?;
        u64::from_str_radix(&text, 16).map_err(|_| de::Error::custom("an id was expected"))
    }
}
