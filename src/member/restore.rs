//! Creates the data directory of a seed from a backup or from the data of a survivor (docs/internals/agreement.md).
//!
//! It is made in `restore/<incarnation>` of the volume, where etcd never starts. So another process than the supervisor
//! may do that in advance: only the supervisor moves it into place, after the guard has permitted the start.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use futures::{Stream, StreamExt as _};
use quorate_api::member::SegmentPart;
use quorate_core::federation::member::{Grant, Origin};
use quorate_core::reason::{Code, Reason};
use quorate_core::restart::upgrade::minor;
use quorate_link::causes::chain;
use quorate_link::lock::Lock;
use quorate_link::options::Options;
use quorate_link::{durable, host};
use quorate_snapshot::inspect;
use tempfile::NamedTempFile;
use tokio::io::AsyncWriteExt as _;
use tonic::Status;

use crate::guard::{self, Permit, StartMode};
use crate::volume::Volume;
use crate::{rescue, subprocess};

fn failed(error: &(dyn std::error::Error + 'static)) -> Reason {
    let other = || Reason::new(Code::HostFault).detail(format!("cannot restore: {}", chain(error)));
    host::problem(error).unwrap_or_else(other)
}

/// Makes the data directory for a grant that its supervisor has not got yet. Call it where [`crate::Service::run`] may be.
pub async fn in_advance(options: &Options, grant: Grant) -> Result<(), Reason> {
    let volume = Volume::new(options.volume.clone(), options.outside_mark.clone());
    let _lock = lock(&volume)?;
    let here = volume.incarnation().map_err(|error| failed(&error))?;
    if here.is_some_and(|here| here.id == grant.incarnation) {
        return Ok(());
    }
    let log = io::stderr().as_fd().try_clone_to_owned().map_err(|error| failed(&error))?;
    let permit = Permit { how: StartMode::New, incarnation: guard::planned(&grant), grant };
    made(options, &volume, &permit, log.into()).await.map(drop)
}

/// Gives a seed its data directory, completely or not at all. `log` is for an etcd that replays the log of a survivor.
pub(crate) async fn restored(
    options: &Options,
    volume: &Volume,
    permit: &Permit,
    log: File,
) -> Result<(), Reason> {
    let _lock = lock(volume)?;
    let folder = made(options, volume, permit, log).await?;
    starts_on(&folder, &permit.grant.settings.version)?;
    fs::rename(&folder, volume.data())
        .map_err(|error| host::refused(format_args!("cannot move {}", folder.display()), &error))?;
    durable::sync_folder(volume.root()).map_err(|error| failed(&error))
}

fn lock(volume: &Volume) -> Result<Lock, Reason> {
    durable::create_folder(&volume.restore()).map_err(|error| failed(&error))?;
    Lock::acquire(&volume.restore()).map_err(|error| failed(&error))
}

/// The folder with the restored data, which is made unless it exists.
async fn made(options: &Options, volume: &Volume, permit: &Permit, log: File) -> Result<PathBuf, Reason> {
    let (grant, folder) = (&permit.grant, volume.restore().join(permit.grant.incarnation.to_string()));
    if folder.join("member").is_dir() {
        tracing::info!(folder = %folder.display(), "the data were restored in advance");
        return Ok(folder);
    }
    // What earlier attempts have left is only a copy.
    let earlier = fs::read_dir(volume.restore()).map_err(|error| failed(&error))?;
    for earlier in earlier.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()) {
        fs::remove_dir_all(earlier).map_err(|error| failed(&error))?;
    }
    match &grant.restore {
        None => return Err(Reason::new(Code::HostFault).detail("the grant names nothing to restore")),
        Some(Origin::Backup(place) | Origin::Exact(place)) => run(grant, place, &folder).await?,
        Some(Origin::Left(archived)) => {
            let rescued = rescue::replayed(options, volume, permit, archived, log).await?;
            run(grant, &rescued.database(), &folder).await?;
        }
    }
    Ok(folder)
}

/// Restores a backup in a separate process. The new cluster has this single member, and an id that no old member has.
async fn run(grant: &Grant, place: &str, folder: &Path) -> Result<(), Reason> {
    let run = subprocess::command()
        .map_err(|error| host::refused("cannot find this program", &error))?
        .args(["snapshot", "restore", place, "--output", "json", "--of", &grant.uid.to_string()])
        .args(["--name", &grant.name, "--initial-cluster", &format!("{}={}", grant.name, grant.peer_url)])
        .args(["--initial-cluster-token", &grant.token()])
        .args(matches!(grant.restore, Some(Origin::Exact(_))).then_some("--bump-revision=0"))
        .arg("--data-dir")
        .arg(folder)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = run.await.map_err(|error| host::refused("cannot start the restore", &error))?;
    let text = String::from_utf8_lossy(if output.status.success() { &output.stdout } else { &output.stderr });
    if !output.status.success() {
        let why = format!("cannot restore {place}: {} ({})", text.trim(), output.status);
        return Err(Reason::new(Code::HostFault).detail(why));
    }
    tracing::info!(place, result = %text.split_whitespace().collect::<String>(), "restored");
    Ok(())
}

/// Whether etcd of this version reads a data directory. It migrates older data, and exits on newer ones.
fn starts_on(folder: &Path, version: &str) -> Result<(), Reason> {
    let database = File::open(folder.join("member/snap/db")).map_err(|error| failed(&error))?;
    let stored = inspect::stored(&database).map_err(|error| failed(&error))?;
    match stored.storage_version.as_deref().map(minor).filter(|needed| *needed > minor(version)) {
        Some(needed) => Err(Reason::new(Code::BackupNewer)
            .detail(format!("the data need etcd 3.{needed}, and the spec names {version}"))),
        None => Ok(()),
    }
}

/// Removes the file that [`received_backup`] has written, once the seed is recorded: an interrupted one is restored again.
pub(crate) fn clear(volume: &Volume) {
    if let Err(error) = fs::remove_file(volume.received_backup())
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, "cannot remove {}, which is no longer needed", volume.received_backup().display());
    }
}

/// Receives a backup file for a restore. It replaces an earlier one once it is complete.
pub(crate) async fn receive_backup(
    volume: &Volume,
    mut parts: impl Stream<Item = Result<SegmentPart, Status>> + Unpin,
) -> Result<PathBuf, Status> {
    let path = volume.received_backup();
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
