//! Determines the addresses at which other sites reach the local members. Pure (docs/internals/networking.md).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::core::v1::{Node, Pod, Service};
use quorate_api::config::{Exposure, ExposureMode};

use crate::names::{self, READY};
use crate::objects::Port;

/// Maximum number of nodes published for a member, over all zones. Every node forwards to it, but each added or removed
/// one changes slices in all Kubernetes clusters, and an `EndpointSlice` holds at most 1000 endpoints.
const NODES: usize = 20;

/// The inputs for the addresses of one member.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AddressSources<'a> {
    /// How members are exposed.
    pub(crate) exposure: &'a Exposure,
    /// Its pod.
    pub(crate) pod: Option<&'a Pod>,
    /// The Service that exposes it.
    pub(crate) service: Option<&'a Service>,
    /// The requested port of the member, and its number in that Service.
    pub(crate) port: (Port, u16),
    /// The nodes of the Kubernetes cluster.
    pub(crate) nodes: &'a [&'a Node],
}

/// The addresses of a member, sorted; empty until the Kubernetes cluster has assigned one. For host names of load
/// balancers see [`hosts`].
pub(crate) fn addresses(seen: &AddressSources<'_>) -> Vec<SocketAddr> {
    let own: Option<IpAddr> = seen.exposure.address.as_ref().and_then(|address| address.parse().ok());
    let found: BTreeSet<SocketAddr> = match seen.exposure.mode {
        ExposureMode::PodNetwork => {
            pod_address(seen.pod).map(|ip| SocketAddr::new(ip, seen.port.0.in_pod())).into_iter().collect()
        }
        ExposureMode::NodePort => {
            let nodes = match own {
                Some(address) => vec![address],
                None => few(seen.nodes),
            };
            let port = node_port(seen);
            nodes.into_iter().filter_map(|ip| Some(SocketAddr::new(ip, port?))).collect()
        }
        ExposureMode::SharedLoadBalancer | ExposureMode::LoadBalancerPerMember => {
            let given = match own {
                Some(address) => vec![address],
                None => {
                    ingress(seen.service).filter_map(|ingress| ingress.ip.as_ref()?.parse().ok()).collect()
                }
            };
            given.into_iter().map(|ip| SocketAddr::new(ip, seen.port.1)).collect()
        }
        // They are the same for all members (`super::entrance`).
        ExposureMode::Gateway => BTreeSet::new(),
        ExposureMode::External => own.map(|ip| SocketAddr::new(ip, seen.port.1)).into_iter().collect(),
    };
    found.into_iter().collect()
}

/// The host names to resolve, with their port: a configured one, or those of load balancers without an IP address.
pub(crate) fn hosts(seen: &AddressSources<'_>) -> Vec<(String, u16)> {
    let named = |mode| matches!(mode, ExposureMode::SharedLoadBalancer | ExposureMode::LoadBalancerPerMember);
    let own = seen.exposure.address.as_ref().filter(|address| address.parse::<IpAddr>().is_err());
    match (own, named(seen.exposure.mode)) {
        (Some(host), _) => vec![(host.clone(), seen.port.1)],
        (None, true) if seen.exposure.address.is_none() => ingress(seen.service)
            .filter_map(|ingress| Some((ingress.hostname.clone()?, seen.port.1)))
            .collect(),
        (None, _) => Vec::new(),
    }
}

/// Whether applications of other sites may use a pod. It needs a port for them, which pods of earlier versions lack,
/// has to be ready as for a Service, and must not be about to stop.
pub(crate) fn serves(pod: &Pod) -> bool {
    let mut ports = pod
        .spec
        .iter()
        .flat_map(|spec| &spec.containers)
        .flat_map(|container| container.ports.iter().flatten());
    let has_remote_port = ports.any(|port| port.container_port == i32::from(Port::Client.in_pod()));
    has_remote_port && is_ready(pod) && !leaves(pod) && pod.metadata.deletion_timestamp.is_none()
}

/// Whether Services lead to a pod.
pub(crate) fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == READY && condition.status == "True")
}

/// Whether clients are routed away from a pod because it terminates, or its member is about to be removed.
pub(crate) fn leaves(pod: &Pod) -> bool {
    pod.metadata
        .labels
        .iter()
        .flatten()
        .any(|(name, value)| name == names::COMPONENT && value == names::LEAVING)
}

pub(super) fn pod_address(pod: Option<&Pod>) -> Option<IpAddr> {
    pod?.status.as_ref()?.pod_ip.as_ref()?.parse().ok()
}

/// The address of a ready node for other sites: the external one if it has one.
fn node_address(node: &Node) -> Option<IpAddr> {
    let status = node.status.as_ref()?;
    let ready = |condition: &k8s_openapi::api::core::v1::NodeCondition| {
        condition.type_ == READY && condition.status == "True"
    };
    if !status.conditions.iter().flatten().any(ready) {
        return None;
    }
    let of = |kind: &str| status.addresses.iter().flatten().find(|address| address.type_ == kind);
    of("ExternalIP").or_else(|| of("InternalIP"))?.address.parse().ok()
}

/// The addresses of at most [`NODES`] nodes, from each zone in turn.
pub(super) fn few(nodes: &[&Node]) -> Vec<IpAddr> {
    let mut zones: BTreeMap<Option<&String>, BTreeSet<IpAddr>> = BTreeMap::new();
    for node in nodes {
        let zone = node.metadata.labels.as_ref().and_then(|labels| labels.get(names::NODE_ZONE));
        zones.entry(zone).or_default().extend(node_address(node));
    }
    let mut found: Vec<(usize, IpAddr)> =
        zones.into_values().flat_map(|zone| zone.into_iter().enumerate()).collect();
    found.sort_unstable();
    found.into_iter().map(|(_, address)| address).take(NODES).collect()
}

fn node_port(seen: &AddressSources<'_>) -> Option<u16> {
    let ports = seen.service?.spec.as_ref()?.ports.as_ref()?;
    let port = ports.iter().find(|port| port.port == i32::from(seen.port.1))?;
    u16::try_from(port.node_port?).ok()
}

fn ingress(
    service: Option<&Service>,
) -> impl Iterator<Item = &k8s_openapi::api::core::v1::LoadBalancerIngress> {
    let status =
        service.and_then(|service| service.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref());
    status.into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn exposure(mode: ExposureMode) -> Exposure {
        Exposure { mode, ..Exposure::default() }
    }

    fn read(seen: &AddressSources<'_>) -> Vec<String> {
        addresses(seen).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn each_mode_reads_its_own_part_of_the_cluster() {
        let pod: Pod = from_value(json!({"status": {"podIP": "10.1.0.7"}})).unwrap();
        let service: Service = from_value(json!({
            "spec": {"ports": [{"port": 2380, "nodePort": 30001}, {"port": 2381, "nodePort": 30002}]},
            "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.9"}, {"hostname": "lb.example.com"}]}},
        }))
        .unwrap();
        let node = |ip: &str, ready: &str| -> Node {
            from_value(json!({"status": {
                "conditions": [{"type": "Ready", "status": ready}],
                "addresses": [{"type": "InternalIP", "address": ip}],
            }}))
            .unwrap()
        };
        let nodes = [node("10.0.0.2", "True"), node("10.0.0.1", "True"), node("10.0.0.3", "Unknown")];
        let nodes: Vec<&Node> = nodes.iter().collect();
        let modes = [
            (ExposureMode::PodNetwork, vec!["10.1.0.7:2380"]),
            (ExposureMode::NodePort, vec!["10.0.0.1:30002", "10.0.0.2:30002"]),
            (ExposureMode::SharedLoadBalancer, vec!["192.0.2.9:2381"]),
            (ExposureMode::LoadBalancerPerMember, vec!["192.0.2.9:2381"]),
            (ExposureMode::External, vec![]),
        ];
        for (mode, expected) in modes {
            let exposure = exposure(mode);
            let (pod, service) = (Some(&pod), Some(&service));
            let seen =
                AddressSources { exposure: &exposure, pod, service, port: (Port::Peer, 2381), nodes: &nodes };
            assert_eq!(read(&seen), expected, "{mode:?}");
            let blind = AddressSources { pod: None, service: None, nodes: &[], ..seen };
            assert!(read(&blind).is_empty(), "{mode:?}");
            let balanced =
                matches!(mode, ExposureMode::SharedLoadBalancer | ExposureMode::LoadBalancerPerMember);
            assert_eq!(hosts(&seen).len(), usize::from(balanced), "{mode:?}");
        }
    }

    #[test]
    fn of_many_nodes_a_few_of_each_zone_lead_to_a_member() {
        let node = |zone: u8, number: u8| -> Node {
            from_value(json!({
                "metadata": {"labels": {names::NODE_ZONE: format!("zone-{zone}")}},
                "status": {
                    "conditions": [{"type": "Ready", "status": "True"}],
                    "addresses": [{"type": "InternalIP", "address": format!("10.0.{zone}.{number}")}],
                },
            }))
            .unwrap()
        };
        let nodes: Vec<Node> = (0..50).map(|n| node(1, n)).chain((0..3).map(|n| node(2, n))).collect();
        let found = few(&nodes.iter().collect::<Vec<_>>());
        let of_second = found.iter().filter(|ip| ip.to_string().starts_with("10.0.2.")).count();
        assert_eq!((found.len(), of_second), (NODES, 3));
    }

    #[test]
    fn a_configured_address_goes_before_what_the_cluster_reports() {
        let own = |mode, address: &str| Exposure { address: Some(address.to_owned()), ..exposure(mode) };
        let external = own(ExposureMode::External, "198.51.100.1");
        let seen = AddressSources {
            exposure: &external,
            pod: None,
            service: None,
            port: (Port::Peer, 2383),
            nodes: &[],
        };
        assert_eq!(read(&seen), ["198.51.100.1:2383"]);
        let named = own(ExposureMode::External, "etcd.example.com");
        let seen = AddressSources { exposure: &named, ..seen };
        assert_eq!(read(&seen), [""; 0]);
        assert_eq!(hosts(&seen), [("etcd.example.com".to_owned(), 2383)]);
    }
}
