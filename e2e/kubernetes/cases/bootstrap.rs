//! Bootstrap: the charts are installed once in each cluster, and the same manifest is applied everywhere: one etcd.

mod overlap;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use quorate_link::clock::Clock;
use serde_json::{Value, json};

use crate::case::{Case, Measured, Violation};
use crate::cluster::{Cluster, namespace, until};
use crate::mesh::{self, MAIN};
use crate::writes::Writes;

/// How long an etcd may take from the manifest to its last voter.
const BOOTSTRAPPED: Duration = Duration::from_mins(3);
/// How long twenty may take.
const ALL_BOOTSTRAPPED: Duration = Duration::from_mins(10);
const MANY: usize = 20;
/// The manual promises four at a time. The last step of one may be logged after the beginning of the next one.
const AT_ONCE: usize = 4 + 1;

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::shared("bootstrap::one_voter_in_one_cluster", one),
    Case::alone("bootstrap::the_same_file_in_three_clusters", three).gate(),
    Case::shared("bootstrap::three_zones_of_one_cluster", zones),
    Case::load("bootstrap::twenty_at_once", 8, many),
];

fn one(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let east = &clusters[..1];
        // The image has no files of time zones.
        let always = json!({"windows": [{"start": "* * * * *", "hours": 1, "timeZone": "Europe/Berlin"}]});
        let spec = json!({"members": 1, "allowSingleVoter": true, "maintenance": always});
        let single = mesh::federation("single", east, &spec);
        east[0].apply(&single.to_string()).await?;
        mesh::until_settled(east, "single", 1, BOOTSTRAPPED).await?;
        let measured = Writes::start(east, "single").await?.kept().await?;
        mesh::delete(east, "single").await?;
        Ok(measured)
    }
    .boxed_local()
}

fn three(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let clock = Clock::start();
        mesh::main(&clusters).await?;
        let figures = json!({"quorate_s": clock.elapsed().as_secs()});
        mesh::only_federation(&clusters).await?;
        commands(&clusters[0]).await?;
        Ok(Measured { figures, ..Writes::start(&clusters, MAIN).await?.kept().await? })
    }
    .boxed_local()
}

/// The commands that an operator runs against the agent of a cluster.
async fn commands(cluster: &Cluster) -> Result<()> {
    let ask =
        async |command: &[&str]| cluster.quorate(&[command, &["--context", &cluster.name]].concat()).await;
    // It fails if it finds an error.
    until("a doctor without errors", BOOTSTRAPPED, async || ask(&["doctor"]).await.map(Some)).await?;
    let (status, endpoints) = (ask(&["status", MAIN]).await?, ask(&["endpoints"]).await?);
    ensure!(status.starts_with(&format!("{}/{MAIN}: QUORATE: 3 of 3", namespace())), "{status}");
    ensure!(endpoints.lines().count() == 3, "{endpoints}");
    Ok(())
}

/// A cluster alone, with a voter in each of its zones.
fn zones(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let north = &clusters[2..];
        let spec = json!({"clusters": [{"name": north[0].name, "zones": north[0].zones()}]});
        north[0].apply(&mesh::federation("zones", north, &spec).to_string()).await?;
        mesh::until_settled(north, "zones", 3, BOOTSTRAPPED).await?;
        let nodes = "jsonpath={range .items[*]}{.spec.nodeName}{\"\\n\"}{end}";
        let pods = ["get", "pods", "-n", namespace(), "-l", "quorate.dev/federation=zones", "-o", nodes];
        let nodes = north[0].kubectl(&pods).await?;
        let mut nodes: Vec<&str> = nodes.lines().collect();
        nodes.sort_unstable();
        nodes.dedup();
        ensure!(nodes.len() == 3, "the voters share nodes: {nodes:?}");
        let measured = Writes::start(north, "zones").await?.kept().await?;
        mesh::delete(north, "zones").await?;
        Ok(measured)
    }
    .boxed_local()
}

fn many(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let names: Vec<String> = (0..MANY).map(|n| format!("many-{n:02}")).collect();
        let files = names.iter().map(|name| mesh::federation(name, &clusters, &json!({})).to_string());
        let file = files.collect::<Vec<_>>().join("\n---\n");
        for cluster in &clusters {
            cluster.apply(&file).await?;
        }
        // A federation that once had all members counts as bootstrapped.
        let mut bootstrapped = BTreeSet::new();
        let all_bootstrapped = until("twenty federations", ALL_BOOTSTRAPPED, async || {
            // Each list takes processor time from sixty etcds.
            tokio::time::sleep(Duration::from_secs(3)).await;
            let all =
                clusters[0].kubectl(&["get", "federatedetcds", "-n", namespace(), "-o", "json"]).await?;
            let (all, mut complete): (Value, _) = (serde_json::from_str(&all)?, 0);
            for object in all["items"].as_array().into_iter().flatten() {
                let status = &object["status"];
                if status["arithmetic"]["alive"] == 3 && mesh::holds(status, "Quorate") {
                    bootstrapped.insert(object["metadata"]["name"].to_string());
                    complete += 1;
                }
            }
            Ok((complete == MANY).then_some(()))
        })
        .await;
        let most = overlap::most_at_once(&clusters)?;
        eprintln!("{most} were bootstrapped at a time");
        if most > AT_ONCE {
            return Err(anyhow!("{most} were bootstrapped at a time").context(Violation));
        }
        all_bootstrapped.with_context(|| format!("bootstrapped: {bootstrapped:?}"))?;
        ensure!(most > 1, "the logs of the agents show no bootstraps side by side");
        mesh::delete_all(&clusters, &names.iter().map(String::as_str).collect::<Vec<_>>()).await?;
        Ok(Measured::default())
    }
    .boxed_local()
}
