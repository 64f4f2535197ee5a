//! Packs the newest backup into one file, for a member that has no access to the disk of its agent.

use std::io;
use std::path::Path;

use quorate_backup::journal::folder;
use quorate_core::id::Uid;
use tokio::fs::{self, File};

use super::child::{Job, Secrets};
use crate::fault::Fault;

/// The object that marks the full snapshot of a revision as final: its caller was about to delete the etcd.
pub fn final_key(federation: &str, revision: u64) -> String {
    format!("{}/final/{revision}", folder(federation))
}

/// Creates the file; `program` is `quorate`, `place` the folder of the backups. The file disappears when it is closed.
pub async fn packed(program: &Path, place: &Path, uid: Uid) -> Result<File, Fault> {
    let path = place.join("restore.qseg");
    let gone = fs::remove_file(&path).await;
    gone.or_else(absent).map_err(|error| Fault::from_error(&error))?;
    let job = Job::Pack { place: place.display().to_string(), of: uid.to_string(), file: path.clone() };
    job.run(program, place, Secrets::default()).await?;
    let file = File::open(&path).await.map_err(|error| Fault::from_error(&error))?;
    fs::remove_file(&path).await.map_err(|error| Fault::from_error(&error))?;
    Ok(file)
}

fn absent(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}
