//! Data directories that do not match the records.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_api::document::format;
use quorate_core::intent::record::Record;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::process::Kind;
use quorate_harness::sites::{FEDERATION, record_file};
use quorate_link::durable;

use crate::support::neighbours::{Neighbours, OTHER, with_neighbours};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::BadInput],
    &[
        Case::new("old_copy", old_copy).gate(&[Minor::V3_6]),
        Case::new("directory_of_another_federation", of_another_federation),
        Case::new("emptied", emptied),
    ],
);

const GONE: Duration = Duration::from_secs(20);

/// Ends agent, supervisors and etcds of east.
pub(crate) async fn stop(neighbours: &Neighbours) -> Result<()> {
    neighbours.mesh.run.kill_site("east")?;
    neighbours.mesh.gone(neighbours.east()?, &[Kind::Agent, Kind::Member, Kind::Etcd], GONE).await
}

pub(crate) async fn start(neighbours: &Neighbours) -> Result<()> {
    neighbours.mesh.start(neighbours.east()?)?;
    neighbours.mesh.up(neighbours.east()?, GONE).await
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    let status = std::process::Command::new("cp").arg("-a").arg(from).arg(to).status()?;
    ensure!(status.success(), "cp -a {} {} failed", from.display(), to.display());
    Ok(())
}

/// Whether the volume holds a directory with these files, as `data` or in the archive.
fn kept(volume: &Path, files: &[(PathBuf, u64)]) -> Result<bool> {
    let archive = volume.join("archive");
    let mut places = vec![volume.join("data")];
    if archive.exists() {
        for entry in std::fs::read_dir(&archive)? {
            places.push(entry?.path());
        }
    }
    for place in places.iter().filter(|place| place.exists()) {
        if listing(place, place)? == files {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The files below a folder by their paths below `base`, with their sizes.
pub(crate) fn listing(base: &Path, folder: &Path) -> Result<Vec<(PathBuf, u64)>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        let found = std::fs::symlink_metadata(&path)?;
        if found.is_dir() {
            files.extend(listing(base, &path)?);
        } else {
            files.push((path.strip_prefix(base)?.to_owned(), found.len()));
        }
    }
    files.sort();
    Ok(files)
}

/// How many etcds run on this data directory.
fn etcds_on(neighbours: &Neighbours, data: &Path) -> usize {
    let on = |flag: Option<&str>| flag.is_some_and(|dir| Path::new(dir) == data);
    neighbours.mesh.run.of("east", Kind::Etcd).iter().filter(|etcd| on(etcd.flag("data-dir"))).count()
}

/// Replaces the directory of `main` by a bad one, and checks that etcd is not started on it while `other` continues.
/// The rejected directory is kept unchanged, in its place or in the archive.
async fn with_bad_data(
    neighbours: &Neighbours,
    make: impl FnOnce(&Path) -> Result<()>,
    words: &[&str],
) -> Result<()> {
    neighbours.lose_main();
    let data = neighbours.volume_of(FEDERATION)?.join("data");
    let good = neighbours.folder().join("good");
    std::fs::rename(&data, &good).context("putting the good directory aside")?;
    make(&data)?;
    let before = listing(&data, &data)?;
    start(neighbours).await?;
    neighbours.reports(FEDERATION, words).await?;
    neighbours.accepts_writes(OTHER).await?;
    ensure!(etcds_on(neighbours, &data) == 0, "etcd runs on a directory that is not its own");
    ensure!(
        kept(&neighbours.volume_of(FEDERATION)?, &before)?,
        "the refused directory is neither here nor in the archive"
    );
    Ok(())
}

/// The index of the high-water mark in the record.
fn marked(neighbours: &Neighbours) -> Result<Option<u64>> {
    let file = record_file(neighbours.east()?, FEDERATION);
    let record: Record = durable::read(&file, format::RECORD)?.context("no record")?;
    Ok(record.incarnations.iter().map(|incarnation| incarnation.mark.index.0).max())
}

/// An old copy of the member's own directory: it lacks the writes that were acknowledged since.
fn old_copy(minor: Minor) -> Result<Outcome> {
    with_neighbours(minor, |neighbours| async move {
        let data = neighbours.volume_of(FEDERATION)?.join("data");
        let old = neighbours.folder().join("old");
        stop(&neighbours).await?;
        copy(&data, &old)?;
        let before = marked(&neighbours)?;
        start(&neighbours).await?;
        for _ in 0..50 {
            neighbours.accepts_writes(FEDERATION).await?;
        }
        let newer = || Ok((marked(&neighbours)? > before).then_some(()));
        neighbours.wait_for("a mark that the copy does not reach", newer).await?;
        stop(&neighbours).await?;
        with_bad_data(&neighbours, |place| copy(&old, place), &["DataLost", "east"]).await
    })
}

/// The directory of another federation's member.
fn of_another_federation(minor: Minor) -> Result<Outcome> {
    with_neighbours(minor, |neighbours| async move {
        stop(&neighbours).await?;
        let other = neighbours.volume_of(OTHER)?.join("data");
        with_bad_data(&neighbours, |place| copy(&other, place), &["DataLost", "east"]).await
    })
}

/// An empty directory.
fn emptied(minor: Minor) -> Result<Outcome> {
    with_neighbours(minor, |neighbours| async move {
        stop(&neighbours).await?;
        with_bad_data(&neighbours, |place| Ok(std::fs::create_dir(place)?), &["DataLost", "east"]).await
    })
}
