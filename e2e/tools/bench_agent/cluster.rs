//! The Kubernetes cluster of the measured agent: a real API server without kubelets. Creates the objects that an
//! earlier run of the agent would have left, and the pods that a kubelet would run.

use std::path::Path;

use anyhow::{Context as _, Result};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::ByteString;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams, PostParams};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Client, ResourceExt as _};
use quorate_api::document::format;
use quorate_link::durable;
use serde_json::{Value, json};

use crate::fleet::{Federation, NAMESPACE, SITES, pod_address};

/// The namespace of the agent.
pub(crate) const SYSTEM: &str = "quorate-system";
const NODE: &str = "node-1";
/// Maximum number of concurrent requests.
const WIDE: usize = 16;

/// Objects of one kind; `namespace` is `None` for kinds without namespaces.
pub(crate) fn objects(
    client: &Client,
    (group, version, kind): (&str, &str, &str),
    namespace: Option<&str>,
) -> Api<DynamicObject> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
    match namespace {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, &resource),
        None => Api::all_with(client.clone(), &resource),
    }
}

const SERVICE: (&str, &str, &str) = ("", "v1", "Service");
const SECRET: (&str, &str, &str) = ("", "v1", "Secret");
const POD: (&str, &str, &str) = ("", "v1", "Pod");
const SET: (&str, &str, &str) = ("apps", "v1", "StatefulSet");
/// See `quorate_api::crd`.
pub(crate) const FEDERATION: (&str, &str, &str) = ("quorate.dev", "v1alpha1", "FederatedEtcd");

async fn create(api: &Api<DynamicObject>, object: Value) -> Result<()> {
    let object: DynamicObject = serde_json::from_value(object)?;
    let name = object.name_any();
    api.create(&PostParams::default(), &object).await.map(drop).with_context(|| name)
}

/// Creates everything that exists before the measured agent starts.
pub(crate) async fn furnish(client: &Client, fleet: &[Federation]) -> Result<()> {
    for name in [SYSTEM, NAMESPACE] {
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        create(&objects(client, ("", "v1", "Namespace"), None), namespace).await?;
    }
    let node = json!({
        "apiVersion": "v1", "kind": "Node", "metadata": {"name": NODE},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    });
    create(&objects(client, ("", "v1", "Node"), None), node).await?;
    let all = fleet.iter().map(|federation| leave(client, federation));
    stream::iter(all).buffer_unordered(WIDE).try_for_each(|()| async { Ok(()) }).await
}

/// Creates a federation with its record and the Services of its members, as an earlier run would have left them.
async fn leave(client: &Client, federation: &Federation) -> Result<()> {
    let name = &federation.manifest.key.name;
    let labels = |more: Value| {
        let mut labels = json!({
            "app.kubernetes.io/name": "etcd", "app.kubernetes.io/instance": name, "app.kubernetes.io/part-of": "quorate",
            "app.kubernetes.io/managed-by": "quorate", "quorate.dev/federation": name,
        });
        if let (Value::Object(labels), Value::Object(more)) = (&mut labels, more) {
            labels.extend(more);
        }
        labels
    };
    let declared = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "FederatedEtcd", "metadata": {"name": name, "namespace": NAMESPACE},
        "spec": {"clusters": SITES.map(|site| json!({"name": site}))},
    });
    create(&objects(client, FEDERATION, Some(NAMESPACE)), declared).await?;
    let record = durable::encode(Path::new("record.json"), format::RECORD, &federation.record(0))?;
    let record = json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": {
            "name": format!("{name}-quorate-record"), "namespace": NAMESPACE,
            "labels": labels(json!({"quorate.dev/kind": "record"})),
        },
        "data": {"record.json": ByteString(record)},
    });
    create(&objects(client, SECRET, Some(NAMESPACE)), record).await?;
    let ports = |ports: &[(&str, u16)]| -> Value {
        let port = |(name, port): &(&str, u16)| json!({"name": name, "port": port, "targetPort": port});
        ports.iter().map(port).collect()
    };
    let services = objects(client, SERVICE, Some(NAMESPACE));
    for (site, member) in federation.members.iter().enumerate() {
        let more = json!({"quorate.dev/member": member.name, "app.kubernetes.io/component": "member"});
        let mut service = json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"name": member.name, "namespace": NAMESPACE, "labels": labels(more)},
            "spec": {"clusterIP": member.address, "ports": ports(&[("peer", 2380)])},
        });
        if site == 0 {
            let own = [("member", 8444), ("http", 8080), ("client", 2379), ("peer", 2380), ("metrics", 2381)];
            service["metadata"]["annotations"] = json!({"quorate.dev/zone": member.slot.zone});
            service["spec"]["selector"] = json!({"quorate.dev/member": member.name});
            service["spec"]["ports"] = ports(&own);
        }
        create(&services, service).await?;
    }
    let clients = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {
            "name": format!("{name}-client"), "namespace": NAMESPACE,
            "labels": labels(json!({"app.kubernetes.io/component": "client"})),
        },
        "spec": {
            "clusterIP": federation.clients,
            "selector": {"quorate.dev/federation": name, "app.kubernetes.io/component": "member"},
            "ports": ports(&[("client", 2379)]),
        },
    });
    create(&services, clients).await
}

/// Creates a running pod for each StatefulSet, until dropped.
pub(crate) async fn run_pods(client: Client) -> Result<()> {
    let sets = watcher(objects(&client, SET, Some(NAMESPACE)), watcher::Config::default());
    let pods = objects(&client, POD, Some(NAMESPACE));
    let sets = sets.default_backoff().applied_objects();
    sets.map_err(anyhow::Error::from).try_for_each_concurrent(WIDE, |set| run_pod(&pods, set)).await
}

async fn run_pod(pods: &Api<DynamicObject>, set: DynamicObject) -> Result<()> {
    let name = format!("{}-0", set.name_any());
    if pods.get_metadata_opt(&name).await?.is_some() {
        return Ok(());
    }
    let template = &set.data["spec"]["template"];
    let mut spec = template["spec"].clone();
    spec["nodeName"] = json!(NODE);
    if let Some(volumes) = spec["volumes"].as_array_mut() {
        volumes.push(json!({"name": "data", "persistentVolumeClaim": {"claimName": format!("data-{name}")}}));
    }
    let mut metadata = template["metadata"].clone();
    metadata["name"] = json!(name);
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    create(pods, pod).await?;
    let number = set.name_any().get(1..5).and_then(|digits| digits.parse().ok()).unwrap_or(0);
    let ready = ["Initialized", "Ready", "ContainersReady", "PodScheduled"];
    let ip = pod_address(number, 0).ip();
    let status = json!({"status": {
        "phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}], "hostIP": "10.97.1.1",
        "conditions": ready.map(|kind| json!({"type": kind, "status": "True"})),
    }});
    pods.patch_status(&name, &PatchParams::default(), &Patch::Merge(status)).await?;
    Ok(())
}
