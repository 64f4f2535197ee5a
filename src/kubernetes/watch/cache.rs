//! The pods, nodes and Services that the federations of this site read, kept current by watches.

use std::net::SocketAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod, Service};
use kube::{Client, ResourceExt as _};
use parking_lot::Mutex;
use quorate_agent::dns::Dns;
use quorate_api::config::Kubernetes;
use quorate_core::id::{FederationKey, Slot};
use quorate_link::clock::Clock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::autoscaling::Autoscalers;
use super::index::{Changes, Index};
use super::refusals::Refusals;
use crate::names;
use crate::starts::Starts;

/// Federations that are reconciled at the same time.
const AT_ONCE: usize = 32;
/// The taints of a node that an autoscaler drains: Cluster Autoscaler, Karpenter, and Karpenter before its version 1.
const DRAIN_TAINTS: [&str; 3] =
    ["ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted", "karpenter.sh/disruption"];
/// Whether a node accepts no new pods, as at the beginning of a drain.
fn is_draining(node: &Node) -> bool {
    let Some(spec) = &node.spec else { return false };
    let mut taints = spec.taints.iter().flatten();
    spec.unschedulable == Some(true) || taints.any(|taint| DRAIN_TAINTS.contains(&taint.key.as_str()))
}

/// The state of the Kubernetes cluster that all federations of the site share.
#[derive(Clone)]
pub(crate) struct ClusterCache {
    /// The Services that expose members.
    pub(crate) services: Index<Service>,
    pub(crate) pods: Index<Pod>,
    pub(crate) nodes: Index<Node>,
    /// The addresses of this site's gateway, once it has served.
    pub(crate) gateway: Arc<Mutex<Vec<SocketAddr>>>,
    /// Resolves the host names of load balancers.
    pub(crate) dns: Arc<Dns>,
    pub(crate) autoscalers: Autoscalers,
    refusals: Refusals,
    pub(crate) changes: Changes,
    permits: Arc<Semaphore>,
    pub(crate) starts: Starts,
}

impl ClusterCache {
    pub(crate) fn new() -> Self {
        let changes = Changes::default();
        Self {
            services: Index::new(changes.clone()),
            pods: Index::new(changes.clone()),
            nodes: Index::new(changes.clone()),
            gateway: Arc::default(),
            dns: Arc::default(),
            autoscalers: Autoscalers::default(),
            refusals: Refusals::new(changes.clone()),
            changes,
            permits: Arc::new(Semaphore::new(AT_ONCE)),
            starts: Starts::default(),
        }
    }

    /// Waits for a permit for work that is not urgent. After a start all federations have such work, and a thousand at
    /// the same time would need too much memory.
    pub(crate) async fn permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.permits).acquire_owned().await.ok() // fails only if it was closed, which never happens
    }

    /// Whether the pod of a slot is about to stop for a while: its node is being drained, or the pod is annotated
    /// accordingly.
    pub(crate) fn leaves(&self, federation: &FederationKey, slot: &Slot) -> bool {
        let pod = self.pods.get(federation.namespace.as_str(), &names::pod(&slot.name(&federation.name)));
        let Some(pod) = pod else { return false };
        let asked = pod.annotations().get(names::LEAVE).is_some_and(|value| value == "true");
        let node = pod.spec.as_ref().and_then(|spec| self.nodes.get("", spec.node_name.as_deref()?));
        asked || node.is_some_and(|node| is_draining(&node))
    }

    /// Whether the pod of a slot has to be replaced to get its resources.
    pub(crate) fn outdated(&self, federation: &FederationKey, slot: &Slot) -> bool {
        let pod = self.pods.get(federation.namespace.as_str(), &names::pod(&slot.name(&federation.name)));
        pod.is_some_and(|pod| {
            pod.annotations().contains_key(names::OUTDATED)
                || super::pod_problems::lacks_room(&pod, Clock::unix_seconds())
        })
    }

    /// What keeps the pod of a slot from running, or from being created.
    pub(crate) fn problem(&self, federation: &FederationKey, slot: &Slot) -> Option<String> {
        let (namespace, set) = (federation.namespace.as_str(), slot.name(&federation.name));
        let Some(pod) = self.pods.get(namespace, &names::pod(&set)) else {
            return self.refusals.of(namespace, &set);
        };
        self.refusals.over(namespace, &set);
        super::pod_problems::of(&pod)
    }

    /// Watches quorate's objects in the configured namespaces, and the nodes if that is permitted, until dropped.
    pub(crate) async fn follow(&self, client: &Client, section: &Kubernetes) {
        let ours = format!("{}={}", names::MANAGED_BY, names::QUORATE);
        let nodes = async {
            if section.nodes {
                self.nodes.follow(vec![(None, kube::Api::all(client.clone()))], None).await;
            }
        };
        let exposing = format!("{ours},{}={}", names::KIND, names::EXPOSURE);
        let services = self.services.follow(crate::client::apis(client, section), Some(&exposing));
        let pods = self.pods.follow(crate::client::apis(client, section), Some(&ours));
        let refusals = self.refusals.follow(crate::client::apis(client, section));
        let autoscalers = Box::pin(self.autoscalers.follow(client, section, &self.changes));
        futures::future::join5(services, pods, nodes, refusals, autoscalers).await;
    }
}
