//! etcd with authentication: quorate needs no extra setup.

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::Status;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::sites::{FOUR, THREE, on_sites};
use quorate_link::pki::Root;
use tokio::process::Command;

use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Scenarios],
    &[Case::new("s36_authentication", s36), Case::new("authentication_in_a_recovery", recovery)],
);

/// Enables authentication as an operator does: with the user `root`, which etcd requires, and one for the application.
async fn enable(federation: &TestFederation) -> Result<()> {
    for arguments in [
        &["user", "add", "root:secret"][..],
        &["user", "grant-role", "root", "root"],
        // The check for lost writes compares hashes, which an ordinary user may not request.
        &["user", "add", "demo", "--no-password"],
        &["user", "grant-role", "demo", "root"],
        &["auth", "enable"],
    ] {
        federation.ctl("east", arguments).await?;
    }
    Ok(())
}

/// S36: members change and backups continue after `auth enable`; an operator takes a snapshot with name and password.
fn s36(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        enable(&federation).await?;
        federation.writes().await?;
        federation.apply_voters(&["east", "north", "south"])?;
        federation.settled(&["east", "north", "south"]).await?;
        federation.writes().await?;
        federation.saved().await?;
        let site = federation.site("east")?;
        let (pair, folder) = (site.user_pair(), federation.folder().join("by-hand"));
        std::fs::create_dir(&folder)?;
        let mut save = Command::new(federation.mesh.binary());
        save.args(["snapshot", "save"]).arg(&folder).args(["--user", "root:secret"]);
        save.arg("--endpoint").arg(format!("https://{}:2379", site.address));
        save.arg("--cacert").arg(site.pki()?.root_path(Root::Client));
        save.arg("--cert").arg(&pair.cert).arg("--key").arg(&pair.key);
        let output = save.output().await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        federation.end(&["east", "north", "south"], 0..).await
    })
}

/// Two sites are permanently lost. The data of the third one are restored, including the users.
fn recovery(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        enable(&federation).await?;
        federation.writes().await?;
        let old = federation.watch.statuses().get("north").context("no status")?.clone();
        for site in ["east", "west"] {
            federation.kill_site(site).await?;
        }
        let written = federation.writer.stop().await;
        let confirm = format!("{}/{}", old.uid.context("no uid")?, old.epoch.next());
        let restore = format!("restore: {{mode: Survivors, confirm: {confirm}, lostSites: [east, west]}}");
        federation.expect_another_cluster();
        federation.apply(&federation.spec(&THREE, &["members: 3", &restore]))?;
        let alone = |status: &Status| {
            status.epoch == old.epoch.next() && status.leader.is_some() && status.arithmetic.alive == 1
        };
        federation.until("north to serve alone", |now| now.get("north").is_some_and(alone)).await?;
        let client = federation.client("north").await?;
        ensure!(client.auth_enabled().await?, "its users are gone");
        let found = quorate_harness::verify::verify(&[client], written).await?;
        ensure!(found.lost == 0, "{} of {written} writes are lost", found.lost);
        Ok(Outcome { acknowledged: written, cluster_ids: 2, voters: 1, ..Outcome::default() })
    })
}
