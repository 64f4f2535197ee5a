//! A new federation starts from a backup: `spec.bootstrap.from`.

use std::fs::{remove_dir_all, remove_file};

use anyhow::{Context as _, Result, ensure};
use quorate_core::backup::staging;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::sites::THREE;

use crate::support::operator::{ONE, Operator, eventually, operate};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations, Suite::Backup],
    &[
        Case::new("the_store_outlives_all_sites_twice", store),
        Case::new("files_of_other_tools", other_tools).on(&[Minor::V3_6]).gate(&[Minor::V3_6]),
    ],
);

/// Replaces all machines by new ones with this spec.
async fn replace_sites(operator: &Operator, more: &[&str]) -> Result<()> {
    operator.power_cut().await?;
    operator.expect_another_cluster();
    for site in &operator.names {
        remove_dir_all(operator.state(site)?)?;
        remove_dir_all(operator.backup_folder(site)?)?;
    }
    operator.apply(&operator.spec_with(more))?;
    operator.start_all().await
}

async fn hash(operator: &Operator) -> Result<(i64, u32)> {
    let found = operator.client("east").await?.hash_kv(0).await?;
    Ok((found.header.revision, found.hash))
}

fn store(minor: Minor) -> Result<Outcome> {
    operate(minor, &THREE, async |operator| {
        let folder = operator.aside("east")?;
        let backup = format!("backup: {{store: 'file://{}'}}", folder.display());
        let from =
            |more: &str| format!("bootstrap: {{from: {{store: 'file://{}'{more}}}}}", folder.display());
        let stored = async |prefix| {
            let uid = operator.all_serve().await?.uid.context("no uid")?;
            operator.fill(prefix, 10).await?;
            operator.save().await?;
            eventually(async || operator.restores(&folder).await).await?;
            anyhow::Ok((uid, hash(operator).await?))
        };
        operator.raise(&[&backup]).await?;
        let (first, data) = stored("first").await?;
        replace_sites(operator, &[&backup, &from(", at: '2020-01-01 8:00 Europe/Berlin'")]).await?;
        let refusal = operator.reports("SourceUnusable").await?;
        ensure!(refusal.decision.contains("nearest later") && refusal.uid.is_none(), "{refusal:?}");
        operator.apply(&operator.spec_with(&[&backup, &from("")]))?;
        ensure!(operator.all_serve().await?.uid != Some(first), "it is no new federation");
        ensure!(hash(operator).await? == data, "it has other data than the backup");

        // Lines from the first time must not bring back the data of the first time.
        let (second, data) = stored("second").await?;
        replace_sites(operator, &[&backup, &from("")]).await?;
        operator.reports("SourceUnusable").await?;
        operator.apply(&operator.spec_with(&[&backup, &from(&format!(", of: {first}"))]))?;
        operator.reports("BackupsExist").await?;
        // Prepared data that vanish are built again.
        let staged = operator.backup_folder("east")?.join(staging::FILE);
        eventually(async || Ok(remove_file(&staged)?)).await?;
        eventually(async || Ok(staged.metadata().map(drop)?)).await?;
        operator.apply(&operator.spec_with(&[&backup, &from(&format!(", of: {second}"))]))?;
        operator.all_serve().await?;
        ensure!(hash(operator).await? == data, "it has other data than the second backup");
        Ok(())
    })
}

fn other_tools(minor: Minor) -> Result<Outcome> {
    operate(minor, &ONE, async |operator| {
        let bucket = std::fs::canonicalize(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../src/snapshot/tests/fixtures/etcd-backup-restore/gzip"
        ))?;
        operator.raise(&[&format!("bootstrap: {{from: {{store: 'file://{}'}}}}", bucket.display())]).await?;
        let stored = operator.json("east", &["snapshot", "hash", &bucket.to_string_lossy()]).await?;
        ensure!(stored["hashKV"] == operator.client("east").await?.hash_kv(411).await?.hash, "{stored}");

        operator.fill("early", 3).await?;
        let (revision, file) = (hash(operator).await?.0, operator.aside("east")?.display().to_string());
        operator.fill("late", 3).await?;
        operator.ctl("east", &["snapshot", "save", &file]).await?;
        let from = format!(
            "bootstrap: {{from: {{store: 'file://{file}', revision: {revision}, raiseRevisions: true}}}}"
        );
        replace_sites(operator, &[&from]).await?;
        operator.all_serve().await?;
        ensure!(
            operator.client("east").await?.barrier().await? > 1_000_000_000,
            "the revisions are not raised"
        );
        operator.has(&[("early", 3), ("late", 0)]).await
    })
}
