//! Rule I20: absence proves nothing. Disks are mounted late, or machines are installed again.

use std::fs::{create_dir, remove_dir_all, rename};

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::sites::THREE;

use crate::support::operator::{ONE, Operator, eventually, operate, put};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations, Suite::Backup],
    &[
        Case::new("no_second_cluster_beside_backups", |minor| late(minor, "federations", "BackupsExist"))
            .on(&[Minor::V3_6]),
        Case::new("volumes_that_come_late_resume", |minor| {
            late(minor, "federations/demo.main/members", "DataLost")
        }),
        Case::new("new_machines_recover_from_the_store", recovered).on(&[Minor::V3_6]),
        Case::new("new_machines_abandon_the_store", abandoned).on(&[Minor::V3_6]),
        Case::new("an_unreadable_store_is_named_and_not_waited_for", unreadable).on(&[Minor::V3_6]),
    ],
);

/// After a power cut the agents start before a folder of the state is mounted. No backup has the last writes.
fn late(minor: Minor, mount: &'static str, reason: &'static str) -> Result<Outcome> {
    operate(minor, &THREE, async |operator| {
        let before = operator.raise(&[]).await?;
        let members = operator.members();
        operator.fill("saved", 20).await?;
        operator.save().await?;
        operator.fill("late", 20).await?;
        operator.power_cut().await?;
        for site in &operator.mesh.sites {
            rename(site.state().join(mount), operator.aside(&site.name)?)?;
            create_dir(site.state().join(mount))?;
        }
        operator.start_all().await?;
        operator.reports(reason).await?;
        ensure!(operator.etcds().is_empty(), "an etcd runs without the disks");
        for site in &operator.mesh.sites {
            put(&operator.aside(&site.name)?, &site.state().join(mount))?;
        }
        let after = operator.all_serve().await?;
        ensure!((after.uid, after.epoch) == (before.uid, before.epoch), "it is another etcd");
        ensure!(!operator.members().is_disjoint(&members), "all members were replaced");
        operator.has(&[("saved", 20), ("late", 20)]).await?;
        operator.save().await
    })
}

/// Leaves nothing but the store, and starts the agents. Returns the line of the spec, and the uid of the earlier etcd.
async fn reinstall(operator: &Operator) -> Result<(String, String)> {
    let store = operator.folder().join("store");
    create_dir(&store)?;
    let backup = format!("backup: {{store: \"file://{}\"}}", store.display());
    let uid = operator.raise(&[&backup]).await?.uid.context("no uid")?.to_string();
    operator.fill("fruit", 20).await?;
    operator.save().await?;
    eventually(async || operator.restores(&store).await).await?;
    operator.power_cut().await?;
    for site in &operator.names {
        remove_dir_all(operator.state(site)?)?;
        remove_dir_all(operator.backup_folder(site)?)?;
    }
    operator.start_all().await?;
    let text = operator.reports("BackupsExist").await?.reason.context("no reason")?.to_string();
    for word in [&uid, "store", "quorate recover", "spec.bootstrap.abandon"] {
        ensure!(text.contains(word), "{text}");
    }
    Ok((backup, uid))
}

fn recovered(minor: Minor) -> Result<Outcome> {
    operate(minor, &THREE, async |operator| {
        reinstall(operator).await?;
        operator.recover(&[]).await?;
        operator.has(&[("fruit", 20)]).await?;
        operator.backup_ready().await
    })
}

fn abandoned(minor: Minor) -> Result<Outcome> {
    operate(minor, &ONE, async |operator| {
        let (backup, uid) = reinstall(operator).await?;
        operator.expect_another_cluster();
        operator.apply(&operator.spec_with(&[&backup, &format!("bootstrap: {{abandon: [{uid}]}}")]))?;
        operator.all_serve().await?;
        operator.has(&[("fruit", 0)]).await?;
        operator.save().await?;
        let store = operator.folder().join("store");
        operator.json("east", &["snapshot", "verify", "--of", &uid, &store.to_string_lossy()]).await.map(drop)
    })
}

fn unreadable(minor: Minor) -> Result<Outcome> {
    operate(minor, &ONE, async |operator| {
        operator.apply(&operator.spec_with(&["backup: {store: \"s3://none\", credentials: missing}"]))?;
        operator.start_all().await?;
        operator.reports("StoreUnreadable").await?;
        operator.all_serve().await.map(drop)
    })
}
