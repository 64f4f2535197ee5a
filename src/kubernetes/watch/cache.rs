//! What the federations of this site read from the Kubernetes cluster, kept current by watches.

use std::net::SocketAddr;
use std::sync::Arc;

use futures::channel::mpsc;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::{Client, ResourceExt as _};
use parking_lot::Mutex;
use quorate_agent::dns::Dns;
use quorate_api::config::{Kubernetes, SiteConfig};
use quorate_core::id::FederationKey;

use super::autoscaling::{Autoscalers, Sizing};
use super::index::{Changes, Index};
use super::objects::{News, ObjectCache, Objects};
use super::refusals::Refusals;
use crate::client::apis;
use crate::names;

/// Where other sites reach a port.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Located {
    /// Sorted.
    pub(crate) addresses: Vec<SocketAddr>,
    /// The names from which some of them were resolved, each as `host:port`.
    pub(crate) hosts: Vec<String>,
}

/// The state of the Kubernetes cluster that all federations of the site share.
#[derive(Clone)]
pub(crate) struct ClusterCache {
    pub(crate) objects: ObjectCache,
    pub(crate) pods: Index<Pod>,
    pub(crate) nodes: Index<Node>,
    /// The addresses of this site's gateway, once it has served.
    pub(crate) gateway: Arc<Mutex<Located>>,
    /// Resolves the host names of load balancers.
    pub(crate) dns: Arc<Dns>,
    autoscalers: Autoscalers,
    refusals: Refusals,
    pub(crate) changes: Changes,
}

/// The Kubernetes cluster at one moment, as far as it concerns one federation.
pub(crate) struct Cluster {
    pub(crate) objects: Arc<Objects>,
    pods: Vec<Arc<Pod>>,
    /// None while they are not read.
    pub(crate) nodes: Option<Vec<Arc<Node>>>,
    pub(crate) gateway: Located,
    pub(crate) sizing: Sizing,
    /// The StatefulSets that cannot create their pods, each with the cause.
    refusals: Vec<(String, String)>,
}

impl Cluster {
    /// The pod of the slot with this name.
    pub(crate) fn pod(&self, slot: &str) -> Option<&Pod> {
        let name = names::pod(slot);
        self.pods.iter().map(Arc::as_ref).find(|pod| pod.metadata.name.as_ref() == Some(&name))
    }

    /// Why the slot with this name has no pod.
    pub(crate) fn refusal(&self, slot: &str) -> Option<&str> {
        self.refusals.iter().find(|(set, _)| set == slot).map(|(_, why)| why.as_str())
    }
}

impl ClusterCache {
    pub(crate) fn new() -> Self {
        let changes = Changes::default();
        Self {
            objects: ObjectCache::new(changes.clone()),
            pods: Index::new(changes.clone()),
            nodes: Index::new(changes.clone()),
            gateway: Arc::default(),
            dns: Arc::default(),
            autoscalers: Autoscalers::default(),
            refusals: Refusals::new(changes.clone()),
            changes,
        }
    }

    /// None until the first lists are complete.
    pub(crate) fn of(&self, federation: &FederationKey, site: &Kubernetes) -> Option<Cluster> {
        let (namespace, prefix) = (federation.namespace.as_str(), format!("{}-", federation.name));
        let pods = self.pods.named(namespace, &prefix).filter(|_| self.objects.has_listed(namespace))?;
        for pod in &pods {
            self.refusals
                .over(namespace, pod.name_any().trim_end_matches(|c| c != '-').trim_end_matches('-'));
        }
        Some(Cluster {
            objects: self.objects.of(federation),
            pods,
            nodes: self.nodes.named("", ""),
            gateway: self.gateway.lock().clone(),
            sizing: self.autoscalers.sizing(federation, site),
            refusals: self.refusals.named(namespace, &prefix),
        })
    }

    /// Watches quorate's objects in the configured namespaces, and the nodes if that is permitted, until dropped.
    pub(crate) async fn follow(
        &self,
        client: &Client,
        (config, site): (&SiteConfig, &Kubernetes),
        news: &mpsc::UnboundedSender<News>,
    ) {
        let ours = format!("{}={}", names::MANAGED_BY, names::QUORATE);
        let nodes = async {
            if site.nodes {
                self.nodes.follow(vec![(None, kube::Api::all(client.clone()))], None).await;
            }
        };
        let objects = self.objects.follow(client, (config, site), news);
        let pods = self.pods.follow(apis(client, site), Some(&ours));
        let refusals = self.refusals.follow(apis(client, site));
        let autoscalers = Box::pin(self.autoscalers.follow(client, site, &self.changes));
        futures::future::join5(objects, pods, nodes, refusals, autoscalers).await;
    }
}
