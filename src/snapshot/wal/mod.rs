//! etcd's write-ahead log: its member, its last entry, and the first log of a restored member.
//!
//! The result is what raft would know after a replay. As in etcd, a torn record at the end of the last segment is the
//! normal trace of a crash and is ignored; any other damage is an error. The data of entries are included in the
//! checksum, but not kept. The log of a running etcd can be read as well: its end may then be torn.

mod commit;
mod record;
mod replay;
mod segment;
pub(crate) mod write;

use std::fs::File;
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

use record::{Next, Records};
use replay::Replay;

pub use commit::commit_all;

/// Size of the read buffer. Neither a large entry nor a false length takes more memory.
const BUFFER: usize = 64 * 1024;

/// Why a log cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The operating system returned an error.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// What was attempted.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// A segment between two others is missing.
    #[error("{} lacks segment {missing:016x}; keep the folder and let the member be replaced", folder.display())]
    MissingSegment {
        /// The folder of the log.
        folder: PathBuf,
        /// The sequence number of the missing segment.
        missing: u64,
    },
    /// The content is damaged.
    #[error("{} is damaged at offset {offset}: {damage}; keep the file and let the member be replaced", path.display())]
    Damaged {
        /// The segment.
        path: PathBuf,
        /// Where the damaged record begins.
        offset: u64,
        /// What is wrong with it.
        damage: Damage,
    },
    /// The log ends before its metadata record: etcd was interrupted while it created the log.
    #[error("{} names no member: etcd was interrupted while it created the log", folder.display())]
    NoMetadata {
        /// The folder of the log.
        folder: PathBuf,
    },
}

/// What is wrong with a record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// The checksum over all records so far does not match.
    #[error("its checksum is {stored:08x}, {computed:08x} was computed")]
    Checksum {
        /// The checksum in the record.
        stored: u32,
        /// The checksum of its data.
        computed: u32,
    },
    /// The segment ends inside the record, and it is not the last segment.
    #[error("it should be {length} bytes long, the segment has {left} more")]
    Length {
        /// Length of the record.
        length: u64,
        /// Bytes left in the segment.
        left: u64,
    },
    /// The bytes are not a valid record.
    #[error("it is no record of a write-ahead log: {0}")]
    Malformed(&'static str),
    /// Two segments belong to different members.
    #[error("it belongs to member {found:x}, the log began with member {expected:x}")]
    OtherMember {
        /// Member id in this record.
        found: u64,
        /// Member id in the first segment.
        expected: u64,
    },
    /// Entries are missing.
    #[error("entry {found} follows entry {last}")]
    Gap {
        /// The index of this entry.
        found: u64,
        /// The index before it.
        last: u64,
    },
}

/// A position in the raft log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Point {
    /// The term of the entry.
    pub term: u64,
    /// Its index.
    pub index: u64,
}

/// The contents of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WalFacts {
    /// The cluster that the member belongs to.
    pub cluster_id: u64,
    /// The member.
    pub member_id: u64,
    /// The highest term that the member knew, from its state, its last entry and its most recent snapshot.
    pub term: u64,
    /// The last index that raft would have after a replay.
    pub index: u64,
    /// The member that it voted for in this term; 0 for none.
    pub vote: u64,
    /// The highest index that the member knew to be committed.
    pub commit: u64,
    /// The last entry, if the retained segments hold one.
    pub entry: Option<Point>,
    /// The most recent snapshot from which a replay would start.
    pub snapshot: Option<Point>,
    /// Number of segments.
    pub segments: usize,
    /// Number of entries, overwritten ones included.
    pub entries: u64,
    /// The index of the last entry with a request of the v2 API.
    pub v2: Option<u64>,
    /// The last segment ends in a torn record, which is ignored.
    pub torn: bool,
}

impl WalFacts {
    /// The last entry of the log, or the snapshot that replaces all entries. Of two members, the one with the higher
    /// term, and then the higher index, has every acknowledged write.
    pub fn end(&self) -> Option<Point> {
        self.entry.into_iter().chain(self.snapshot).max_by_key(|point| point.index)
    }
}

/// The position after the last record.
struct End {
    /// The last segment.
    path: PathBuf,
    /// Offset after its last record.
    offset: u64,
    /// The checksum up to there.
    crc: u32,
}

/// Reads the log in `folder` (`<data dir>/member/wal`); `None` if there is no segment.
pub fn read(folder: &Path) -> Result<Option<WalFacts>, Error> {
    Ok(scan(folder)?.map(|(facts, _)| facts))
}

fn scan(folder: &Path) -> Result<Option<(WalFacts, End)>, Error> {
    let segments = segment::list(folder)?;
    let Some((last, path)) = segments.last().map(|segment| (segment.seq, segment.path.clone())) else {
        return Ok(None);
    };
    let mut replay = Replay::default();
    let mut end = End { path, offset: 0, crc: 0 };
    let mut torn = false;
    for segment in &segments {
        let path = &segment.path;
        let io = |source| Error::Io { action: "read", path: path.clone(), source };
        let file = File::open(path).map_err(io)?;
        let length = file.metadata().map_err(io)?.len();
        let mut records =
            Records::new(BufReader::with_capacity(BUFFER, file), length, segment.seq == last, end.crc);
        loop {
            let offset = records.offset();
            let damaged = |damage| Error::Damaged { path: path.clone(), offset, damage };
            match records.next().map_err(|fault| fault.at(path, offset))? {
                Next::Record(record) => replay.apply(&record).map_err(damaged)?,
                Next::Torn => {
                    torn = true;
                    break;
                }
                Next::End => break,
            }
        }
        (end.offset, end.crc) = (records.offset(), records.crc());
    }
    let facts = replay.facts(segments.len(), torn);
    facts.map(|facts| Some((facts, end))).ok_or_else(|| Error::NoMetadata { folder: folder.to_owned() })
}

/// Reads the cluster and member id from the beginning of the last segment, and nothing else.
pub fn owner(folder: &Path) -> Result<Option<(u64, u64)>, Error> {
    let Some(segment) = segment::list(folder)?.pop() else { return Ok(None) };
    let path = segment.path;
    let file = File::open(&path).and_then(|file| Ok((file.metadata()?.len(), file)));
    let (length, file) = file.map_err(|source| Error::Io { action: "read", path: path.clone(), source })?;
    let mut records = Records::new(BufReader::with_capacity(BUFFER, file), length, true, 0);
    let mut replay = Replay::default();
    loop {
        let offset = records.offset();
        let Next::Record(record) = records.next().map_err(|fault| fault.at(&path, offset))? else {
            return Err(Error::NoMetadata { folder: folder.to_owned() });
        };
        replay.apply(&record).map_err(|damage| Error::Damaged { path: path.clone(), offset, damage })?;
        if let Some(owner) = replay.owner() {
            return Ok(Some(owner));
        }
    }
}

#[cfg(test)]
mod tests;
