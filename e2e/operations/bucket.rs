//! The backups go to another store.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use etcd_client::UserAddOptions;
use quorate_core::backup::Moving;
use quorate_core::condition::Status;
use quorate_e2e::field::backup_folder;
use quorate_e2e::suite::{Case, Minor, Outcome, on_sites};
use quorate_link::backup::journal::{Journal, folder};
use quorate_link::clock::Clock;
use quorate_link::store::Store;
use quorate_snapshot::manifest::{self, Entry, Segment};

use crate::course::{Course, PATIENCE};
use crate::planned::{SITES, SLOTS, apply, begin, count, end, on};

pub(crate) const CASES: &[Case] = &[
    on(&[Minor::V3_6], "bucket::another_one_without_a_gap", another),
    on(&[Minor::V3_7], "bucket::older_backups_follow_with_an_agent_killed_in_each_step", older),
];

const LOOK: Duration = Duration::from_millis(250);

fn store(place: &Path) -> String {
    format!("backup: {{store: \"file://{}\"}}", place.display())
}

/// The oldest and the newest revision that can be restored from a store, once that is beyond a revision.
async fn range(course: &Course, place: &Path, beyond: u64) -> Result<(u64, u64)> {
    let uid = course.field.watch.statuses().values().find_map(|status| status.uid).context("no uid")?;
    let (store, clock) = (Store::open(&place.display().to_string())?, Clock::start());
    loop {
        let entries = Journal::read(&store, &uid.to_string()).await?.entries;
        let revisions: Vec<u64> = manifest::live(&entries).iter().map(|(_, file)| file.last_rev).collect();
        if let Some((first, last)) =
            revisions.iter().min().zip(revisions.iter().max().filter(|last| **last > beyond))
        {
            let mut verify = course.field.mesh.command(course.field.site("east")?);
            verify.args(["snapshot", "verify"]).arg(place);
            let output = tokio::process::Command::from(verify).output().await?;
            ensure!(output.status.success(), "{output:?}");
            return Ok((*first, *last));
        }
        ensure!(clock.elapsed() < PATIENCE, "{} has only {revisions:?}", place.display());
        tokio::time::sleep(LOOK).await;
    }
}

/// Kills the agent that takes the backups, and starts it again.
async fn restart_leader(course: &Course) -> Result<()> {
    let leader = course.field.leader().await?;
    course.kill_agents(&[&leader]).await?;
    course.start(&leader).await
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
        restart_leader(&course).await?;
        let (first, _) = range(&course, new.path(), before).await?;
        let (kept, last) = range(&course, old.path(), 0).await?;
        ensure!(kept == oldest && first <= last, "old: {kept} to {last}; new: from {first}");
        end(course, begun).await
    })
}

/// Fills a store with the backups of a site as if they were hours old: of one hour only the newest set is kept.
async fn aged(course: &Course, place: &Path) -> Result<(Journal, Vec<Segment>)> {
    let changes = |status: &Status| status.backup.revision > Some(100) && status.backup.sites.len() == 3;
    course.until("incremental backups", |now| now.values().all(changes)).await?;
    let (held, from) = (course.field.backups("east").await?, backup_folder(course.field.site("east")?));
    let own = folder(held.federation());
    std::fs::create_dir_all(place.join(&own).join("data"))?;
    let mut journal = Journal::read(&Store::open(&place.display().to_string())?, held.federation()).await?;
    let at = jiff::Timestamp::try_from(Clock::wall() - Duration::from_hours(3))?.to_string();
    let mut files = Vec::new();
    for (entry, file) in manifest::live(&held.entries) {
        std::fs::copy(from.join(&own).join(&file.key), place.join(&own).join(&file.key))?;
        journal.append(Entry { at: at.clone(), ..entry.clone() }).await?;
        files.push(file.clone());
    }
    Ok((journal, files))
}

async fn moving(course: &Course, what: &str, good: impl Fn(&Moving) -> bool) -> Result<()> {
    let good = |status: &Status| status.backup.moving.as_deref().is_some_and(&good);
    course.until(what, |now| now.values().all(good)).await.map(drop)
}

fn older(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let (old, new, scratch) = (tempfile::tempdir()?, tempfile::tempdir()?, tempfile::tempdir()?);
        let course = begin(field, &[]).await?;
        let (journal, files) = aged(&course, old.path()).await?;
        let previous = Store::open(&old.path().display().to_string())?;
        // Another user starts another backup set.
        let mut etcd = course.field.site("east")?.client().await?.streams().await?;
        etcd.user_add("ann", "", Some(UserAddOptions::new().with_no_pwd())).await?;
        let (clock, leader) = (Clock::start(), course.field.leader().await?);
        let other = |(_, file): &(&Entry, &Segment)| file.chain != files[0].chain;
        while !manifest::live(&course.field.backups(&leader).await?.entries).iter().any(other) {
            ensure!(clock.elapsed() < PATIENCE, "no other backup set was begun");
            tokio::time::sleep(LOOK).await;
        }

        // The oldest file is copied last.
        let oldest = old.path().join(folder(journal.federation())).join(&files[0].key);
        std::fs::rename(&oldest, scratch.path().join("oldest"))?;
        let (from, to, begun) = (old.path().display(), new.path().display(), course.now());
        apply(&course, &[&format!("backup: {{store: \"file://{to}\", previousStore: \"file://{from}\"}}")])?;
        let lacks = |moving: &Moving| {
            let named = moving.waits_for.as_ref().is_some_and(|why| why.contains(&files[0].id));
            named && moving.copied + 1 == moving.of && !moving.done
        };
        moving(&course, "the missing file to be named", lacks).await?;
        let planned = |status: &Status| status.plan.iter().any(|line| line.operation == "BackupMove");
        course.executing("a line in the plan", planned).await?;
        range(&course, new.path(), 0).await?;
        restart_leader(&course).await?;
        std::fs::rename(scratch.path().join("oldest"), &oldest)?;
        let objects = previous.list("").await?;
        moving(&course, "the end of the copy", |moving| moving.done && moving.copied == moving.of).await?;
        ensure!(previous.list("").await? == objects, "the previous store was changed");
        old.close()?;
        let ends = count(&course, "BackupsMoved");
        restart_leader(&course).await?;
        let again = |course: &Course| Ok((count(course, "BackupsMoved") > ends).then_some(()));
        course.for_a("the same result without the previous store", again).await?;
        let (last, mut course) = (files.last().context("no file")?.last_rev, course);
        course.planned_since(begun);

        for revision in [files[0].last_rev, last - 1, last] {
            let mut restore = course.field.mesh.command(course.field.site("east")?);
            restore.args(["snapshot", "restore", "--revision", &revision.to_string()]).arg(new.path());
            restore.arg("--data-dir").arg(scratch.path().join(revision.to_string()));
            let output = tokio::process::Command::from(restore).output().await?;
            ensure!(output.status.success(), "revision {revision}: {output:?}");
        }
        range(&course, new.path(), last).await?;
        course.end(&SITES, &SLOTS, 1).await
    })
}
