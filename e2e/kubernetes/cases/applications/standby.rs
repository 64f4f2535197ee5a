//! Two clusters of which one is the standby, as `docs/operate/standby.md` says.

use anyhow::{Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use quorate_harness::page::{self, Runner};
use quorate_link::clock::Clock;
use serde_json::Value;

use super::{Applications, HEALED};
use crate::application;
use crate::case::Measured;
use crate::cluster::namespace;
use crate::cluster::{Cluster, until};
use crate::mesh::{self, MAIN};
use crate::terminal::{Terminal, own};

const PAGE: &str = "operate/standby.md";

/// Takes the steps of a section; their output.
async fn follow(terminal: &Terminal<'_>, section: &str) -> Result<String> {
    let mut output = String::new();
    for line in page::commands(PAGE, Runner::Kubernetes)?.iter().filter(|line| line.section == section) {
        if line.is_spec() {
            terminal.write("main.yaml", &own(&line.command))?;
        } else {
            output += &terminal.step(&line.command).await?;
        }
    }
    ensure!(!output.is_empty(), "{PAGE} has no steps under {section:?}");
    Ok(output)
}

async fn has_all_voters(cluster: &Cluster) -> Result<()> {
    let members = mesh::status(cluster, MAIN).await?["members"].as_array().cloned().unwrap_or_default();
    ensure!(members.len() == 3 && members.iter().all(|m| m["site"] == cluster.name.as_str()), "{members:?}");
    Ok(())
}

pub(super) fn case(all: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (clusters, east, west) = (&all[..2], &all[0], &all[1]);
        let terminal = Terminal::open(east).await?;
        follow(&terminal, "Set it up").await?;
        let mut applications = Applications::beside(clusters, "switchover_gap_ms").await?;
        let there_and_back = async {
            for (section, cluster) in [("Switch over as planned", west), ("Move back", east)] {
                follow(&terminal, section).await?;
                until("all voters there", HEALED, async || has_all_voters(cluster).await.map(Some)).await?;
                follow(&terminal, "Check the result").await?;
            }
            Ok(())
        };
        let result = applications.during(None, there_and_back).await;
        let measured = applications.end(result).await?;

        application::put(east, MAIN, "before").await?;
        // A promotion keeps the writes from before the time that the standby shows.
        let written_ms = Clock::unix_millis();
        until("a window that begins after the write", HEALED, async || {
            let path = format!("/v1/federations/{}/{MAIN}", namespace());
            let answer = west.quorate(&["ask", &path, "--context", &west.name]).await?;
            // The first line is the code of the answer.
            let status: Value = serde_json::from_str(answer.split_once('\n').unwrap_or_default().1)?;
            Ok(status["standby"]["syncedAtMs"].as_u64().filter(|ms| *ms > written_ms))
        })
        .await?;
        follow(&terminal, "Check the result").await?;
        east.script("cut", &["west"]).await?;
        let promoted = until("the promotion", HEALED, async || {
            follow(&terminal, "Promote in an emergency").await.map(Some)
        })
        .await;
        east.script("mend", &[]).await?;
        ensure!(promoted?.contains("has every write that was acknowledged before"), "no time was printed");
        has_all_voters(west).await?;
        let is_saved =
            async || Ok(mesh::status(east, MAIN).await?["standby"]["lateWrites"].as_str().map(drop));
        until("the late writes", HEALED, is_saved).await?;
        follow(&terminal, "When the old site returns").await?;
        let checked = follow(&terminal, "Check the result").await?;
        ensure!(
            checked.contains("east; a promotion would lose") && !checked.contains("OLD SITE"),
            "{checked}"
        );
        application::get(west, MAIN, "before").await.map(|()| measured)
    }
    .boxed_local()
}
