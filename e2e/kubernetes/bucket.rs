//! An S3 server in a pod, and what the agents of all clusters need to write there.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_harness::programs;
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use crate::cluster::{Cluster, SYSTEM, namespace, until};
use crate::mesh;

/// Where the federation of a case has its backups.
pub(crate) const PLACE: &str = "s3://backups/main";
/// The Secret with the credentials, as in `docs/backup/drill.yaml`.
const SECRET: &str = "backups";
/// How long the server may take to start, and a Job to end.
const SOON: Duration = Duration::from_mins(3);
/// How long new writes may take to reach the bucket: incremental backups are taken every minute.
const STORED: Duration = Duration::from_mins(3);

/// What the tools of the provider read from their environment.
pub(crate) type Environment = Vec<(&'static str, String)>;

/// The server of a case.
pub(crate) struct Bucket<'a> {
    home: &'a Cluster,
    /// Where it is, from every cluster.
    pub(crate) address: String,
}

impl<'a> Bucket<'a> {
    /// Starts it in one cluster.
    pub(crate) async fn start(home: &'a Cluster) -> Result<Self> {
        let labels = json!({"app": "bucket"});
        let container = json!({
            "name": "s3", "image": "quorate.test/gofakes3:1",
            "args": ["-quiet", "-backend", "memory", "-initialbucket", "backups", "-host", "0.0.0.0:9000"],
            "readinessProbe": {"tcpSocket": {"port": 9000}, "periodSeconds": 1},
            "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
        });
        let user =
            json!({"runAsNonRoot": true, "runAsUser": 65532, "seccompProfile": {"type": "RuntimeDefault"}});
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "bucket", "namespace": namespace(), "labels": labels},
            "spec": {"containers": [container], "securityContext": user},
        });
        home.apply(&pod.to_string()).await?;
        let address = home.expose("bucket", &labels, 9000).await?;
        home.kubectl(&["wait", "--for=condition=Ready", "pod/bucket", "-n", namespace(), "--timeout=120s"])
            .await?;
        Ok(Self { home, address })
    }

    /// Starts it beside the clusters, so that it outlives them. It ends when the process is dropped.
    pub(crate) fn outside(home: &'a Cluster) -> Result<(Self, Child)> {
        let (address, mut server) =
            ("10.99.0.1:19000".to_owned(), Command::new(programs::built("gofakes3")?.join("gofakes3")));
        server.args(["-quiet", "-backend", "memory", "-initialbucket", "backups", "-host", &address]);
        Ok((Self { home, address }, server.kill_on_drop(true).spawn()?))
    }

    /// What its clients need.
    pub(crate) fn environment(&self) -> Environment {
        vec![
            ("AWS_ENDPOINT", format!("http://{}", self.address)),
            ("AWS_ALLOW_HTTP", "true".to_owned()),
            ("AWS_REGION", "us-east-1".to_owned()),
            ("AWS_ACCESS_KEY_ID", "test".to_owned()),
            ("AWS_SECRET_ACCESS_KEY", "test".to_owned()),
        ]
    }

    /// Gives its credentials to the agents of these clusters.
    pub(crate) async fn give_to(&self, clusters: &[Cluster]) -> Result<()> {
        for cluster in clusters {
            secret(cluster, SYSTEM, SECRET, self.environment()).await?;
        }
        mesh::change_values(clusters, |values| values["backups"] = json!({"credentials": SECRET})).await
    }

    /// Waits until the backup at a place in the bucket contains everything up to a revision.
    pub(crate) async fn stored(&self, place: &str, revision: i64) -> Result<()> {
        let (command, environment) = (["snapshot", "list", place, "-o", "json"], self.environment());
        until(&format!("revision {revision} in {place}"), STORED, async || {
            let files: Vec<Value> =
                serde_json::from_str(&self.home.quorate_with(&command, &environment).await?)?;
            let last = files.iter().filter_map(|file| file["lastRevision"].as_i64()).max();
            Ok(last.is_some_and(|last| last >= revision).then_some(()))
        })
        .await
    }
}

/// Puts credentials into a Secret.
pub(crate) async fn secret(
    cluster: &Cluster,
    namespace: &str,
    name: &str,
    environment: Environment,
) -> Result<()> {
    let data: Value = environment.into_iter().map(|(name, value)| (name.to_owned(), json!(value))).collect();
    let metadata = json!({"name": name, "namespace": namespace});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data});
    cluster.apply(&secret.to_string()).await
}

/// Runs the drill of the documentation as a Job, with the images of the tests; its result.
pub(crate) async fn drill(cluster: &Cluster) -> Result<Value> {
    let values = mesh::values(cluster, &[]);
    let etcd = values["members"]["etcdImages"]["3.6"].as_str().context("no image of etcd 3.6")?;
    let text = std::fs::read_to_string(cluster.file("docs/backup/drill.yaml"))?;
    let ours = [
        ("ghcr.io/quorate/quorate:latest", "quorate.test/quorate:dev"),
        ("gcr.io/etcd-development/etcd:v3.6.16", etcd),
    ];
    let text = ours.iter().try_fold(text, |text, (theirs, ours)| {
        ensure!(text.contains(theirs), "the drill has another image than {theirs}");
        Ok(text.replace(theirs, ours))
    })?;
    cluster.apply(&text).await?;
    cluster.kubectl(&["delete", "job/drill", "-n", SYSTEM, "--ignore-not-found"]).await?;
    cluster.kubectl(&["create", "job", "--from=cronjob/etcd-drill", "drill", "-n", SYSTEM]).await?;
    let ended = until("the end of the drill", SOON, async || {
        let job = cluster.get(SYSTEM, "job", "drill").await?.context("no Job")?;
        let count = |what: &str| job["status"][what].as_u64().unwrap_or_default();
        Ok((count("succeeded") + count("failed") > 0).then(|| count("succeeded") > 0))
    });
    let succeeded = ended.await?;
    let text = cluster.kubectl(&["logs", "job/drill", "-n", SYSTEM, "--all-containers"]).await?;
    ensure!(succeeded, "the drill failed: {text}");
    // The Job first: it is collected as soon as its CronJob is gone.
    cluster.kubectl(&["delete", "job/drill", "cronjob/etcd-drill", "-n", SYSTEM]).await?;
    let begin = text.find('{').context("the drill has printed no result")?;
    Ok(serde_json::from_str(&text[begin..])?)
}
