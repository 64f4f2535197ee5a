//! Bootstrap: the charts are installed once in each cluster, and the same manifest is applied everywhere: one etcd.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use quorate_core::controller::agree::bootstrap_limit;
use quorate_link::clock::Clock;
use serde_json::{Value, json};

use crate::case::{Case, Measured};
use crate::cluster::{Cluster, namespace, until};
use crate::mesh::{self, MAIN};
use crate::writes::Writes;

/// How long an etcd may take from the manifest to its last voter.
const BOOTSTRAPPED: Duration = Duration::from_mins(3);
/// How long twenty may take.
const ALL_BOOTSTRAPPED: Duration = Duration::from_mins(10);
const MANY: usize = 20;
/// How much later than a bootstrap begins its status may appear, s.
const STATUS_DELAY: u64 = 20;

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::shared("bootstrap::one_voter_in_one_cluster", one),
    Case::alone("bootstrap::the_same_file_in_three_clusters", three).gate(),
    Case::shared("bootstrap::three_zones_of_one_cluster", zones),
    Case::alone("bootstrap::twenty_at_once", many),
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
        // This case tests only bootstrap. Sixty idle etcds need more than one core even with slow heartbeats, so each
        // federation is deleted once it has all members.
        let slow = json!({"etcd": {"heartbeatMs": 500, "electionMs": 5_000}});
        let files = names.iter().map(|name| mesh::federation(name, &clusters, &slow).to_string());
        let file = files.collect::<Vec<_>>().join("\n---\n");
        for cluster in &clusters {
            cluster.apply(&file).await?;
        }
        // A federation that once had all members counts as bootstrapped; and a stuck bootstrap lets another one begin.
        let (mut most, mut bootstrapped, mut begun) = (0, BTreeSet::new(), BTreeMap::new());
        let all_bootstrapped = until("twenty federations", ALL_BOOTSTRAPPED, async || {
            // Each list takes processor time from the bootstraps.
            tokio::time::sleep(Duration::from_secs(3)).await;
            let all =
                clusters[0].kubectl(&["get", "federatedetcds", "-n", namespace(), "-o", "json"]).await?;
            let all: Value = serde_json::from_str(&all)?;
            let objects = all["items"].as_array().map(Vec::as_slice).unwrap_or_default();
            let ours = |object: &&Value| names.iter().any(|name| object["metadata"]["name"] == name.as_str());
            let (mut underway, mut complete) = (0, Vec::new());
            for object in objects.iter().filter(ours) {
                let (name, status) =
                    (object["metadata"]["name"].as_str().unwrap_or_default().to_owned(), &object["status"]);
                if status["arithmetic"]["alive"] == 3 && mesh::holds(status, "Quorate") {
                    complete.extend(bootstrapped.insert(name.clone()).then_some(name));
                } else if !status["uid"].is_null() && !bootstrapped.contains(&name) {
                    // The status appears later than the bootstrap begins.
                    let since = begun.entry(name).or_insert_with(Clock::unix_seconds);
                    let room = bootstrap_limit::ROOM_MS / 1_000 - STATUS_DELAY;
                    underway += usize::from(Clock::unix_seconds() - *since < room);
                }
            }
            most = most.max(underway);
            if !complete.is_empty() {
                mesh::begin_deletion(&clusters, &complete.iter().map(String::as_str).collect::<Vec<_>>())
                    .await?;
            }
            Ok((bootstrapped.len() == MANY).then_some(()))
        })
        .await;
        // The status of the last bootstrap may appear later than that of the next one.
        let few = most <= bootstrap_limit::AT_ONCE + 1;
        all_bootstrapped.with_context(|| format!("bootstrapped: {bootstrapped:?}"))?;
        mesh::delete_all(&clusters, &names.iter().map(String::as_str).collect::<Vec<_>>()).await?;
        ensure!(few, "{most} were bootstrapped at a time");
        Ok(Measured::default())
    }
    .boxed_local()
}
