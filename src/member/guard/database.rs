//! Proof that etcd cannot start on a database although its log is whole (rule I5).

use std::fs::File;

use quorate_snapshot::bolt::{Damage, Db, Error};

use crate::volume::Volume;

/// etcd's words for a database that is older than the oldest entry of the log, as one that was deleted or emptied.
const BEHIND: [&str; 2] =
    ["failed to recover v3 backend from snapshot", "failed to find database snapshot file"];

/// What is wrong with the database of a member whose etcd keeps exiting with this `cause`. None if that has another
/// cause, or nothing can be proven. It reads every page.
pub(super) fn damage(volume: &Volume, cause: &str) -> Option<String> {
    let path = volume.data().join("member/snap/db");
    if BEHIND.iter().any(|words| cause.contains(words)) {
        return Some(format!("{} lacks data that the log no longer has", path.display()));
    }
    let file = File::open(&path).ok()?;
    // etcd creates a database in an empty file.
    let length = file.metadata().ok().map(|meta| meta.len()).filter(|length| *length > 0)?;
    match read(file, length).err()? {
        // These may only be limits of this reader.
        Error::Io(_)
        | Error::Damaged { damage: Damage::Content(_) | Damage::FirstKey | Damage::Empty, .. } => None,
        error => Some(format!("{}: {error}", path.display())),
    }
}

fn read(file: File, length: u64) -> Result<(), Error> {
    let db = Db::open(file, length)?;
    db.buckets()?.iter().try_for_each(|bucket| db.rows(bucket, |_, _| Ok(())))
}
