//! The backups go to another store.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use etcd_client::UserAddOptions;
use quorate_backup::journal::{Journal, folder};
use quorate_backup::store::Store;
use quorate_core::backup::Moving;
use quorate_core::condition::Status;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::federation::TestFederation;
use quorate_harness::sites::{THREE, WAIT_TIMEOUT, backup_folder, on_sites};
use quorate_link::clock::Clock;
use quorate_snapshot::manifest::{self, Entry, Segment};

use crate::support::operator::eventually;
use crate::support::planned::{GAPS, apply, begin, end};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Day2],
    &[
        Case::new("another_one_without_a_gap", another).on(&[Minor::V3_6]).measures(GAPS),
        Case::new("older_backups_follow_with_an_agent_killed_in_each_step", older)
            .on(&[Minor::V3_7])
            .measures(GAPS),
    ],
);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

fn store(place: &Path) -> String {
    format!("backup: {{store: \"file://{}\"}}", place.display())
}

/// The oldest and the newest revision that can be restored from a store, once that is beyond a revision.
async fn range(federation: &TestFederation, place: &Path, beyond: u64) -> Result<(u64, u64)> {
    let uid = federation.watch.statuses().values().find_map(|status| status.uid).context("no uid")?;
    let (store, clock) = (Store::open(&place.display().to_string())?, Clock::start());
    loop {
        let entries = Journal::read(&store, &uid.to_string()).await?.entries;
        let revisions: Vec<u64> = manifest::live(&entries).iter().map(|(_, file)| file.last_rev).collect();
        if let Some((first, last)) =
            revisions.iter().min().zip(revisions.iter().max().filter(|last| **last > beyond))
        {
            let mut verify = federation.mesh.command(federation.site("east")?);
            verify.args(["snapshot", "verify"]).arg(place);
            let output = tokio::process::Command::from(verify).output().await?;
            ensure!(output.status.success(), "{output:?}");
            return Ok((*first, *last));
        }
        ensure!(clock.elapsed() < WAIT_TIMEOUT, "{} has only {revisions:?}", place.display());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Kills the agent that takes the backups, and starts it again.
async fn restart_leader(federation: &TestFederation) -> Result<()> {
    let leader = federation.leader().await?;
    federation.kill_agents(&[&leader]).await?;
    federation.start(&leader).await
}

/// The agent that takes the backups is killed as soon as the new store is effective.
fn another(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let (old, new) = (tempfile::tempdir()?, tempfile::tempdir()?);
        let federation = begin(sites, &[&store(old.path())]).await?;
        let (begun, generation) = (federation.now(), federation.generation());
        let (oldest, before) = range(&federation, old.path(), 0).await?;
        apply(&federation, &[&store(new.path())])?;
        federation.effective(&federation.names, generation).await?;
        restart_leader(&federation).await?;
        let (first, _) = range(&federation, new.path(), before).await?;
        let (kept, last) = range(&federation, old.path(), 0).await?;
        ensure!(kept == oldest && first <= last, "old: {kept} to {last}; new: from {first}");
        end(federation, begun).await
    })
}

/// Fills a store with the backups of a site as if they were hours old: of one hour only the newest set is kept.
async fn aged(federation: &TestFederation, place: &Path) -> Result<(Journal, Vec<Segment>)> {
    let changes = |status: &Status| status.backup.revision > Some(100) && status.backup.sites.len() == 3;
    federation.until("incremental backups", |now| now.values().all(changes)).await?;
    // On a busy machine the full snapshot alone gets that far.
    eventually(async || {
        let files = manifest::live(&federation.backups("east").await?.entries).len();
        ensure!(files > 1, "east has no incremental backup");
        Ok(())
    })
    .await?;
    let (held, from) = (federation.backups("east").await?, backup_folder(federation.site("east")?));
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

async fn moving(federation: &TestFederation, what: &str, good: impl Fn(&Moving) -> bool) -> Result<()> {
    let good = |status: &Status| status.backup.moving.as_deref().is_some_and(&good);
    federation.until(what, |now| now.values().all(good)).await.map(drop)
}

fn older(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let (old, new, scratch) = (tempfile::tempdir()?, tempfile::tempdir()?, tempfile::tempdir()?);
        let federation = begin(sites, &[]).await?;
        let (journal, files) = aged(&federation, old.path()).await?;
        let previous = Store::open(&old.path().display().to_string())?;
        // Another user starts another backup set.
        let mut etcd = federation.site("east")?.client().await?.streams().await?;
        etcd.user_add("ann", "", Some(UserAddOptions::new().with_no_pwd())).await?;
        let (clock, leader) = (Clock::start(), federation.leader().await?);
        let other = |(_, file): &(&Entry, &Segment)| file.chain != files[0].chain;
        while !manifest::live(&federation.backups(&leader).await?.entries).iter().any(other) {
            ensure!(clock.elapsed() < WAIT_TIMEOUT, "no other backup set was begun");
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        // The oldest file is copied last.
        let oldest = old.path().join(folder(journal.federation())).join(&files[0].key);
        std::fs::rename(&oldest, scratch.path().join("oldest"))?;
        let (from, to, begun) = (old.path().display(), new.path().display(), federation.now());
        apply(
            &federation,
            &[&format!("backup: {{store: \"file://{to}\", previousStore: \"file://{from}\"}}")],
        )?;
        let lacks = |moving: &Moving| {
            let named = moving.waits_for.as_ref().is_some_and(|why| why.contains(&files[0].id));
            named && moving.copied + 1 == moving.of && !moving.done
        };
        moving(&federation, "the missing file to be named", lacks).await?;
        let planned = |status: &Status| status.plan.iter().any(|line| line.operation == "BackupMove");
        federation.until_executor("a line in the plan", planned).await?;
        range(&federation, new.path(), 0).await?;
        restart_leader(&federation).await?;
        std::fs::rename(scratch.path().join("oldest"), &oldest)?;
        let objects = previous.list("").await?;
        moving(&federation, "the end of the copy", |moving| moving.done && moving.copied == moving.of)
            .await?;
        ensure!(previous.list("").await? == objects, "the previous store was changed");
        old.close()?;
        let ends = federation.count("BackupsMoved");
        restart_leader(&federation).await?;
        let again = || Ok((federation.count("BackupsMoved") > ends).then_some(()));
        federation.wait_for("the same result without the previous store", again).await?;
        let last = files.last().context("no file")?.last_rev;
        federation.planned_since(begun);

        for revision in [files[0].last_rev, last - 1, last] {
            let mut restore = federation.mesh.command(federation.site("east")?);
            restore.args(["snapshot", "restore", "--revision", &revision.to_string()]).arg(new.path());
            restore.arg("--data-dir").arg(scratch.path().join(revision.to_string()));
            let output = tokio::process::Command::from(restore).output().await?;
            ensure!(output.status.success(), "revision {revision}: {output:?}");
        }
        range(&federation, new.path(), last).await?;
        federation.end(&THREE, 1..=1).await
    })
}
