//! The `FederatedEtcd` for an `Etcd`. Pure. It has only the fields that the `Etcd` decides, so an operator may add
//! others, such as `spec.version` or `spec.restore`.

use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::jiff::SignedDuration;
use kube::ResourceExt as _;
use kube::api::DynamicObject;
use quorate_api::crd::{self, FederatedEtcd};
use quorate_core::federation::quantity;
use quorate_core::id::SiteName;
use quorate_kubernetes::names;
use serde_json::{Value, json};

use crate::api::metadata;
use crate::bucket::Bucket;
use crate::refusal::Refusal;
use crate::{network, spread};

/// The quota of etcd-druid if none is given.
const QUOTA: &str = "8Gi";

/// The accepted fields of each section: those that are translated, and those whose purpose quorate meets in its own
/// way. docs/gardener/differences.md lists both. Any other field is refused, also one of a later etcd-druid.
const FIELDS: [(&str, &str, &str); 6] = [
    (
        "",
        "replicas labels annotations priorityClassName storageClass storageCapacity etcd backup sharedConfig \
         schedulingConstraints",
        "selector volumeClaimTemplate memberNamePrefix",
    ),
    (
        "/etcd",
        "quota snapshotCount resources clientUrlTls clientPort clientService defragmentationSchedule",
        "peerUrlTls serverPort wrapperPort metrics etcdDefragTimeout heartbeatDuration",
    ),
    ("/etcd/clientService", "labels annotations trafficDistribution", ""),
    (
        "/backup",
        "port tls store deltaSnapshotPeriod",
        "resources snapshotCompaction fullSnapshotSchedule garbageCollectionPolicy garbageCollectionPeriod compression \
         deltaSnapshotMemoryLimit deltaSnapshotRetentionPeriod etcdSnapshotTimeout leaderElection",
    ),
    ("/sharedConfig", "autoCompactionMode autoCompactionRetention", ""),
    ("/schedulingConstraints", "affinity topologySpreadConstraints tolerations", ""),
];

/// The Secret with the credentials of the store, as variables.
pub(crate) fn credentials(name: &str) -> String {
    format!("{name}-quorate-store")
}

/// What quorate would have to ignore.
fn unsupported(spec: &Value) -> Vec<Refusal> {
    let mut found = Vec::new();
    for (section, translated, replaced) in FIELDS {
        let known =
            |field: &&String| translated.split(' ').chain(replaced.split(' ')).any(|known| known == *field);
        let fields = spec.pointer(section).and_then(Value::as_object).into_iter().flat_map(|all| all.keys());
        let name = |field| format!("spec{}.{field} is not supported", section.replace('/', "."));
        found.extend(fields.filter(|field| !known(field)).map(name));
    }
    for (section, field, port) in [("etcd", "clientPort", 2379), ("backup", "port", 8080)] {
        if spec[section][field].as_u64().is_some_and(|given| given != port) {
            found.push(format!("spec.{section}.{field} must be {port}"));
        }
    }
    let tls = &spec["etcd"]["clientUrlTls"];
    if tls.is_null() || spec["backup"]["tls"] != *tls {
        found.push("spec.etcd.clientUrlTls and spec.backup.tls must be given, and equal".to_owned());
    }
    found.into_iter().map(|text| Refusal::new("ERR_UNSUPPORTED", text)).collect()
}

/// A quantity, which may be a number, as text.
fn quantity(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned).or_else(|| value.as_u64().map(|number| number.to_string()))
}

/// `spec.backup.localCopies`. The volume of an agent has no room for the history of all etcds of a seed. An existing
/// federation keeps its value, which the operator may change.
fn local_copies(before: Option<&Value>, has_store: bool) -> Option<&str> {
    let chosen = before.map_or(Some("None"), |spec| spec["backup"]["localCopies"].as_str());
    if has_store && chosen == Some("None") { Some("Newest") } else { chosen }
}

fn workload(etcd: &DynamicObject, members: u64, spread: &Value) -> Value {
    let (name, spec) = (etcd.name_any(), &etcd.data["spec"]);
    let (tls, service, placed) =
        (&spec["etcd"]["clientUrlTls"], &spec["etcd"]["clientService"], &spec["schedulingConstraints"]);
    let roots = json!({"secretName": tls["tlsCASecretRef"]["name"], "key": tls["tlsCASecretRef"]["dataKey"]});
    // Gardener's ServiceMonitor selects by these.
    let mut labels = service["labels"].as_object().cloned().unwrap_or_default();
    labels.insert("app.kubernetes.io/name".to_owned(), format!("{name}-client").into());
    labels.insert("app.kubernetes.io/part-of".to_owned(), name.as_str().into());
    // An empty class means the default one here, but for Kubernetes a claim that is never provisioned.
    let class = |field: &str| spec[field].as_str().filter(|class| !class.is_empty());
    let given = &placed["topologySpreadConstraints"];
    let mut annotations = spec["annotations"].clone();
    // As with etcd-druid, a single voter keeps its node only if gardenlet pins it.
    if members == 1 && annotations[names::SAFE_TO_EVICT].is_null() {
        annotations[names::SAFE_TO_EVICT] = json!("true");
    }
    json!({
        "storage": {"class": class("storageClass"), "size": quantity(&spec["storageCapacity"])},
        "resources": spec["etcd"]["resources"],
        "pods": {
            "labels": spec["labels"], "annotations": annotations,
            "priorityClassName": class("priorityClassName"),
            "affinity": placed["affinity"], "tolerations": placed["tolerations"],
            "topologySpreadConstraints": if given.is_null() { spread } else { given },
        },
        "clientService": {
            "labels": labels, "annotations": network::annotations(&name, &service["annotations"]),
            "trafficDistribution": service["trafficDistribution"],
            "tls": {"secretName": tls["serverTLSSecretRef"]["name"], "serverCA": roots, "clientCA": roots},
            "backupPort": {"name": "backuprestore", "anonymous": true},
        },
    })
}

/// Server-side apply would own a field that is null.
fn without_nulls(value: &mut Value) {
    if let Value::Object(fields) = value {
        fields.retain(|_, value| !value.is_null());
        fields.values_mut().for_each(without_nulls);
    }
}

/// The object to apply, and its bucket; none for an `Etcd` that has never had a replica. `existing` is the current
/// `FederatedEtcd`.
pub(crate) fn translate(
    etcd: &DynamicObject,
    namespace: &Namespace,
    existing: Option<&DynamicObject>,
    site: &SiteName,
) -> Result<Option<(Value, Option<Bucket>)>, Vec<Refusal>> {
    let (name, spec) = (etcd.name_any(), &etcd.data["spec"]);
    let mut refusals = unsupported(spec);
    let store = spec["backup"].get("store").map(|store| Bucket::of(store, "spec.backup.store")).transpose();
    let bucket = store.map_err(|refusal| refusals.push(refusal)).unwrap_or_default();
    if !refusals.is_empty() {
        return Err(refusals);
    }
    let replicas = spec["replicas"].as_u64().filter(|replicas| *replicas > 0);
    let Some(members) = replicas.or_else(|| existing?.data["spec"]["members"].as_u64()) else {
        return Ok(None);
    };
    let quota = quantity(&spec["etcd"]["quota"]).unwrap_or_else(|| QUOTA.to_owned());
    let quota = quantity::amount(&quota).and_then(|bytes| format!("{bytes:.0}").parse::<u64>().ok());
    let period = spec["backup"]["deltaSnapshotPeriod"].as_str().and_then(|text| text.parse().ok());
    // Several voters are defragmented whenever that is due, since clients do not notice it.
    let window = spec["etcd"]["defragmentationSchedule"].as_str().filter(|_| members == 1);
    let compaction = |field, otherwise| spec["sharedConfig"][field].as_str().unwrap_or(otherwise);
    let before = existing.map(|existing| &existing.data["spec"]);
    let mut object = json!({
        "apiVersion": crd::API_VERSION, "kind": crd::KIND, "metadata": metadata(etcd, &name),
        "spec": {
            "members": members,
            "allowSingleVoter": (members == 1).then_some(true),
            "hibernate": replicas.is_none().then_some(true),
            "clusters": [{"name": site}],
            "etcd": {
                "quotaBytes": quota, "snapshotCount": spec["etcd"]["snapshotCount"],
                "autoCompactionMode": compaction("autoCompactionMode", "periodic"),
                "autoCompactionRetention": compaction("autoCompactionRetention", "30m"),
            },
            "maintenance": window.map(|start| json!({"windows": [{"start": start, "hours": 1}]})),
            "backup": {
                "store": bucket.as_ref().map(|bucket| &bucket.url),
                "credentials": bucket.as_ref().map(|_| credentials(&name)),
                "localCopies": local_copies(before, bucket.is_some()),
                "changesIntervalSeconds": period.map(|period: SignedDuration| period.as_secs()),
            },
            "kubernetes": workload(etcd, members, &spread::constraints(namespace, before)),
        },
    });
    without_nulls(&mut object);
    let invalid = |text: String| Refusal::new("ERR_INVALID", format!("as a FederatedEtcd: {text}"));
    let typed: FederatedEtcd =
        serde_json::from_value(object.clone()).map_err(|error| vec![invalid(error.to_string())])?;
    match crd::from_cr(&typed) {
        Ok(_) => Ok(Some((object, bucket))),
        Err(errors) => {
            Err(errors.iter().map(|error| invalid(format!("{}: {}", error.path, error.message))).collect())
        }
    }
}
