//! Recoveries that meet a change of the members or of the version.

use anyhow::{Result, ensure};
use quorate_core::condition::Status;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::sites::{FEDERATION, THREE};

use crate::support::operator::{eventually, operate};
use crate::support::remedy::run_command;
use crate::support::versions::running;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[
        Case::new("of_one_of_two_voters_during_a_move", during_a_move).gate(&[Minor::V3_6]),
        Case::new("with_a_refused_version_in_the_spec", refused_version).on(&[Minor::V3_6]),
    ],
);

/// The only voter moves from west to east, and west is lost while both vote.
fn during_a_move(minor: Minor) -> Result<Outcome> {
    operate(minor, &["east", "west"], async |operator| {
        operator.bootstrap(&operator.one_voter_each(&["west"]), &["west"]).await?;
        operator.client("west").await?.put("before/0", "").await?;
        operator.apply_voters(&["east"])?;
        operator
            .until("two voters", |now| now.get("east").is_some_and(|status| status.arithmetic.voters == 2))
            .await?;
        operator.kill_site("west").await?;
        operator.expect_another_cluster();
        let more = [FEDERATION, "--lost-site", "west", "--yes", "--wait=false"];
        eventually(async || run_command(operator, "east", "QuorumLost", &more).await).await?;
        operator.settled(&["east"]).await?;
        operator.has(&[("before", 1)]).await
    })
}

fn refused_version(minor: Minor) -> Result<Outcome> {
    operate(minor, &THREE, async |operator| {
        let before = operator.raise(&[]).await?;
        operator.fill("before", 5).await?;
        operator.apply(&operator.spec_with(&[]).replace("\"3.6\"", "\"3.6.99\""))?;
        operator.reported(&["3.6.99"]).await?;
        for site in ["north", "west"] {
            operator.wipe(site)?;
        }
        operator.expect_another_cluster();
        let more = [FEDERATION, "--from", "survivors", "--yes", "--wait=false"];
        eventually(async || run_command(operator, "east", "QuorumLost", &more).await).await?;
        for site in ["north", "west"] {
            operator.json(site, &[&["recover"], more.as_slice()].concat()).await?;
        }
        let serves = |status: &Status| status.epoch > before.epoch && running(status, "3.6") > 0;
        operator.until_executor("a seed with the version that has served", serves).await?;
        eventually(async || operator.has(&[("before", 5)]).await).await?;
        for site in &operator.mesh.sites {
            let text = std::fs::read_to_string(site.manifests().join(format!("{FEDERATION}.yaml")))?;
            ensure!(text.contains("3.6.99"), "the recovery has changed the version: {text}");
            site.apply(FEDERATION, &text.replace("3.6.99", "3.6"))?;
        }
        operator.all_serve().await?;
        operator.has(&[("before", 5)]).await
    })
}
