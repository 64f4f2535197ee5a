//! Makes a member of another site available under the same name as there: a Service without selector, and slices with
//! its real addresses. A changed address updates a slice, never the membership of etcd.
//!
//! Each such member is also a fallback behind the client Service, for the time when no local one is ready.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use quorate_core::federation::observed::MemberEndpoint;

use super::{Owner, port};
use crate::names;

const PEER: &str = "peer";
const CLIENT: &str = "client";

/// The Service of a remote member.
pub(crate) fn service(owner: &Owner<'_>, endpoint: &MemberEndpoint) -> Service {
    let name = &owner.federation.name;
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
        metadata: owner.metadata(endpoint.slot.name(name).to_string(), labels),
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
    /// The client Service. Proxies use endpoints that are not ready, but serving and terminating, only if there is no
    /// ready one. So local members always take precedence, and no agent has to switch over.
    Fallback,
}

/// The slices of a remote member's Service: each has one port and one IP family. Each contains the sequence number, so
/// that outdated addresses are recognized after a restart too.
pub(crate) fn slices(owner: &Owner<'_>, endpoint: &MemberEndpoint) -> Vec<EndpointSlice> {
    [sliced(owner, endpoint, Purpose::Peers), sliced(owner, endpoint, Purpose::Clients)].concat()
}

/// The slices that make a remote member a fallback for local clients.
pub(crate) fn fallback(owner: &Owner<'_>, endpoint: &MemberEndpoint) -> Vec<EndpointSlice> {
    sliced(owner, endpoint, Purpose::Fallback)
}

fn sliced(owner: &Owner<'_>, endpoint: &MemberEndpoint, purpose: Purpose) -> Vec<EndpointSlice> {
    let addresses = if purpose == Purpose::Peers { &endpoint.addresses } else { &endpoint.clients };
    let mut groups: BTreeMap<(&str, u16), BTreeSet<String>> = BTreeMap::new();
    for address in addresses {
        let family = match address {
            SocketAddr::V4(_) => "IPv4",
            SocketAddr::V6(_) => "IPv6",
        };
        groups.entry((family, address.port())).or_default().insert(address.ip().to_string());
    }
    let slice = |((family, port), addresses)| slice(owner, endpoint, purpose, (family, port), addresses);
    groups.into_iter().map(slice).collect()
}

fn slice(
    owner: &Owner<'_>,
    endpoint: &MemberEndpoint,
    purpose: Purpose,
    (family, port): (&str, u16),
    addresses: BTreeSet<String>,
) -> EndpointSlice {
    let name = &owner.federation.name;
    let slot = endpoint.slot.name(name);
    let (service, kind, port_name, infix) = match purpose {
        Purpose::Peers => (slot.to_string(), names::ALIAS, PEER, ""),
        Purpose::Clients => (slot.to_string(), names::ALIAS, CLIENT, "client-"),
        Purpose::Fallback => (names::clients(name), names::FALLBACK, CLIENT, "fallback-"),
    };
    let mut labels = names::slot_labels(name, &endpoint.slot);
    labels.insert(names::KIND.to_owned(), kind.to_owned());
    labels.insert("kubernetes.io/service-name".to_owned(), service);
    labels.insert("endpointslice.kubernetes.io/managed-by".to_owned(), names::QUORATE.to_owned());
    let mut metadata = owner.metadata(format!("{slot}-{infix}{}-{port}", family.to_lowercase()), labels);
    metadata.annotations = Some(BTreeMap::from([(names::SEQ.to_owned(), endpoint.seq.to_string())]));
    let endpoint = |address| Endpoint {
        addresses: vec![address],
        conditions: Some(conditions(purpose)),
        ..Endpoint::default()
    };
    EndpointSlice {
        metadata,
        address_type: family.to_owned(),
        // The addresses of one endpoint count as one place, so each address gets its own endpoint.
        endpoints: addresses.into_iter().map(endpoint).collect(),
        ports: Some(vec![EndpointPort {
            name: Some(port_name.to_owned()),
            port: Some(i32::from(port)),
            protocol: Some("TCP".to_owned()),
            ..EndpointPort::default()
        }]),
    }
}

fn conditions(purpose: Purpose) -> EndpointConditions {
    match purpose {
        Purpose::Peers | Purpose::Clients => {
            EndpointConditions { ready: Some(true), ..EndpointConditions::default() }
        }
        Purpose::Fallback => {
            EndpointConditions { ready: Some(false), serving: Some(true), terminating: Some(true) }
        }
    }
}
