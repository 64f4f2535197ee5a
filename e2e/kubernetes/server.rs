//! A real API server as a pod beside the federation, with its data in it.

use std::time::Duration;

use anyhow::{Context as _, Result};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use quorate_harness::progress::Progress;
use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::cluster::{Cluster, namespace, until};
use crate::mesh::MAIN;

/// The name of its pod, its Service and its Secret.
const NAME: &str = "applications";
/// The bearer token of the test, which may do everything.
const TOKEN: &str = "applications";
/// How long connections may take to return to the local member.
const HOME: Duration = Duration::from_secs(30);
/// The number of objects after which the counters are compared.
const ENOUGH: usize = 10;

/// Switches off what the test does not need: it only creates ConfigMaps, and is the only client.
const WITHOUT: &[&str] = &[
    "--authorization-mode=AlwaysAllow",
    "--enable-priority-and-fairness=false",
    "--endpoint-reconciler-type=none",
    "--etcd-compaction-interval=0",
    "--profiling=false",
];

/// The API groups without which it does not start.
const GROUPS: [&str; 7] = [
    "v1",
    "apiextensions.k8s.io/v1",
    "apiregistration.k8s.io/v1",
    "coordination.k8s.io/v1",
    "discovery.k8s.io/v1",
    "networking.k8s.io/v1",
    "scheduling.k8s.io/v1",
];

/// Admission plugins that are on by default. Most of them need groups that are off.
const ADMISSION: [&str; 19] = [
    "CertificateApproval",
    "CertificateSigning",
    "CertificateSubjectRestriction",
    "DefaultIngressClass",
    "DefaultStorageClass",
    "DefaultTolerationSeconds",
    "LimitRanger",
    "MutatingAdmissionPolicy",
    "MutatingAdmissionWebhook",
    "NamespaceLifecycle",
    "PersistentVolumeClaimResize",
    "PodSecurity",
    "Priority",
    "ResourceQuota",
    "RuntimeClass",
    "ServiceAccount",
    "StorageObjectInUseProtection",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionWebhook",
];

/// The prefix of its keys.
pub(crate) fn prefix(cluster: &Cluster) -> String {
    format!("/{NAME}/{}", cluster.name)
}

/// Starts it with the credentials in a Secret.
pub(crate) async fn start(cluster: &Cluster, secret: &str) -> Result<()> {
    cluster.apply(&keys(cluster)?.to_string()).await?;
    cluster.apply(&pod(cluster, secret).to_string()).await
}

/// Its serving certificate, the keys of its service accounts, and the token of its only user.
fn keys(cluster: &Cluster) -> Result<Value> {
    let (serving, accounts) = (KeyPair::generate()?, KeyPair::generate()?);
    let certificate = CertificateParams::new([cluster.node()])?.self_signed(&serving)?.pem();
    Ok(json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": NAME, "namespace": namespace()},
        "stringData": {
            "tls.crt": certificate, "tls.key": serving.serialize_pem(),
            "accounts.key": accounts.serialize_pem(), "accounts.pub": accounts.public_key_pem(),
            "tokens.csv": format!("{TOKEN},{NAME},{NAME}\n"),
        },
    }))
}

fn pod(cluster: &Cluster, secret: &str) -> Value {
    let mut args = vec![
        format!("--etcd-servers=https://{MAIN}-client.{}.svc:2379", namespace()),
        "--etcd-cafile=/etcd/ca.crt".to_owned(),
        "--etcd-certfile=/etcd/tls.crt".to_owned(),
        "--etcd-keyfile=/etcd/tls.key".to_owned(),
        format!("--etcd-prefix={}", prefix(cluster)),
        "--tls-cert-file=/keys/tls.crt".to_owned(),
        "--tls-private-key-file=/keys/tls.key".to_owned(),
        "--token-auth-file=/keys/tokens.csv".to_owned(),
        "--service-account-issuer=https://kubernetes.default.svc".to_owned(),
        "--service-account-key-file=/keys/accounts.pub".to_owned(),
        "--service-account-signing-key-file=/keys/accounts.key".to_owned(),
        "--service-cluster-ip-range=10.97.0.0/24".to_owned(),
        format!("--runtime-config=api/all=false,api/{}=true", GROUPS.join("=true,")),
        format!("--disable-admission-plugins={}", ADMISSION.join(",")),
    ];
    args.extend(WITHOUT.iter().map(|flag| (*flag).to_owned()));
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": NAME, "namespace": namespace(), "labels": {"app": NAME, "quorate.dev/client": MAIN}},
        "spec": {
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{
                "name": "kube-apiserver", "image": "quorate.test/kube-apiserver:1", "args": args,
                "resources": {"requests": {"cpu": "10m", "memory": "64Mi"}},
                "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
                "volumeMounts": [
                    {"name": "etcd", "mountPath": "/etcd", "readOnly": true},
                    {"name": "keys", "mountPath": "/keys", "readOnly": true},
                ],
            }],
            "volumes": [
                {"name": "etcd", "secret": {"secretName": secret}},
                {"name": "keys", "secret": {"secretName": NAME}},
            ],
        },
    })
}

/// A client of it, which does not retry by itself.
pub(crate) async fn client(cluster: &Cluster) -> Result<Client> {
    let secret = cluster.secret(namespace(), NAME).await?.context("no keys of the API server")?;
    let root = secret.into_iter().find(|(name, _)| name == "tls.crt").context("no certificate")?.1;
    let kubeconfig: Kubeconfig = serde_json::from_value(json!({
        "clusters": [{"name": NAME, "cluster": {
            "server": format!("https://{}", cluster.expose(NAME, &json!({"app": NAME}), 6443).await?),
            "certificate-authority-data": k8s_openapi::ByteString(root),
        }}],
        "users": [{"name": NAME, "user": {"token": TOKEN}}],
        "contexts": [{"name": NAME, "context": {"cluster": NAME, "user": NAME}}],
        "current-context": NAME,
    }))?;
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    config.default_retry = false;
    Ok(Client::try_from(config)?)
}

/// How many transactions the members of this cluster have handled for clients.
async fn transactions(cluster: &Cluster) -> Result<usize> {
    let members = format!("quorate.dev/federation={MAIN},app.kubernetes.io/component=member");
    let addresses = "jsonpath={.items[*].status.podIP}";
    let pods = cluster.kubectl(&["get", "pods", "-n", namespace(), "-l", &members, "-o", addresses]).await?;
    let mut all = 0;
    for address in pods.split_whitespace() {
        let output = Command::new("nsenter")
            .arg(format!("--net={}", cluster.network().display()))
            .args([
                "curl",
                "--silent",
                "--fail",
                "--max-time",
                "5",
                &format!("http://{address}:2381/metrics"),
            ])
            .output()
            .await?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let done = |line: &&str| line.starts_with("grpc_server_handled_total{") && line.contains("\"Txn\"");
        let counts =
            text.lines().filter(done).filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok());
        all += counts.sum::<usize>();
    }
    Ok(all)
}

/// Waits until the objects that are created in this cluster are written through a member of this cluster.
pub(crate) async fn at_home(cluster: &Cluster, created: &Progress) -> Result<()> {
    let mut before = (created.count(), transactions(cluster).await?);
    until(&format!("an API server that uses the member in {}", cluster.name), HOME, async || {
        let now = (created.count(), transactions(cluster).await?);
        let (objects, arrived) = (now.0 - before.0, now.1.saturating_sub(before.1));
        if objects < ENOUGH {
            return Ok(None);
        }
        before = now;
        // Each object is one transaction. The tolerance is for counters that were not read at the same moment.
        Ok((arrived * 5 >= objects * 4).then_some(()))
    })
    .await
}
