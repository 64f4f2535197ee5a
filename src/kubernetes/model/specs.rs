//! The sites and specs that the model runs.

use std::net::SocketAddr;

use quorate_api::config::SiteConfig;
use quorate_api::crd;
use quorate_core::federation::observed::MemberEndpoint;
use quorate_core::id::{FederationKey, ObjectName, Slot};
use serde_json::{Value, json};

use super::fields;
use super::store::NAMESPACE;

/// The site of the agent.
pub(super) const SITE: &str = "east";
pub(super) const NAME: &str = "main";
/// The Secret with a provided certificate.
pub(super) const PROVIDED: &str = "provided";
/// The resources that the agent applies.
pub(super) const KINDS: [&str; 7] = [
    "statefulsets",
    "services",
    "secrets",
    "poddisruptionbudgets",
    "endpointslices",
    "networkpolicies",
    "tlsroutes",
];

pub(super) fn federation() -> FederationKey {
    FederationKey { namespace: ObjectName::new(NAMESPACE).unwrap(), name: ObjectName::new(NAME).unwrap() }
}

/// The configuration of the agent, with these settings in its section `kubernetes`.
pub(super) fn config(settings: &Value) -> SiteConfig {
    let mut config = json!({
        "site": SITE, "trustDomain": "t.test", "mesh": "6f0c8d1e-0000-4000-8000-000000000001", "address": "10.0.0.1",
        "zones": ["a", "b", "c"], "peerCIDRs": ["10.0.0.0/8", "fd00::/8"],
        "kubernetes": {
            "namespace": "quorate-system", "image": "quorate:1", "etcdImages": {"3.5": "etcd:3.5", "3.6": "etcd:3.6"},
            "resources": {"requests": {"cpu": "100m", "memory": "256Mi"}}, "replaceStrandedAfter": "30s",
        },
    });
    fields::merge(&mut config["kubernetes"], settings, false);
    quorate_api::config::parse(&config.to_string()).unwrap()
}

pub(super) fn object(spec: &Value) -> Value {
    let metadata = json!({"name": NAME, "namespace": NAMESPACE});
    json!({"apiVersion": crd::API_VERSION, "kind": crd::KIND, "metadata": metadata, "spec": spec})
}

/// What another site publishes for its member.
pub(super) fn endpoint(slot: &Slot, seq: u64, gateway: bool) -> MemberEndpoint {
    let host =
        format!("10.{}.{}.{}", slot.site.as_str().len(), if gateway { 0 } else { slot.ordinal }, seq % 200);
    let at = |port: u16| vec![SocketAddr::new(host.parse().unwrap(), if gateway { 8443 } else { port })];
    MemberEndpoint {
        slot: slot.clone(),
        seq,
        addresses: at(2380),
        hosts: Vec::new(),
        clients: at(2379),
        gateway,
    }
}

/// A name, the settings of the site, and a spec.
pub(super) fn all() -> [(&'static str, Value, Value); 10] {
    let three = |more: Value| {
        let mut spec =
            json!({"members": 3, "clusters": [{"name": SITE}, {"name": "west"}, {"name": "north"}]});
        fields::merge(&mut spec, &more, false);
        spec
    };
    let plain = || three(json!({}));
    let here = json!({"members": 3, "clusters": [{"name": SITE, "zones": ["a", "b", "c"]}]});
    let mode = |mode: &str| json!({"exposure": {"mode": mode}});
    let parent = json!({"namespace": "edge", "name": "edge", "sectionName": "etcd"});
    let evictable = json!({"pods": {"annotations": {crate::names::SAFE_TO_EVICT: "true"}}});
    let sized = json!({
        "resources": {"requests": {"cpu": "2", "memory": "4Gi"}, "limits": {"memory": "8Gi"}},
        "storage": {"size": "20Gi", "class": "fast"},
        "pods": {"labels": {"team": "a"}, "priorityClassName": "high", "nodeSelector": {"pool": "etcd"}},
        "clientService": {"type": "LoadBalancer", "annotations": {"lb.test/internal": "true"}, "names": ["etcd.test"]},
    });
    [
        ("pod network", mode("PodNetwork"), plain()),
        ("gateway", json!({"exposure": {"mode": "Gateway", "gateway": {}}}), plain()),
        ("routes", json!({"exposure": {"mode": "Gateway", "gateway": {"parentRef": parent}}}), plain()),
        (
            "node ports",
            json!({"exposure": {"mode": "NodePort"}, "nodes": true, "networkPolicy": true}),
            plain(),
        ),
        ("shared load balancer", mode("SharedLoadBalancer"), three(json!({"members": 5}))),
        (
            "load balancers",
            json!({"exposure": {"mode": "LoadBalancerPerMember", "clients": "Local"}}),
            plain(),
        ),
        ("external", json!({"exposure": {"mode": "External", "address": "etcd.east.test"}}), plain()),
        ("zones", json!({"backupEndpoints": true, "networkPolicy": true}), here),
        (
            "single voter",
            json!({}),
            json!({"members": 1, "allowSingleVoter": true, "clusters": [{"name": SITE}], "kubernetes": evictable}),
        ),
        ("settings", json!({}), three(json!({"version": "3.5", "kubernetes": sized}))),
    ]
}
