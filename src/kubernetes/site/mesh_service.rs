//! Routes the mesh Service to the active agent, which writes its `EndpointSlice` (docs/internals/networking.md).

use std::net::IpAddr;
use std::time::Duration;

use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Client;
use kube::api::{Api, Patch, PatchParams};
use quorate_api::config::{Kubernetes, SiteConfig};
use quorate_link::causes::chain;
use quorate_link::repeats::Failing;
use serde_json::json;
use tokio::sync::Notify;

use super::lease::RESPONSE_TIMEOUT;
use crate::names;

/// Interval of writes. With scope Cluster a policy protects the slice; elsewhere a change by others must not last long.
const WRITE_INTERVAL: Duration = Duration::from_mins(5);

/// Points the mesh Service to this pod; retries until that succeeds.
///
/// Each retry follows a renewal of the Lease, and ends before that expires. After an outage of the API server another
/// replica may be the active one, and a late write would lead all other sites to this one instead.
pub(crate) async fn route_here(client: &Client, section: &Kubernetes, config: &SiteConfig, renewed: &Notify) {
    let failing = Failing::default();
    loop {
        let error = match tokio::time::timeout(RESPONSE_TIMEOUT, point(client, section, config)).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => chain(&error),
            Err(_) => "the API server does not answer".to_owned(),
        };
        if failing.is_new(&error) {
            tracing::warn!(error, "cannot point the mesh Service to this pod yet");
        }
        renewed.notified().await;
    }
}

/// Repeats [`route_here`] periodically, each time after a renewal of the Lease.
pub(crate) async fn route_loop(client: &Client, section: &Kubernetes, config: &SiteConfig, renewed: &Notify) {
    loop {
        tokio::time::sleep(WRITE_INTERVAL).await;
        renewed.notified().await;
        route_here(client, section, config, renewed).await;
    }
}

async fn point(client: &Client, section: &Kubernetes, config: &SiteConfig) -> kube::Result<()> {
    let slices: Api<EndpointSlice> = Api::namespaced(client.clone(), section.namespace.as_str());
    let service = section.service.as_str();
    let kind = match config.address {
        IpAddr::V4(_) => "IPv4",
        IpAddr::V6(_) => "IPv6",
    };
    let mut endpoint = json!({"addresses": [config.address], "conditions": {"ready": true}});
    // Load balancers that route directly to pods, without a node port, skip an address that does not name its pod.
    if let (Ok(pod), Ok(uid)) = (std::env::var("POD_NAME"), std::env::var("POD_UID")) {
        endpoint["targetRef"] =
            json!({"kind": "Pod", "namespace": section.namespace, "name": pod, "uid": uid});
    }
    if let Ok(node) = std::env::var("NODE_NAME") {
        endpoint["nodeName"] = json!(node);
    }
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {
            "name": service,
            "labels": {
                "kubernetes.io/service-name": service,
                "endpointslice.kubernetes.io/managed-by": names::QUORATE,
                names::MANAGED_BY: names::QUORATE,
            },
        },
        "addressType": kind,
        "ports": [{"name": "mesh", "port": config.ports.agent, "protocol": "TCP"}],
        "endpoints": [endpoint],
    });
    let parameters = PatchParams::apply(names::MANAGER).force();
    slices.patch(service, &parameters, &Patch::Apply(slice)).await.map(drop)
}
