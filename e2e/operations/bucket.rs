//! The backups go to another store.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use quorate_e2e::suite::{Case, Minor, Outcome, on_sites};
use quorate_link::backup::journal::Journal;
use quorate_link::clock::Clock;
use quorate_link::store::Store;
use quorate_snapshot::manifest;

use crate::course::{Course, PATIENCE};
use crate::planned::{SITES, apply, begin, end, on};

pub(crate) const CASES: &[Case] = &[on(&[Minor::V3_6], "bucket::another_one_without_a_gap", another)];

fn store(folder: &Path) -> String {
    format!("backup: {{store: \"file://{}\"}}", folder.display())
}

/// The oldest and the newest revision that can be restored from a store, once that is beyond a revision.
async fn range(course: &Course, folder: &Path, beyond: u64) -> Result<(u64, u64)> {
    let uid = course.field.watch.statuses().values().find_map(|status| status.uid).context("no uid")?;
    let (store, clock) = (Store::open(&folder.display().to_string())?, Clock::start());
    loop {
        let entries = Journal::read(&store, &uid.to_string()).await?.entries;
        let revisions: Vec<u64> = manifest::live(&entries).iter().map(|(_, file)| file.last_rev).collect();
        if let Some((first, last)) =
            revisions.iter().min().zip(revisions.iter().max().filter(|last| **last > beyond))
        {
            let mut verify = course.field.mesh.command(course.field.site("east")?);
            verify.args(["snapshot", "verify"]).arg(folder);
            let output = tokio::process::Command::from(verify).output().await?;
            ensure!(output.status.success(), "{output:?}");
            return Ok((*first, *last));
        }
        ensure!(clock.elapsed() < PATIENCE, "{} has only {revisions:?}", folder.display());
        tokio::time::sleep(std::time::Duration::from_millis(250)).await;
    }
}

/// The agent that takes the backups is killed as soon as the new store is effective.
fn another(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let (old, new) = (tempfile::tempdir()?, tempfile::tempdir()?);
        let course = begin(field, &[&store(old.path())]).await?;
        let (begun, generation) = (course.now(), course.generation());
        let (oldest, before) = range(&course, old.path(), 0).await?;
        apply(&course, &[&store(new.path())])?;
        course.effective(&course.field.sites, generation).await?;
        let leader = course.field.leader().await?;
        course.kill_agents(&[&leader]).await?;
        course.start(&leader).await?;
        let (first, _) = range(&course, new.path(), before).await?;
        let (kept, last) = range(&course, old.path(), 0).await?;
        ensure!(kept == oldest && first <= last, "old: {kept} to {last}; new: from {first}");
        end(course, begun).await
    })
}
