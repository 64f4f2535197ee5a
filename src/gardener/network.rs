//! What members need in a namespace that Gardener has closed by NetworkPolicies. Pure.

use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt as _;
use kube::api::DynamicObject;
use quorate_kubernetes::objects::port;
use serde_json::{Value, json};

/// gardenlet closes the namespaces with this label. In an open one, a policy would shut the clients out.
const CLOSED: &str = "gardener.cloud/role";
/// Around a name, in the annotation of a Service: pods with the label `to-<name>` may use these ports of its pods.
const PERMITS: (&str, &str) = ("networking.resources.gardener.cloud/from-", "-allowed-ports");

fn tcp(port: u16) -> Value {
    json!({"protocol": "TCP", "port": port})
}

/// The annotations of the client Service. Gardener derives its policies from them, and expects that the backup port
/// has the same number in the pod.
pub(crate) fn annotations(name: &str, given: &Value) -> Value {
    let Some(mut all) = given.as_object().cloned() else { return Value::Null };
    let (before, after) = PERMITS;
    let mut permits =
        all.iter_mut().filter(|(key, _)| key.starts_with(before) && key.ends_with(after)).peekable();
    let derives = permits.peek().is_some();
    for (_, text) in permits {
        // Gardener reports what it cannot read.
        if let Some(mut ports) = text.as_str().and_then(|text| serde_json::from_str::<Vec<Value>>(text).ok())
        {
            for entry in ports.iter_mut().filter(|entry| entry["port"] == port::SNAPSHOTS) {
                entry["port"] = port::BACKUPS.into();
            }
            *text = Value::from(ports).to_string().into();
        }
    }
    if derives {
        // The label with which gardenlet requests snapshots.
        let key = format!("{before}{name}-client-tcp-{}{after}", port::SNAPSHOTS);
        all.insert(key, json!([tcp(port::BACKUPS)]).to_string().into());
    }
    all.into()
}

/// The policy for the traffic among the pods of an `Etcd`, and from the namespace of the agent. It selects them by
/// gardenlet's labels, which those of etcd-druid and those of Jobs have too.
pub(crate) fn policy(etcd: &DynamicObject, namespace: &Namespace, agents: &str) -> Option<Value> {
    namespace.labels().get(CLOSED)?;
    let label = |key| etcd.data["spec"]["labels"].get(key);
    let pods = json!({"matchLabels": {"app": label("app")?, "role": label("role")?}});
    let agent = json!({"matchLabels": {"kubernetes.io/metadata.name": agents}});
    let [member, client, peer] = [port::MEMBER.member, port::MEMBER.client, port::MEMBER.peer].map(tcp);
    let mut ingress = vec![
        json!({"from": [{"podSelector": pods}], "ports": [client, peer]}),
        json!({"from": [{"namespaceSelector": agent}], "ports": [member, client, peer, tcp(port::MEMBER.metrics)]}),
    ];
    if namespace.annotations().contains_key(super::api::MOVE) {
        // From any address, since nodes and load balancers replace that of the other seed. Both need a certificate.
        ingress.push(json!({"ports": [peer, tcp(port::REMOTE)]}));
    }
    Some(json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": super::api::metadata(etcd, &format!("{}-quorate", etcd.name_any())),
        "spec": {
            "podSelector": pods, "policyTypes": ["Ingress", "Egress"], "ingress": ingress,
            "egress": [{"to": [{"podSelector": pods}], "ports": [client, peer]}],
        },
    }))
}
