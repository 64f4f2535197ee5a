//! Packs the newest backup into one file, for a member that has no access to the disk of its agent or to a store.

use std::io;
use std::path::Path;

use quorate_backup::journal::folder;
use quorate_core::id::Uid;
use serde::{Deserialize, Serialize};
use tokio::fs::{self, File};
use tokio::process::Command;

use super::child;
use crate::adapters::Variables;
use crate::fault::Fault;

/// The backup of another etcd, with which a new federation starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Initial {
    /// The URL of its store.
    pub store: String,
    /// Its name there, as for `quorate snapshot restore --of`.
    pub of: String,
    /// The data must reach this revision.
    pub revision: u64,
}

/// The object that marks the full snapshot of a revision as final: its caller was about to delete the etcd.
pub fn final_key(federation: &str, revision: u64) -> String {
    format!("{}/final/{revision}", folder(federation))
}

/// Creates the file; `program` is `quorate`, `place` the folder of the backups. The file disappears when it is closed.
pub async fn packed(program: &Path, place: &Path, uid: Uid) -> Result<File, Fault> {
    let mut compact = child::snapshot(program, place);
    Ok(run(compact.args(["compact", "--of", &uid.to_string()]).arg(place), place).await?.0)
}

/// Packs the newest backup of a store into one file.
pub async fn fetched(
    program: &Path,
    place: &Path,
    Initial { store, of, revision }: &Initial,
    credentials: &Variables,
) -> Result<File, Fault> {
    fs::create_dir_all(place).await.map_err(|error| Fault::from_error(&error))?;
    let mut compact = child::snapshot(program, place);
    child::only_with(&mut compact, credentials);
    // Without --revision: a snapshot of etcd-backup-restore may have more than its name says.
    let (file, text) = run(compact.args(["compact", "--of", of, store]), place).await?;
    // The command leaves out a damaged last file.
    match text.split_whitespace().next_back().and_then(|word| word.parse::<u64>().ok()) {
        Some(reached) if reached >= *revision => Ok(file),
        _ => Err(Fault::new(format!(
            "{store} is damaged before revision {revision}; see `quorate snapshot verify`"
        ))),
    }
}

/// Runs a command whose last argument is to be the file. Returns its output too.
async fn run(compact: &mut Command, place: &Path) -> Result<(File, String), Fault> {
    let path = place.join("restore.qseg");
    let gone = fs::remove_file(&path).await;
    gone.or_else(absent).map_err(|error| Fault::from_error(&error))?;
    let text = child::output(compact.arg(&path)).await?;
    let file = File::open(&path).await.map_err(|error| Fault::from_error(&error))?;
    fs::remove_file(&path).await.map_err(|error| Fault::from_error(&error))?;
    Ok((file, text))
}

fn absent(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}
