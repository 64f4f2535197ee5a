//! The objects of gardenlet in a Gardener seed. Each shoot has `etcd-main` with a bucket and `etcd-events`, with three
//! members each.

use std::path::Path;

use anyhow::{Result, ensure};
use kube::api::ListParams;
use kube::{Client, ResourceExt as _};
use quorate_link::pki::{Leaf, Pair, Root, SitePki};
use serde_json::{Value, json};

use crate::cluster::{SECRET, create, objects};
use crate::fleet::{Federation, SITES};

/// The etcds of a shoot.
pub(crate) const ETCDS: [&str; 2] = [MAIN, "etcd-events"];
/// The one with backups.
pub(crate) const MAIN: &str = "etcd-main";
/// The S3 server that `run.sh` has started.
const ENDPOINT: &str = "http://127.0.0.1:9000";
const ETCD: (&str, &str, &str) = ("druid.gardener.cloud", "v1alpha1", "Etcd");
const AUTOSCALER: (&str, &str, &str) = ("autoscaling.k8s.io", "v1", "VerticalPodAutoscaler");

/// Creates the CRDs that the agent watches, without their schemas.
pub(crate) async fn define(client: &Client) -> Result<()> {
    let definitions = objects(client, ("apiextensions.k8s.io", "v1", "CustomResourceDefinition"), None);
    let others =
        [(ETCD.0, ETCD.1, "EtcdCopyBackupsTask"), ("extensions.gardener.cloud", "v1alpha1", "Extension")];
    for (group, version, kind) in [ETCD, AUTOSCALER].into_iter().chain(others) {
        let plural = format!("{}s", kind.to_lowercase());
        let version = json!({
            "name": version, "served": true, "storage": true,
            "subresources": (kind != AUTOSCALER.2).then(|| json!({"status": {}})),
            "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}},
        });
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.{group}"), "annotations": {"api-approved.kubernetes.io": "unapproved"}},
            "spec": {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": [version]},
        });
        let name = create(&definitions, definition).await?.name_any();
        let served = |found: Option<&kube::api::DynamicObject>| {
            let all = found.and_then(|found| found.data["status"]["conditions"].as_array());
            all.into_iter().flatten().any(|one| one["type"] == "Established" && one["status"] == "True")
        };
        let wait = kube::runtime::wait::await_condition(definitions.clone(), &name, served);
        tokio::time::timeout(std::time::Duration::from_mins(1), wait).await??;
    }
    Ok(())
}

/// What the agent makes of the `Etcd`, as far as that is in the record.
pub(crate) fn spec(namespace: &str, name: &str) -> Value {
    let stored = json!({
        "store": format!("s3://backups/{namespace}/quorate-main"), "credentials": format!("{name}-quorate-store"),
        "localCopies": "Newest", "changesIntervalSeconds": 300,
    });
    let roots = json!({"secretName": "ca-etcd-bundle", "key": "bundle.crt"});
    json!({
        "members": 3, "clusters": [{"name": SITES[0]}],
        "etcd": {"quotaBytes": 8_u64 << 30, "autoCompactionMode": "periodic", "autoCompactionRetention": "30m"},
        "backup": if name == MAIN { stored } else { json!({"localCopies": "None"}) },
        "kubernetes": {"clientService": {"tls": {"secretName": format!("{name}-server"), "serverCA": roots, "clientCA": roots}}},
    })
}

fn etcd(namespace: &str, name: &str, requests: &Value) -> Value {
    let secret = |name: &str| json!({"name": name, "namespace": namespace});
    let tls = json!({
        "tlsCASecretRef": {"name": "ca-etcd-bundle", "namespace": namespace, "dataKey": "bundle.crt"},
        "serverTLSSecretRef": secret(&format!("{name}-server")), "clientTLSSecretRef": secret("etcd-client"),
    });
    let labels = json!({"app": "etcd-statefulset", "role": name.strip_prefix("etcd-"), "gardener.cloud/role": "controlplane"});
    let mut backup = json!({"tls": tls, "port": 8080, "resources": {"requests": requests}});
    if name == MAIN {
        backup["deltaSnapshotPeriod"] = json!("5m0s");
        backup["store"] = json!({
            "provider": "aws", "container": "backups", "prefix": format!("{namespace}/{name}"), "secretRef": secret("etcd-backup"),
        });
    }
    json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": ETCD.2, "metadata": {"name": name, "labels": labels},
        "spec": {
            "replicas": 3, "labels": labels, "backup": backup,
            "etcd": {
                "quota": "8Gi", "clientUrlTls": tls, "peerUrlTls": tls, "clientPort": 2379, "serverPort": 2380,
                "defragmentationSchedule": "7 3 * * *", "resources": {"requests": requests},
            },
        },
    })
}

/// Creates the `Etcd` of a federation, with its Secrets and its autoscaler.
pub(crate) async fn deploy(
    client: &Client,
    federation: &Federation,
    pki: &SitePki,
    folder: &Path,
) -> Result<()> {
    let (namespace, name) = (federation.namespace(), federation.manifest.key.name.as_str());
    let (pair, read) =
        (Pair::at(&folder.join("shoots"), &format!("{namespace}-{name}")), std::fs::read_to_string);
    pki.ensure(&Leaf::EtcdServer { hosts: vec![federation.clients_host()], addresses: Vec::new() }, &pair)?;
    let mut secrets =
        vec![(format!("{name}-server"), json!({"tls.crt": read(pair.cert)?, "tls.key": read(pair.key)?}))];
    if name == MAIN {
        let keys = json!({"accessKeyID": "bench", "secretAccessKey": "bench", "region": "us-east-1", "endpoint": ENDPOINT});
        let roots = json!({"bundle.crt": read(pki.root_path(Root::Client))?});
        secrets.extend([("etcd-backup".to_owned(), keys), ("ca-etcd-bundle".to_owned(), roots)]);
    }
    for (name, files) in secrets {
        let secret =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": files});
        create(&objects(client, SECRET, Some(namespace)), secret).await?;
    }
    let requests = json!({"cpu": "100m", "memory": "256Mi"});
    let reference = json!({"apiVersion": "druid.gardener.cloud/v1alpha1", "kind": ETCD.2, "name": name});
    let autoscaler = json!({
        "apiVersion": "autoscaling.k8s.io/v1", "kind": AUTOSCALER.2, "metadata": {"name": name}, "spec": {"targetRef": reference},
        "status": {"recommendation": {"containerRecommendations": [{"containerName": "etcd", "target": requests}]}},
    });
    create(&objects(client, AUTOSCALER, Some(namespace)), autoscaler).await?;
    create(&objects(client, ETCD, Some(namespace)), etcd(namespace, name, &requests)).await.map(drop)
}

/// Fails unless gardenlet would take each `Etcd` for healthy, and each `etcd-main` is backed up.
pub(crate) async fn check(client: &Client) -> Result<()> {
    for etcd in objects(client, ETCD, None).list(&ListParams::default()).await? {
        let status = &etcd.data["status"];
        let conditions = || status["conditions"].as_array().into_iter().flatten();
        let saved = etcd.name_any() != MAIN || conditions().any(|one| one["type"] == "BackupReady");
        let good = status["ready"] == true && saved && conditions().all(|one| one["status"] == "True");
        ensure!(good, "{}/{} has the status {status}", etcd.namespace().unwrap_or_default(), etcd.name_any());
    }
    Ok(())
}
