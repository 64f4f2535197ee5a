//! Backups without any configuration: all agents keep copies, and restore the federation when most of it is lost.

mod history;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::bucket::{self, Bucket};
use crate::case::{Case, Measured};
use crate::cluster::{Cluster, SYSTEM, namespace, until};
use crate::faults::lose;
use crate::mesh::{self, MAIN};
use crate::own::Own;
use crate::writes::Writes;

/// How long new writes may take to reach the copies of every cluster.
const SAVED: Duration = Duration::from_mins(3);
/// How long the loss of a majority may take to reach the status.
const REPORTED: Duration = Duration::from_mins(2);
/// How long it may take until there are three voters again.
const RESTORED: Duration = Duration::from_mins(5);

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::healthy("backups::another_agent_goes_on_with_them", agent),
    Case::shared("backups::agents_that_wait_keep_those_of_a_single_cluster", standbys),
    Case::shared("backups::two_volumes_are_lost_at_once_and_all_of_it_comes_back", copies)
        .etcd_clusters(2)
        .gate(),
    Case::shared("backups::the_member_that_is_left_brings_back_what_no_backup_has", survivor)
        .etcd_clusters(2),
    Case::shared("backups::a_job_restores_from_a_bucket_while_a_cluster_is_away", bucket),
    Case::shared("backups::the_same_name_again_has_its_own", history::same_name).etcd_clusters(2),
    Case::healthy("backups::a_cluster_that_is_gone_is_not_counted", history::gone),
];

/// Waits until every cluster reports that all of them have a backup up to a revision.
async fn saved(clusters: &[Cluster], revision: i64) -> Result<()> {
    for cluster in clusters {
        until(&format!("copies up to {revision}, reported by {}", cluster.name), SAVED, async || {
            let status = mesh::status(cluster, MAIN).await?;
            let backup = &status["backup"];
            let holders = backup["sites"].as_array().map_or(0, Vec::len);
            let far = backup["revision"].as_i64().is_some_and(|saved| saved >= revision);
            Ok((holders == clusters.len() && far && mesh::holds(&status, "BackupReady")).then_some(()))
        })
        .await?;
    }
    Ok(())
}

/// An operator requests a backup, and waits for it as for any object.
async fn asked(cluster: &Cluster, revision: i64) -> Result<()> {
    let object = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "EtcdSnapshot",
        "metadata": {"name": "now", "namespace": namespace()}, "spec": {"federation": MAIN},
    });
    cluster.apply(&object.to_string()).await?;
    let wait = ["wait", "--for=condition=Saved", "etcdsnapshot/now", "-n", namespace(), "--timeout=120s"];
    cluster.kubectl(&wait).await?;
    let status =
        cluster.get(namespace(), "etcdsnapshot", "now").await?.context("no EtcdSnapshot")?["status"].clone();
    ensure!(
        status["revision"].as_i64() >= Some(revision),
        "less than revision {revision} is saved: {status}"
    );
    cluster.kubectl(&["delete", "etcdsnapshot/now", "-n", namespace()]).await.map(drop)
}

/// What gardenlet does before it hibernates a cluster: it requests a full snapshot from the Service and waits for it.
async fn called(cluster: &Cluster, revision: i64) -> Result<()> {
    let service = format!("{MAIN}-client");
    let object = cluster.get(namespace(), "service", &service).await?.context("no Service for clients")?;
    let address = object["spec"]["clusterIP"].as_str().context("a Service without an address")?;
    let files = tempfile::tempdir()?;
    let secret =
        cluster.secret(namespace(), &format!("{service}-tls")).await?.context("no Secret for clients")?;
    for (name, content) in secret {
        std::fs::write(files.path().join(name), content)?;
    }
    let host = format!("{service}.{}:8080", namespace());
    // From a node, since Services are known only there.
    let network = format!("--net={}", cluster.network().display());
    // Only the active agent opens the port, and a standby agent counts as rolled out too.
    until("the port for backups", REPORTED, async || {
        let probe = [&network, "socat", "-u", "/dev/null", &format!("TCP:{address}:8080,connect-timeout=5")];
        Ok(Command::new("nsenter").args(probe).output().await?.status.success().then_some(()))
    })
    .await?;
    let output = Command::new("nsenter")
        .arg(&network)
        .args(["curl", "--silent", "--show-error", "--fail-with-body", "--max-time", "120"])
        .args(["--cacert", "ca.crt", "--cert", "tls.crt", "--key", "tls.key"])
        .args([
            "--resolve",
            &format!("{host}:{address}"),
            &format!("https://{host}/snapshot/full?final=true"),
        ])
        .current_dir(files.path())
        .output()
        .await?;
    let (text, error) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{text}{error}");
    let reported: Value = serde_json::from_str(&text)?;
    ensure!(reported["kind"] == "Full" && reported["lastRevision"].as_i64() >= Some(revision), "{reported}");
    Ok(())
}

/// All agents are restarted, one after the other; backups and their copies continue.
fn agent(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        saved(&clusters, 1).await?;
        for cluster in &clusters {
            cluster.kubectl(&["rollout", "restart", "statefulset/quorate", "-n", SYSTEM]).await?;
        }
        for cluster in &clusters {
            mesh::rolled_out(cluster, SYSTEM).await?;
        }
        writes.go_on().await?;
        let done = writes.done().await?;
        called(&clusters[0], done.revision).await?;
        saved(&clusters, done.revision).await?;
        done.kept().await
    }
    .boxed_local()
}

/// The volume of the active agent is lost with its pod, and the next agent has the same backups.
fn standbys(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (north, here) = (&clusters[2], &clusters[2..]);
        let spec = json!({"clusters": [{"name": north.name, "zones": north.zones()}]});
        north.apply(&mesh::federation("alone", here, &spec).to_string()).await?;
        mesh::until_settled(here, "alone", 3, RESTORED).await?;
        let done = Writes::start(here, "alone").await?.done().await?;
        let name = mesh::key("alone");
        let held = async || {
            let text = north.quorate(&["snapshots", &name, "--context", &north.name, "-o", "json"]).await?;
            let reported: Value = serde_json::from_str(&text).context(text)?;
            let site = reported[0]["sites"][0].clone();
            Ok((site["revision"].as_i64() >= Some(done.revision)).then_some(site))
        };
        let before = until("copies on two volumes", SAVED, async || {
            Ok(held().await?.filter(|site: &Value| site["volumes"].as_u64() == Some(2)))
        })
        .await?;
        let lease = north.get(SYSTEM, "lease", "quorate").await?.context("no Lease")?;
        let holder = lease["spec"]["holderIdentity"].as_str().unwrap_or_default();
        let pod = holder.split('_').next().unwrap_or_default();
        north.kubectl(&["delete", "pvc", "-n", SYSTEM, &format!("backups-{pod}"), "--wait=false"]).await?;
        north.kubectl(&["delete", "pod", "-n", SYSTEM, pod]).await?;
        let after = until("the same backups with the next agent", SAVED, held).await?;
        ensure!(after["snapshot"] == before["snapshot"], "{after} instead of {before}");
        let measured = done.kept().await?;
        mesh::delete(here, "alone").await?;
        Ok(measured)
    }
    .boxed_local()
}

/// A majority of the members loses its data, and one command restores the federation.
async fn recover(clusters: &[Cluster], from: &[&str]) -> Result<Value> {
    let before = mesh::status(&clusters[0], MAIN).await?;
    let settings = json!({"clientService": {"labels": {"team": "shop"}}});
    let mut object = mesh::federation(MAIN, clusters, &json!({"members": 3, "kubernetes": settings}));
    object["metadata"]["labels"] = json!({"team": "shop"});
    for cluster in clusters {
        // Client-side, as users do: the next such apply removes whatever its own document lacks.
        cluster.kubectl_with(&["apply", "-f", "-"], &object.to_string()).await?;
    }
    futures::future::try_join(lose(&clusters[1]), lose(&clusters[2])).await?;
    until("QuorumLost in the only cluster with data", REPORTED, async || {
        Ok((!mesh::holds(&mesh::status(&clusters[0], MAIN).await?, "Quorate")).then_some(()))
    })
    .await?;
    let federation = mesh::key(MAIN);
    let mut arguments = vec!["recover", &federation, "--yes", "--output", "json", "--timeout", "400"];
    let contexts: Vec<&str> =
        clusters.iter().flat_map(|cluster| ["--context", cluster.name.as_str()]).collect();
    arguments.extend(&contexts);
    let text = clusters[0].quorate(&[&arguments, from].concat()).await?;
    let reported: Value = serde_json::from_str(&text).context(text)?;
    mesh::until_settled(clusters, MAIN, 3, RESTORED).await?;
    let mut by_a_job = false;
    for cluster in clusters {
        let log = cluster.kubectl(&["logs", "-n", namespace(), &mesh::pod(cluster), "-c", "etcd"]).await?;
        by_a_job |= log.contains("the data were restored in advance");
        let found = cluster.get(namespace(), "federatedetcd", MAIN).await?.context("no FederatedEtcd")?;
        let kept = found["metadata"]["labels"]["team"] == "shop" && found["spec"]["kubernetes"] == settings;
        ensure!(kept, "more than spec.restore has changed in {}: {found}", cluster.name);
        let now = &found["status"];
        ensure!(
            now["clusterId"] != before["clusterId"],
            "{} has the etcd that lost its majority",
            cluster.name
        );
        ensure!(now["epoch"].as_u64() > before["epoch"].as_u64(), "{} is in the old epoch", cluster.name);
    }
    ensure!(by_a_job, "no member has started on data that a Job had restored");
    // The original file takes the lines of the restore away.
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), object.to_string())?;
    let apply = ["apply", "-f", &file.path().to_string_lossy(), "--yes", "--timeout", "120"];
    clusters[0].quorate(&[&apply[..], &contexts].concat()).await?;
    Ok(reported)
}

fn copies(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let done = Writes::start(&clusters, MAIN).await?.done().await?;
        asked(&clusters[1], done.revision).await?;
        saved(&clusters, done.revision).await?;
        let reported = recover(&clusters, &["--from", "snapshot"]).await?;
        ensure!(reported["savedRevision"].as_i64() >= Some(done.revision), "{reported}");
        done.kept().await
    }
    .boxed_local()
}

fn survivor(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        // The last revision was read through the surviving member, which has everything up to there.
        let done = Writes::start(&clusters, MAIN).await?.done().await?;
        let reported = recover(&clusters, &[]).await?;
        ensure!(reported["mode"] == "Survivors", "{reported}");
        done.kept().await
    }
    .boxed_local()
}

fn bucket(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let bucket = Bucket::start(&clusters[2]).await?;
        bucket.give_to(&clusters).await?;
        let spec = json!({"members": 3, "backup": {"store": bucket::PLACE}});
        let own = Own { clusters: &clusters, name: "drilled" };
        let done = own.begin(&spec).await?.done().await?;
        bucket.stored(bucket::PLACE, done.revision).await?;
        clusters[1].script("stop", &[]).await?;
        let found = bucket::drill(&clusters[0]).await;
        clusters[1].script("start", &[]).await?;
        let found = found?;
        ensure!(found["revision"].as_i64() >= Some(done.revision), "{found}");
        ensure!(found["provenAt"].as_i64() > Some(0), "it was not compared with the running etcd: {found}");
        own.settled().await?;
        let measured = done.kept().await?;
        mesh::delete(&clusters, own.name).await.map(|()| measured)
    }
    .boxed_local()
}
