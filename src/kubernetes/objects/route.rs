//! The `TLSRoute`s with which a gateway of the Gateway API leads to the Services of mode `Gateway`.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Service;
use kube::api::{ApiResource, GroupVersionKind};
use kube::{Resource as _, ResourceExt as _};
use quorate_api::config::{Exposure, ExposureMode, GatewayRef};
use serde_json::{Value, json};

use super::port;
use crate::names;

pub(crate) const GROUP: &str = "gateway.networking.k8s.io";
pub(crate) const KIND: &str = "TLSRoute";

/// The resource of the routes and their parent, if the members of this site need routes.
pub(crate) fn resource(exposure: &Exposure) -> Option<(ApiResource, &GatewayRef)> {
    let gateway = exposure.gateway.as_ref().filter(|_| exposure.mode == ExposureMode::Gateway)?;
    let kind = GroupVersionKind::gvk(GROUP, gateway.route_version.as_deref().unwrap_or("v1"), KIND);
    Some((ApiResource::from_gvk(&kind), gateway.parent_ref.as_ref()?))
}

/// The route to an existing Service with its uid, which owns it. Each name contains the namespace, so that no federation can take
/// the connections of another one (rule I22).
pub(crate) fn to(service: &Service, resource: &ApiResource, parent: &GatewayRef) -> Value {
    let name = service.name_any();
    let host = name.strip_suffix(names::GATEWAY_SUFFIX).unwrap_or(&name);
    let host = format!("{host}.{}", service.namespace().unwrap_or_default());
    let mut ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    let mut hosts = BTreeSet::from([format!("{host}.svc")]);
    let port = if ports.any(|exposed| exposed.port == i32::from(port::MEMBER.peer)) {
        port::MEMBER.peer
    } else {
        hosts.extend([format!("{host}.svc.{}", *names::DOMAIN), host]);
        port::MEMBER.client
    };
    json!({
        "apiVersion": resource.api_version, "kind": KIND,
        "metadata": {"name": name, "labels": service.labels(), "ownerReferences": Vec::from_iter(service.owner_ref(&()))},
        "spec": {"parentRefs": [parent], "hostnames": hosts, "rules": [{"backendRefs": [{"name": name, "port": port}]}]},
    })
}

/// Whether the gateway has accepted a route with this status, or else why not.
pub(crate) fn accepted(status: &Value, parent: &GatewayRef) -> Result<(), String> {
    let ours = status["parents"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|entry| entry["parentRef"]["name"] == *parent.name);
    let mut conditions = ours.filter_map(|entry| entry["conditions"].as_array()).flatten();
    match conditions.find(|condition| condition["type"] == "Accepted") {
        Some(condition) if condition["status"] == "True" => Ok(()),
        Some(condition) => {
            Err(["reason", "message"].map(|field| condition[field].as_str().unwrap_or_default()).join(" "))
        }
        None => Err("its controller has not answered yet".to_owned()),
    }
}
