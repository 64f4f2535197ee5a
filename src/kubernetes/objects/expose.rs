//! The Services through which other sites reach the local members.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use quorate_api::config::{ClientScope, Exposure, ExposureMode};
use quorate_core::id::{FederationKey, ObjectName, Slot};

use super::port;
use crate::names;

/// The first port for applications of other sites behind a shared address; the ports for peers start at 2380.
const SHARED_CLIENTS: u16 = 2480;

/// A port of a member that is exposed to other sites.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    /// etcd's port for peers.
    Peer,
    /// The supervisor's port for applications.
    Client,
}

impl Port {
    /// The ports that a site exposes.
    pub(crate) fn of(exposure: &Exposure) -> &'static [Self] {
        match exposure.clients {
            ClientScope::Federation => &[Self::Peer, Self::Client],
            ClientScope::Local => &[Self::Peer],
        }
    }

    /// Its name in the pod: a shared Service routes each of its ports to the one pod that has a port of that name.
    pub(crate) fn name(self, slot: &Slot) -> String {
        let kind = match self {
            Self::Peer => "peer",
            Self::Client => "remote",
        };
        format!("{kind}-{}", slot.ordinal)
    }

    /// Its number in the pod.
    pub(crate) const fn in_pod(self) -> u16 {
        match self {
            Self::Peer => port::MEMBER.peer,
            Self::Client => port::REMOTE,
        }
    }

    /// Its number in the Service that exposes the member. Behind a shared address each member has its own port, which a
    /// slot keeps permanently: two members at one address and port could not be distinguished.
    pub(crate) fn exposed(self, exposure: &Exposure, slot: &Slot) -> u16 {
        let shared = matches!(exposure.mode, ExposureMode::SharedLoadBalancer | ExposureMode::External);
        let ordinal = if shared { u16::try_from(slot.ordinal).unwrap_or(u16::MAX) } else { 0 };
        let first = match self {
            Self::Peer => port::MEMBER.peer,
            Self::Client if shared => SHARED_CLIENTS,
            Self::Client => port::MEMBER.client,
        };
        first.saturating_add(ordinal)
    }
}

/// The name of the Service that exposes a slot; none if no Service does.
pub(crate) fn exposing(exposure: &Exposure, federation: &ObjectName, slot: &Slot) -> Option<String> {
    match exposure.mode {
        ExposureMode::PodNetwork | ExposureMode::External => None,
        ExposureMode::NodePort | ExposureMode::LoadBalancerPerMember => {
            Some(format!("{}-peer", slot.name(federation)))
        }
        ExposureMode::Gateway => {
            exposure.gateway.as_ref().map(|_| format!("{}{}", slot.name(federation), names::GATEWAY_SUFFIX))
        }
        ExposureMode::SharedLoadBalancer => Some(format!("{federation}-peers")),
    }
}

/// All Services that expose these slots.
pub(crate) fn services(of: &FederationKey, exposure: &Exposure, slots: &[Slot]) -> Vec<Service> {
    let name = &of.name;
    let mut found: BTreeMap<String, Vec<&Slot>> = BTreeMap::new();
    for slot in slots {
        if let Some(service) = exposing(exposure, name, slot) {
            found.entry(service).or_default().push(slot);
        }
    }
    let fallback = exposure.mode == ExposureMode::Gateway
        && exposure.clients == ClientScope::Federation
        && !found.is_empty();
    let members = found.into_iter().map(|(service, slots)| exposes(of, exposure, service, &slots));
    members.chain(fallback.then(|| remote_clients(of))).collect()
}

/// The same pods by one more label, since AKS Automatic refuses two Services with one selector. During a change of the
/// mode a member has a Service for the gateway and one for the other mode.
fn distinct(mut selector: BTreeMap<String, String>, mode: ExposureMode) -> BTreeMap<String, String> {
    let label = if mode == ExposureMode::Gateway { names::MANAGED_BY } else { names::PART_OF };
    selector.insert(label.to_owned(), names::QUORATE.to_owned());
    selector
}

/// Where a gateway sends applications that ask for the client Service. Unlike that one it never leads to another site.
fn remote_clients(of: &FederationKey) -> Service {
    let name = &of.name;
    let mut labels = names::labels(name);
    labels.insert(names::KIND.to_owned(), names::EXPOSURE.to_owned());
    let port = ServicePort {
        name: Some("remote".to_owned()),
        port: port::MEMBER.client.into(),
        target_port: Some(IntOrString::Int(port::REMOTE.into())),
        protocol: Some("TCP".to_owned()),
        ..ServicePort::default()
    };
    Service {
        metadata: super::metadata(of, names::clients(name) + names::GATEWAY_SUFFIX, labels),
        spec: Some(super::service::cluster_ip(
            distinct(super::service::serving(name), ExposureMode::Gateway),
            vec![port],
        )),
        ..Service::default()
    }
}

fn exposes(of: &FederationKey, exposure: &Exposure, service: String, slots: &[&Slot]) -> Service {
    let name = &of.name;
    let shared = exposure.mode == ExposureMode::SharedLoadBalancer;
    let (kind, balanced) = match exposure.mode {
        ExposureMode::Gateway => ("ClusterIP", false),
        ExposureMode::NodePort => ("NodePort", false),
        _ => ("LoadBalancer", true),
    };
    // The labels that identify the Service take precedence.
    let mut labels = exposure.labels.clone();
    labels.extend(names::labels(name));
    let mut selector = super::service::members(name);
    labels.insert(names::KIND.to_owned(), names::EXPOSURE.to_owned());
    if let (false, Some(slot)) = (shared, slots.first()) {
        selector = names::selector(name, slot);
    }
    let port = |slot: &Slot, port: &Port| ServicePort {
        name: Some(port.name(slot)),
        port: i32::from(port.exposed(exposure, slot)),
        target_port: Some(IntOrString::String(port.name(slot))),
        protocol: Some("TCP".to_owned()),
        ..ServicePort::default()
    };
    let ports =
        slots.iter().flat_map(|slot| Port::of(exposure).iter().map(move |exposed| port(slot, exposed)));
    let spec = ServiceSpec {
        type_: Some(kind.to_owned()),
        selector: Some(distinct(selector, exposure.mode)),
        ports: Some(ports.collect()),
        // Peers connect to a joining member before it is ready.
        publish_not_ready_addresses: Some(true),
        ip_family_policy: Some(super::service::BOTH_FAMILIES.to_owned()),
        load_balancer_class: exposure.load_balancer_class.clone().filter(|_| balanced),
        load_balancer_source_ranges: (balanced && !exposure.load_balancer_source_ranges.is_empty())
            .then(|| exposure.load_balancer_source_ranges.clone()),
        external_traffic_policy: exposure
            .external_traffic_policy
            .filter(|_| exposure.mode != ExposureMode::Gateway)
            .map(|policy| format!("{policy:?}")),
        ..ServiceSpec::default()
    };
    let mut metadata = super::metadata(of, service, labels);
    metadata.annotations = (!exposure.annotations.is_empty()).then(|| exposure.annotations.clone());
    Service { metadata, spec: Some(spec), ..Service::default() }
}
