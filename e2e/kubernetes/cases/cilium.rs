//! The Services of a federation, as Cilium's control plane sees them.

use std::slice;
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::future::{FutureExt as _, LocalBoxFuture, try_join_all};
use serde_json::json;

use crate::case::{Case, Measured};
use crate::cilium::Cilium;
use crate::cluster::{Cluster, SYSTEM, namespace, until};
use crate::mesh::{self, MAIN};

const SOON: Duration = Duration::from_mins(5);

/// The cases.
pub(crate) const CASES: &[Case] =
    &[Case::shared("cilium::every_port_has_a_backend_after_each_change", changes)];

fn changes(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let mut judges = try_join_all(clusters.iter().map(Cilium::watch)).await?;
        mesh::main(&clusters).await?;
        try_join_all(judges.iter_mut().map(Cilium::every_port_has_a_backend)).await?;

        // Two members behind one gateway, of which one goes again.
        for voters in [5, 3] {
            mesh::scale(&clusters, voters).await?;
        }
        for cluster in &clusters {
            until("the end of the removed members' Services", SOON, async || {
                let names = cluster.names(namespace(), "service", "quorate.dev/federation").await?;
                Ok(names.iter().all(|name| !name.contains("-1")).then_some(()))
            })
            .await?;
        }
        try_join_all(judges.iter_mut().map(Cilium::every_port_has_a_backend)).await?;

        mesh::without_agents(slice::from_ref(&clusters[0]), write_slices_of_0_3(&clusters[0])).await?;
        for name in [CLIENTS, SECOND_FALLBACK] {
            until(&format!("the end of {name}"), SOON, async || {
                Ok(clusters[0].get(namespace(), "endpointslice", name).await?.is_none().then_some(()))
            })
            .await?;
        }
        judges[0].every_port_has_a_backend().await.map(|()| Measured::default())
    }
    .boxed_local()
}

const PEERS: &str = "main-west-0-ipv4-8443";
const CLIENTS: &str = "main-west-0-client-ipv4-8443";
const FALLBACK: &str = "main-west-0-fallback-ipv4-8443";
const SECOND_FALLBACK: &str = "main-west-1-fallback-ipv4-8443";

/// Version 0.3 had a slice for each port of a member behind a gateway, and a fallback for each of those members.
async fn write_slices_of_0_3(east: &Cluster) -> Result<()> {
    for (name, like, port, member) in [
        (PEERS, PEERS, "peer", "main-west-0"),
        (CLIENTS, PEERS, "client", "main-west-0"),
        (SECOND_FALLBACK, FALLBACK, "client", "main-west-1"),
    ] {
        let slice = east.get(namespace(), "endpointslice", like).await?;
        let mut slice = slice.with_context(|| format!("{MAIN} has no {like}"))?;
        let old = slice["metadata"].take();
        slice["ports"] = json!([{"name": port, "port": 8443, "protocol": "TCP"}]);
        slice["metadata"] = json!({
            "name": name, "namespace": namespace(), "labels": old["labels"], "annotations": old["annotations"],
        });
        slice["metadata"]["labels"]["quorate.dev/member"] = member.into();
        let agent = format!("--as=system:serviceaccount:{SYSTEM}:quorate");
        east.kubectl_with(
            &["apply", "--server-side", "--force-conflicts", &agent, "-f", "-"],
            &slice.to_string(),
        )
        .await?;
    }
    Ok(())
}
