//! What is reported of backups when a name is used again, or a whole cluster is gone.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use serde_json::{Value, json};

use crate::case::Measured;
use crate::cluster::{Cluster, namespace, until};
use crate::mesh::{self, MAIN};
use crate::writes::Writes;

const SOON: Duration = Duration::from_mins(3);
const NAME: &str = "twice";

async fn ask(cluster: &Cluster, args: &[&str]) -> Result<Value> {
    let text = cluster.quorate(&[args, &["--context", &cluster.name, "-o", "json"]].concat()).await?;
    serde_json::from_str(&text).context(text)
}

/// Creates an etcd, backs it up, and deletes it with its volume and record. Returns its uid and its full snapshot.
async fn liveness(here: &[Cluster]) -> Result<(Value, Value)> {
    let (cluster, single) = (&here[0], json!({"members": 1, "allowSingleVoter": true}));
    cluster.apply(&mesh::federation(NAME, here, &single).to_string()).await?;
    mesh::until_settled(here, NAME, 1, SOON).await?;
    let done = Writes::start(here, NAME).await?.done().await?;
    let saved = ask(cluster, &["snapshots", &mesh::key(NAME), "--now"]).await?[0]["sites"][0].clone();
    ensure!(saved["revision"] == done.revision, "etcd is at revision {}: {saved}", done.revision);
    let uid = mesh::status(cluster, NAME).await?["uid"].clone();
    mesh::delete(here, NAME).await?;
    let ours = format!("quorate.dev/federation={NAME}");
    for kind in ["pvc", "secrets"] {
        let all = [kind, "-n", namespace(), "-l", &ours];
        cluster.kubectl(&[&["annotate"], &all[..], &["quorate.dev/unprotected=true"]].concat()).await?;
        cluster.kubectl(&[&["delete"], &all[..]].concat()).await?;
    }
    Ok((uid, saved["snapshot"].clone()))
}

/// The agent keeps running all the time.
pub(super) fn same_name(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (first, second) = (liveness(&clusters[..1]).await?, liveness(&clusters[..1]).await?);
        ensure!(first.0 != second.0 && first.1 != second.1, "{first:?} and {second:?}");
        until("an agent that has forgotten the federation", SOON, async || {
            let text =
                clusters[0].quorate(&["ask", "/v1/federations", "--context", &clusters[0].name]).await?;
            Ok((!text.contains(namespace())).then_some(()))
        })
        .await?;
        let listed = ask(&clusters[0], &["snapshots", &mesh::key(NAME), "--deleted"]).await?;
        ensure!(listed.as_array().is_some_and(|all| all.len() == 2), "{listed}");
        for (uid, _) in [first, second] {
            ask(&clusters[0], &["snapshots", "--delete", uid.as_str().context("no uid")?, "--yes"]).await?;
        }
        let listed = ask(&clusters[0], &["snapshots", &mesh::key(NAME), "--deleted"]).await?;
        ensure!(listed == json!([]), "{listed}");
        Ok(Measured::default())
    }
    .boxed_local()
}

pub(super) fn gone(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let (east, west) = (&clusters[0], &clusters[1]);
        ask(east, &["snapshots", &mesh::key(MAIN), "--now"]).await?;
        west.script("stop", &[]).await?;
        let uncounted = until("a cluster that is named and not counted", SOON, async || {
            let status = mesh::status(east, MAIN).await?;
            let (backup, ready) = (&status["backup"], mesh::holds(&status, "BackupReady"));
            let named = backup["unreachable"][0]["site"] == west.name.as_str();
            Ok((named && backup["sites"] == json!(["east", "north"]) && !ready).then_some(()))
        })
        .await;
        west.script("start", &[]).await?;
        uncounted?;
        mesh::until_settled(&clusters, MAIN, 3, SOON).await.map(|()| Measured::default())
    }
    .boxed_local()
}
