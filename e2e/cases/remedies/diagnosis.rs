//! What the commands say about a federation or an etcd that is not whole.

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::Status;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::external::{self, ExternalEtcd, report};
use quorate_harness::federation::TestFederation;
use quorate_harness::process::Kind;
use quorate_harness::programs::{binary, etcd};
use quorate_harness::sites::{THREE, beside_external, on_sites};
use rustix::process::Signal;

use crate::support::operator::{ONE, eventually, operate, quorate};
use crate::support::remedy::printed;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[
        Case::new("of_an_agent_that_starts_with_and_without_quorum", restarted_agent).gate(&[Minor::V3_6]),
        Case::new("of_an_adoption_with_a_member_that_is_down", adoption).on(&[Minor::V3_6]),
        Case::new("of_a_backup_with_authentication_on_a_host_with_only_ipv6", backup).on(&[Minor::V3_6]),
    ],
);

fn restarted_agent(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        federation.kill_agents(&THREE).await?;
        federation.start_all().await?;
        federation.settled(&THREE).await?;
        ensure!(federation.count("QuorumLost") == 0, "beside a healthy etcd: {:#?}", federation.events());

        for site in THREE {
            federation.kill_site(site).await?;
        }
        federation.start("east").await?;
        let counts = |status: &Status| (status.arithmetic.voters, status.arithmetic.quorum) == (3, 2);
        eventually(async || {
            let status = printed(&federation, "east").await?;
            ensure!(counts(&status) && status.decision.contains("QuorumLost"), "{}", status.decision);
            Ok(())
        })
        .await?;
        let doctor = String::from_utf8(quorate(&federation, "east", &["doctor"]).await?.stdout)?;
        ensure!(["north", "west"].iter().all(|site| doctor.contains(&format!("{site}: ")) || doctor.contains(&format!("site {site}"))), "{doctor}");
        ensure!(!federation.watch.has_reported(&["0/0"]), "{:#?}", federation.watch.messages());
        for site in ["north", "west"] {
            federation.start(site).await?;
        }
        federation.end_after_outage(&THREE, -2, -2..).await
    })
}

fn adoption(minor: Minor) -> Result<Outcome> {
    beside_external(minor, |sites| async move {
        let external = ExternalEtcd::start(&sites, 3).await?;
        sites.start_all().await?;
        let etcds = sites.mesh.run.of(external::NAME, Kind::Etcd);
        etcds
            .iter()
            .find(|etcd| etcd.flag("name") == Some("old-2"))
            .context("no third member")?
            .signal(Signal::KILL);
        eventually(async || Ok(external.clients().await?[0].barrier().await?)).await?;
        let ca = external.ca();
        let refused = external
            .adopt(sites.site("west")?, &ca.cert, &["--peer-ca-key", &ca.key.to_string_lossy()])
            .await?;
        let reported = report(&refused)?;
        ensure!(refused.status.code() == Some(3), "{reported:#}");
        let checks = reported["checks"].to_string();
        for untrue in ["all answer", "equal on all members", "follows another leader", "--peer-ca must"] {
            ensure!(!checks.contains(untrue), "it says {untrue:?}: {reported:#}");
        }
        ensure!(checks.contains("start that member"), "{reported:#}");
        ensure!(
            reported["plan"].as_array().is_none_or(Vec::is_empty),
            "a plan for living members: {reported:#}"
        );
        Ok(Outcome::default())
    })
}

fn backup(minor: Minor) -> Result<Outcome> {
    operate(minor, &ONE, async |operator| {
        operator.raise(&[]).await?;
        let file = operator.folder().join("snapshot.db").display().to_string();
        for command in [
            "user add root --no-password",
            "user grant-role root root",
            "user add demo --no-password",
            "user grant-role demo root",
            "auth enable",
        ] {
            operator.ctl("east", &command.split(' ').collect::<Vec<_>>()).await?;
        }
        operator.ctl("east", &["snapshot", "save", &file]).await?;
        let inspected =
            String::from_utf8(operator.run("east", &["snapshot", "inspect", &file]).await?.stdout)?;
        ensure!(inspected.contains("authentication is on"), "{inspected}");

        let only_ipv6 = r#"ip link set lo up && ip address del 127.0.0.1/8 dev lo && exec "$@""#;
        let mut drill = tokio::process::Command::new("unshare");
        drill.args(["--net", "sh", "-c", only_ipv6, "sh"]).arg(binary()?);
        let drill = drill
            .args(["snapshot", "drill", &file, "--etcd"])
            .arg(etcd(minor)?.join("etcd"))
            .output()
            .await?;
        ensure!(drill.status.success(), "{}", String::from_utf8_lossy(&drill.stderr));
        Ok(())
    })
}
