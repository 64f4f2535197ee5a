//! How a federation ends in a cluster, and how it is created again.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use serde_json::json;

use crate::case::{Case, Measured};
use crate::cluster::{Cluster, namespace, until};
use crate::mesh::{self, MAIN};
use crate::writes::Writes;

const SOON: Duration = Duration::from_mins(3);
/// The Services of members stay for a minute after their removal.
const GONE: Duration = Duration::from_mins(3);

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::shared("deletion::deleted_in_one_cluster_it_goes_on", drift),
    Case::shared("deletion::let_go_it_goes_on_and_is_taken_up_again", let_go),
    Case::shared("deletion::deleted_everywhere_and_applied_again_it_has_its_data", again),
];

async fn delete(cluster: &Cluster, name: &str) -> Result<()> {
    cluster.kubectl(&["delete", "federatedetcd", name, "-n", namespace(), "--wait=false"]).await.map(drop)
}

fn drift(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        delete(&clusters[2], MAIN).await?;
        until("drift that is named", SOON, async || {
            let status = mesh::status(&clusters[0], MAIN).await?;
            Ok((!mesh::holds(&status, "SpecAgreed")).then_some(()))
        })
        .await?;
        writes.go_on().await?;
        let there = clusters[2].get(namespace(), "pod", &mesh::pod(&clusters[2])).await?;
        ensure!(there.is_some(), "its member is gone although the others want it");
        ensure!(
            mesh::status(&clusters[2], MAIN).await.is_ok(),
            "the FederatedEtcd is gone although its member is not"
        );
        writes.kept().await
    }
    .boxed_local()
}

/// Releases a federation with an annotation: the object is deleted, and everything that belonged to it stays.
fn let_go(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (east, single) = (&clusters[..1], json!({"members": 1, "allowSingleVoter": true}));
        let file = mesh::federation("orphan", east, &single).to_string();
        east[0].apply(&file).await?;
        mesh::until_settled(east, "orphan", 1, SOON).await?;
        let writes = Writes::start(east, "orphan").await?;
        let uid = mesh::status(&east[0], "orphan").await?["uid"].clone();
        let annotate = ["annotate", "federatedetcd", "orphan", "-n", namespace(), "quorate.dev/orphan=true"];
        east[0].kubectl(&annotate).await?;
        east[0].kubectl(&["delete", "federatedetcd", "orphan", "-n", namespace(), "--timeout=60s"]).await?;
        // Objects with an owner would be deleted within seconds.
        tokio::time::sleep(Duration::from_secs(10)).await;
        writes.go_on().await?;
        east[0].apply(&file).await?;
        mesh::until_settled(east, "orphan", 1, SOON).await?;
        ensure!(mesh::status(&east[0], "orphan").await?["uid"] == uid, "another etcd has taken its place");
        let measured = writes.kept().await?;
        mesh::delete(east, "orphan").await?;
        Ok(measured)
    }
    .boxed_local()
}

fn again(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let before = Writes::start(&clusters, MAIN).await?.done().await?;
        let uid = mesh::status(&clusters[0], MAIN).await?["uid"].clone();
        mesh::delete(&clusters, MAIN).await?;
        for cluster in &clusters {
            let claim = cluster.get(namespace(), "pvc", &format!("data-{}", mesh::pod(cluster))).await?;
            claim.with_context(|| format!("the volume of {} is gone", cluster.name))?;
            // Each uses ports of the nodes, of which there are not many.
            let services = ["get", "services", "-n", namespace(), "-o", "name", "-l"];
            let ours = format!("quorate.dev/federation={MAIN}");
            until("the end of the Services", GONE, async || {
                let left = cluster.kubectl(&[&services[..], &[&ours]].concat()).await?;
                Ok(left.trim().is_empty().then_some(()))
            })
            .await?;
        }
        mesh::main(&clusters).await?;
        ensure!(mesh::status(&clusters[0], MAIN).await?["uid"] == uid, "another etcd has taken its place");
        before.kept().await?;
        Writes::start(&clusters, MAIN).await?.kept().await
    }
    .boxed_local()
}
