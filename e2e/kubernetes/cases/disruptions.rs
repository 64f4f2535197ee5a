//! Nodes are drained, in one cluster and in two at once: a member is evicted once the federation can spare it, and no
//! sooner (docs/internals/rules.md).

use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};

use crate::case::{Case, Measured};
use crate::cluster::Cluster;
use crate::faults::drain;
use crate::mesh::{self, MAIN};
use crate::writes::Writes;

const HEALED: Duration = Duration::from_mins(4);

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::healthy("disruptions::a_node_is_drained", one),
    Case::healthy("disruptions::nodes_in_two_clusters_are_drained_at_once", two),
];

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
