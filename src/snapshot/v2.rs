//! Finds data of etcd's v2 API, with which 3.6 does not start. They are in the newest raft snapshot, or in the log after it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::Deserialize;

use crate::{proto, wal};

/// The folder of the v2 store in which etcd keeps its members and its version.
const OWN: &str = "0";

/// Why a data directory cannot be searched.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A raft snapshot cannot be read.
    #[error("cannot read {}", .0.display())]
    Snapshot(PathBuf, #[source] io::Error),
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] wal::Error),
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Store {
    root: Node,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    path: String,
    children: Option<BTreeMap<String, Node>>,
}

/// Where the first such data in `<data dir>/member` are, as text.
pub fn find(member: &Path) -> Result<Option<String>, Error> {
    let folder = member.join("snap");
    let files = fs::read_dir(&folder).map_err(|error| Error::Snapshot(folder, error))?;
    // Their names are term and index in hexadecimal.
    let snapshots = files.flatten().map(|file| file.path());
    if let Some(newest) = snapshots.filter(|path| path.extension().is_some_and(|end| end == "snap")).max()
        && let Some(key) = first_key(&newest).map_err(|error| Error::Snapshot(newest, error))?
    {
        return Ok(Some(format!("{key} in its raft snapshot")));
    }
    let facts = wal::read(&member.join("wal"))?;
    let entry = facts.and_then(|facts| facts.v2.filter(|at| facts.snapshot.is_none_or(|s| s.index < *at)));
    Ok(entry.map(|index| format!("entry {index} of its log")))
}

fn first_key(snapshot: &Path) -> io::Result<Option<String>> {
    let file = fs::read(snapshot)?;
    // snappb.Snapshot { 2: raftpb.Snapshot { 1: the store } }
    let json = proto::bytes(&file, 2).and_then(|raft| proto::bytes(raft, 1)).map_err(io::Error::other)?;
    let Store { root } = serde_json::from_slice(json)?;
    let folders = root.children.into_iter().flatten().filter(|(name, _)| name != OWN);
    Ok(folders.filter_map(|(_, folder)| folder.children).flatten().next().map(|(_, node)| node.path))
}

/// Whether the beginning of a raft entry is that of a request of the v2 API for a key of users.
pub(crate) fn is_request(entry: &[u8]) -> bool {
    // raftpb.Entry { 4: Request { 2: method, 3: path } }. In a request of the v3 API field 2 is a message.
    let request = proto::beginning(entry, 4);
    let (method, path) = (proto::beginning(request, 2), proto::beginning(request, 3));
    let folder = path.split(|byte| *byte == b'/').nth(1);
    matches!(method, b"PUT" | b"POST" | b"DELETE" | b"QGET") && folder != Some(OWN.as_bytes())
}
