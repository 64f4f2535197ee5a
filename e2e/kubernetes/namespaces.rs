//! The namespaces of cases. A case only begins the deletion of its federations, which takes a quarter of a minute;
//! later cases delete its namespaces.

use anyhow::Result;
use futures::future::try_join_all;
use serde_json::json;

use crate::cluster::{Cluster, namespace};

/// Its value is the namespace of the case that has made one.
const CASE: &str = "quorate.test/case";
/// That case has ended.
const ENDED: &str = "quorate.test/ended";

/// Creates one that enforces the restricted pod security standard.
pub(crate) async fn create(cluster: &Cluster, name: &str) -> Result<()> {
    let labels = json!({"pod-security.kubernetes.io/enforce": "restricted", CASE: namespace()});
    let object =
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}});
    cluster.apply(&object.to_string()).await
}

/// Deletes the servers that a case has started. A pod without a controller would stop the drain of a later case.
pub(crate) async fn stop_servers(cluster: &Cluster, namespace: &str, wait: bool) -> Result<()> {
    let wait = format!("--wait={wait}");
    cluster
        .kubectl(&["delete", "pods", "-l", "app", "-n", namespace, "--grace-period=1", &wait])
        .await
        .map(drop)
}

/// Stops what runs in those of one case, or in those of all other cases than this one.
pub(crate) async fn end(clusters: &[Cluster], case: Option<&str>) -> Result<()> {
    let which = case.map_or_else(|| format!("!={}", namespace()), |case| format!("={case}"));
    let labels = format!("!{ENDED},{CASE},{CASE}{which}");
    let in_cluster = async |cluster: &Cluster| {
        for name in cluster.names("", "namespace", &labels).await? {
            let all = ["federatedetcds", "--all", "-n", &name];
            cluster.kubectl(&[&["annotate"], &all[..], &["quorate.dev/orphan-"]].concat()).await?;
            cluster.kubectl(&[&["delete"], &all[..], &["--wait=false"]].concat()).await?;
            stop_servers(cluster, &name, false).await?;
            cluster.kubectl(&["label", "--overwrite", "namespace", &name, &format!("{ENDED}=true")]).await?;
        }
        anyhow::Ok(())
    };
    try_join_all(clusters.iter().map(in_cluster)).await.map(drop)
}

/// Deletes those of ended cases whose federations are gone in all clusters.
pub(crate) async fn collect(clusters: &[Cluster]) -> Result<()> {
    for cluster in clusters {
        for name in cluster.names("", "namespace", ENDED).await? {
            let left = try_join_all(clusters.iter().map(|any| any.names(&name, "federatedetcd", ""))).await?;
            if left.iter().all(Vec::is_empty) {
                cluster
                    .kubectl(&["delete", "namespace", &name, "--wait=false", "--ignore-not-found"])
                    .await?;
            }
        }
    }
    Ok(())
}
