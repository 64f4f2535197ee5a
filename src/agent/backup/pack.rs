//! Packs the newest backup into one file, for a member that has no access to the disk of its agent.

use std::io;
use std::path::Path;

use quorate_core::id::Uid;
use tokio::fs::{self, File};

use super::child;
use crate::ports::Fault;

/// Creates the file; `program` is `quorate`, `place` the folder of the backups. The file disappears when it is closed.
pub(crate) async fn packed(program: &Path, place: &Path, uid: Uid) -> Result<File, Fault> {
    let path = place.join("restore.qseg");
    let gone = fs::remove_file(&path).await;
    gone.or_else(absent).map_err(|error| Fault::from_error(&error))?;
    let uid = uid.to_string();
    let mut compact = child::snapshot(program, place);
    child::run(compact.args(["compact", "--of", &uid]).args([place, path.as_path()])).await?;
    let file = File::open(&path).await.map_err(|error| Fault::from_error(&error))?;
    fs::remove_file(&path).await.map_err(|error| Fault::from_error(&error))?;
    Ok(file)
}

fn absent(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}
