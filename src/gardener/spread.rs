//! Spreads members over nodes and zones. Pure.
//!
//! Members have no zones in the spec: Gardener's webhook replaces the zones of every StatefulSet by those of the
//! control plane. It spreads no set of one pod, though.

use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt as _;
use quorate_kubernetes::names;
use serde_json::{Value, json};

/// On the namespace of a highly available control plane: `node` or `zone`.
const TOLERANCE: &str = "high-availability-config.resources.gardener.cloud/failure-tolerance-type";
const ZONES: &str = "high-availability-config.resources.gardener.cloud/zones";
/// The members of a highly available etcd.
const DOMAINS: usize = 3;

/// The constraints that Gardener gives a set of three pods. `before` is the spec of the current `FederatedEtcd`.
pub(crate) fn constraints(namespace: &Namespace, before: Option<&Value>) -> Value {
    // Two volumes may be in one zone already, and stricter constraints would keep their pods from starting.
    let placed = before
        .filter(|spec| spec["members"] != 1)
        .and_then(|spec| spec.pointer("/kubernetes/pods/topologySpreadConstraints"));
    // Without `minDomains` the scheduler counts only the domains that have a node, and no node is added.
    let rule = |key, domains| json!({"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "DoNotSchedule", "minDomains": domains});
    let zones = namespace.annotations().get(ZONES).map_or(DOMAINS, |all| all.split(',').count().min(DOMAINS));
    let nodes = rule("kubernetes.io/hostname", DOMAINS);
    match (namespace.annotations().get(TOLERANCE).map(String::as_str), placed) {
        (Some("zone" | "node"), Some(placed)) => placed.clone(),
        (Some("zone"), None) => json!([nodes, rule(names::NODE_ZONE, zones)]),
        (Some("node"), None) => json!([nodes]),
        _ => Value::Null,
    }
}

#[test]
fn members_that_are_placed_keep_their_constraints() {
    let mut namespace = Namespace::default();
    namespace.annotations_mut().insert(TOLERANCE.to_owned(), "zone".to_owned());
    for (members, expected) in [(1, json!(3)), (3, Value::Null)] {
        let before = json!({"members": members, "kubernetes": {"pods": {"topologySpreadConstraints": [{"maxSkew": 1}]}}});
        assert_eq!(constraints(&namespace, Some(&before))[0]["minDomains"], expected);
    }
}
