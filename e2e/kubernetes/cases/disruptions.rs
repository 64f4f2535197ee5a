//! Nodes are drained, in one cluster and in two at once: a member is evicted once the federation can spare it, and no
//! sooner (docs/design/rules.md).

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};

use crate::case::{Case, Measured};
use crate::cluster::{Cluster, namespace};
use crate::mesh::{self, MAIN};
use crate::writes::Writes;

const HEALED: Duration = Duration::from_mins(4);

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::alone("disruptions::a_node_is_drained", one),
    Case::alone("disruptions::nodes_in_two_clusters_are_drained_at_once", two),
];

/// Drains the node of a pod as an operator does, and uncordons it.
pub(crate) async fn drain(cluster: &Cluster, pod: &str) -> Result<()> {
    let pod = cluster.get(namespace(), "pod", pod).await?.context("no pod")?;
    let node = pod["spec"]["nodeName"].as_str().context("no node")?;
    let flags = ["--ignore-daemonsets", "--delete-emptydir-data", "--timeout=300s"];
    let drained = cluster.kubectl(&[&["drain", node][..], &flags].concat()).await;
    cluster.kubectl(&["uncordon", node]).await?;
    drained.map(drop)
}

fn one(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        drain(&clusters[1], &mesh::pod(&clusters[1])).await?;
        mesh::until_settled(&clusters, MAIN, 3, HEALED).await?;
        ensure!(writes.fewest() >= 2, "only {} voters answered at some time", writes.fewest());
        writes.kept().await
    }
    .boxed_local()
}

fn two(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        // Each ends only when its member may be evicted, and the second one only when the first member is back.
        let drain = async |cluster| drain(cluster, &mesh::pod(cluster)).await;
        let (west, north) = futures::future::join(drain(&clusters[1]), drain(&clusters[2])).await;
        west.and(north)?;
        mesh::until_settled(&clusters, MAIN, 3, HEALED).await?;
        ensure!(writes.fewest() >= 2, "only {} voters answered at some time", writes.fewest());
        writes.kept().await
    }
    .boxed_local()
}
