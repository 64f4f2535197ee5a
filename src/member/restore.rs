//! Creates the data directory of a seed from a backup (docs/design/agreement.md), in a separate process.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use futures::{Stream, StreamExt as _};
use quorate_api::member::SegmentPart;
use quorate_core::federation::member::Grant;
use quorate_core::reason::{Code, Reason};
use quorate_link::host;
use tempfile::NamedTempFile;
use tokio::io::AsyncWriteExt as _;
use tonic::Status;

use crate::itself;
use crate::volume::Volume;

/// Restores the backup. The new cluster has this single member, and an id that no old member has. The data directory is
/// created completely or not at all.
pub(crate) async fn restored(volume: &Volume, grant: &Grant, place: &str) -> Result<(), Reason> {
    let failed = |why: String| Reason::new(Code::HostFault).place(format!("cannot restore {place}: {why}"));
    let run = itself::command()
        .map_err(|error| host::refused("cannot find this program", &error))?
        .args(["snapshot", "restore", place, "--output", "json", "--of", &grant.uid.to_string()])
        .args(["--name", &grant.name, "--initial-cluster", &format!("{}={}", grant.name, grant.peer_url)])
        .args(["--initial-cluster-token", &grant.token()])
        .arg("--data-dir")
        .arg(volume.data())
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = run.await.map_err(|error| host::refused("cannot start the restore", &error))?;
    let said = String::from_utf8_lossy(if output.status.success() { &output.stdout } else { &output.stderr });
    if !output.status.success() {
        return Err(failed(said.trim().to_owned()));
    }
    tracing::info!(place, result = %said.split_whitespace().collect::<String>(), "restored");
    let brought = volume.brought();
    if Path::new(place) == brought
        && let Err(error) = std::fs::remove_file(&brought)
    {
        tracing::warn!(%error, "cannot remove {place}, which is no longer needed");
    }
    Ok(())
}

/// Receives a backup file for a restore. It replaces an earlier one once it is complete.
pub(crate) async fn brought(
    volume: &Volume,
    mut parts: impl Stream<Item = Result<SegmentPart, Status>> + Unpin,
) -> Result<PathBuf, Status> {
    let path = volume.brought();
    let failed = |error: io::Error| Status::internal(format!("cannot write {}: {error}", path.display()));
    // Concurrent calls write separate files, and an incomplete file is removed automatically.
    let file = NamedTempFile::new_in(volume.root()).map_err(failed)?;
    let mut out = tokio::fs::File::from_std(file.reopen().map_err(failed)?);
    while let Some(part) = parts.next().await.transpose()? {
        out.write_all(&part.data).await.map_err(failed)?;
    }
    out.sync_all().await.map_err(failed)?;
    file.persist(&path).map_err(|error| failed(error.error))?;
    Ok(path)
}
