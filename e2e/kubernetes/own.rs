//! A federation with a voter in each cluster, and with another name and spec than the usual one.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::case::Measured;
use crate::cluster::{Cluster, namespace, until};
use crate::mesh;
use crate::writes::Writes;

/// How long a change of it may take.
pub(crate) const CHANGED: Duration = Duration::from_mins(5);

/// A federation of a case's own.
pub(crate) struct Own<'a> {
    pub(crate) clusters: &'a [Cluster],
    pub(crate) name: &'static str,
}

impl Own<'_> {
    pub(crate) async fn begin(&self, spec: &Value) -> Result<Writes> {
        self.apply(spec).await?;
        self.settled().await?;
        Writes::start(self.clusters, self.name).await
    }

    pub(crate) async fn apply(&self, spec: &Value) -> Result<()> {
        let text = mesh::federation(self.name, self.clusters, spec).to_string();
        for cluster in self.clusters {
            cluster.apply(&text).await?;
        }
        Ok(())
    }

    pub(crate) async fn settled(&self) -> Result<()> {
        mesh::until_settled(self.clusters, self.name, 3, CHANGED).await
    }

    pub(crate) fn pod(&self, cluster: &Cluster) -> String {
        format!("{}-{}-0-0", self.name, cluster.name)
    }

    /// Waits for a condition on the status and the pod, in each cluster. Returns what identifies their containers.
    pub(crate) async fn until(
        &self,
        what: &str,
        good: impl Fn(&Value, &Value) -> bool,
    ) -> Result<Vec<Value>> {
        let mut containers = Vec::new();
        for cluster in self.clusters {
            let what = format!("{what} in {}", cluster.name);
            let found = until(&what, CHANGED, async || {
                let pod = cluster.get(namespace(), "pod", &self.pod(cluster)).await?.unwrap_or_default();
                Ok(good(&mesh::status(cluster, self.name).await?, &pod)
                    .then(|| etcd(&pod)["containerID"].clone()))
            });
            containers.push(found.await?);
        }
        Ok(containers)
    }

    pub(crate) async fn ids(&self) -> Result<Vec<Value>> {
        let status = mesh::status(&self.clusters[0], self.name).await?;
        let ids = status["members"].as_array().context("no members")?.iter().map(|m| m["id"].clone());
        Ok(ids.chain([status["clusterId"].clone()]).collect())
    }

    pub(crate) async fn claims(&self) -> Result<Vec<Value>> {
        let mut uids = Vec::new();
        for cluster in self.clusters {
            let claim = cluster.get(namespace(), "pvc", &format!("data-{}", self.pod(cluster))).await?;
            uids.push(claim.context("no claim")?["metadata"]["uid"].clone());
        }
        Ok(uids)
    }

    pub(crate) async fn end(&self, writes: Writes, fewest: usize) -> Result<Measured> {
        self.settled().await?;
        writes.go_on().await?;
        ensure!(writes.fewest() >= fewest, "only {} voters answered at some time", writes.fewest());
        let measured = writes.kept().await?;
        mesh::delete(self.clusters, self.name).await?;
        Ok(measured)
    }
}

/// The status of the container of etcd.
pub(crate) fn etcd(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]
}
