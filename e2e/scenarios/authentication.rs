//! etcd with authentication: quorate needs no extra setup.

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::Status;
use quorate_e2e::suite::{ALL, Case, Minor, Outcome, on_sites};
use quorate_link::pki::Root;
use tokio::process::Command;

use crate::stage::{FOUR, Stage, THREE};

pub(crate) const CASES: &[Case] = &[
    Case { name: "s36_authentication", minors: ALL, short: None, run: s36 },
    Case { name: "authentication_in_a_rescue", minors: ALL, short: None, run: rescue },
];

/// Enables authentication as an operator does: with the user `root`, which etcd requires, and one for the application.
async fn enable(stage: &Stage) -> Result<()> {
    for arguments in [
        &["user", "add", "root:secret"][..],
        &["user", "grant-role", "root", "root"],
        // The check for lost writes compares hashes, which an ordinary user may not request.
        &["user", "add", "demo", "--no-password"],
        &["user", "grant-role", "demo", "root"],
        &["auth", "enable"],
    ] {
        stage.ctl("east", arguments).await?;
    }
    Ok(())
}

/// S36: members change and backups continue after `auth enable`; an operator takes a snapshot with name and password.
fn s36(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, &[], |field| async move {
        let stage = Stage::raise(field, &THREE).await?;
        enable(&stage).await?;
        stage.writes().await?;
        stage.wish(&["east", "north", "south"])?;
        stage.settled(&["east", "north", "south"]).await?;
        stage.writes().await?;
        stage.saved().await?;
        let site = stage.field.site("east")?;
        let (pair, folder) = (site.user_pair(), stage.field.folder().join("by-hand"));
        std::fs::create_dir(&folder)?;
        let mut save = Command::new(stage.field.mesh.binary());
        save.args(["snapshot", "save"]).arg(&folder).args(["--user", "root:secret"]);
        save.arg("--endpoint").arg(format!("https://{}:2379", site.address));
        save.arg("--cacert").arg(site.pki()?.root_path(Root::Client));
        save.arg("--cert").arg(&pair.cert).arg("--key").arg(&pair.key);
        let output = save.output().await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        stage.end(&["east", "north", "south"], 0).await
    })
}

/// Two sites are permanently lost. The data of the third one are restored, including the users.
fn rescue(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, &[], |field| async move {
        let stage = Stage::raise(field, &THREE).await?;
        enable(&stage).await?;
        stage.writes().await?;
        let old = stage.field.watch.statuses().get("north").context("no status")?.clone();
        for site in ["east", "west"] {
            stage.kill(site).await?;
        }
        let written = stage.writer.stop().await;
        let confirm = format!("{}/{}", old.uid.context("no uid")?, old.epoch.next());
        let restore = format!("restore: {{mode: Survivors, confirm: {confirm}, lostSites: [east, west]}}");
        stage.field.apply(&stage.field.spec(&THREE, &["members: 3", &restore]))?;
        let alone = |status: &Status| {
            status.epoch == old.epoch.next() && status.leader.is_some() && status.arithmetic.alive == 1
        };
        stage.until("north to serve alone", |now| now.get("north").is_some_and(alone)).await?;
        let client = stage.client("north").await?;
        ensure!(client.auth_enabled().await?, "its users are gone");
        let found = quorate_demo::verify::verify(&[client], written).await?;
        ensure!(found.lost == 0, "{} of {written} writes are lost", found.lost);
        Ok(Outcome { acknowledged: written, cluster_ids: 2, voters: 1, ..Outcome::default() })
    })
}
