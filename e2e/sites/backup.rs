//! Backups, which need no configuration.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::{ConditionStatus, ConditionType};
use quorate_demo::verify::verify;
use quorate_demo::watch::{Statuses, condition, settled};
use quorate_e2e::field::{FEDERATION, Field, UP, backup_folder, binary};
use quorate_e2e::suite::{Minor, Outcome, on_sites};
use quorate_link::clock::Clock;
use serde_json::Value;

/// How long a new write may take to reach a store: incremental backups are taken every minute.
const STORED: Duration = Duration::from_mins(3);

const SITES: [&str; 3] = ["east", "north", "west"];

/// The output of `quorate snapshot` for the backups at a site.
async fn snapshot(field: &Field, site: &str, command: &str) -> Result<Value> {
    let folder = backup_folder(field.site(site)?);
    let program = binary().await?;
    let run = move || ask(&program, command, &folder);
    run().with_context(|| format!("{command} at {site}"))
}

fn ask(program: &Path, command: &str, folder: &Path) -> Result<Value> {
    let output = Command::new(program).args(["snapshot", command, "-o", "json"]).arg(folder).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Whether these sites report that all of them have the newest backup, which ends at a later revision than `after`.
fn saved(now: &Statuses, sites: &[&str], after: u64) -> bool {
    sites.iter().all(|site| {
        now.get(*site).is_some_and(|status| {
            let held = |site: &&str| status.backup.sites.iter().any(|holder| holder == *site);
            sites.iter().all(held) && status.backup.revision.is_some_and(|revision| revision > after)
        })
    })
}

#[test]
fn every_site_holds_a_proven_backup_and_another_one_goes_on_with_it() -> Result<()> {
    on_sites(Minor::V3_6, &SITES, &[], |field| async move {
        field.raise(&field.spec(&SITES, &[]), 3).await?;
        let writer = field.writer().await?;
        let ready = |now: &Statuses| {
            let good = Some(ConditionStatus::True);
            now.values().all(|status| condition(status, ConditionType::BackupReady) == good)
        };
        let now = field.until("backups in all sites", |now| saved(now, &SITES, 0) && ready(now)).await?;
        for site in SITES {
            let found = snapshot(&field, site, "verify").await?;
            ensure!(
                found["provenAt"].is_u64(),
                "the backup at {site} was not compared with the data of etcd: {found}"
            );
        }

        let leader = field.leader().await?;
        let before = now[&leader].backup.revision.context("no revision")?;
        field.mesh.run.kill_site(&leader)?;
        let left: Vec<&str> = SITES.into_iter().filter(|site| *site != leader).collect();
        field.until("the others to continue the backup", |now| saved(now, &left, before)).await?;
        for site in left {
            let files = snapshot(&field, site, "list").await?;
            let fulls =
                files.as_array().context("no list")?.iter().filter(|file| file["kind"] == "full").count();
            ensure!(fulls == 1, "{site} made a new full backup instead: {files}");
            snapshot(&field, site, "verify").await?;
        }
        field.mesh.start(field.site(&leader)?)?;
        field.mesh.up(field.site(&leader)?, UP).await?;
        field.until_settled(&field.sites, 3).await?;
        field.outcome(&writer).await
    })
    .map(drop)
}

#[test]
fn a_full_backup_without_a_hash_is_proven_by_the_next_file() -> Result<()> {
    on_sites(Minor::V3_6, &SITES, &[], |field| async move {
        field.raise(&field.spec(&SITES, &["backup: {changesIntervalSeconds: 10}"]), 3).await?;
        let etcd = &field.voters().await?[0];
        // The compaction removes a change that has no backup yet, so a full one follows. For the revision of a
        // compaction, etcd has only the hash from before it.
        etcd.put("key", "removed").await?;
        etcd.compact_fully(etcd.put("key", "first").await?).await?;
        let mut now = Command::new(binary().await?);
        now.args(["snapshots", FEDERATION, "--now", "--state-dir"]).arg(field.site("west")?.state());
        let output = now.output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

        let written = etcd.put("key", "second").await?.cast_unsigned();
        field.until("the next file", |now| saved(now, &SITES, written - 1)).await?;
        let found = snapshot(&field, "west", "verify").await?;
        ensure!(found["provenAt"] == written, "it was not compared with the data of etcd: {found}");
        Ok(Outcome::default())
    })
    .map(drop)
}

/// Waits until the backup in a folder ends at a later revision than `after`, by the content of that folder alone.
async fn stored(folder: &Path, after: u64) -> Result<u64> {
    let (program, clock) = (binary().await?, Clock::start());
    loop {
        let found = ask(&program, "verify", folder);
        if let Ok(found) = &found
            && let Some(revision) = found["revision"].as_u64().filter(|revision| *revision > after)
        {
            ensure!(found["provenAt"].is_u64(), "it was not compared with the data of etcd: {found}");
            return Ok(revision);
        }
        ensure!(clock.elapsed() < STORED, "the store does not get beyond {after}: {found:?}");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

#[test]
fn a_store_gets_everything_whoever_saves() -> Result<()> {
    on_sites(Minor::V3_6, &SITES, &[], |field| async move {
        let bucket = tempfile::tempdir()?;
        let store = format!("backup: {{store: \"file://{}\"}}", bucket.path().display());
        field.raise(&field.spec(&SITES, &[&store]), 3).await?;
        let writer = field.writer().await?;
        let before = stored(bucket.path(), 1).await?;
        let leader = field.leader().await?;
        field.mesh.run.kill_site(&leader)?;
        stored(bucket.path(), before).await?;
        field.mesh.start(field.site(&leader)?)?;
        field.mesh.up(field.site(&leader)?, UP).await?;
        field.until_settled(&field.sites, 3).await?;
        field.outcome(&writer).await
    })
    .map(drop)
}

/// Deletes all data of the federation from the disk of a site; the certificates belong to the installation.
fn wipe_disk(field: &Field, site: &str) -> Result<()> {
    field.mesh.run.kill_site(site)?;
    for folder in ["federations", "backups"] {
        std::fs::remove_dir_all(field.site(site)?.state().join(folder))?;
    }
    Ok(())
}

#[test]
fn two_of_three_disks_are_lost_and_the_third_site_brings_it_all_back() -> Result<()> {
    on_sites(Minor::V3_6, &SITES, &[], |field| async move {
        field.raise(&field.spec(&SITES, &[]), 3).await?;
        let writer = field.writer().await?;
        field.until("a backup in all sites", |now| saved(now, &SITES, 0)).await?;
        // The writer may repeat a put, so that revisions do not count keys.
        let promised = writer.acknowledged();
        let mut reached = 0;
        for voter in field.voters().await? {
            reached = reached.max(voter.status().await?.header.revision.cast_unsigned());
        }
        let now = field.until("later backups in all sites", |now| saved(now, &SITES, reached)).await?;
        let old = now["west"].clone();

        wipe_disk(&field, "east")?;
        wipe_disk(&field, "north")?;
        let uid = old.uid.context("no uid")?;
        let restore = format!("restore: {{mode: Snapshot, confirm: {uid}/{}}}", old.epoch.next());
        field.apply(&field.spec(&SITES, &[&restore]))?;
        writer.stop().await;
        for site in ["east", "north"] {
            field.mesh.start(field.site(site)?)?;
        }
        let risen = |now: &Statuses| now.values().all(|status| status.epoch == old.epoch.next());
        let again = |now: &Statuses| risen(now) && settled(now, &field.sites, 3);
        let now = field.until("three settled voters of a new epoch", again).await?;
        for (site, status) in &now {
            ensure!(status.cluster_id != old.cluster_id, "{site} is in the old cluster");
        }
        let proof = verify(&field.voters().await?, promised).await?;
        ensure!(proof.lost == 0, "{} of {promised} writes that were saved are lost", proof.lost);
        let kept = field.site("west")?.member(FEDERATION, "main-west-0").join("archive");
        ensure!(std::fs::read_dir(&kept)?.count() == 1, "the old data of west are not in {}", kept.display());
        field.until("backups of the new epoch", |now| saved(now, &SITES, 1_000_000_000)).await?;
        Ok(Outcome::default())
    })
    .map(drop)
}

#[test]
fn a_member_that_is_left_brings_back_what_no_backup_has() -> Result<()> {
    on_sites(Minor::V3_6, &SITES, &[], |field| async move {
        field.raise(&field.spec(&SITES, &[]), 3).await?;
        let writer = field.writer().await?;
        field.until("backups in all sites", |now| saved(now, &SITES, 100)).await?;
        field.writes(&writer).await?;
        let acknowledged = writer.stop().await;
        let voters = field.voters().await?;
        ensure!(
            verify(&voters, acknowledged).await?.lost == 0,
            "a member lacks something before anything is lost"
        );
        let end = voters[0].status().await?.header.revision.cast_unsigned();
        let now = field.until("all sites", |now| now.len() == SITES.len()).await?;
        let old = now["west"].clone();
        ensure!(old.backup.revision.is_some_and(|revision| revision < end), "a backup has everything");

        wipe_disk(&field, "east")?;
        wipe_disk(&field, "north")?;
        let uid = old.uid.context("no uid")?;
        let restore = format!("restore: {{mode: Survivors, confirm: {uid}/{}}}", old.epoch.next());
        field.apply(&field.spec(&SITES, &[&restore]))?;
        for site in ["east", "north"] {
            field.mesh.start(field.site(site)?)?;
        }
        let risen = |now: &Statuses| now.values().all(|status| status.epoch == old.epoch.next());
        field
            .until("three settled voters of a new epoch", |now| risen(now) && settled(now, &field.sites, 3))
            .await?;
        let proof = verify(&field.voters().await?, acknowledged).await?;
        ensure!(proof.lost == 0, "{} of {acknowledged} acknowledged writes are lost", proof.lost);
        Ok(Outcome::default())
    })
    .map(drop)
}
