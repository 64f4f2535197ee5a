//! The files of a member volume: `{incarnation.json, desired.json, fence.json, peers.json, exits.json, data/, archive/, etcd.log}`.
//!
//! This module only reads and writes them; the guard interprets them. A file that cannot be read is an error and never
//! replaced by a default, so that no persisted promise is lost silently.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use quorate_core::federation::member::{Grant, Health, Incarnation, Left, OutsideMark};
use quorate_core::id::IncarnationId;
use quorate_link::durable;
use serde::{Deserialize, Serialize};

use crate::peers::Known;

/// Format of `incarnation.json`.
pub const INCARNATION: &str = "quorate.incarnation/1";
/// Format of `desired.json`, and of a grant on the wire.
pub const GRANT: &str = "quorate.grant/1";
/// Format of `fence.json`.
pub const FENCE: &str = "quorate.fence/1";
/// Format of the mark from outside the volume.
pub const OUTSIDE_MARK: &str = "quorate.highwater/1";

/// Format of `left.json`.
pub const LEFT: &str = "quorate.left/1";

/// Format of `peers.json`.
const PEERS: &str = "quorate.peer-routes/1";

/// Format of `exits.json`.
const EXITS: &str = "quorate.exits/1";

/// The exits of the etcd of one incarnation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Exits {
    pub(crate) incarnation: Option<IncarnationId>,
    /// It runs. A supervisor that finds this set at its start has a predecessor that has not stopped it.
    pub(crate) runs: bool,
    pub(crate) health: Health,
}

/// An incarnation that is permanently fenced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fenced {
    /// Its id.
    pub incarnation: IncarnationId,
    /// The reason, for the operator.
    pub reason: String,
}

/// The folder that a supervisor owns, and the one file outside it that it reads.
#[derive(Debug, Clone)]
pub struct Volume {
    root: PathBuf,
    outside: PathBuf,
}

impl Volume {
    /// Uses `root`, with the outside mark in `outside`.
    pub fn new(root: PathBuf, outside: PathBuf) -> Self {
        Self { root, outside }
    }

    /// The folder itself.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// etcd's data directory.
    pub fn data(&self) -> PathBuf {
        self.root.join("data")
    }

    /// The log inside the data directory.
    pub fn wal(&self) -> PathBuf {
        self.data().join("member").join("wal")
    }

    /// etcd's log, database and snapshots.
    pub(crate) fn etcd_files(&self) -> impl Iterator<Item = PathBuf> {
        let folders = [self.wal(), self.data().join("member").join("snap")].into_iter();
        folders.filter_map(|folder| folder.read_dir().ok()).flatten().flatten().map(|entry| entry.path())
    }

    /// The archive of data directories that are no longer used.
    pub fn archive(&self) -> PathBuf {
        self.root.join("archive")
    }

    /// A backup file that the agent has sent for a restore. It is removed after the restore.
    pub fn received_backup(&self) -> PathBuf {
        self.root.join("backup.qseg")
    }

    /// The folder in which the data directory of a seed is restored.
    pub fn restore(&self) -> PathBuf {
        self.root.join("restore")
    }

    /// etcd's log output.
    pub fn etcd_log(&self) -> PathBuf {
        self.root.join("etcd.log")
    }

    fn file(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// `incarnation.json`.
    pub fn incarnation(&self) -> Result<Option<Incarnation>, durable::Error> {
        durable::read(&self.file("incarnation.json"), INCARNATION)
    }

    /// Writes `incarnation.json`.
    pub fn write_incarnation(&self, incarnation: &Incarnation) -> Result<bool, durable::Error> {
        durable::write(&self.file("incarnation.json"), INCARNATION, incarnation)
    }

    /// `desired.json`.
    pub fn grant(&self) -> Result<Option<Grant>, durable::Error> {
        durable::read(&self.file("desired.json"), GRANT)
    }

    /// Writes `desired.json`.
    pub fn write_grant(&self, grant: &Grant) -> Result<bool, durable::Error> {
        durable::write(&self.file("desired.json"), GRANT, grant)
    }

    /// `peers.json`.
    pub(crate) fn peers(&self) -> Result<Option<Known>, durable::Error> {
        durable::read(&self.file("peers.json"), PEERS)
    }

    /// Writes `peers.json`.
    pub(crate) fn write_peers(&self, known: &Known) -> Result<bool, durable::Error> {
        durable::write(&self.file("peers.json"), PEERS, known)
    }

    /// `exits.json`.
    pub(crate) fn exits(&self) -> Result<Option<Exits>, durable::Error> {
        durable::read(&self.file("exits.json"), EXITS)
    }

    /// Writes `exits.json`.
    pub(crate) fn write_exits(&self, exits: &Exits) -> Result<bool, durable::Error> {
        durable::write(&self.file("exits.json"), EXITS, exits)
    }

    /// The mark from outside the volume.
    pub fn outside(&self) -> Result<Option<OutsideMark>, durable::Error> {
        durable::read(&self.outside, OUTSIDE_MARK)
    }

    /// The fenced incarnations.
    pub fn fenced(&self) -> Result<Vec<Fenced>, durable::Error> {
        Ok(durable::read(&self.file("fence.json"), FENCE)?.unwrap_or_default())
    }

    /// Fences an incarnation permanently.
    pub fn fence(&self, fenced: Fenced) -> Result<(), durable::Error> {
        let mut all = self.fenced()?;
        if all.iter().any(|old| old.incarnation == fenced.incarnation) {
            return Ok(());
        }
        all.push(fenced);
        durable::write(&self.file("fence.json"), FENCE, &all).map(drop)
    }

    /// Records the last entry of the log beside the data, before they are moved to the archive.
    pub fn write_left(&self, left: &Left) -> Result<bool, durable::Error> {
        durable::write(&self.data().join("left.json"), LEFT, left)
    }

    /// The most recent data in the archive. Directories without a readable `left.json` are ignored.
    pub fn left(&self) -> Option<Left> {
        let named = self.archived().unwrap_or_default().into_iter().filter_map(|folder| {
            let file = self.archive().join(&folder).join("left.json");
            let left = durable::read::<Left>(&file, LEFT).ok().flatten()?;
            Some(Left { folder: folder.into(), ..left })
        });
        named.max_by_key(Left::reach)
    }

    /// The directories in the archive, sorted.
    pub fn archived(&self) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(self.archive()) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let mut names = Vec::new();
        for entry in entries {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort();
        Ok(names)
    }
}
