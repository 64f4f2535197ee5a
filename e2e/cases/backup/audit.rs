//! What is reported of backups comes from their files: they are deleted or damaged, or lack what no revision shows.

use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use etcd_client::{Client, ConnectOptions};
use quorate_core::condition::{ConditionStatus, ConditionType};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::programs::etcd;
use quorate_harness::sites::{FEDERATION, THREE};
use quorate_harness::watch::{Statuses, condition};
use quorate_link::pki::Leaf;
use quorate_plain_etcd::Flags;

use crate::support::operator::{OFTEN, eventually, files, operate};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations, Suite::Backup],
    &[
        Case::new("deleted_files_are_replaced", deleted).on(&[Minor::V3_6]),
        Case::new("a_restore_takes_the_good_copy_of_each_file", rotten).on(&[Minor::V3_6]),
        Case::new("a_site_that_is_gone_is_not_counted", gone).on(&[Minor::V3_6]),
        Case::new("users_are_saved_without_a_write", users),
    ],
);

/// Overwrites some bytes of a file, and leaves its size and time as they were.
fn rot(path: &Path) -> Result<()> {
    let file = std::fs::OpenOptions::new().write(true).open(path)?;
    let before = file.metadata()?;
    file.write_all_at(b"rot", before.len() / 2)?;
    Ok(file.set_modified(before.modified()?)?)
}

fn deleted(minor: Minor) -> Result<Outcome> {
    operate(minor, &THREE, async |operator| {
        let store = tempfile::tempdir()?;
        let backup =
            format!("backup: {{store: \"file://{}\", changesIntervalSeconds: 10}}", store.path().display());
        operator.raise(&[&backup]).await?;
        operator.fill("fruit", 20).await?;
        operator.save().await?;
        eventually(async || operator.restores(store.path()).await).await?;
        let delete = |folder: &Path| {
            files(folder)?.iter().try_for_each(|file| anyhow::Ok(std::fs::remove_file(file)?))
        };
        // Nothing is written, and nothing is requested.
        delete(store.path())?;
        eventually(async || operator.restores(store.path()).await).await?;
        delete(&operator.backup_folder("west")?)?;
        eventually(async || operator.all_restore().await).await?;
        THREE.iter().try_for_each(|site| delete(&operator.backup_folder(site)?))?;
        eventually(async || operator.all_restore().await).await?;
        // A request does not wait for the next audit.
        THREE.iter().try_for_each(|site| delete(&operator.backup_folder(site)?))?;
        operator.save().await?;
        rot(files(&operator.backup_folder("north")?)?.last().context("no file")?)?;
        operator.save().await?;
        operator.backup_ready().await
    })
}

/// No site has a whole set, and all members are lost.
fn rotten(minor: Minor) -> Result<Outcome> {
    operate(minor, &THREE, async |operator| {
        operator.raise(&[]).await?;
        operator.save().await?;
        operator.fill("fruit", 20).await?;
        operator.save().await?;
        operator.power_cut().await?;
        for site in THREE {
            let all = files(&operator.backup_folder(site)?)?;
            ensure!(all.len() > 1, "{site} has no incremental backup");
            rot(if site == "east" { all.first() } else { all.last() }.context("no file")?)?;
            std::fs::remove_dir_all(operator.volume(site)?.join("data"))?;
        }
        operator.start_all().await?;
        operator.reports("DataLost").await?;
        operator.recover(&["--from", "snapshot"]).await?;
        operator.has(&[("fruit", 20)]).await
    })
}

fn gone(minor: Minor) -> Result<Outcome> {
    operate(minor, &THREE, async |operator| {
        operator.raise(&[]).await?;
        operator.save().await?;
        operator.mesh.run.kill_site("north")?;
        let uncounted = |now: &Statuses| {
            now.get("east").is_some_and(|status| {
                let named = status.backup.unreachable.iter().any(|site| site.site == "north");
                let ready = condition(status, ConditionType::BackupReady);
                named && status.backup.sites == ["east", "west"] && ready == Some(ConditionStatus::False)
            })
        };
        operator.until("north to be named and not counted", uncounted).await?;
        let listed = operator.json("east", &["snapshots"]).await?;
        let north =
            listed[0]["sites"].as_array().and_then(|sites| sites.iter().find(|site| site["site"] == "north"));
        ensure!(north.is_some_and(|north| north["reportAgeSeconds"].is_u64()), "{listed}");
        operator.refused(&["snapshots", FEDERATION, "--now", "--timeout", "3"], "too few sites").await
    })
}

fn users(minor: Minor) -> Result<Outcome> {
    operate(minor, &THREE, async |operator| {
        operator.raise(&[OFTEN]).await?;
        operator.fill("fruit", 5).await?;
        operator.save().await?;
        let mut client = operator.site("east")?.client().await?.streams().await?;
        client.user_add("root", "chestnut", None).await?;
        client.user_grant_role("root", "root").await?;
        client.user_add("shop", "walnut", None).await?;
        client.auth_enable().await?;
        operator.json("east", &["snapshots", FEDERATION, "--now", "--timeout", "90"]).await?;

        let (data, peers) = (operator.folder().join("restored"), "http://127.0.0.1:3380");
        let (backups, cluster) = (operator.backup_folder("west")?, format!("r={peers}"));
        let (from, to) = (backups.to_string_lossy(), data.to_string_lossy());
        operator
            .json(
                "west",
                &[
                    "snapshot",
                    "restore",
                    &from,
                    "--data-dir",
                    &to,
                    "--name",
                    "r",
                    "--initial-cluster",
                    &cluster,
                ],
            )
            .await?;
        let url = "http://127.0.0.1:3379";
        let mut restored = tokio::process::Command::new(etcd(minor)?.join("etcd"));
        restored.args(Flags::alone("r", &data, url, peers).args());
        let _restored = restored.stderr(Stdio::null()).kill_on_drop(true).spawn()?;
        let root = || Some(ConnectOptions::new().with_user("root", "chestnut"));
        let users = eventually(async || Ok(Client::connect([url], root()).await?.user_list().await?)).await?;
        ensure!(users.users() == ["root", "shop"], "{users:?}");
        ensure!(
            Client::connect([url], None).await?.get("fruit/0", None).await.is_err(),
            "no password is needed"
        );
        // The checks at the end need a user that the etcd knows.
        for site in &operator.mesh.sites {
            site.pki()?.ensure(&Leaf::User { name: "root".to_owned() }, &site.user_pair())?;
        }
        Ok(())
    })
}
