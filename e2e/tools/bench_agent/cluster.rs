//! The Kubernetes cluster of the measured agent: a real API server without kubelets. Creates the objects that an
//! earlier run of the agent would have left, and the pods that a kubelet would run.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context as _, Result};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::ByteString;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams, PostParams};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Client, ResourceExt as _};
use quorate_api::document::format;
use quorate_link::durable;
use quorate_link::pki::SitePki;
use serde_json::{Value, json};

use crate::fleet::{Federation, pod_address};
use crate::seed;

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
pub(crate) const SECRET: (&str, &str, &str) = ("", "v1", "Secret");
const POD: (&str, &str, &str) = ("", "v1", "Pod");
const SET: (&str, &str, &str) = ("apps", "v1", "StatefulSet");
/// See `quorate_api::crd`.
pub(crate) const FEDERATION: (&str, &str, &str) = ("quorate.dev", "v1alpha1", "FederatedEtcd");

pub(crate) async fn create(api: &Api<DynamicObject>, object: Value) -> Result<DynamicObject> {
    let object: DynamicObject = serde_json::from_value(object)?;
    let name = object.name_any();
    api.create(&PostParams::default(), &object).await.with_context(|| name)
}

/// Creates the namespaces and the node, and the CRDs of a seed.
pub(crate) async fn furnish(client: &Client, fleet: &[Federation], is_seed: bool) -> Result<()> {
    if is_seed {
        seed::define(client).await?;
    }
    for name in fleet.iter().map(Federation::namespace).chain([SYSTEM]).collect::<BTreeSet<_>>() {
        let labels = is_seed.then(|| json!({"gardener.cloud/role": "shoot"}));
        let namespace =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}});
        create(&objects(client, ("", "v1", "Namespace"), None), namespace).await?;
    }
    let node = json!({
        "apiVersion": "v1", "kind": "Node", "metadata": {"name": NODE},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    });
    create(&objects(client, ("", "v1", "Node"), None), node).await.map(drop)
}

/// Creates the objects of federations; with the CA of Gardener, as those of shoots.
pub(crate) async fn declare(
    client: &Client,
    fleet: &[Federation],
    gardener: Option<&SitePki>,
    folder: &Path,
) -> Result<()> {
    let all = fleet.iter().map(async |federation| {
        leave(client, federation).await?;
        let (api, object) = (objects(client, FEDERATION, Some(federation.namespace())), &federation.object);
        match gardener {
            Some(pki) => seed::deploy(client, federation, pki, folder).await,
            None => create(&api, object.clone()).await.map(drop),
        }
    });
    stream::iter(all).buffer_unordered(WIDE).try_for_each(|()| async { Ok(()) }).await
}

/// Creates the record of a federation and the Services of its members, as an earlier run would have left them.
async fn leave(client: &Client, federation: &Federation) -> Result<()> {
    let (namespace, name) = (federation.namespace(), &federation.manifest.key.name);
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
    let record = durable::encode(Path::new("record.json"), format::RECORD, &federation.record(0))?;
    let record = json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": {
            "name": format!("{name}-quorate-record"), "namespace": namespace,
            "labels": labels(json!({"quorate.dev/kind": "record"})),
        },
        "data": {"record.json": ByteString(record)},
    });
    create(&objects(client, SECRET, Some(namespace)), record).await?;
    let ports = |ports: &[(&str, u16)]| -> Value {
        let port = |(name, port): &(&str, u16)| json!({"name": name, "port": port, "targetPort": port});
        ports.iter().map(port).collect()
    };
    let services = objects(client, SERVICE, Some(namespace));
    for member in &federation.members {
        let more = json!({"quorate.dev/member": member.name, "app.kubernetes.io/component": "member"});
        let mut service = json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"name": member.name, "namespace": namespace, "labels": labels(more)},
            "spec": {"clusterIP": member.address, "ports": ports(&[("peer", 2380)])},
        });
        if member.site == 0 {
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
            "name": format!("{name}-client"), "namespace": namespace,
            "labels": labels(json!({"app.kubernetes.io/component": "client"})),
        },
        "spec": {
            "clusterIP": federation.clients,
            "selector": {"quorate.dev/federation": name, "app.kubernetes.io/component": "member"},
            "ports": ports(&[("client", 2379)]),
        },
    });
    create(&services, clients).await.map(drop)
}

/// Creates a running pod for each StatefulSet, until dropped.
pub(crate) async fn run_pods(client: Client, fleet: &[Federation]) -> Result<()> {
    let sets = watcher(objects(&client, SET, None), watcher::Config::default());
    let sets = sets.default_backoff().applied_objects();
    sets.map_err(anyhow::Error::from).try_for_each_concurrent(WIDE, |set| run_pod(&client, fleet, set)).await
}

async fn run_pod(client: &Client, fleet: &[Federation], set: DynamicObject) -> Result<()> {
    let namespace = set.namespace().unwrap_or_default();
    let pods = &objects(client, POD, Some(&namespace));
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
    match pods.create(&PostParams::default(), &serde_json::from_value(pod)?).await {
        // For another event of the same set.
        Err(kube::Error::Api(status)) if status.code == 409 => return Ok(()),
        created => drop(created?),
    }
    let host = format!("{}.{namespace}.svc", set.name_any());
    let member = fleet.iter().flat_map(|federation| &federation.members).find(|member| member.host == host);
    let (number, index) = member.and_then(|member| crate::fleet::at(member.address)).context(host)?;
    let ready = ["Initialized", "Ready", "ContainersReady", "PodScheduled"];
    let ip = pod_address(number, index).ip();
    let status = json!({"status": {
        "phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}], "hostIP": "10.97.1.1",
        "conditions": ready.map(|kind| json!({"type": kind, "status": "True"})),
    }});
    pods.patch_status(&name, &PatchParams::default(), &Patch::Merge(status)).await?;
    Ok(())
}
