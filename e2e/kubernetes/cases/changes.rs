//! What operators change while an application writes: the size, a site, the agents, an address.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use serde_json::{Value, json};

use crate::case::{Case, Measured};
use crate::cluster::{Cluster, SYSTEM, namespace, until};
use crate::mesh::{self, MAIN, SECOND_TAG};
use crate::writes::Writes;

const SOON: Duration = Duration::from_mins(2);
const CHANGED: Duration = Duration::from_mins(5);

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::shared("changes::from_three_voters_to_five_and_back", scale),
    Case::shared("changes::another_site_takes_over", site),
    Case::healthy("changes::agents_are_upgraded_and_rolled_back", upgrade),
    Case::shared("changes::a_load_balancer_gets_another_address", address),
    Case::shared("changes::a_volume_grows", volume),
    Case::shared("changes::another_image_of_etcd_comes_with_the_next_restart", image),
];

/// `kubectl scale`, as for any workload, in each cluster.
fn scale(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        for voters in [5, 3] {
            mesh::scale(&clusters, voters).await?;
            writes.go_on().await?;
        }
        writes.kept().await
    }
    .boxed_local()
}

/// The etcd of one cluster moves to another one.
fn site(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (both, single) = (&clusters[..2], json!({"members": 1, "allowSingleVoter": true}));
        both[0].apply(&mesh::federation("moving", &both[..1], &single).to_string()).await?;
        mesh::until_settled(&both[..1], "moving", 1, SOON).await?;
        let mut writes = Writes::start(&both[..1], "moving").await?;
        for cluster in both {
            cluster.apply(&mesh::federation("moving", &both[1..], &single).to_string()).await?;
        }
        until("a voter at the other site", CHANGED, async || {
            let status = mesh::status(&both[1], "moving").await?;
            let members = status["members"].as_array().map_or_default(Vec::as_slice);
            let there = |m: &Value| m["site"] == both[1].name.as_str() && m["role"] == "voter";
            Ok(members.iter().any(there).then_some(()))
        })
        .await?;
        writes.go_to(&both[1..], "moving").await?;
        mesh::until_settled(&both[1..], "moving", 1, CHANGED).await?;
        let measured = writes.kept().await?;
        mesh::delete(both, "moving").await?;
        Ok(measured)
    }
    .boxed_local()
}

fn upgrade(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        let pods = async || -> Result<Vec<Value>> {
            let mut uids = Vec::new();
            for cluster in &clusters {
                let pod = cluster.get(namespace(), "pod", &mesh::pod(cluster)).await?.context("no pod")?;
                uids.push(pod["metadata"]["uid"].clone());
            }
            Ok(uids)
        };
        let before = pods().await?;
        mesh::change_values(&clusters, |values| values["logLevel"] = json!("debug")).await?;
        mesh::until_settled(&clusters, MAIN, 3, SOON).await?;
        let rollback = ["rollback", "quorate", "--namespace", SYSTEM, "--wait"];
        futures::future::try_join_all(clusters.iter().map(|cluster| cluster.helm(&rollback))).await?;
        mesh::until_settled(&clusters, MAIN, 3, SOON).await?;
        ensure!(pods().await? == before, "members were restarted with the agents");
        ensure!(writes.fewest() == 3, "only {} voters answered at some time", writes.fewest());
        writes.kept().await
    }
    .boxed_local()
}

/// The claim requests more storage without a restart; whether the disk is resized depends on its driver.
fn volume(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        let west = &clusters[1];
        let mut values = mesh::values_beside(&clusters, west);
        values["members"]["storage"]["size"] = json!("2Gi");
        mesh::release(west, SYSTEM, "quorate", &values).await?;
        until("a larger claim", SOON, async || {
            let claim = west.get(namespace(), "pvc", &format!("data-{}", mesh::pod(west))).await?;
            let size = claim.context("no claim")?["spec"]["resources"]["requests"]["storage"].clone();
            Ok((size == "2Gi").then_some(()))
        })
        .await?;
        mesh::until_settled(&clusters, MAIN, 3, SOON).await?;
        ensure!(writes.fewest() == 3, "only {} voters answered at some time", writes.fewest());
        writes.kept().await
    }
    .boxed_local()
}

/// A patched image of the same version does not cause a restart. The next planned one applies it, one voter at a time.
fn image(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        let runs = async |cluster: &Cluster| -> Result<String> {
            let pod = cluster.get(namespace(), "pod", &mesh::pod(cluster)).await?.unwrap_or_default();
            let containers = pod["spec"]["containers"].as_array().map_or_default(Vec::as_slice);
            let etcd = containers.iter().find(|container| container["name"] == "etcd");
            Ok(etcd.and_then(|etcd| etcd["image"].as_str()).unwrap_or_default().to_owned())
        };
        let old = runs(&clusters[0]).await?;
        let new = format!("{old}{SECOND_TAG}");
        // There and back.
        for (image, etcd) in [(&new, json!({"quotaBytes": 3_221_225_472_u64})), (&old, json!({}))] {
            let before = runs(&clusters[0]).await?;
            mesh::change_values(&clusters, |values| values["members"]["etcdImages"]["3.6"] = json!(image))
                .await?;
            mesh::until_settled(&clusters, MAIN, 3, SOON).await?;
            ensure!(runs(&clusters[0]).await? == before, "an image alone restarted a member");
            let text = mesh::federation(MAIN, &clusters, &json!({"members": 3, "etcd": etcd})).to_string();
            for cluster in &clusters {
                cluster.apply(&text).await?;
            }
            until("members with the other image", CHANGED, async || {
                let mut all = true;
                for cluster in &clusters {
                    all &= runs(cluster).await? == *image;
                }
                Ok(all.then_some(()))
            })
            .await?;
            mesh::until_settled(&clusters, MAIN, 3, SOON).await?;
        }
        ensure!(writes.fewest() >= 2, "only {} voters answered at some time", writes.fewest());
        writes.kept().await
    }
    .boxed_local()
}

/// Waits until the other clusters use only `good` addresses for the member of a cluster, and all voters are alive.
async fn led_to(clusters: &[Cluster], home: &Cluster, what: &str, good: impl Fn(&str) -> bool) -> Result<()> {
    let label = format!("kubernetes.io/service-name={MAIN}-{}-0", home.name);
    let addresses = "jsonpath={.items[*].endpoints[*].addresses[*]}";
    for other in clusters.iter().filter(|other| other.name != home.name) {
        until(what, SOON, async || {
            let found = other
                .kubectl(&["get", "endpointslices", "-n", namespace(), "-l", &label, "-o", addresses])
                .await?;
            ensure!(!found.is_empty() && found.split_whitespace().all(&good), "{} uses {found}", other.name);
            Ok(Some(()))
        })
        .await?;
        // Raft's connections stay where they were made, so a new one has to prove the address.
        let service = other
            .get(namespace(), "service", &format!("{MAIN}-{}-0", home.name))
            .await?
            .context("no Service")?;
        let connect = format!(
            "nsenter --net={} timeout 10 openssl s_client -connect {}:2380 -servername {MAIN}-{}-0.{}.svc 2>&1 || true",
            other.network().display(),
            service["spec"]["clusterIP"].as_str().unwrap_or_default(),
            home.name,
            namespace()
        );
        until(&format!("the peer port at {what}"), SOON, async || {
            let answer = other.shell(other.folder()?, &connect).await?;
            Ok(answer.contains(&format!("peer root of {}", home.name)).then_some(()))
        })
        .await?;
    }
    mesh::until_settled(clusters, MAIN, 3, SOON).await
}

/// The members of one cluster leave its gateway for load balancers, one of which gets another address, and for an address
/// that the operator routes. Then they return. No member is changed.
fn address(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let (writes, west) = (Writes::start(&clusters, MAIN).await?, &clusters[1]);
        let ids = async || -> Result<Vec<Value>> {
            let status = mesh::status(&clusters[0], MAIN).await?;
            Ok(status["members"].as_array().into_iter().flatten().map(|member| member["id"].clone()).collect())
        };
        let expose = async |exposure: Value| {
            let mut values = mesh::values_beside(&clusters, west);
            // The agents stay behind it.
            (values["mesh"]["gateway"]["enabled"], values["mesh"]["exposure"]) = (json!(true), exposure);
            mesh::release(west, SYSTEM, "quorate", &values).await
        };
        let (before, range, gateway) = (ids().await?, format!("10.99.{}.", west.index), west.gateway());
        let (moved, external) = (format!("{range}77"), format!("{range}78"));
        let balancer = |address: &str| address.starts_with(&range) && address != gateway && address != moved;

        expose(json!({"mode": "LoadBalancerPerMember"})).await?;
        led_to(&clusters, west, "the address of the load balancer", balancer).await?;
        writes.go_on().await?;
        let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": moved}]}}}).to_string();
        let service = format!("service/{MAIN}-{}-0-peer", west.name);
        west.kubectl(&["patch", &service, "-n", namespace(), "--subresource=status", "--type=merge", "-p", &status]).await?;
        led_to(&clusters, west, "its next address", |address| address == moved).await?;
        writes.go_on().await?;

        expose(json!({"mode": "SharedLoadBalancer"})).await?;
        led_to(&clusters, west, "the address of the shared load balancer", balancer).await?;

        let ports = json!([{"name": "peer", "port": 2380}, {"name": "client", "port": 2480, "targetPort": 2382}]);
        let selector = json!({"quorate.dev/member": format!("{MAIN}-{}-0", west.name)});
        let own = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": "own", "namespace": namespace()},
            "spec": {"type": "LoadBalancer", "loadBalancerIP": external, "selector": selector, "ports": ports},
        });
        west.apply(&own.to_string()).await?;
        expose(json!({"mode": "External", "address": external})).await?;
        led_to(&clusters, west, "the address of the operator", |address| address == external).await?;

        mesh::release(west, SYSTEM, "quorate", &mesh::values_beside(&clusters, west)).await?;
        led_to(&clusters, west, "the gateway again", |address| address == gateway).await?;
        ensure!(ids().await? == before, "the members of etcd changed");
        writes.kept().await
    }
    .boxed_local()
}
