//! The address of a load balancer is known only after the installation: `mesh connect` brings it to the other clusters.

use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::future::{FutureExt as _, LocalBoxFuture};
use serde_json::{Value, json};

use crate::case::{Case, Measured};
use crate::cluster::{Cluster, SYSTEM, until};
use crate::mesh;

/// How long an agent may take to connect to another one.
const FOUND: Duration = Duration::from_mins(2);

/// The cases.
pub(crate) const CASES: &[Case] =
    &[Case::shared("connect::agents_find_another_clusters_load_balancer", balancer).on_node_ports()];

fn balancer(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move { found(&clusters[0], &clusters[1], &clusters).await.map(|()| Measured::default()) }
        .boxed_local()
}

/// The agents of `east` find those of `west` without an endpoint in their values.
async fn found(east: &Cluster, west: &Cluster, clusters: &[Cluster]) -> Result<()> {
    let mut behind = mesh::values_beside(clusters, west);
    behind["mesh"]["service"] = json!({"type": "LoadBalancer"});
    mesh::release(west, SYSTEM, "quorate", &behind).await?;
    let mut values = mesh::values_beside(clusters, east);
    let peers = values["mesh"]["peers"].as_array_mut().context("no peers")?;
    peers.iter_mut().filter(|peer| peer["name"] == west.name.as_str()).for_each(|peer| {
        peer.as_object_mut().map(|peer| peer.remove("endpoint"));
    });
    mesh::release(east, SYSTEM, "quorate", &values).await?;

    let known = format!("{} trusts already {}, at ", east.name, west.name);
    // The cloud takes a moment to give it an address.
    until("the address of a load balancer", FOUND, async || {
        let connect = ["mesh", "connect", "-n", SYSTEM, "--context", &east.name, "--context", &west.name];
        Ok(east.quorate(&connect).await?.contains(&known).then_some(()))
    })
    .await?;
    until("agents that have found each other", FOUND, async || {
        let logs = ["logs", "-n", SYSTEM, "-l", "app.kubernetes.io/name=quorate", "--tail=-1"];
        let logs = east.kubectl(&logs).await?;
        let connected = |line: &str| -> Option<bool> {
            let line: Value = serde_json::from_str(line).ok()?;
            Some(line["message"] == "connected to the peer" && line["peer"] == west.name.as_str())
        };
        Ok(logs.lines().any(|line| connected(line) == Some(true)).then_some(()))
    })
    .await
}
