//! Follows the pages of the manual on Kubernetes, with the agents that the clusters already have.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture, try_join_all};
use serde_json::{Value, json};

use crate::case::{Case, Measured};
use crate::cluster::{Cluster, namespace, until};
use crate::mesh::{self, MAIN};
use crate::terminal::Terminal;
use crate::writes::Writes;
use crate::{application, faults};

/// How long the federation may take to have all its voters after a page.
const SETTLED: Duration = Duration::from_mins(5);
const HEALTHY: &str = "QUORATE: 3 of 3 voters alive";

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::shared("how_to::every_command_works_as_documented", installation),
    // Its five voters need two processors.
    Case::alone("how_to::daily_work", daily_work),
    Case::shared("how_to::upgrade_and_rotation", upgrade_and_rotation),
    Case::shared("how_to::runbooks", runbooks).etcd_clusters(2),
    Case::shared("how_to::adoption", adoption),
];

/// A page, and texts that its steps print.
type Page = (&'static str, &'static [&'static str]);

/// Bootstraps the federation of the manual, and opens a terminal with its file.
async fn begin(clusters: &[Cluster]) -> Result<Terminal<'_>> {
    begin_with(clusters, json!({})).await
}

async fn begin_with(clusters: &[Cluster], spec: Value) -> Result<Terminal<'_>> {
    let terminal = Terminal::open(&clusters[0]).await?;
    terminal.write("main.yaml", &mesh::federation(MAIN, clusters, &spec).to_string())?;
    terminal
        .run("kubectl quorate apply -f main.yaml --yes --context east --context west --context north")
        .await?;
    mesh::until_settled(clusters, MAIN, 3, SETTLED).await?;
    Ok(terminal)
}

/// Follows pages while clients write. After each one all voters are back, and at the end no write is missing.
async fn beside_writers(clusters: &[Cluster], terminal: &Terminal<'_>, pages: &[Page]) -> Result<()> {
    let writes = Writes::start(clusters, MAIN).await?;
    for (page, texts) in pages {
        terminal.follow(page, texts).await?;
        mesh::until_settled(clusters, MAIN, 3, SETTLED).await.context(*page)?;
    }
    writes.kept().await.map(drop)
}

fn installation(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (east, terminal) = (&clusters[0], begin(&clusters).await?);
        let done = Writes::start(&clusters, MAIN).await?.done().await?;
        for cluster in &clusters {
            let values = mesh::values_beside(&clusters, cluster);
            terminal.write(&format!("{}.yaml", cluster.name), &values.to_string())?;
        }
        let [definitions, agents] =
            ["quorate-crds", "quorate"].map(|chart| format!(" {} ", east.chart(chart)));
        let charts = [(" charts/quorate-crds ", definitions.as_str()), (" charts/quorate ", agents.as_str())];
        terminal.follow_with("operate/helm.md", &charts, &["AGENT REACHES"]).await?;
        terminal.follow("operate/network.md", &[&east.gateway()]).await?;
        terminal.follow("backup/automatic.md", &["complete", "condition met"]).await?;
        terminal.follow("operate/production.md", &[HEALTHY]).await?;
        terminal.follow("trouble/README.md", &[HEALTHY]).await?;
        terminal.follow("trouble/monitoring.md", &["quorate_voters_alive"]).await?;

        // Services are known only on a node.
        let service =
            east.get(namespace(), "service", "main-client").await?.context("no Service for clients")?;
        let curl = format!(
            "nsenter --net={} curl --connect-to ::{}: --noproxy '*' --max-time 120 ",
            east.network().display(),
            service["spec"]["clusterIP"].as_str().context("a Service without an address")?
        );
        let revision = format!("\"lastRevision\":{}", done.revision);
        terminal
            .follow_with("reference/backups.md", &[("curl ", &curl)], &["\"kind\":\"Full\"", &revision])
            .await?;
        done.kept().await
    }
    .boxed_local()
}

fn daily_work(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let terminal = begin(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        terminal.follow("operate/scale.md", &["5 of 5 voters alive"]).await?;
        // The page describes the way down in words.
        terminal.run("sed -i 's/\"members\": 5/\"members\": 3/' main.yaml").await?;
        terminal
            .run("kubectl quorate apply -f main.yaml --yes --context east --context west --context north")
            .await?;
        mesh::until_settled(&clusters, MAIN, 3, SETTLED).await?;
        writes.kept().await?;
        let pages: &[Page] = &[
            ("operate/connect-applications.md", &["orders-etcd", "username"]),
            ("operate/resources.md", &["512Mi"]),
            ("operate/drains.md", &["drained", HEALTHY]),
            ("operate/space.md", &["DB SIZE", "DELETES BEFORE", HEALTHY]),
            ("operate/fleet.md", &["annotated", HEALTHY]),
            ("operate/maintenance-windows.md", &[HEALTHY]),
            ("operate/hibernate.md", &["ibernated", HEALTHY]),
        ];
        beside_writers(&clusters, &terminal, pages).await.map(|()| Measured::default())
    }
    .boxed_local()
}

fn upgrade_and_rotation(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        // The clusters have only a patch of 3.7 to which quorate refuses to upgrade.
        let (east, terminal) = (&clusters[0], begin_with(&clusters, json!({"version": "3.5"})).await?);
        let writes = Writes::start(&clusters, MAIN).await?;
        terminal.follow_with("operate/upgrade-etcd.md", &[("3.7", "3.6")], &["possible"]).await?;
        mesh::until_settled(&clusters, MAIN, 3, SETTLED).await?;
        writes.kept().await?;
        let status = mesh::status(east, MAIN).await?;
        let upgraded =
            |member: &Value| member["version"].as_str().is_some_and(|version| version.starts_with("3.6"));
        ensure!(status["members"].as_array().is_some_and(|all| all.iter().all(upgraded)), "{status}");

        // The writers would keep their old certificates.
        application::put(east, MAIN, "before").await?;
        terminal
            .follow("operate/rotate-certificates.md", &["ApplicationsUnconfirmed", "no rotation"])
            .await?;
        application::get(east, MAIN, "before").await.map(|()| Measured::default())
    }
    .boxed_local()
}

/// The runbooks whose steps change nothing, or can be taken without their fault.
const RUNBOOKS: &[Page] = &[
    ("runbooks/alerts/agent-absent.md", &["quorate-0", "HOLDER"]),
    ("runbooks/alerts/backup-missing.md", &[HEALTHY]),
    ("runbooks/alerts/certificate-expiring.md", &["AGENT REACHES"]),
    ("runbooks/alerts/cluster-backup-old.md", &[]),
    ("runbooks/alerts/degraded.md", &[HEALTHY]),
    ("runbooks/alerts/leader-unstable.md", &[HEALTHY, "AGENT REACHES"]),
    ("runbooks/alerts/peer-far.md", &["AGENT REACHES"]),
    ("runbooks/alerts/peer-silent.md", &[HEALTHY, "quorate-0"]),
    ("runbooks/alerts/plan-rejected.md", &["up to date"]),
    ("runbooks/alerts/planned-work.md", &[HEALTHY]),
    ("runbooks/alerts/quota-filling.md", &["DB SIZE"]),
    ("runbooks/alerts/stalled.md", &[HEALTHY, "remedy"]),
    ("runbooks/alerts/voter-missing.md", &[HEALTHY]),
    ("runbooks/no-margin.md", &[HEALTHY, "main-west-0-0"]),
    ("runbooks/no-record.md", &[HEALTHY, "main-quorate-record"]),
    ("runbooks/earlier-backups.md", &[HEALTHY]),
    ("runbooks/alarm.md", &["DB SIZE", HEALTHY]),
    ("runbooks/standby.md", &[HEALTHY]),
    ("runbooks/promotion.md", &["deleted", HEALTHY]),
];

async fn member_id(cluster: &Cluster) -> Result<Value> {
    let status = mesh::status(cluster, MAIN).await?;
    let members = status["members"].as_array().context("no members")?;
    let member =
        members.iter().find(|member| member["site"] == cluster.name.as_str() && member["role"] == "voter");
    Ok(member.context("no voter")?["id"].clone())
}

fn runbooks(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (east, terminal) = (&clusters[0], begin(&clusters).await?);
        beside_writers(&clusters, &terminal, RUNBOOKS).await?;
        terminal.run("test -s east.tar.zst -a -s west.tar.zst -a -s north.tar.zst").await?;
        let replacing: [(&Cluster, Page); 2] = [
            (&clusters[1], ("runbooks/divergent-data.md", &["\"hash\""])),
            (&clusters[2], ("runbooks/ballot-conflict.md", &[])),
        ];
        for (cluster, (page, texts)) in replacing {
            let (old, writes) = (member_id(cluster).await?, Writes::start(&clusters[..1], MAIN).await?);
            terminal.follow(page, texts).await?;
            until("a new member", SETTLED, async || Ok((member_id(cluster).await? != old).then_some(())))
                .await?;
            mesh::until_settled(&clusters, MAIN, 3, SETTLED).await?;
            writes.kept().await?;
        }

        application::put(east, MAIN, "before").await?;
        try_join_all(clusters[1..].iter().map(faults::lose)).await?;
        until("two lost volumes", SETTLED, async || {
            terminal.run("kubectl quorate recover etcd/main --dry-run --context east").await.map(Some)
        })
        .await?;
        terminal.follow("runbooks/quorum-lost.md", &["NO QUORUM", HEALTHY]).await?;
        application::get(&clusters[2], MAIN, "before").await.map(|()| Measured::default())
    }
    .boxed_local()
}

/// An etcd that quorate does not run, with one CA for its peers and clients.
const EXTERNAL: &str = r#"
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=old-ca -keyout peer-ca.key -out ca.crt
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=old -keyout client.key -out client.crt \
  -CA ca.crt -CAkey peer-ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:old.etcd.svc,IP:127.0.0.1
cp ca.crt peer-ca.crt
kubectl create secret generic old -n etcd --from-file=ca.crt --from-file=client.crt --from-file=client.key
kubectl apply -n etcd -f - <<END
apiVersion: v1
kind: Service
metadata: {name: old}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: old}}
---
apiVersion: v1
kind: Pod
metadata: {name: old, labels: {app: old}}
spec:
  securityContext: {runAsNonRoot: true, runAsUser: 65532, seccompProfile: {type: RuntimeDefault}}
  volumes: [{name: tls, secret: {secretName: old}}, {name: data, emptyDir: {}}]
  containers:
    - name: etcd
      image: IMAGE
      workingDir: /tls
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumeMounts: [{name: tls, mountPath: /tls}, {name: data, mountPath: /data}]
      readinessProbe: {tcpSocket: {port: 2379}, periodSeconds: 1}
      command: [etcd, --name=old, --data-dir=/data/etcd, "--initial-cluster=old=https://old.etcd.svc:2380",
        "--listen-client-urls=https://0.0.0.0:2379", "--advertise-client-urls=https://old.etcd.svc:2379",
        "--listen-peer-urls=https://0.0.0.0:2380", "--initial-advertise-peer-urls=https://old.etcd.svc:2380",
        --client-cert-auth, --trusted-ca-file=ca.crt, --cert-file=client.crt, --key-file=client.key,
        --peer-client-cert-auth, --peer-trusted-ca-file=ca.crt, --peer-cert-file=client.crt, --peer-key-file=client.key]
END
kubectl wait pod/old -n etcd --for=condition=Ready --timeout=2m"#;

fn adoption(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (east, terminal) = (&clusters[0], Terminal::open(&clusters[0]).await?);
        let image = mesh::values(east, &[])["members"]["etcdImages"]["3.6"].take();
        terminal.run(&EXTERNAL.replace("IMAGE", &image.to_string())).await?;
        let put = "kubectl exec old -n etcd -- etcdctl --endpoints https://127.0.0.1:2379 \
                   --cacert ca.crt --cert client.crt --key client.key put before adoption -w json";
        let reply: Value = serde_json::from_str(&terminal.run(put).await?)?;
        let id = format!("{:x}", reply["header"]["cluster_id"].as_u64().context("no cluster id")?);
        terminal.follow_with("operate/adopt.md", &[("cdf818194e3a8c32", &id)], &["external"]).await?;
        mesh::until_settled(&clusters[..1], MAIN, 3, SETTLED).await?;
        let status = mesh::status(east, MAIN).await?;
        ensure!(
            status["clusterId"] == id.as_str() && !status["members"].to_string().contains("external"),
            "{status}"
        );
        application::get(east, MAIN, "before").await.map(|()| Measured::default())
    }
    .boxed_local()
}
