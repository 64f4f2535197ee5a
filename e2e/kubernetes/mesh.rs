//! Agents in their clusters, installed as users install them: by `quorate mesh install`, and behind gateways.

use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use serde_json::{Value, json};

use crate::cluster::{Cluster, SYSTEM, namespace, until};
use crate::namespaces;
use crate::ports::{GATEWAY_PORT, MESH_PORT};

/// The mesh of the tests.
pub(crate) const MESH: &str = "6f0c8d1e-0000-4000-8000-000000000001";
/// The federation of most cases.
pub(crate) const MAIN: &str = "main";
/// How long a deletion may take.
const GONE: Duration = Duration::from_mins(5);
/// How long an agent may take to come up.
const UP: Duration = Duration::from_mins(3);

/// What the second name of each image of etcd ends with (node.sh).
pub(crate) const SECOND_TAG: &str = "-again";

/// How the clusters reach each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exposure {
    Gateway,
    NodePort,
}

static EXPOSURE: OnceLock<Exposure> = OnceLock::new();

/// Names that of the case that this process runs.
pub(crate) fn set_exposure(exposure: Exposure) -> Result<()> {
    EXPOSURE.set(exposure).ok().context("each case needs its own process: run them with make e2e-kubernetes")
}

pub(crate) fn exposure() -> Exposure {
    EXPOSURE.get().copied().unwrap_or(Exposure::Gateway)
}

/// The section `mesh` of the values. With a gateway it is what `mesh install` writes.
fn mesh_values(cluster: &Cluster, others: &[Cluster], build: &Value) -> Value {
    let gateway = json!({"service": {"loadBalancerIP": cluster.gateway()}, "podAnnotations": build, "minReadySeconds": 0});
    let mut mesh = json!({"id": MESH, "trustDomain": "quorate.test", "gateway": gateway});
    let mut peers: Vec<&Cluster> = others.iter().collect();
    if exposure() == Exposure::Gateway {
        peers.extend(others.first().map(|_| cluster));
        peers.sort_by_key(|peer| &peer.name);
    } else {
        mesh["service"] = json!({"type": "NodePort", "nodePort": MESH_PORT});
    }
    mesh["exposure"] = json!({"mode": format!("{:?}", exposure())});
    mesh["peers"] = peers.iter().map(|peer| json!({"name": peer.name, "endpoint": endpoint(peer)})).collect();
    mesh
}

/// Where other clusters reach the active agent of this one.
pub(crate) fn endpoint(cluster: &Cluster) -> String {
    match exposure() {
        Exposure::Gateway => format!("{}:{GATEWAY_PORT}", cluster.gateway()),
        Exposure::NodePort => format!("{}:{MESH_PORT}", cluster.node()),
    }
}

/// The values of one cluster's release.
pub(crate) fn values(cluster: &Cluster, others: &[Cluster]) -> Value {
    // The versions in the images: `QUORATE_ETCD_VERSIONS=3.5=3.5.35,3.6=3.6.16`.
    let versions = std::env::var("QUORATE_ETCD_VERSIONS").unwrap_or_default();
    let versions = versions.split(',').filter_map(|pair| pair.split_once('='));
    // Another image or chart under the same name restarts the pods of clusters that are up already.
    let build = json!({"quorate.test/build": std::env::var("QUORATE_BUILD").unwrap_or_default()});
    let images: serde_json::Map<String, Value> = versions
        .map(|(minor, version)| (minor.to_owned(), json!(format!("quorate.test/etcd:{version}"))))
        .collect();
    // A packed chart names its own image.
    let image = match std::env::var_os("QUORATE_DIST") {
        Some(_) => json!({}),
        None => json!({"repository": "quorate.test/quorate", "tag": "dev"}),
    };
    json!({
        "cluster": {"name": cluster.name, "zones": cluster.zones()},
        "image": image,
        "mesh": mesh_values(cluster, others, &build),
        "backups": {"endpoints": true},
        "podAnnotations": build,
        "members": {
            "etcdImages": images,
            "storage": {"size": "1Gi"},
            // Twenty members fit on a node with two processors.
            "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}},
        },
    })
}

/// Installs the charts in one cluster, and waits for its agents.
pub(crate) async fn install(cluster: &Cluster, values: &Value) -> Result<()> {
    cluster
        .helm(&[
            "upgrade",
            "--install",
            "quorate-crds",
            &cluster.chart("quorate-crds"),
            "--namespace",
            SYSTEM,
            "--create-namespace",
        ])
        .await?;
    release(cluster, SYSTEM, "quorate", values).await
}

/// Installs or upgrades one release of the agents, and waits for them.
pub(crate) async fn release(cluster: &Cluster, namespace: &str, name: &str, values: &Value) -> Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), values.to_string())?;
    let file = file.path().display().to_string();
    let chart = cluster.chart("quorate");
    cluster
        .helm(&["upgrade", "--install", name, &chart, "--namespace", namespace, "--values", &file])
        .await?;
    rolled_out(cluster, namespace).await
}

/// Replaces the agents by those of an earlier commit, with its charts and with the image of this tag.
pub(crate) async fn install_release(
    clusters: &[Cluster],
    (commit, tag): (&str, &str),
    change: impl Fn(&mut Value),
) -> Result<()> {
    let (east, folder) = (&clusters[0], tempfile::tempdir()?);
    east.prepare_shell(folder.path()).await?;
    let root = east.file("");
    east.shell(folder.path(), &format!("git -C '{}' archive {commit} charts | tar -x", root.display()))
        .await?;
    let install = async |cluster: &Cluster| {
        let (name, mut values) = (&cluster.name, values_beside(clusters, cluster));
        values["image"]["tag"] = tag.into();
        values["mesh"]["gateway"].as_object_mut().map(|gateway| gateway.remove("minReadySeconds"));
        change(&mut values);
        std::fs::write(folder.path().join(name), values.to_string())?;
        // Today's agents would lack permissions under the old chart.
        cluster.kubectl(&["delete", "statefulset/quorate", "-n", SYSTEM, "--cascade=foreground"]).await?;
        let helm = format!("helm --kube-context {name} -n {SYSTEM} upgrade");
        let both =
            format!("{helm} quorate-crds charts/quorate-crds && {helm} quorate charts/quorate -f {name}");
        east.shell(folder.path(), &both).await?;
        rolled_out(cluster, SYSTEM).await
    };
    try_join_all(clusters.iter().map(install)).await.map(drop)
}

/// Changes the usual values of the agents in all clusters at once.
pub(crate) async fn change_values(clusters: &[Cluster], change: impl Fn(&mut Value)) -> Result<()> {
    let changed = async |cluster| {
        let mut values = values_beside(clusters, cluster);
        change(&mut values);
        release(cluster, SYSTEM, "quorate", &values).await
    };
    try_join_all(clusters.iter().map(changed)).await.map(drop)
}

/// Waits until the agents and gateways of a namespace are rolled out.
pub(crate) async fn rolled_out(cluster: &Cluster, namespace: &str) -> Result<()> {
    let all = ["rollout", "status", "statefulset,deployment", "-l", "app.kubernetes.io/name=quorate"];
    cluster.kubectl(&[&all[..], &["-n", namespace, "--timeout=180s"]].concat()).await.map(drop)
}

/// Stops all agents of these clusters for the time of some work.
pub(crate) async fn without_agents(
    clusters: &[Cluster],
    work: impl Future<Output = Result<()>>,
) -> Result<()> {
    for cluster in clusters {
        cluster.kubectl(&["scale", "statefulset/quorate", "-n", SYSTEM, "--replicas=0"]).await?;
    }
    for cluster in clusters {
        until("the end of the agents", GONE, async || {
            Ok(cluster.names(SYSTEM, "pod", "app.kubernetes.io/name=quorate").await?.is_empty().then_some(()))
        })
        .await?;
    }
    let result = work.await;
    for cluster in clusters {
        cluster.kubectl(&["scale", "statefulset/quorate", "-n", SYSTEM, "--replicas=2"]).await?;
    }
    for cluster in clusters {
        rolled_out(cluster, SYSTEM).await?;
    }
    result
}

/// The values of one cluster's release, with all others as its peers.
pub(crate) fn values_beside(clusters: &[Cluster], cluster: &Cluster) -> Value {
    let others: Vec<Cluster> = clusters.iter().filter(|other| other.name != cluster.name).cloned().collect();
    values(cluster, &others)
}

/// Whether the agents of a cluster run with exactly these values.
async fn installed(cluster: &Cluster, values: &Value) -> bool {
    let found = cluster.helm(&["get", "values", "quorate", "--namespace", SYSTEM, "-o", "json"]).await;
    found.is_ok_and(|found| serde_json::from_str::<Value>(&found).is_ok_and(|found| found == *values))
}

/// Ensures that all clusters have agents with the usual values, whatever an earlier case has made of them.
pub(crate) async fn ready(clusters: &[Cluster]) -> Result<()> {
    let namespaces =
        try_join_all(clusters.iter().map(|cluster| cluster.get("", "namespace", SYSTEM))).await?;
    // The program has its own charts, so those of `make dist` are installed with Helm.
    let own_charts = std::env::var_os("QUORATE_DIST").is_none();
    if own_charts && exposure() == Exposure::Gateway && namespaces.iter().all(Option::is_none) {
        return install_as_users_do(clusters).await;
    }
    let usual = async |cluster: &Cluster| {
        let values = values_beside(clusters, cluster);
        if !installed(cluster, &values).await {
            install(cluster, &values).await?;
        }
        cluster.kubectl(&["scale", "statefulset/quorate", "-n", SYSTEM, "--replicas=2"]).await?;
        rolled_out(cluster, SYSTEM).await
    };
    try_join_all(clusters.iter().map(usual)).await?;
    connect(clusters).await
}

/// `mesh install` finds out by itself the names, the zones, the mode of exposure and the addresses of the peers.
async fn install_as_users_do(clusters: &[Cluster]) -> Result<()> {
    let (folder, mut flags) = (tempfile::tempdir()?, Vec::new());
    for cluster in clusters {
        let (mut given, file) = (values_beside(clusters, cluster), folder.path().join(&cluster.name));
        for (section, field) in [("", "cluster"), ("/mesh", "exposure"), ("/mesh", "peers")] {
            given.pointer_mut(section).and_then(Value::as_object_mut).map(|section| section.remove(field));
        }
        std::fs::write(&file, given.to_string())?;
        flags.push(format!("--values={}={}", cluster.name, file.display()));
    }
    install_command(clusters, &flags.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    for cluster in clusters {
        let usual = values_beside(clusters, cluster);
        ensure!(
            installed(cluster, &usual).await,
            "mesh install has given {} other values than {usual}",
            cluster.name
        );
    }
    Ok(())
}

/// Lets the agents of all clusters trust each other.
pub(crate) async fn connect(clusters: &[Cluster]) -> Result<()> {
    // Roots are published seconds after the first agent of a cluster is active.
    let output = until("roots that can be exchanged", UP, async || {
        let mut arguments = vec!["mesh", "connect", "-n", SYSTEM, "-o", "json"];
        arguments.extend(clusters.iter().flat_map(|cluster| ["--context", cluster.name.as_str()]));
        clusters[0].quorate(&arguments).await.map(Some)
    })
    .await?;
    quorate_harness::released::compare("mesh-connect", &output)
}

/// Runs `quorate mesh install` for these clusters; its JSON.
pub(crate) async fn install_command(clusters: &[Cluster], flags: &[&str]) -> Result<Value> {
    let mut arguments = [&["mesh", "install", "-o", "json"], flags].concat();
    arguments.extend(clusters.iter().flat_map(|cluster| ["--context", cluster.name.as_str()]));
    Ok(serde_json::from_str(&clusters[0].quorate(&arguments).await?)?)
}

/// The Services of the case and of the agents that other clusters can reach, each as `TYPE NAME`.
pub(crate) async fn entrances(cluster: &Cluster) -> Result<Vec<String>> {
    let path =
        r#"jsonpath={range .items[?(@.spec.type!="ClusterIP")]}{.spec.type} {.metadata.name}{"\n"}{end}"#;
    let mut found = Vec::new();
    for place in [SYSTEM, namespace()] {
        // The case itself reads through `writes`.
        let listed = cluster
            .kubectl(&["get", "services", "-n", place, "--field-selector=metadata.name!=writes", "-o", path])
            .await?;
        found.extend(listed.lines().map(str::to_owned));
    }
    Ok(found)
}

/// The federation of most cases, with a voter in each cluster.
pub(crate) async fn main(clusters: &[Cluster]) -> Result<()> {
    let text = federation(MAIN, clusters, &json!({"members": 3})).to_string();
    for cluster in clusters {
        cluster.apply(&text).await?;
    }
    until_settled(clusters, MAIN, 3, UP).await
}

/// `kubectl scale` of that federation in each cluster; waits for so many voters.
pub(crate) async fn scale(clusters: &[Cluster], voters: u64) -> Result<()> {
    for cluster in clusters {
        cluster
            .kubectl(&["scale", "federatedetcd", MAIN, "-n", namespace(), &format!("--replicas={voters}")])
            .await?;
    }
    until_settled(clusters, MAIN, voters, Duration::from_mins(5)).await
}

/// A federation of the case, as the commands name it.
pub(crate) fn key(name: &str) -> String {
    format!("{}/{name}", namespace())
}

/// The pod of the member of `main` in a cluster.
pub(crate) fn pod(cluster: &Cluster) -> String {
    format!("{MAIN}-{}-0-0", cluster.name)
}

/// Does something that ends that pod, and waits for the next one. Until then a status may still describe the old pod.
pub(crate) async fn replace_pod(cluster: &Cluster, end: impl Future<Output = Result<()>>) -> Result<()> {
    let uid = async || -> Result<Option<Value>> {
        Ok(cluster.get(namespace(), "pod", &pod(cluster)).await?.map(|pod| pod["metadata"]["uid"].clone()))
    };
    let before = uid().await?.context("no pod")?;
    end.await?;
    until("another pod", UP, async || Ok(uid().await?.filter(|after| *after != before).map(drop))).await
}

/// A `FederatedEtcd`, the same bytes for every cluster.
pub(crate) fn federation(name: &str, clusters: &[Cluster], spec: &Value) -> Value {
    let mut spec = spec.clone();
    if spec["clusters"].is_null() {
        spec["clusters"] = clusters.iter().map(|cluster| json!({"name": cluster.name})).collect();
    }
    json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "FederatedEtcd",
        "metadata": {"name": name, "namespace": namespace()}, "spec": spec,
    })
}

/// The status of a federation, as one cluster reports it.
pub(crate) async fn status(cluster: &Cluster, name: &str) -> Result<Value> {
    let object = cluster.get(namespace(), "federatedetcd", name).await?.context("no such FederatedEtcd")?;
    Ok(object["status"].clone())
}

/// Waits until the agent of the first cluster has forgotten the federations of earlier cases, so that commands need no name.
pub(crate) async fn only_federation(clusters: &[Cluster]) -> Result<()> {
    until("an agent with one federation", GONE, async || {
        namespaces::collect(clusters).await?;
        let all = clusters[0].quorate(&["ask", "/v1/federations", "--context", &clusters[0].name]).await?;
        // The first line is the code of the answer.
        let all: Vec<Value> = serde_json::from_str(all.split_once('\n').unwrap_or_default().1)?;
        Ok((all.len() == 1).then_some(()))
    })
    .await
}

/// Whether a condition is True.
pub(crate) fn holds(status: &Value, kind: &str) -> bool {
    let conditions = status["conditions"].as_array().map_or_default(Vec::as_slice);
    conditions.iter().any(|condition| condition["type"] == kind && condition["status"] == "True")
}

/// Waits until every cluster reports that the federation has all its voters.
pub(crate) async fn until_settled(
    clusters: &[Cluster],
    name: &str,
    voters: u64,
    timeout: Duration,
) -> Result<()> {
    for cluster in clusters {
        let what = format!("{voters} voters of {name} in {}", cluster.name);
        until(&what, timeout, async || {
            let status = status(cluster, name).await?;
            let arithmetic = &status["arithmetic"];
            let all = arithmetic["voters"] == voters && arithmetic["alive"] == voters;
            Ok((all && holds(&status, "Quorate") && status["operation"].is_null()).then_some(()))
        })
        .await?;
    }
    Ok(())
}

/// Deletes a federation in these clusters, and waits until it and its pods are gone there.
pub(crate) async fn delete(clusters: &[Cluster], name: &str) -> Result<()> {
    delete_all(clusters, &[name]).await
}

/// The same for several federations at once.
pub(crate) async fn delete_all(clusters: &[Cluster], names: &[&str]) -> Result<()> {
    begin_deletion(clusters, names).await?;
    let labels = format!("quorate.dev/federation in ({})", names.join(","));
    for cluster in clusters {
        until(&format!("the end of {names:?} in {}", cluster.name), GONE, async || {
            let left = cluster.names(namespace(), "federatedetcd", "").await?;
            let gone = !left.iter().any(|name| names.contains(&name.as_str()));
            Ok((gone && cluster.names(namespace(), "pod", &labels).await?.is_empty()).then_some(()))
        })
        .await?;
    }
    Ok(())
}

/// Deletes federations in all clusters, without waiting for their end.
async fn begin_deletion(clusters: &[Cluster], names: &[&str]) -> Result<()> {
    for cluster in clusters {
        let delete = ["delete", "federatedetcd", "-n", namespace(), "--wait=false", "--ignore-not-found"];
        cluster.kubectl(&[&delete[..], names].concat()).await?;
    }
    Ok(())
}
