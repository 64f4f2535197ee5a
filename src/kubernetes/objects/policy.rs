//! The NetworkPolicy for the members of a federation, for Kubernetes clusters that deny traffic by default.

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::{
    IPBlock, NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyIngressRule, NetworkPolicyPeer,
    NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use quorate_api::config::{Kubernetes, MemberPorts};
use quorate_core::id::FederationKey;

use super::{Port, port, service};
use crate::names;

fn selector<const N: usize>(labels: [(&str, &str); N]) -> LabelSelector {
    let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned()));
    LabelSelector { match_labels: Some(BTreeMap::from(labels)), match_expressions: None }
}

fn rule(ports: &[u16], from: Vec<NetworkPolicyPeer>) -> NetworkPolicyIngressRule {
    let port = |port: &u16| NetworkPolicyPort {
        port: Some(IntOrString::Int(i32::from(*port))),
        protocol: Some("TCP".to_owned()),
        end_port: None,
    };
    // Without peers the rule permits traffic from anywhere.
    NetworkPolicyIngressRule {
        ports: Some(ports.iter().map(port).collect()),
        from: (!from.is_empty()).then_some(from),
    }
}

/// Members dial DNS, which has port 5353 on OpenShift, the peer ports in this cluster, and any port of other sites.
fn egress(sites: Vec<NetworkPolicyPeer>) -> Vec<NetworkPolicyEgressRule> {
    let port = |protocol: &str, number: Option<u16>| NetworkPolicyPort {
        port: number.map(|number| IntOrString::Int(number.into())),
        protocol: Some(protocol.to_owned()),
        end_port: None,
    };
    let dns = [53, 5353].into_iter().flat_map(|number| ["UDP", "TCP"].map(|kind| port(kind, Some(number))));
    // Also those of an external etcd that is adopted.
    let pods = NetworkPolicyPeer {
        namespace_selector: Some(LabelSelector::default()),
        ..NetworkPolicyPeer::default()
    };
    vec![
        NetworkPolicyEgressRule { ports: Some(dns.collect()), to: None },
        NetworkPolicyEgressRule {
            ports: Some(vec![port("TCP", Some(port::MEMBER.peer))]),
            to: Some(vec![pods]),
        },
        NetworkPolicyEgressRule {
            ports: Some(vec![port("TCP", None)]),
            to: (!sites.is_empty()).then_some(sites),
        },
    ]
}

/// The policy permits peers and applications from the networks of other sites, the agent on every port, clients by
/// their label in any namespace, and probes and metrics from anywhere.
pub(crate) fn members(of: &FederationKey, peers: &[String], section: &Kubernetes) -> NetworkPolicy {
    let name = &of.name;
    let members = LabelSelector { match_labels: Some(service::members(name)), match_expressions: None };
    let pods = |selector| NetworkPolicyPeer { pod_selector: Some(selector), ..NetworkPolicyPeer::default() };
    let namespace =
        |labels| NetworkPolicyPeer { namespace_selector: Some(labels), ..NetworkPolicyPeer::default() };
    let block = |cidr: &String| NetworkPolicyPeer {
        ip_block: Some(IPBlock { cidr: cidr.clone(), except: None }),
        ..NetworkPolicyPeer::default()
    };
    let gateway = section.exposure.gateway.iter().map(|gateway| {
        let home = gateway.parent_ref.as_ref().map_or(section.namespace.as_str(), |parent| &parent.namespace);
        namespace(selector([("kubernetes.io/metadata.name", home)]))
    });
    let sites = match peers {
        [] => Vec::new(),
        some => some.iter().map(block).chain([pods(members.clone())]).chain(gateway).collect(),
    };
    let client = NetworkPolicyPeer {
        namespace_selector: Some(LabelSelector::default()),
        ..pods(selector([(names::CLIENT, name.as_str())]))
    };
    let agent = namespace(selector([("kubernetes.io/metadata.name", section.namespace.as_str())]));
    let MemberPorts { member, http, client: clients, peer, metrics } = port::MEMBER;
    let for_clients: Vec<u16> =
        [clients].into_iter().chain(section.backup_endpoints.then_some(port::BACKUPS)).collect();
    let exposed: Vec<u16> = Port::of(&section.exposure).iter().map(|port| port.in_pod()).collect();
    NetworkPolicy {
        metadata: super::metadata(of, names::policy(name), names::labels(name)),
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(members),
            policy_types: Some(vec!["Ingress".to_owned(), "Egress".to_owned()]),
            ingress: Some(vec![
                rule(&exposed, sites),
                rule(&[member, clients, peer, metrics], vec![agent]),
                rule(&for_clients, vec![client]),
                rule(&[http, metrics], Vec::new()),
            ]),
            egress: Some(egress(peers.iter().map(block).collect())),
        }),
    }
}
