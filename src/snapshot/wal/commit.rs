//! Marks every entry of a log as committed (docs/internals/agreement.md).

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::write::Log;
use super::{Error, WalFacts, scan};
use crate::proto::Message;

/// Lets raft replay a log to its last entry. A follower learns with a delay that an entry is committed, so a write that
/// was acknowledged to a client may come after the last commit index that this member knows. Call it only on a copy of
/// the log, for a cluster that no longer runs. Returns `None` if there is no segment.
pub fn commit_all(folder: &Path) -> Result<Option<WalFacts>, Error> {
    let Some((facts, end)) = scan(folder)? else { return Ok(None) };
    let mut log = Log { bytes: Vec::new(), crc: end.crc };
    // raft's HardState: term, vote, commit.
    log.record(3, &Message::default().number(1, facts.term).number(2, facts.vote).number(3, facts.index).0);
    let written = || {
        let file = OpenOptions::new().write(true).open(&end.path)?;
        // A torn record may be there.
        file.set_len(end.offset)?;
        file.write_all_at(&log.bytes, end.offset)?;
        file.sync_all()
    };
    written().map_err(|source| Error::Io { action: "write", path: end.path.clone(), source })?;
    Ok(Some(WalFacts { commit: facts.index, torn: false, ..facts }))
}
