//! `mesh install` upgrades a mesh under a writer: one cluster at a time, and not beyond the first fault.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture, try_join_all};
use serde_json::json;

use crate::balancer;
use crate::case::{Case, Measured};
use crate::cluster::{Cluster, SYSTEM, namespace};
use crate::mesh::{self, MAIN};
use crate::ports::GATEWAY_PORT;
use crate::writes::Writes;

const SOON: Duration = Duration::from_mins(5);
/// How long a load balancer takes to learn a target.
const LATE: Duration = Duration::from_mins(1);

/// The cases. Beside another one, writes would wait for a processor for longer than their deadline.
pub(crate) const CASES: &[Case] = &[
    Case::alone("rollout::of_the_gateways_of_0_3_waits_for_late_load_balancers", late),
    Case::alone("rollout::members_of_0_3_and_of_today_are_one_etcd_in_both_directions", mixed),
    Case::alone("rollout::stops_at_the_first_fault_and_follows_another_address", stops),
];

fn late(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let addresses = try_join_all(clusters.iter().map(balancer::create_late)).await?;
        let address_of = |name: &serde_json::Value| {
            clusters.iter().zip(&addresses).find(|(cluster, _)| *name == *cluster.name).map(|(_, address)| address)
        };
        mesh::install_release(&clusters, ("fdb67fe7", "0.3"), |values| {
            values["mesh"]["exposure"]["address"] = json!(address_of(&values["cluster"]["name"]));
            for peer in values["mesh"]["peers"].as_array_mut().into_iter().flatten() {
                peer["endpoint"] = json!(address_of(&peer["name"]).map(|address| format!("{address}:{GATEWAY_PORT}")));
            }
        })
        .await?;
        let upgrade = async {
            mesh::main(&clusters).await?;
            let writes = Writes::start(&clusters, MAIN).await?;
            mesh::install_command(&clusters, &["--set", "image.tag=dev"]).await?;
            ensure!(writes.fewest() >= 2, "only {} voters have had a leader at one time", writes.fewest());
            let measured = writes.kept().await?;
            mesh::delete(&clusters, MAIN).await.map(|()| measured)
        };
        tokio::select! {
            result = upgrade.boxed_local() => result,
            result = try_join_all(clusters.iter().map(|cluster| balancer::learn(cluster, LATE))) => bail!("{result:?}"),
        }
    }
    .boxed_local()
}

/// Replaces the pods of all members, one at a time, by those with the supervisor of an image.
async fn restart_members(clusters: &[Cluster], tag: &str) -> Result<Measured> {
    mesh::until_settled(clusters, MAIN, 3, SOON).await?;
    let writes = Writes::start(clusters, MAIN).await?;
    for cluster in clusters {
        let (pod, image) = (mesh::pod(cluster), format!("quorate.test/quorate:{tag}"));
        let template = format!("--for=jsonpath={{.spec.template.spec.initContainers[0].image}}={image}");
        let set = format!("statefulset/{MAIN}-{}-0", cluster.name);
        cluster.kubectl(&["wait", &set, &template, "-n", namespace(), "--timeout=180s"]).await?;
        let delete = async { cluster.kubectl(&["delete", "pod", &pod, "-n", namespace()]).await.map(drop) };
        mesh::replace_pod(cluster, delete).await?;
        cluster
            .kubectl(&["wait", "pod", &pod, "--for=condition=Ready", "-n", namespace(), "--timeout=180s"])
            .await?;
        mesh::until_settled(clusters, MAIN, 3, SOON).await?;
        writes.go_on().await?;
    }
    writes.none_failed_in_a_restart()?;
    writes.kept().await
}

fn mixed(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::install_release(&clusters, ("fdb67fe7", "0.3"), |_| {}).await?;
        mesh::main(&clusters).await?;
        for cluster in &clusters {
            mesh::install(cluster, &mesh::values_beside(&clusters, cluster)).await?;
        }
        until_old_gateways_are_gone(&clusters).await?;
        restart_members(&clusters, "dev").boxed_local().await.context("on the way to today's version")?;
        mesh::install_release(&clusters, ("fdb67fe7", "0.3"), |_| {}).await?;
        until_old_gateways_are_gone(&clusters).await?;
        restart_members(&clusters, "0.3").boxed_local().await.context("on the way back")
    }
    .boxed_local()
}

async fn until_old_gateways_are_gone(clusters: &[Cluster]) -> Result<()> {
    for cluster in clusters {
        crate::cluster::until("two gateways", SOON, async || {
            Ok((cluster.names(SYSTEM, "pod", "app.kubernetes.io/component=gateway").await?.len() == 2)
                .then_some(()))
        })
        .await?;
    }
    Ok(())
}

fn stops(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let mut writes = Writes::start(&clusters, MAIN).await?;
        writes.leave_out(&clusters[0]);
        let reversed: Vec<_> = clusters.iter().rev().cloned().collect();
        // Such a gateway admits no other cluster. The second run names the broken cluster last.
        for order in [&clusters, &reversed] {
            let run =
                mesh::install_command(order, &["--set", "mesh.peerCIDRs=[192.0.2.0/24]", "--timeout", "60"])
                    .await;
            let error = run.err().context("the upgrade has not stopped")?.root_cause().to_string();
            ensure!(error.contains("east is not reached from") && error.contains("not changed: "), "{error}");
            for cluster in &clusters[1..] {
                let values = cluster.helm(&["get", "values", "quorate", "-n", SYSTEM]).await?;
                ensure!(!values.contains("peerCIDRs"), "{} was changed", cluster.name);
            }
            writes.go_on().await?;
        }
        let (west, spare) = (&clusters[1], balancer::spare(&clusters[1]));
        // Like a cloud that replaces a load balancer when its Service changes.
        let replace = async {
            let changed = "--for=jsonpath={.metadata.annotations.scheme}=public";
            west.kubectl(&["wait", "service/quorate-gateway", changed, "-n", SYSTEM, "--timeout=300s"])
                .await?;
            balancer::readdress(west, &spare).await
        };
        let flags = [
            "--set",
            "mesh.peerCIDRs=[]",
            "--set",
            "mesh.gateway.service.annotations.scheme=public",
            "--timeout",
            "300",
        ];
        // If the command does not get to west, its own error says why.
        let (repaired, replaced) = tokio::join!(mesh::install_command(&reversed, &flags), replace);
        let repaired = repaired?;
        replaced?;
        ensure!(repaired["clusters"][1]["endpoint"] == format!("{spare}:{GATEWAY_PORT}"), "{repaired}");
        mesh::until_settled(&clusters, MAIN, 3, SOON).await?;
        ensure!(writes.fewest() >= 2, "only {} voters have had a leader at one time", writes.fewest());
        let measured = writes.kept().await?;
        balancer::readdress(west, &west.gateway()).await.map(|()| measured)
    }
    .boxed_local()
}
