//! What Argo CD, Helm and the upgrade of a node pool do to a running etcd. The model in `src/kubernetes/model` has the
//! combinations.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture, try_join_all};
use serde_json::{Value, json};

use crate::application;
use crate::case::{Case, Measured};
use crate::cluster::{Cluster, SYSTEM, namespace, until};
use crate::faults::{drain, node_of};
use crate::mesh::{self, MAIN};
use crate::writes::Writes;

const SOON: Duration = Duration::from_mins(2);
const HEALED: Duration = Duration::from_mins(5);
/// Longer than a gateway takes to delete itself.
const UNINSTALLED: Duration = Duration::from_secs(40);

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::shared("accidents::a_prune_in_two_clusters_stops_nothing", pruned),
    Case::shared("accidents::a_deletion_is_taken_back_as_the_status_advises", taken_back),
    Case::shared("accidents::the_gateways_outlive_the_release_while_members_need_them", uninstalled)
        .loses_rights(),
    Case::shared("accidents::an_installation_with_new_roots_gets_its_quorum_back", reinstalled)
        .loses_rights(),
    Case::shared("accidents::a_member_whose_node_is_deleted_is_replaced", stranded),
    Case::shared("accidents::a_federation_of_0_3_is_protected_after_the_upgrade", upgraded).loses_rights(),
    Case::shared("accidents::the_model_has_the_real_garbage_collector", collector),
];

/// The uids of the members' pods, and of what applications need.
async fn uids(clusters: &[Cluster]) -> Result<Vec<Value>> {
    let mut all = Vec::new();
    for cluster in clusters {
        for (kind, name) in
            [("pod", &*mesh::pod(cluster)), ("service", "main-client"), ("secret", "main-client-tls")]
        {
            let object = cluster.get(namespace(), kind, name).await?;
            let object = object.filter(|object| object["metadata"]["deletionTimestamp"].is_null());
            all.push(object.with_context(|| format!("the {kind} in {} is deleted", cluster.name))?["metadata"]["uid"].take());
        }
    }
    Ok(all)
}

async fn apply(to: &[Cluster], all: &[Cluster]) -> Result<()> {
    let file = mesh::federation(MAIN, all, &json!({"members": 3})).to_string();
    try_join_all(to.iter().map(|cluster| cluster.apply(&file))).await.map(drop)
}

/// Deletes the federation as Argo CD prunes, and waits until the garbage collector is done with it.
async fn prune(cluster: &Cluster) -> Result<()> {
    cluster
        .kubectl(&[
            "delete",
            "federatedetcd",
            MAIN,
            "-n",
            namespace(),
            "--cascade=foreground",
            "--wait=false",
        ])
        .await?;
    until("the end of the garbage collection", SOON, async || {
        let object = cluster.get(namespace(), "federatedetcd", MAIN).await?.context("it is gone")?;
        Ok((object["metadata"]["finalizers"] == json!(["quorate.dev/leave"])).then_some(()))
    })
    .await
}

/// The message with which the status reports the deletion.
async fn pending_deletion(cluster: &Cluster) -> Result<String> {
    until("the reason DeletionPending", SOON, async || {
        let status = mesh::status(cluster, MAIN).await?;
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        let found = conditions.find(|one| one["reason"] == "DeletionPending" && one["status"] == "True");
        Ok(found.and_then(|one| one["message"].as_str()).map(str::to_owned))
    })
    .await
}

async fn take_back(cluster: &Cluster, all: &[Cluster]) -> Result<()> {
    let message = pending_deletion(cluster).await?;
    let command =
        message.split('`').find_map(|part| part.strip_prefix("kubectl ")).context("it has no command")?;
    cluster.kubectl(&command.split(' ').collect::<Vec<_>>()).await?;
    cluster
        .kubectl(&["wait", "--for=delete", "federatedetcd", MAIN, "-n", namespace(), "--timeout=60s"])
        .await?;
    apply(std::slice::from_ref(cluster), all).await
}

async fn reconciled(clusters: &[Cluster]) -> Result<()> {
    let wait = [
        "wait",
        "--for=condition=Reconciling=false",
        "federatedetcd",
        MAIN,
        "-n",
        namespace(),
        "--timeout=120s",
    ];
    for cluster in clusters {
        cluster.kubectl(&wait).await?;
        let status = mesh::status(cluster, MAIN).await?;
        ensure!(mesh::holds(&status, "Ready") && !mesh::holds(&status, "Stalled"), "{status}");
    }
    Ok(())
}

/// Nothing was replaced since `before`, and no write has failed.
async fn undisturbed(clusters: &[Cluster], before: &[Value], writes: Writes) -> Result<Measured> {
    ensure!(uids(clusters).await? == before, "a pod, the client Service or its Secret was replaced");
    writes.go_on().await?;
    writes.none_failed()?;
    writes.kept().await
}

fn pruned(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let (writes, before) = (Writes::start(&clusters, MAIN).await?, uids(&clusters).await?);
        try_join_all(clusters[1..].iter().map(prune)).await?;
        ensure!(uids(&clusters).await? == before, "the garbage collector has replaced an object");
        apply(&clusters, &clusters).await?;
        try_join_all(clusters[1..].iter().map(pending_deletion)).await?;
        undisturbed(&clusters, &before, writes).await
    }
    .boxed_local()
}

fn taken_back(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let (writes, before) = (Writes::start(&clusters, MAIN).await?, uids(&clusters).await?);
        clusters[2].kubectl(&["delete", "federatedetcd", MAIN, "-n", namespace(), "--wait=false"]).await?;
        take_back(&clusters[2], &clusters).await?;
        reconciled(&clusters).await?;
        undisturbed(&clusters, &before, writes).await
    }
    .boxed_local()
}

async fn uninstall(clusters: &[Cluster]) -> Result<()> {
    let uninstall = ["uninstall", "quorate", "--namespace", SYSTEM, "--wait"];
    try_join_all(clusters.iter().map(|cluster| cluster.helm(&uninstall))).await.map(drop)
}

fn uninstalled(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        mesh::only_federation(&clusters).await?;
        let (writes, before) = (Writes::start(&clusters, MAIN).await?, uids(&clusters).await?);
        uninstall(&clusters).await?;
        tokio::time::sleep(UNINSTALLED).await;
        writes.none_failed()?;
        ensure!(
            mesh::status(&clusters[0], MAIN).await?["lastHeartbeatTime"].is_string(),
            "the status has no age"
        );
        mesh::ready(&clusters).await?;
        let measured = undisturbed(&clusters, &before, writes).await?;

        mesh::delete(&clusters, MAIN).await?;
        uninstall(&clusters).await?;
        for cluster in &clusters {
            until("the end of the gateway", SOON, async || {
                let pods = cluster.names(SYSTEM, "pod", "").await?;
                Ok((pods.is_empty() && mesh::entrances(cluster).await?.is_empty()).then_some(()))
            })
            .await?;
        }
        Ok(measured)
    }
    .boxed_local()
}

fn reinstalled(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        mesh::only_federation(&clusters).await?;
        let mut writes = Writes::start(&clusters, MAIN).await?;
        uninstall(&clusters).await?;
        try_join_all(
            clusters.iter().map(async |cluster| cluster.kubectl(&["delete", "namespace", SYSTEM]).await),
        )
        .await?;
        mesh::ready(&clusters).await?;
        for cluster in &clusters {
            // Without gateways these writers have had no quorum, and their certificates are of the old roots.
            writes.leave_out(cluster);
            until("a write with the new Secret", HEALED, async || {
                application::put(cluster, MAIN, "after").await.map(Some)
            })
            .await?;
        }
        mesh::until_settled(&clusters, MAIN, 3, HEALED).await?;
        writes.go_to(&clusters, MAIN).await?;
        writes.kept().await
    }
    .boxed_local()
}

fn stranded(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (west, north) = (&clusters[1], &clusters[2]);
        let mut values = mesh::values_beside(&clusters, north);
        values["members"]["replaceStrandedAfter"] = "30s".into();
        mesh::release(north, SYSTEM, "quorate", &values).await?;
        mesh::main(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        let node = node_of(north, &mesh::pod(north)).await?;
        north
            .kubectl(&["drain", &node, "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=120s"])
            .await?;
        north.kubectl(&["delete", "node", &node]).await?;
        let explained = until("the cause in the status", SOON, async || {
            let status = mesh::status(north, MAIN).await?.to_string();
            Ok((status.contains(&format!("node {node} with its volume was deleted"))
                && status.contains("nodes are available"))
            .then_some(()))
        });
        // The upgrade of the next cluster begins at once.
        futures::future::try_join(explained, drain(west, &mesh::pod(west))).await?;
        mesh::until_settled(&clusters, MAIN, 3, HEALED).await?;
        ensure!(writes.fewest() >= 2, "only {} voters answered at some time", writes.fewest());
        writes.kept().await
    }
    .boxed_local()
}

fn upgraded(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::install_release(&clusters, ("fdb67fe7", "0.3"), |_| {}).await?;
        mesh::main(&clusters).await?;
        let is_owned = async |cluster: &Cluster| {
            let kinds = "statefulsets,services,secrets,endpointslices,poddisruptionbudgets";
            let path = "jsonpath={.items[*].metadata.ownerReferences[*].kind}";
            anyhow::Ok(
                cluster
                    .kubectl(&["get", kinds, "-n", namespace(), "-o", path])
                    .await?
                    .contains("FederatedEtcd"),
            )
        };
        ensure!(is_owned(&clusters[0]).await?, "these are not the objects of 0.3");
        let (writes, before) = (Writes::start(&clusters, MAIN).await?, uids(&clusters).await?);
        for cluster in &clusters {
            mesh::install(cluster, &mesh::values_beside(&clusters, cluster)).await?;
            until("objects without an owner", SOON, async || Ok((!is_owned(cluster).await?).then_some(())))
                .await?;
        }
        reconciled(&clusters).await?;
        ensure!(uids(&clusters).await? == before, "the upgrade has replaced an object");
        // Other gateways close the connections of raft, so the writes are judged from here on.
        let during = writes.kept().await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        try_join_all(clusters[1..].iter().map(prune)).await?;
        try_join_all(clusters[1..].iter().map(|cluster| take_back(cluster, &clusters))).await?;
        reconciled(&clusters).await?;
        uninstall(&clusters).await?;
        tokio::time::sleep(UNINSTALLED).await;
        undisturbed(&clusters, &before, writes).await.map(|_| during)
    }
    .boxed_local()
}

/// Each row is a chain of three objects, of which each owns the next one. The first one is deleted.
fn collector(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    const CHAIN: [&str; 3] = ["owner", "set", "pod"];
    async move {
        let east = &clusters[0];
        let rows: Vec<Value> = serde_json::from_slice(&std::fs::read(east.file("src/kubernetes/model/collector.json"))?)?;
        for (number, row) in rows.iter().enumerate() {
            let mut owner = None;
            for part in CHAIN {
                let name = format!("{part}-{number}");
                let metadata = json!({
                    "name": name, "namespace": namespace(), "labels": {"chain": "true"},
                    "finalizers": Vec::from_iter((row["held"] == part).then_some("quorate.test/held")),
                    "ownerReferences": Vec::from_iter(owner.filter(|_| row["unowned"] != part)),
                });
                let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}).to_string();
                let uid = east.kubectl_with(&["create", "-f", "-", "-o", "jsonpath={.metadata.uid}"], &object).await?;
                owner = Some(json!({"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": uid, "blockOwnerDeletion": true}));
            }
        }
        for (number, row) in rows.iter().enumerate() {
            let policy = format!("--cascade={}", row["policy"].as_str().context("no policy")?.to_lowercase());
            east.kubectl(&["delete", "configmap", &format!("owner-{number}"), "-n", namespace(), &policy, "--wait=false"]).await?;
        }
        let agrees = async || {
            for (number, row) in rows.iter().enumerate() {
                let mut left = json!({});
                for part in CHAIN {
                    if let Some(object) = east.get(namespace(), "configmap", &format!("{part}-{number}")).await? {
                        left[part] = json!(if object["metadata"]["deletionTimestamp"].is_null() { "there" } else { "deleting" });
                    }
                }
                ensure!(left == row["left"], "{left} instead of {row}");
            }
            Ok(Some(()))
        };
        until("the states of the model", SOON, agrees).await?;
        // What is left has to stay.
        tokio::time::sleep(Duration::from_secs(5)).await;
        agrees().await?;
        for name in east.names(namespace(), "configmap", "chain").await? {
            let patch = ["patch", "configmap", &name, "-n", namespace(), "--type=merge", r#"--patch={"metadata":{"finalizers":null}}"#];
            // It may be gone with the one before.
            let _ = east.kubectl(&patch).await;
        }
        Ok(Measured::default())
    }
    .boxed_local()
}
