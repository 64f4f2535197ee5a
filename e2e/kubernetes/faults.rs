//! What happens to members in the cases of several subjects.

use anyhow::{Context as _, Result};

use crate::cluster::{Cluster, namespace};
use crate::mesh;

/// Deletes the volume of the member of a cluster, and its pod.
pub(crate) async fn lose(cluster: &Cluster) -> Result<()> {
    let (pod, claim) = (mesh::pod(cluster), format!("data-{}", mesh::pod(cluster)));
    cluster.kubectl(&["annotate", "pvc", "-n", namespace(), &claim, "quorate.dev/unprotected=true"]).await?;
    // It stays until no pod uses it any more.
    cluster.kubectl(&["delete", "pvc", "-n", namespace(), &claim, "--wait=false"]).await?;
    cluster.kubectl(&["delete", "pod", "-n", namespace(), &pod]).await.map(drop)
}

/// The name of the node of a pod.
pub(crate) async fn node_of(cluster: &Cluster, pod: &str) -> Result<String> {
    let pod = cluster.get(namespace(), "pod", pod).await?.context("no pod")?;
    Ok(pod["spec"]["nodeName"].as_str().context("no node")?.to_owned())
}

/// Drains the node of a pod as an operator does, and uncordons it.
pub(crate) async fn drain(cluster: &Cluster, pod: &str) -> Result<()> {
    let node = &*node_of(cluster, pod).await?;
    let flags = ["--ignore-daemonsets", "--delete-emptydir-data", "--timeout=300s"];
    let drained = cluster.kubectl(&[&["drain", node][..], &flags].concat()).await;
    cluster.kubectl(&["uncordon", node]).await?;
    drained.map(drop)
}

/// The process id of the first etcd of `main` in a cluster.
pub(crate) fn etcd_of(cluster: &Cluster, namespace: &str) -> Result<i32> {
    let flag =
        format!("--initial-advertise-peer-urls=https://main-{}-0.{namespace}.svc:2380\0", cluster.name);
    let is_etcd = |pid: &i32| {
        std::fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.contains(&flag))
    };
    let mut pids =
        std::fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.find(is_etcd).with_context(|| format!("{namespace} has no etcd in {}", cluster.name))
}
