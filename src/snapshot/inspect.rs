//! Reports on a snapshot: its integrity, cluster and revision, and the HashKV that a live etcd would return.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::Error;
use crate::bolt::{self, Bucket, Db, Source};
use crate::mvcc::{self, HashKv, name};
use crate::seal::{self, SEAL};

/// The size of a database is a multiple of this, that of a snapshot with its checksum is not.
pub(crate) const SECTOR: u64 = 512;
pub(crate) const STORAGE_VERSION: &[u8] = b"storageVersion";

/// A member as stored in the snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its id.
    pub id: u64,
    /// Its name; empty until its first start.
    #[serde(default)]
    pub name: String,
    /// Its peer URLs.
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    /// Whether it is a learner.
    #[serde(rename = "isLearner", default)]
    pub learner: bool,
}

/// What a snapshot contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// Bytes of the database, without the checksum.
    pub size: u64,
    /// It ends with a checksum that matches. A copied database file has none.
    pub sealed: bool,
    /// Page size in bytes.
    pub page_size: u32,
    /// The revision at which an etcd with these data starts.
    pub revision: u64,
    /// HashKV at this revision.
    pub hash: HashKv,
    /// Number of rows in the keyspace: one for each revision of a key, deletions included.
    pub rows: u64,
    /// Number of leases.
    pub leases: u64,
    /// Whether etcd asks clients for a user.
    pub authentication: bool,
    /// The members of the cluster.
    pub members: Vec<Member>,
    /// The cluster version, since etcd 3.5.
    pub cluster_version: Option<String>,
    /// The storage version, since etcd 3.6. An older etcd cannot read such a database.
    pub storage_version: Option<String>,
}

/// The members that are stored in a database.
pub(crate) fn members<S: Source>(db: &Db<S>, buckets: &[Bucket]) -> Result<Vec<Member>, bolt::Error> {
    let member = |value: &Vec<u8>| {
        serde_json::from_slice(value).map_err(|_| mvcc::damaged(db, "a member that is not valid JSON"))
    };
    mvcc::rows(db, buckets, name::MEMBERS)?.values().map(member).collect()
}

/// What can be read without a full scan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// Its last revision.
    pub revision: u64,
    /// The ids of all members, which identify the cluster.
    pub members: BTreeSet<u64>,
}

/// Reads the last revision and the members of a database.
pub fn summary<S: Source>(source: S) -> Result<Summary, Error> {
    let length = source.size()?;
    let db = Db::open(source, length - length % SECTOR)?;
    let buckets = db.buckets()?;
    let revision = mvcc::revision(&db, &buckets, mvcc::compaction(&db, &buckets)?)?;
    let members = members(&db, &buckets)?.into_iter().map(|member| member.id).collect();
    Ok(Summary { revision, members })
}

/// What etcd has stored about its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// The members.
    pub members: Vec<Member>,
    /// See [`Facts::storage_version`].
    pub storage_version: Option<String>,
}

/// Reads that from a database, and nothing of its keyspace.
pub fn stored<S: Source>(source: S) -> Result<Stored, Error> {
    let length = source.size()?;
    let db = Db::open(source, length - length % SECTOR)?;
    let buckets = db.buckets()?;
    let storage_version = text(&db, &buckets, name::META, STORAGE_VERSION)?;
    Ok(Stored { members: members(&db, &buckets)?, storage_version })
}

pub(crate) fn text<S: Source>(
    db: &Db<S>,
    buckets: &[Bucket],
    bucket: &[u8],
    key: &[u8],
) -> Result<Option<String>, bolt::Error> {
    Ok(mvcc::rows(db, buckets, bucket)?.remove(key).and_then(|value| String::from_utf8(value).ok()))
}

/// Reads every page once. Returns the revision at which an etcd with these data starts.
pub fn skim<S: Source>(source: S) -> Result<u64, Error> {
    let whole = source.size()?;
    let db = Db::open(source, whole - whole % SECTOR)?;
    let buckets = db.buckets()?;
    for bucket in &buckets {
        db.rows(bucket, |key, value| {
            if bucket.name == name::KEY {
                mvcc::Row::parse(key, value).map_err(|what| mvcc::damaged(&db, what))?;
            }
            Ok::<(), bolt::Error>(())
        })?;
    }
    Ok(mvcc::revision(&db, &buckets, mvcc::compaction(&db, &buckets)?)?)
}

/// Verifies the checksum and reads every page of every bucket, those of the keyspace several times.
pub fn inspect<S: Source>(source: S) -> Result<Facts, Error> {
    let whole = source.size()?;
    let sealed = whole % SECTOR == SEAL;
    let size = if sealed { whole - SEAL } else { whole };
    if sealed {
        let mut seal = [0; 32];
        source.read_at(&mut seal, size)?;
        if seal::sha256(&source, size)? != seal {
            return Err(Error::Checksum);
        }
    }
    let db = Db::open(source, size)?;
    let buckets = db.buckets()?;
    let compaction = mvcc::compaction(&db, &buckets)?;
    let revision = mvcc::revision(&db, &buckets, compaction)?;
    let hash = mvcc::hash_kv(&db, &buckets, compaction, revision)?;
    let members = members(&db, &buckets)?;
    let cluster_version = text(&db, &buckets, name::CLUSTER, b"clusterVersion")?;
    let storage_version = text(&db, &buckets, name::META, STORAGE_VERSION)?;
    let (mut rows, mut leases) = (0, 0);
    // This also finds damage in buckets that were not read yet.
    for bucket in &buckets {
        db.rows(bucket, |_, _| {
            rows += u64::from(bucket.name == name::KEY);
            leases += u64::from(bucket.name == name::LEASE);
            Ok::<(), bolt::Error>(())
        })?;
    }
    Ok(Facts {
        size,
        sealed,
        page_size: db.meta().page_size,
        revision,
        hash,
        rows,
        leases,
        authentication: mvcc::auth(&db, &buckets)?.0,
        members,
        cluster_version,
        storage_version,
    })
}
