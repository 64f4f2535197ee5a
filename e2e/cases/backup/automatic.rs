//! Backups, which need no configuration.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::{ConditionStatus, ConditionType};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::federation::{ELECTION, TestFederation};
use quorate_harness::programs::binary;
use quorate_harness::sites::{FEDERATION, Sites, THREE, UP, backup_folder, on_sites};
use quorate_harness::verify::verify;
use quorate_harness::watch::{Statuses, condition, settled};
use quorate_link::clock::Clock;
use serde_json::Value;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Backup],
    &[
        Case::new(
            "every_site_holds_a_verified_backup_and_another_leader_continues_it",
            every_site_holds_a_verified_backup_and_another_leader_continues_it,
        )
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6]),
        Case::new(
            "a_full_backup_without_a_hash_is_proven_by_the_next_file",
            a_full_backup_without_a_hash_is_proven_by_the_next_file,
        )
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6]),
        Case::new("a_store_gets_everything_from_any_leader", a_store_gets_everything_from_any_leader)
            .on(&[Minor::V3_6])
            .gate(&[Minor::V3_6]),
        Case::new(
            "two_of_three_disks_are_lost_and_the_third_site_brings_it_all_back",
            two_of_three_disks_are_lost_and_the_third_site_brings_it_all_back,
        )
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6]),
        Case::new(
            "a_member_that_is_left_restores_what_no_backup_has",
            a_member_that_is_left_restores_what_no_backup_has,
        )
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6]),
    ],
);

/// How long a new write may take to reach a store: incremental backups are taken every minute.
const STORED: Duration = Duration::from_mins(3);

/// The output of `quorate snapshot` for the backups at a site.
fn snapshot(sites: &Sites, site: &str, command: &str) -> Result<Value> {
    let folder = backup_folder(sites.site(site)?);
    ask(&binary()?, command, &folder).with_context(|| format!("{command} at {site}"))
}

fn ask(program: &Path, command: &str, folder: &Path) -> Result<Value> {
    let output = Command::new(program).args(["snapshot", command, "-o", "json"]).arg(folder).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Whether these sites report that all of them have the newest backup, which ends at a later revision than `after`.
fn saved(now: &Statuses, names: &[&str], after: u64) -> bool {
    names.iter().all(|site| {
        now.get(*site).is_some_and(|status| {
            let held = |site: &&str| status.backup.sites.iter().any(|holder| holder == *site);
            names.iter().all(held) && status.backup.revision.is_some_and(|revision| revision > after)
        })
    })
}

fn every_site_holds_a_verified_backup_and_another_leader_continues_it(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let ready = |now: &Statuses| {
            let good = Some(ConditionStatus::True);
            now.values().all(|status| condition(status, ConditionType::BackupReady) == good)
        };
        let now = federation.until("backups in all sites", |now| saved(now, &THREE, 0) && ready(now)).await?;
        for site in THREE {
            let found = snapshot(&federation, site, "verify")?;
            ensure!(
                found["provenAt"].is_u64(),
                "the backup at {site} was not compared with the data of etcd: {found}"
            );
        }

        let leader = federation.leader().await?;
        let before = now[&leader].backup.revision.context("no revision")?;
        federation.kill_site(&leader).await?;
        let left: Vec<&str> = THREE.into_iter().filter(|site| *site != leader).collect();
        federation.until("the others to continue the backup", |now| saved(now, &left, before)).await?;
        for site in left {
            let files = snapshot(&federation, site, "list")?;
            let fulls =
                files.as_array().context("no list")?.iter().filter(|file| file["kind"] == "full").count();
            ensure!(fulls == 1, "{site} made a new full backup instead: {files}");
            snapshot(&federation, site, "verify")?;
        }
        federation.mesh.start(federation.site(&leader)?)?;
        federation.mesh.up(federation.site(&leader)?, UP).await?;
        federation.settled(&THREE).await?;
        federation.end_after_outage(&THREE, 0, ELECTION..).await
    })
}

fn a_full_backup_without_a_hash_is_proven_by_the_next_file(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        sites.bootstrap(&sites.spec(&THREE, &["backup: {changesIntervalSeconds: 10}"]), &THREE).await?;
        let etcd = &sites.voters().await?[0];
        // The compaction removes a change that has no backup yet, so a full one follows. For the revision of a
        // compaction, etcd has only the hash from before it.
        etcd.put("key", "removed").await?;
        etcd.compact_fully(etcd.put("key", "first").await?).await?;
        sites.save_now("west").await?;

        let written = etcd.put("key", "second").await?.cast_unsigned();
        sites.until("the next file", |now| saved(now, &THREE, written - 1)).await?;
        let found = snapshot(&sites, "west", "verify")?;
        ensure!(found["provenAt"] == written, "it was not compared with the data of etcd: {found}");
        Ok(Outcome::default())
    })
}

/// Waits until the backup in a folder ends at a later revision than `after`, by the content of that folder alone.
async fn stored(folder: &Path, after: u64) -> Result<u64> {
    let (program, clock) = (binary()?, Clock::start());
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

fn a_store_gets_everything_from_any_leader(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let bucket = tempfile::tempdir()?;
        let store = format!("backup: {{store: \"file://{}\"}}", bucket.path().display());
        let spec = sites.spec(&THREE, &[&store]);
        let federation = TestFederation::with_spec(sites, &spec, &THREE).await?;
        let before = stored(bucket.path(), 1).await?;
        let leader = federation.leader().await?;
        federation.kill_site(&leader).await?;
        stored(bucket.path(), before).await?;
        federation.mesh.start(federation.site(&leader)?)?;
        federation.mesh.up(federation.site(&leader)?, UP).await?;
        federation.settled(&THREE).await?;
        federation.end_after_outage(&THREE, 0, ELECTION..).await
    })
}

/// Deletes all data of the federation from the disk of a site; the certificates belong to the installation.
async fn wipe_disk(sites: &Sites, site: &str) -> Result<()> {
    sites.kill_site(site).await?;
    for folder in ["federations", "backups"] {
        std::fs::remove_dir_all(sites.site(site)?.state().join(folder))?;
    }
    Ok(())
}

fn two_of_three_disks_are_lost_and_the_third_site_brings_it_all_back(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        federation.until("a backup in all sites", |now| saved(now, &THREE, 0)).await?;
        // The writer may repeat a put, so that revisions do not count keys.
        let promised = federation.writer.acknowledged();
        let mut reached = 0;
        for voter in federation.voters().await? {
            reached = reached.max(voter.status().await?.header.revision.cast_unsigned());
        }
        let now = federation.until("later backups in all sites", |now| saved(now, &THREE, reached)).await?;
        let old = now["west"].clone();

        wipe_disk(&federation, "east").await?;
        wipe_disk(&federation, "north").await?;
        let uid = old.uid.context("no uid")?;
        let restore = format!("restore: {{mode: Snapshot, confirm: {uid}/{}}}", old.epoch.next());
        federation.expect_another_cluster();
        federation.apply(&federation.spec(&THREE, &[&restore]))?;
        federation.writer.stop().await;
        for site in ["east", "north"] {
            federation.mesh.start(federation.site(site)?)?;
        }
        let risen = |now: &Statuses| now.values().all(|status| status.epoch == old.epoch.next());
        let again = |now: &Statuses| risen(now) && settled(now, &federation.names, 3);
        let now = federation.until("three settled voters of a new epoch", again).await?;
        for (site, status) in &now {
            ensure!(status.cluster_id != old.cluster_id, "{site} is in the old cluster");
        }
        let proof = verify(&federation.voters().await?, promised).await?;
        ensure!(proof.lost == 0, "{} of {promised} writes that were saved are lost", proof.lost);
        let kept = federation.site("west")?.member(FEDERATION, "main-west-0").join("archive");
        ensure!(std::fs::read_dir(&kept)?.count() == 1, "the old data of west are not in {}", kept.display());
        federation.until("backups of the new epoch", |now| saved(now, &THREE, 1_000_000_000)).await?;
        Ok(Outcome::default())
    })
}

fn a_member_that_is_left_restores_what_no_backup_has(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        federation.until("backups in all sites", |now| saved(now, &THREE, 100)).await?;
        federation.writes().await?;
        let acknowledged = federation.writer.stop().await;
        let voters = federation.voters().await?;
        ensure!(
            verify(&voters, acknowledged).await?.lost == 0,
            "a member lacks something before anything is lost"
        );
        let end = voters[0].status().await?.header.revision.cast_unsigned();
        let now = federation.until("all sites", |now| now.len() == THREE.len()).await?;
        let old = now["west"].clone();
        ensure!(old.backup.revision.is_some_and(|revision| revision < end), "a backup has everything");

        wipe_disk(&federation, "east").await?;
        wipe_disk(&federation, "north").await?;
        let uid = old.uid.context("no uid")?;
        let restore = format!("restore: {{mode: Survivors, confirm: {uid}/{}}}", old.epoch.next());
        federation.expect_another_cluster();
        federation.apply(&federation.spec(&THREE, &[&restore]))?;
        for site in ["east", "north"] {
            federation.mesh.start(federation.site(site)?)?;
        }
        let risen = |now: &Statuses| now.values().all(|status| status.epoch == old.epoch.next());
        federation
            .until("three settled voters of a new epoch", |now| {
                risen(now) && settled(now, &federation.names, 3)
            })
            .await?;
        let proof = verify(&federation.voters().await?, acknowledged).await?;
        ensure!(proof.lost == 0, "{} of {acknowledged} acknowledged writes are lost", proof.lost);
        Ok(Outcome::default())
    })
}
