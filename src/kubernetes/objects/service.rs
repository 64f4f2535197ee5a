//! The Services of a federation.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use quorate_api::config::Kubernetes;
use quorate_api::workload::{ClientService, ServiceKind};
use quorate_core::id::{FederationKey, ObjectName, Slot};
use serde_json::{Value, json};

use super::port;
use crate::names;

/// Both IP families: proxies ignore the slices of a family that their Service does not have.
pub(super) const BOTH_FAMILIES: &str = "PreferDualStack";

fn ports(ports: impl IntoIterator<Item = (&'static str, u16)>) -> Vec<ServicePort> {
    let port = |(name, port): (&'static str, u16)| ServicePort {
        name: Some(name.to_owned()),
        port: i32::from(port),
        target_port: Some(IntOrString::Int(i32::from(port))),
        protocol: Some("TCP".to_owned()),
        ..ServicePort::default()
    };
    ports.into_iter().map(port).collect()
}

pub(super) fn cluster_ip(selector: BTreeMap<String, String>, ports: Vec<ServicePort>) -> ServiceSpec {
    ServiceSpec {
        type_: Some("ClusterIP".to_owned()),
        selector: Some(selector),
        ports: Some(ports),
        ip_family_policy: Some(BOTH_FAMILIES.to_owned()),
        ..ServiceSpec::default()
    }
}

/// The Service of a local member: the host of its peer URL, and the address for the agent. It resolves before the pod
/// is ready, since the peers of a joining member have to resolve it within 30 s (docs/internals/networking.md).
pub(crate) fn member(of: &FederationKey, slot: &Slot) -> Service {
    let name = &of.name;
    let mut spec = cluster_ip(names::selector(name, slot), ports(port::MEMBER.named()));
    spec.publish_not_ready_addresses = Some(true);
    let mut metadata = super::metadata(of, slot.name(name).to_string(), names::slot_labels(name, slot));
    metadata.annotations = Some(BTreeMap::from([(names::ZONE.to_owned(), slot.zone.to_string())]));
    Service { metadata, spec: Some(spec), ..Service::default() }
}

/// The selector for the pods of all local members.
pub(super) fn members(federation: &ObjectName) -> BTreeMap<String, String> {
    BTreeMap::from([(names::FEDERATION.to_owned(), federation.to_string())])
}

/// The selector for the pods that clients are routed to.
pub(super) fn serving(federation: &ObjectName) -> BTreeMap<String, String> {
    let mut selector = members(federation);
    selector.insert(names::COMPONENT.to_owned(), names::SERVING.to_owned());
    selector
}

/// The client Service: all ready members here, and the port for backup requests if the site offers it.
pub(crate) fn clients(of: &FederationKey, section: &Kubernetes) -> Service {
    let name = &of.name;
    let backups = section.backup_endpoints;
    // `names` and `tls` concern certificates only.
    let ClientService {
        kind,
        labels,
        annotations,
        load_balancer_class,
        traffic_distribution,
        backup_port,
        names: _,
        tls: _,
    } = &section.client_service;
    // Monitoring may select the Service by these two; quorate never does.
    let free = |key: &str| ["app.kubernetes.io/name", "app.kubernetes.io/part-of"].contains(&key);
    let mut all = labels.clone().unwrap_or_default();
    for (key, value) in names::labels(name) {
        if !free(&key) || !all.contains_key(&key) {
            all.insert(key, value);
        }
    }
    let backup_name = backup_port.as_ref().and_then(|port| port.name.as_deref());
    let mut ports = ports([("client", port::MEMBER.client)]);
    ports.extend(backups.then(|| ServicePort {
        name: Some(backup_name.unwrap_or("backups").to_owned()),
        port: i32::from(port::SNAPSHOTS),
        target_port: Some(IntOrString::Int(i32::from(port::BACKUPS))),
        protocol: Some("TCP".to_owned()),
        ..ServicePort::default()
    }));
    all.insert(names::COMPONENT.to_owned(), "client".to_owned());
    let mut metadata = super::metadata(of, names::clients(name), all);
    metadata.annotations.clone_from(annotations);
    let mut spec = cluster_ip(serving(name), ports);
    spec.traffic_distribution.clone_from(traffic_distribution);
    if let Some(kind) = kind {
        spec.type_ = Some(format!("{kind:?}"));
    }
    if *kind == Some(ServiceKind::LoadBalancer) {
        spec.load_balancer_class.clone_from(load_balancer_class);
    }
    Service { metadata, spec: Some(spec), ..Service::default() }
}

/// The merge patch that makes the Service of an external etcd the client Service, with the address that it has.
pub fn handed_over(service: &Service, federation: &ObjectName) -> Value {
    let ServiceSpec { selector, ports, .. } = service.spec.clone().unwrap_or_default();
    let former = selector.into_iter().flatten().map(|(key, _)| (key, None));
    let selector: BTreeMap<_, _> =
        former.chain(serving(federation).into_iter().map(|(key, value)| (key, Some(value)))).collect();
    let ports: Vec<_> =
        ports.into_iter().flatten().filter(|at| at.port != i32::from(port::MEMBER.peer)).collect();
    json!({
        "metadata": {"ownerReferences": null, "labels": {names::MANAGED_BY: names::QUORATE, names::FEDERATION: federation}},
        "spec": {"selector": selector, "ports": ports},
    })
}
