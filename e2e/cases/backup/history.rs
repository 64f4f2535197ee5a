//! Rule I19: backups belong to one history. A name is used again, or a volume is put back from an older copy.

use std::fs::remove_dir_all;

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::process::Kind;
use quorate_harness::sites::{FEDERATION, THREE, UP};
use rustix::process::Signal;
use serde_json::json;

use crate::support::operator::{OFTEN, ONE, Operator, copy, eventually, operate, put};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations, Suite::Backup],
    &[
        Case::new("same_name_while_the_agent_runs", |minor| same_name(minor, &ONE))
            .on(&[Minor::V3_6])
            .gate(&[Minor::V3_6]),
        Case::new("same_name_after_a_restart_is_sealed", restarted).on(&[Minor::V3_6]).gate(&[Minor::V3_6]),
        Case::new("lines_of_a_restore_are_used_once", used_lines).on(&[Minor::V3_6]).gate(&[Minor::V3_6]),
        Case::new("no_wake_on_an_older_volume", older_volume).gate(&[Minor::V3_6]),
        Case::new("same_name_at_three_sites", |minor| same_name(minor, &THREE)).on(&[Minor::V3_7]),
        Case::new("an_older_machine_does_not_continue_the_store", older_machine),
        Case::new("backups_of_a_deleted_federation_expire", expiry).on(&[Minor::V3_6]),
    ],
);

fn same_name(minor: Minor, sites: &[&str]) -> Result<Outcome> {
    operate(minor, sites, async |operator| {
        let first = operator.raise(&[]).await?.uid;
        operator.fill("first", 30).await?;
        operator.save().await?;
        let file = operator.delete().await?;
        operator.clear().await?;
        operator.apply(&file)?;
        ensure!(operator.all_serve().await?.uid != first, "the second etcd has the uid of the first");
        operator.fill("second", 3).await?;
        operator.save().await?;
        operator.has(&[("first", 0), ("second", 3)]).await?;

        operator.delete().await?;
        operator.clear().await?;
        for site in sites {
            eventually(async || {
                let (_, listed) =
                    quorate_harness::socket::get(&operator.site(site)?.socket(), "/v1/federations").await?;
                ensure!(*listed == *b"[]", "{site} still lists it: {}", String::from_utf8_lossy(&listed));
                Ok(())
            })
            .await?;
        }
        Ok(())
    })
}

/// Waits for the label of the deletion, which is written while the members stop.
async fn labelled(operator: &Operator) -> Result<()> {
    let uid = operator.status().await?.uid.context("no uid")?;
    let labels = operator.backup_folder("east")?.join(format!("q1/{uid}/label"));
    // A file has a `#` in its name until it is complete.
    let deleted = |name: &str| name.starts_with("deleted-") && !name.contains('#');
    let found = || {
        let mut all = std::fs::read_dir(&labels).into_iter().flatten().flatten();
        Ok(all.any(|label| deleted(&label.file_name().to_string_lossy())).then_some(()))
    };
    operator.wait_for("the label of the deletion", found).await
}

fn restarted(minor: Minor) -> Result<Outcome> {
    operate(minor, &ONE, async |operator| {
        let first = operator.raise(&[]).await?.uid.context("no uid")?.to_string();
        operator.fill("first", 5).await?;
        operator.save().await?;
        operator.delete().await?;
        labelled(operator).await?;
        operator.power_cut().await?;
        operator.clear().await?;
        let second = operator.raise(&[]).await?.uid.context("no uid")?.to_string();
        operator.fill("second", 5).await?;
        operator.seal(&[]).await?;

        let listed = operator.json("east", &["snapshots", "--deleted"]).await?;
        ensure!(
            listed[0]["uid"] == first && listed[0]["deletedAt"].is_u64() && listed[1].is_null(),
            "{listed}"
        );
        operator.refused(&["snapshots", "--delete", &second, "--yes"], "needs its backups").await?;
        operator.refused(&["snapshots", "--delete", &first], "--yes").await?;
        operator.json("east", &["snapshots", "--delete", &first, "--yes"]).await?;
        ensure!(
            operator.json("east", &["snapshots", "--deleted"]).await? == json!([]),
            "they are still listed"
        );
        operator.apply(&operator.spec_with(&[]))?;
        operator.all_serve().await?;
        operator.save().await
    })
}

fn used_lines(minor: Minor) -> Result<Outcome> {
    operate(minor, &ONE, async |operator| {
        let first = operator.raise(&[OFTEN]).await?.uid;
        operator.power_cut().await?;
        remove_dir_all(operator.volume("east")?)?;
        operator.start_all().await?;
        operator.reports("DataLost").await?;
        operator.recover(&["--from", "nothing"]).await?;
        operator.fill("old", 40).await?;
        operator.save().await?;
        let file = operator.delete().await?;
        labelled(operator).await?;
        operator.power_cut().await?;
        operator.clear().await?;
        operator.apply(&file)?;
        operator.start_all().await?;
        operator.reports("RestoreUsed").await?;
        ensure!(operator.etcds().is_empty(), "an etcd runs");

        // The remedy: the file without those lines.
        operator.apply(&operator.spec_with(&[OFTEN]))?;
        ensure!(operator.all_serve().await?.uid != first, "the second etcd has the uid of the first");
        operator.fill("new", 10).await?;
        operator.save().await
    })
}

/// Copies a folder while etcd is paused, like a snapshot of its disk.
fn snapshot_disk(operator: &Operator, folder: &std::path::Path) -> Result<()> {
    let all = operator.mesh.run.processes();
    let signal = |signal| {
        for process in &all {
            process.signal(signal);
        }
    };
    signal(Signal::STOP);
    let copied = copy(folder, &operator.aside("east")?);
    signal(Signal::CONT);
    copied
}

fn older_volume(minor: Minor) -> Result<Outcome> {
    operate(minor, &ONE, async |operator| {
        operator.raise(&[OFTEN]).await?;
        operator.fill("a", 5).await?;
        operator.save().await?;
        let (volume, right) = (operator.volume("east")?, operator.folder().join("right"));
        snapshot_disk(operator, &volume)?;
        operator.fill("b", 20).await?;
        operator.seal(&[OFTEN]).await?;
        operator.gone("east", &[Kind::Member, Kind::Etcd], UP).await?;
        operator.power_cut().await?;
        std::fs::rename(&volume, &right)?;
        put(&operator.aside("east")?, &volume)?;
        operator.start_all().await?;
        operator.apply(&operator.spec_with(&[OFTEN]))?;
        operator.reports("DataLost").await?;
        ensure!(operator.etcds().is_empty(), "an etcd runs on the older volume");

        put(&right, &volume)?;
        operator.all_serve().await?;
        operator.has(&[("a", 5), ("b", 20)]).await?;
        operator.fill("c", 3).await?;
        operator.save().await
    })
}

/// Record, volume and local backups are put back together, so that only the store knows of the later writes.
fn older_machine(minor: Minor) -> Result<Outcome> {
    operate(minor, &ONE, async |operator| {
        let store = tempfile::tempdir()?;
        let backup =
            format!("backup: {{store: \"file://{}\", changesIntervalSeconds: 10}}", store.path().display());
        operator.raise(&[&backup]).await?;
        operator.fill("a", 5).await?;
        operator.save().await?;
        let state = operator.site("east")?.state();
        snapshot_disk(operator, &state)?;
        operator.fill("b", 20).await?;
        operator.save().await?;
        eventually(async || operator.restores(store.path()).await).await?;
        operator.power_cut().await?;
        put(&operator.aside("east")?, &state)?;
        operator.start_all().await?;
        operator.all_serve().await?;
        operator.fill("c", 5).await?;
        operator.reports("BackupDiverged").await?;
        operator.fill("c", 30).await?;
        operator.refused(&["snapshots", FEDERATION, "--now"], "BackupDiverged").await?;
        operator.refused(&["recover", FEDERATION, "--dry-run"], "--from snapshot").await?;
        operator.recover(&["--from", "snapshot"]).await?;
        operator.has(&[("a", 5), ("b", 20), ("c", 0)]).await?;
        operator.backup_ready().await
    })
}

fn expiry(minor: Minor) -> Result<Outcome> {
    operate(minor, &ONE, async |operator| {
        let config = operator.site("east")?.config();
        std::fs::write(&config, std::fs::read_to_string(&config)? + "keepDeletedBackups: 5s\n")?;
        operator.raise(&[]).await?;
        operator.save().await?;
        let folder = operator.backup_folder("east")?;
        operator.delete().await?;
        eventually(async || (!folder.exists()).then_some(()).context("the backups have not expired")).await?;
        // Its volume is still there, so it goes on, with new backups.
        std::fs::remove_file(operator.site("east")?.manifests().join(format!("{FEDERATION}.yaml.deleted")))?;
        operator.apply(&operator.spec_with(&[]))?;
        operator.all_serve().await?;
        operator.save().await
    })
}
