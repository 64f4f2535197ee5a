//! A cluster is destroyed and installed again: docs/operate/replace-a-lost-site.md.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use quorate_harness::page::{self, Runner};
use quorate_harness::sites::LoggedEvent;
use quorate_link::clock::Clock;
use serde_json::{Value, json};

use crate::case::{Case, Measured};
use crate::cluster::{Cluster, SYSTEM, namespace, until};
use crate::mesh::{self, MAIN};
use crate::namespaces;
use crate::terminal::{INSTALL, Terminal};
use crate::writes::Writes;

/// How long each step may take.
const HEALED: Duration = Duration::from_mins(5);
/// The arguments with which kubectl prints the logs of all agents.
const LOGS: [&str; 6] = ["logs", "-n", SYSTEM, "-l", "app.kubernetes.io/name=quorate", "--tail=-1"];

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::alone("lost_site::a_cluster_is_installed_again", |clusters| rebuilt(clusters, Accept::Command)),
    Case::alone("lost_site::changed_bundles_accept_it", |clusters| rebuilt(clusters, Accept::Bundles)),
    // The next case could not use a cluster with another address.
    Case::fresh("lost_site::mesh_install_replaces_it_at_another_address", by_mesh_install),
];

/// How the operator accepts the new roots.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Accept {
    Command,
    Bundles,
}

async fn last_promotion(clusters: &[Cluster]) -> Result<LoggedEvent> {
    let mut events = Vec::new();
    for cluster in clusters {
        events.extend(cluster.kubectl(&LOGS).await?.lines().filter_map(LoggedEvent::parse));
    }
    events.retain(|logged| logged.event == "LearnerPromoted");
    events.into_iter().max_by_key(|logged| logged.timestamp).context("no agent has logged a promotion")
}

/// As with GitOps: the values of each cluster get the roots of the others.
async fn commit_bundles(clusters: &[Cluster]) -> Result<()> {
    let mut bundles = json!({});
    for cluster in clusters {
        let map = cluster.get(SYSTEM, "configmap", "quorate-bundle").await?.context("no bundle")?;
        let text = map["data"][format!("{}.json", cluster.name)].as_str().context("an empty bundle")?;
        bundles[&cluster.name] = serde_json::from_str(text)?;
    }
    mesh::change_values(clusters, |values| {
        for peer in values["mesh"]["peers"].as_array_mut().into_iter().flatten() {
            peer["bundle"] = bundles[peer["name"].as_str().unwrap_or_default()].clone();
        }
    })
    .await
}

fn member_at<'a>(status: &'a Value, cluster: &Cluster) -> Option<&'a Value> {
    status["members"].as_array()?.iter().find(|member| member["site"] == cluster.name.as_str())
}

/// The uids and restart counts of the agents' pods.
async fn agents(clusters: &[Cluster]) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for cluster in clusters {
        let path = "jsonpath={.items[*].metadata.uid} {.items[*].status.containerStatuses[*].restartCount}";
        found.push(cluster.kubectl(&["get", "pods", "-n", SYSTEM, "-o", path]).await?);
    }
    Ok(found)
}

fn rebuilt(clusters: Vec<Cluster>, accept: Accept) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (stay, east, north) = (&clusters[..2], &clusters[0], &clusters[2]);
        mesh::main(&clusters).await?;
        let writes = Writes::start(stay, MAIN).await?;
        let before = mesh::status(east, MAIN).await?;
        let old = member_at(&before, north).context("no member in north")?["id"].clone();
        north.recreate().await?;
        mesh::install(north, &mesh::values_beside(&clusters, north)).await?;
        namespaces::create(north, namespace()).await?;
        north.apply(&mesh::federation(MAIN, &clusters, &json!({"members": 3})).to_string()).await?;

        let remedy = until("the remedy", HEALED, async || {
            let status = mesh::status(east, MAIN).await?;
            let command = status["remedies"][0]["command"].as_str();
            Ok(command.filter(|_| status["reason"]["code"] == "RootsDiffer").map(str::to_owned))
        });
        let (remedy, folder) = (remedy.await?, tempfile::tempdir()?);
        let lines = page::commands("operate/replace-a-lost-site.md", Runner::Kubernetes)?;
        let command = lines.into_iter().map(|line| line.command).find(|line| line.contains("mesh connect"));
        let command = command.context("the page does not accept the roots")?;
        ensure!(
            command.starts_with(&format!("kubectl {remedy} ")),
            "the page has another command than {remedy}"
        );
        east.prepare_shell(folder.path()).await?;
        // The loss of a leader and the start of a cluster on the same processors are no part of the measurement.
        let earlier = writes.done().await?;
        let (writes, running) = (Writes::start(stay, MAIN).await?, agents(stay).await?);
        let clock = Clock::start();
        match accept {
            Accept::Command => drop(east.shell(folder.path(), &command).await?),
            Accept::Bundles => commit_bundles(&clusters).await?,
        }
        until("three voters", HEALED, async || {
            let status = mesh::status(east, MAIN).await?;
            let new = member_at(&status, north).is_some_and(|member| member["id"] != old);
            Ok((new && status["arithmetic"]["alive"] == 3).then_some(()))
        })
        .await?;
        let took_s = clock.elapsed().as_secs();
        until("voters that have read the new roots", HEALED, async || {
            Ok(north.kubectl(&LOGS).await?.contains("SponsorshipEnded").then_some(()))
        })
        .await?;
        mesh::until_settled(&clusters, MAIN, 3, HEALED).await?;
        writes.none_failed_before(&last_promotion(stay).await?).context("before the third voter")?;
        let dropped = writes.none_failed_but_dropped().context("while the old voters were restarted")?;
        ensure!(agents(stay).await? == running, "an agent was restarted");
        let id = &mesh::status(north, MAIN).await?["clusterId"];
        ensure!(id.is_string() && *id == before["clusterId"], "north has joined the cluster {id}");
        let measured = writes.kept().await?;
        earlier.kept().await?;
        Writes::start(&clusters, MAIN).await?.kept().await?;
        if accept == Accept::Bundles {
            // The next case has the usual values again, without bundles.
            return east.shell(folder.path(), &command).await.map(|_| measured);
        }
        Ok(Measured {
            figures: json!({"rebuilt_cluster_s": took_s, "dropped_requests": dropped}),
            ..measured
        })
    }
    .boxed_local()
}

fn by_mesh_install(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::ready(&clusters).await?;
        mesh::main(&clusters).await?;
        for forgets_the_flag in [false, true] {
            let writes = Writes::start(&clusters[..2], MAIN).await?;
            clusters[2].recreate().await?;
            // The new cluster has other credentials.
            let terminal = Terminal::open(&clusters[0]).await?;
            terminal
                .write("main.yaml", &mesh::federation(MAIN, &clusters, &json!({"members": 3})).to_string())?;
            terminal
                .refuses(&format!("{INSTALL} --replace south"), "--replace: there is no cluster south")
                .await?;
            if forgets_the_flag {
                terminal.refuses(INSTALL, "roots of an earlier installation").await?;
            }
            terminal.follow("operate/replace-a-lost-site.md", &["3 of 3 voters alive"]).await?;
            mesh::until_settled(&clusters, MAIN, 3, HEALED).await?;
            writes.kept().await?;
        }
        Writes::start(&clusters, MAIN).await?.kept().await.map(|_| Measured::default())
    }
    .boxed_local()
}
