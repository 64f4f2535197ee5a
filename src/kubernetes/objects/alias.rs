//! Makes a member of another site available under the same name as there: a Service without selector, and slices with
//! its real addresses. A changed address updates a slice, never the membership of etcd. A joining etcd needs only an
//! address for the name. The slices are for applications, and for members and agents of 0.3, which dial the name.
//!
//! Each such member is also a fallback behind the client Service, for the time when no local one is ready.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use quorate_core::federation::observed::MemberEndpoint;
use quorate_core::id::FederationKey;

use super::port;
use crate::names;

const PEER: &str = "peer";
const CLIENT: &str = "client";

/// The Service of a remote member.
pub(crate) fn service(of: &FederationKey, endpoint: &MemberEndpoint) -> Service {
    let name = &of.name;
    let mut labels = names::slot_labels(name, &endpoint.slot);
    labels.insert(names::KIND.to_owned(), names::ALIAS.to_owned());
    let port = |(name, port): (&str, u16)| ServicePort {
        name: Some(name.to_owned()),
        port: i32::from(port),
        protocol: Some("TCP".to_owned()),
        ..ServicePort::default()
    };
    let ports = [(PEER, port::MEMBER.peer), (CLIENT, port::MEMBER.client)].map(port);
    let spec = ServiceSpec {
        type_: Some("ClusterIP".to_owned()),
        ports: Some(ports.to_vec()),
        // The other Kubernetes cluster may prefer the other IP family.
        ip_family_policy: Some(super::service::BOTH_FAMILIES.to_owned()),
        ..ServiceSpec::default()
    };
    Service {
        metadata: super::metadata(of, endpoint.slot.name(name).to_string(), labels),
        spec: Some(spec),
        ..Service::default()
    }
}

/// The purpose of a remote member's slices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Its own Service, for peers.
    Peers,
    /// Its own Service, for clients that have a list of members.
    Clients,
    /// Its own Service, for peers and clients at the same addresses.
    Both,
    /// The client Service. Proxies use endpoints that are not ready, but serving and terminating, only if there is no
    /// ready one. So local members always take precedence, and no agent has to switch over.
    Fallback,
}

/// The slices of a remote member's Service: each has one port number and one IP family. Each contains the sequence
/// number, so that outdated addresses are recognized after a restart too.
///
/// No address is in two of them. Cilium keeps one backend for each address of a Service, with the port names of the
/// slice that it has read last. So a gateway, which serves peers and clients at one address, gets one slice with both.
pub(crate) fn slices(of: &FederationKey, endpoint: &MemberEndpoint) -> Vec<EndpointSlice> {
    let for_peers = grouped(&endpoint.addresses).map(|group| {
        let both = group.iter().all(|address| endpoint.clients.contains(address));
        slice(of, endpoint, if both { Purpose::Both } else { Purpose::Peers }, &group)
    });
    let others = endpoint.clients.iter().filter(|address| !endpoint.addresses.contains(address));
    for_peers.chain(grouped(others).map(|group| slice(of, endpoint, Purpose::Clients, &group))).collect()
}

/// The slices that make a remote member a fallback for local clients.
pub(crate) fn fallback(of: &FederationKey, endpoint: &MemberEndpoint) -> Vec<EndpointSlice> {
    grouped(&endpoint.clients).map(|group| slice(of, endpoint, Purpose::Fallback, &group)).collect()
}

/// The addresses in a slice, each with each of its port numbers.
pub(crate) fn backends(slice: &EndpointSlice) -> Vec<SocketAddr> {
    let ports = || slice.ports.iter().flatten().filter_map(|port| u16::try_from(port.port?).ok());
    let addresses = slice.endpoints.iter().flat_map(|endpoint| &endpoint.addresses);
    let addresses = addresses.filter_map(|address| address.parse().ok());
    addresses.flat_map(|address| ports().map(move |port| SocketAddr::new(address, port))).collect()
}

/// The addresses with each IP family and port number. No group is empty.
fn grouped<'a>(addresses: impl IntoIterator<Item = &'a SocketAddr>) -> impl Iterator<Item = Vec<SocketAddr>> {
    let mut groups: BTreeMap<(bool, u16), Vec<SocketAddr>> = BTreeMap::new();
    for address in addresses {
        groups.entry((address.is_ipv6(), address.port())).or_default().push(*address);
    }
    groups.into_values()
}

fn slice(
    of: &FederationKey,
    endpoint: &MemberEndpoint,
    purpose: Purpose,
    group: &[SocketAddr],
) -> EndpointSlice {
    let family = if group.iter().any(SocketAddr::is_ipv6) { "IPv6" } else { "IPv4" };
    let port = group.first().map_or(0, SocketAddr::port);
    let addresses: BTreeSet<String> = group.iter().map(|address| address.ip().to_string()).collect();
    let name = &of.name;
    let slot = endpoint.slot.name(name);
    let (service, kind, port_names, infix) = match purpose {
        Purpose::Peers => (slot.to_string(), names::ALIAS, &[PEER][..], ""),
        Purpose::Both => (slot.to_string(), names::ALIAS, &[PEER, CLIENT][..], ""),
        Purpose::Clients => (slot.to_string(), names::ALIAS, &[CLIENT][..], "client-"),
        Purpose::Fallback => (names::clients(name), names::FALLBACK, &[CLIENT][..], "fallback-"),
    };
    let mut labels = names::slot_labels(name, &endpoint.slot);
    labels.insert(names::KIND.to_owned(), kind.to_owned());
    labels.insert("kubernetes.io/service-name".to_owned(), service);
    labels.insert("endpointslice.kubernetes.io/managed-by".to_owned(), names::QUORATE.to_owned());
    let mut metadata = super::metadata(of, format!("{slot}-{infix}{}-{port}", family.to_lowercase()), labels);
    metadata.annotations = Some(BTreeMap::from([(names::SEQ.to_owned(), endpoint.seq.to_string())]));
    let endpoint = |address| Endpoint {
        addresses: vec![address],
        conditions: Some(conditions(purpose)),
        ..Endpoint::default()
    };
    let port = |name: &&str| EndpointPort {
        name: Some((*name).to_owned()),
        port: Some(i32::from(port)),
        protocol: Some("TCP".to_owned()),
        ..EndpointPort::default()
    };
    EndpointSlice {
        metadata,
        address_type: family.to_owned(),
        // The addresses of one endpoint count as one place, so each address gets its own endpoint.
        endpoints: addresses.into_iter().map(endpoint).collect(),
        ports: Some(port_names.iter().map(port).collect()),
    }
}

fn conditions(purpose: Purpose) -> EndpointConditions {
    match purpose {
        Purpose::Peers | Purpose::Clients | Purpose::Both => {
            EndpointConditions { ready: Some(true), ..EndpointConditions::default() }
        }
        Purpose::Fallback => {
            EndpointConditions { ready: Some(false), serving: Some(true), terminating: Some(true) }
        }
    }
}
