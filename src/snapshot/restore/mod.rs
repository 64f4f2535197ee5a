//! Creates a data directory from a backup without starting an etcd (docs/internals/backup.md).
//!
//! Everything is written to `member.part`. `member` appears in one step, after all of it is complete and on disk.
//!
//! **The ids depend on the data.** Otherwise an old member that returns, or a host that restored other data, could join
//! a cluster with the same id, and both would apply writes to different data. Therefore the token from which etcd
//! derives the ids of cluster and members includes a checksum of all data that clients can see, and the revision at
//! which etcd starts. Two restores of the same data get the same ids.

mod cluster;
mod data_dir;
mod files;

use std::fs::{self, File};
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};

use crate::bolt::{Db, Edit, Rows};
use crate::chain::{Built, Chain, Whole};
use crate::compact::Compacted;
use crate::mvcc::{self, Compaction, Revision, name};
use crate::{Error, inspect};
pub use cluster::{Cluster, Member};
use data_dir::NewDataDir;

/// How far a restore raises revisions. A watching client must never see a revision twice with different data: this is
/// more than was ever written after a backup.
pub const BUMP: u64 = 1_000_000_000;

/// Free space up to this size does not justify a second copy.
const SPARE: u64 = 16 << 20;

/// What to restore, and for which cluster.
#[derive(Clone, Copy)]
pub struct RestoreRequest<'a> {
    /// etcd's data directory, which must not contain a member yet.
    pub folder: &'a Path,
    /// The directory of etcd's log (`--wal-dir`), if it is not in the data directory.
    pub wal: Option<&'a Path>,
    /// Returns the members of the new cluster, given those in the backup.
    pub new_cluster: &'a (dyn Fn(&[inspect::Member]) -> NewCluster + Sync),
    /// The last revision to restore; `None` restores all.
    pub until: Option<u64>,
    /// How far to raise revisions. Earlier ones then count as compacted, so clients list again. 0 keeps them.
    pub bump: u64,
}

/// The new cluster that starts with restored data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewCluster {
    /// All members of the new cluster with their peer URLs.
    pub members: Vec<(String, Vec<String>)>,
    /// The name of the local member.
    pub name: String,
    /// Distinguishes the cluster from others that start with the same data.
    pub token: String,
}

/// A restored data directory.
#[derive(Debug)]
pub struct Restored {
    /// The full snapshot that was used.
    pub source: String,
    /// How the database was built.
    pub built: Built,
    /// The new cluster.
    pub cluster: Cluster,
    /// The local member.
    pub member: Member,
    /// The token with which etcd's own tool creates the same ids.
    pub token: String,
    /// Size of the database in bytes.
    pub size: u64,
    /// All users, if authentication is enabled.
    pub users: Vec<String>,
}

/// Why a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    /// The directory already contains data.
    #[error("{} exists: nothing was touched; name another directory, or move this one away", .0.display())]
    Exists(PathBuf),
    /// The directory cannot be written.
    #[error("cannot write to {}", path.display())]
    Folder {
        /// The path.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The backup cannot be used.
    #[error(transparent)]
    Backup(#[from] Error),
}

impl Refused {
    /// Adds the path to an error of the operating system.
    pub fn folder(path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Folder { path, source }
    }

    /// Converts an error from reading a backup into a file: it may concern the disk that was written to.
    pub fn into(path: &Path) -> impl FnOnce(Error) -> Self {
        let path = path.to_owned();
        move |error| match error.unwritable() {
            Some(kind) => Self::Folder { path, source: kind.into() },
            None => Self::Backup(error),
        }
    }
}

/// Restores a backup.
pub fn restore(chain: &Chain, order: &RestoreRequest<'_>) -> Result<Restored, Refused> {
    let place = NewDataDir::begin(order.folder, order.wal)?;
    let done = fill(chain, order, &place);
    if done.is_err() {
        place.undo();
    }
    done
}

fn fill(chain: &Chain, order: &RestoreRequest<'_>, place: &NewDataDir) -> Result<Restored, Refused> {
    let snap = place.part().join("snap");
    let path = snap.join("db");
    let mut db = data_dir::create(&path)?;
    let Whole { built, contents, members: known } =
        chain.whole(&db, order.until).map_err(Refused::into(&path))?;
    let size = db.metadata().map_err(Refused::folder(&path))?.len();
    if size > 2 * contents.size + SPARE {
        let slim = snap.join("slim");
        db = slimmed(&db, built.revision, order.bump > 0, &slim)?;
        fs::rename(&slim, &path).map_err(Refused::folder(&path))?;
    }
    let NewCluster { members, name, token } = (order.new_cluster)(&known);
    let token = format!("{token}.{}.{:08x}", built.revision.saturating_add(order.bump), contents.checksum);
    let cluster = Cluster::new(members, &token);
    let member =
        cluster.members.iter().find(|member| member.name == name).or_else(|| cluster.members.first());
    let member = member.cloned().ok_or(Error::Damaged("the new cluster has no members"))?;
    own(&db, order.bump, &cluster, built.revision).map_err(Refused::into(&path))?;
    db.sync_all().map_err(Refused::folder(&path))?;
    let size = db.metadata().map_err(Refused::folder(&path))?.len();
    let (file, snapshot) = files::snapshot(&cluster);
    data_dir::write(&snap.join(file), &snapshot)?;
    place.finish(&files::wal(&cluster, member.id))?;
    let source = chain.full.name.clone();
    Ok(Restored { source, built, cluster, member, token, size, users: contents.users })
}

/// Copies the database without free space, which counts towards etcd's quota. `forget` also removes history, for
/// clients that have to list everything again anyway.
fn slimmed(db: &File, revision: u64, forget: bool, path: &Path) -> Result<File, Refused> {
    let slim = data_dir::create(path)?;
    let mut out = BufWriter::with_capacity(1 << 20, &slim);
    let compacted = Compacted::of(db, (revision, None), forget.then_some(revision));
    compacted.and_then(|compacted| compacted.write(&mut out)).map_err(Refused::into(path))?;
    out.flush().map_err(Refused::folder(path))?;
    drop(out);
    Ok(slim)
}

/// Makes a database count as compacted at a later revision, from which a restore then raises its revisions.
pub fn advance(file: &File, revision: u64) -> Result<(), Error> {
    let db = Db::open(file, file.metadata()?.len())?;
    let mut meta = mvcc::rows(&db, &db.buckets()?, name::META)?;
    Compaction { scheduled: Some(revision), finished: None }.write(&mut meta);
    let mut edit = Edit::open(file)?;
    edit.replace(name::META, &meta)?;
    Ok(edit.commit()?)
}

/// Replaces the members and the raft state by those of the new cluster, and raises revisions.
fn own(file: &File, bump: u64, cluster: &Cluster, revision: u64) -> Result<(), Error> {
    let db = Db::open(file, file.metadata()?.len())?;
    let buckets = db.buckets()?;
    let mut meta = mvcc::rows(&db, &buckets, name::META)?;
    let mut versions = mvcc::rows(&db, &buckets, name::CLUSTER)?;
    let mut edit = Edit::open(file)?;
    let members = cluster.members.iter().map(|member| {
        let value = serde_json::to_vec(member).unwrap_or_default();
        (format!("{:x}", member.id).into_bytes(), value)
    });
    edit.replace(name::MEMBERS, &members.collect())?;
    // Alarms refer to members that no longer exist. A database that is still too large raises a new one.
    for gone in [name::REMOVED, name::ALARM] {
        edit.replace(gone, &Rows::new())?;
    }
    // No member is left to finish a downgrade.
    if versions.remove(b"downgrade".as_slice()).is_some() {
        edit.replace(name::CLUSTER, &versions)?;
    }
    meta.extend(files::meta(cluster).map(|(key, value)| (key.into(), value)));
    if bump > 0 {
        let main = revision.saturating_add(bump);
        let mut tail = edit.tail(name::KEY)?;
        edit.push(&mut tail, &Revision { main, sub: 0 }.key(false), &[])?;
        edit.close(name::KEY, tail)?;
        // etcd compacts when it starts, and then rejects requests for older revisions as compacted.
        Compaction { scheduled: Some(main), finished: None }.write(&mut meta);
    }
    edit.replace(name::META, &meta)?;
    Ok(edit.commit()?)
}
