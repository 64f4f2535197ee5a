//! Rule I19: a backup set is continued only by an etcd that provably holds its last state. A name, an epoch and a
//! revision number can all recur, so the data are compared.

use super::Set;
use crate::controller::DataHash;
use crate::id::{ClusterId, Revision, SiteName};
use crate::reason::{Code, Reason};

/// What an etcd has answered about a backup set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Evidence {
    /// Its cluster id.
    pub cluster: ClusterId,
    /// Its revision, by a linearizable read that began after the set was chosen.
    pub revision: Revision,
    /// Its hash at the revision of the set's hash; none if it was not asked, or has compacted that revision.
    pub hash: Option<DataHash>,
    /// Whether the keys that the set has changed last have the same content in etcd at the set's last revision; none
    /// if they could not be compared.
    pub last_changes: Option<bool>,
}

/// Whether an etcd holds the last state of a set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It does, and may continue the set.
    Holds,
    /// That is unknown, so a new set begins.
    Unknown,
    /// It lacks writes that the set has.
    Diverged,
}

/// Compares an etcd with a set.
pub fn judge(set: &Set, etcd: &Evidence) -> Verdict {
    let last = set.last().last;
    // Hashes are comparable only with the same compaction.
    let hashes =
        set.head.hash.zip(etcd.hash).filter(|((_, ours), theirs)| ours.compacted == theirs.compacted);
    if set.head.cluster.is_some_and(|cluster| cluster != etcd.cluster)
        || etcd.revision < last
        || etcd.last_changes == Some(false)
        || hashes.is_some_and(|((_, ours), theirs)| ours.hash != theirs.hash)
    {
        return Verdict::Diverged;
    }
    // An etcd without any write is at revision 1.
    let equal =
        last <= Revision(1) || etcd.last_changes.is_some() || hashes.is_some_and(|((at, _), _)| at == last);
    if equal { Verdict::Holds } else { Verdict::Unknown }
}

/// The reason for backups up to a revision whose state etcd does not hold.
pub fn diverged(site: &SiteName, place: &str, revision: Revision) -> Reason {
    let text = format!("{place} have a revision {revision} that etcd does not have");
    Reason::new(Code::BackupDiverged).site(site).detail(text)
}
