//! Planned work on members in pods, while an application writes.

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use serde_json::{Value, json};

use crate::case::{Case, Measured};
use crate::cluster::{Cluster, SYSTEM, namespace, until};
use crate::faults::drain;
use crate::mesh;
use crate::own::{CHANGED, Own, etcd};

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::shared("maintenance::an_upgrade_and_two_drains_at_once", upgrade),
    Case::shared("maintenance::members_grow_in_place_and_shrink_by_a_restart", resize),
    Case::shared("maintenance::hibernate_and_wake", hibernate),
    Case::shared("maintenance::the_roots_of_a_site_are_rotated", rotate),
];

fn upgrade(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let own = Own { clusters: &clusters, name: "upgraded" };
        let writes = own.begin(&json!({"version": "3.5"})).await?;
        let ids = own.ids().await?;
        own.apply(&json!({"version": "3.6", "update": {"soakSeconds": 0}})).await?;
        let drain = async |cluster| drain(cluster, &own.pod(cluster)).await;
        let (west, north) = futures::future::join(drain(&clusters[1]), drain(&clusters[2])).await;
        west.and(north)?;
        let new = |m: &Value| m["version"].as_str().is_some_and(|version| version.starts_with("3.6"));
        own.until("etcd 3.6", |status, _| {
            status["members"].as_array().is_some_and(|all| all.iter().all(new))
                && status["maintenance"].is_null()
        })
        .await?;
        ensure!(own.ids().await? == ids, "a member was replaced");
        own.end(writes, 2).await
    }
    .boxed_local()
}

fn resize(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let own = Own { clusters: &clusters, name: "resized" };
        let spec = |limit| json!({"kubernetes": {"resources": {"requests": {"cpu": "50m", "memory": "64Mi"}, "limits": {"memory": limit}}}});
        // What the kubelet has given to the container, not what the pod asks for.
        let has = |limit| move |_: &Value, pod: &Value| etcd(pod)["resources"]["limits"]["memory"] == limit;
        let writes = own.begin(&spec("512Mi")).await?;
        let before = own.until("the first limit", has("512Mi")).await?;
        let claims = own.claims().await?;
        own.apply(&spec("1Gi")).await?;
        ensure!(own.until("more memory", has("1Gi")).await? == before, "a container was restarted");
        ensure!(writes.fewest() == 3, "only {} voters answered at some time", writes.fewest());
        // Below the request: no pod is given up for it.
        let since = format!("--since-time={}", jiff::Timestamp::now());
        own.apply(&spec("32Mi")).await?;
        for cluster in &clusters {
            until("a refusal", CHANGED, async || {
                let agents = ["logs", "-n", SYSTEM, "-l", "app.kubernetes.io/component=agent", "--tail=-1", &since];
                Ok(cluster.kubectl(&agents).await?.contains("memory limit of 32Mi").then_some(()))
            })
            .await?;
        }
        let kept = own.until("the pod", |_, pod| pod["metadata"]["annotations"]["quorate.dev/outdated"].is_null());
        ensure!(kept.await? == before, "a container was restarted");
        own.apply(&spec("768Mi")).await?;
        let after = own.until("less memory", has("768Mi")).await?;
        ensure!(after.iter().all(|id| !before.contains(id)), "a limit was lowered in place");
        ensure!(own.claims().await? == claims, "a claim was replaced");
        own.end(writes, 2).await
    }
    .boxed_local()
}

fn hibernate(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let own = Own { clusters: &clusters, name: "hibernated" };
        let writes = own.begin(&json!({})).await?;
        let ids = own.ids().await?;
        own.apply(&json!({"hibernate": true})).await?;
        own.until("no pod and a seal", |status, pod| pod.is_null() && status["hibernated"]["sealed"] == true)
            .await?;
        // A version that was named meanwhile waits for the wake, and for its checks.
        own.apply(&json!({"version": "3.6.99"})).await?;
        own.until("the wake", |status, pod| !pod.is_null() && status["hibernated"].is_null()).await?;
        own.settled().await?;
        ensure!(own.ids().await? == ids, "a member was replaced");
        // The gap is the hibernation itself.
        own.end(writes, 0).await.map(|_| Measured::default())
    }
    .boxed_local()
}

fn rotate(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (own, west) = (Own { clusters: &clusters, name: "rotated" }, &clusters[1]);
        let mut writes = own.begin(&json!({})).await?;
        let leaf = async || {
            let secret = west.get(namespace(), "secret", "rotated-client-tls").await?.context("no Secret")?;
            anyhow::Ok(secret["data"]["tls.crt"].clone())
        };
        let (before, command) =
            (leaf().await?, ["certs", "rotate", "--timeout", "400", "--context", &west.name]);
        let text = west.quorate(&command).await?;
        ensure!(text.contains("ApplicationsUnconfirmed"), "{text}");
        until("another certificate", CHANGED, async || Ok((leaf().await? != before).then_some(()))).await?;
        writes.go_to(&clusters, own.name).await?;
        let text = west.quorate(&[&command[..], &["--continue"]].concat()).await?;
        ensure!(text.contains("no rotation"), "{text}");
        // The next agents have only what is stored, and the ConfigMaps of the others still have the first roots.
        mesh::without_agents(&clusters, writes.go_on()).await?;
        for cluster in &clusters {
            until("all agents", CHANGED, async || {
                let status = cluster
                    .quorate(&["status", &mesh::key(own.name), "-o", "json", "--context", &cluster.name])
                    .await?;
                Ok(mesh::holds(&serde_json::from_str(&status)?, "PeersReachable").then_some(()))
            })
            .await?;
        }
        mesh::connect(&clusters).await?;
        own.end(writes, 2).await
    }
    .boxed_local()
}
