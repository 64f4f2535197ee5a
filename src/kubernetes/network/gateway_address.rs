//! Follows the address of this site's gateway, once for all federations.

use std::net::SocketAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, Service};
use kube::Client;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, ListParams};
use quorate_agent::dns::MIN_TTL;
use quorate_agent::fault::Fault;
use quorate_agent::peers::Mesh;
use quorate_api::config::{GatewayRef, Kubernetes};
use quorate_link::repeats::Failing;
use serde_json::json;

use super::entrance::Entrance;
use super::exposure;
use crate::client::refusal;
use crate::names;
use crate::objects::route;
use crate::watch::cache::{ClusterCache, Located};

/// Keeps [`ClusterCache::gateway`] current.
pub(crate) struct GatewayAddress {
    pub(crate) client: Client,
    pub(crate) section: Arc<Kubernetes>,
    pub(crate) cache: ClusterCache,
    pub(crate) mesh: Arc<Mesh>,
}

impl GatewayAddress {
    /// Runs until dropped, if the site has a gateway. After a failure the last addresses stay.
    pub(crate) async fn follow(self) {
        let Some(gateway) = &self.section.exposure.gateway else { return };
        let failing = Failing::default();
        loop {
            match Box::pin(self.read(gateway.parent_ref.as_ref())).await {
                Ok(now) => {
                    let before = std::mem::replace(&mut *self.cache.gateway.lock(), now.clone());
                    if failing.is_over() || before != now {
                        tracing::info!(addresses = ?now.addresses, "the gateway serves");
                        self.cache.changes.notify(None);
                    }
                }
                Err(error) if failing.is_new(&error.to_string()) => {
                    tracing::warn!(%error, "the gateway does not serve");
                }
                Err(_) => {}
            }
            tokio::time::sleep(MIN_TTL).await;
        }
    }

    async fn read(&self, parent: Option<&GatewayRef>) -> Result<Located, Fault> {
        let entrance = match parent {
            Some(parent) => self.of_listener(parent).await?,
            None => self.of_replicas().await?,
        };
        let (Entrance { hosts, port }, mut addresses) =
            (entrance.at(self.section.exposure.address.as_deref()), Vec::new());
        let mut names = Vec::new();
        for host in hosts {
            if let Ok(ip) = host.parse() {
                addresses.push(SocketAddr::new(ip, port));
            } else {
                addresses.extend(self.cache.dns.addresses(&host, port).await?);
                names.push(format!("{host}:{port}"));
            }
        }
        addresses.sort();
        if addresses.is_empty() {
            Err(Fault::new("it has no address; mesh.exposure.address can name one"))
        } else {
            Ok(Located { addresses, hosts: names })
        }
    }

    async fn of_listener(
        &self,
        GatewayRef { namespace, name, section_name }: &GatewayRef,
    ) -> Result<Entrance, Fault> {
        let resource = ApiResource::from_gvk_with_plural(
            &GroupVersionKind::gvk(route::GROUP, "v1", "Gateway"),
            "gateways",
        );
        let gateways = Api::<DynamicObject>::namespaced_with(self.client.clone(), namespace, &resource);
        let gateway = gateways.get(name).await.map_err(|error| refusal(&error))?;
        Entrance::of_listener(&gateway.data, section_name).ok_or_else(|| {
            Fault::new(format!(
                "Gateway {namespace}/{name} has no listener {section_name} with TLS passthrough"
            ))
        })
    }

    async fn of_replicas(&self) -> Result<Entrance, Fault> {
        let (namespace, name) =
            (self.section.namespace.as_str(), format!("{}{}", self.section.service, names::GATEWAY_SUFFIX));
        let service = Api::<Service>::namespaced(self.client.clone(), namespace).get(&name).await;
        let service = service.map_err(|error| refusal(&error))?;
        let selector =
            service.spec.iter().flat_map(|spec| spec.selector.clone().unwrap_or_default()).collect();
        let replicas = ListParams::default().labels_from(&selector).match_any();
        let pods = Api::<Pod>::namespaced(self.client.clone(), namespace).list(&replicas).await;
        let pods = pods.map_err(|error| refusal(&error))?;
        self.mesh.set_proxies(pods.iter().filter_map(|pod| exposure::pod_address(Some(pod))).collect());
        let on_nodes = service.spec.as_ref().is_some_and(|spec| spec.type_.as_deref() == Some("NodePort"));
        let entrance = Entrance::of_service(
            &json!(service),
            &json!(self.cache.nodes.named("", "").filter(|_| on_nodes)),
        );
        entrance
            .filter(|_| pods.iter().any(exposure::is_ready))
            .ok_or_else(|| Fault::new(format!("Service {name} has no ready pod")))
    }
}
