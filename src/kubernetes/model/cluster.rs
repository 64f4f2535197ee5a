//! The controllers of Kubernetes that members depend on: StatefulSets, scheduler, kubelet, drains, load balancers,
//! gateways and namespaces.

use serde_json::{Value, json};

use super::store::{Actor, Key, Store, is_deleting, is_namespaced, items, key, name};
use crate::names;

/// Stands for the grace period of a pod.
const KUBELET: &str = "kubelet.test/running";
const HOSTNAME: &str = "kubernetes.io/hostname";

pub(super) fn is_ready(pod: &Value) -> bool {
    !is_deleting(pod) && items(&pod["status"]["conditions"]).any(|one| one["type"] == "Ready")
}

pub(super) fn node_of(pod: &Value) -> Option<&str> {
    pod["spec"]["nodeName"].as_str()
}

pub(super) fn slot_of(object: &Value) -> Option<&str> {
    object["metadata"]["labels"][names::MEMBER].as_str()
}

fn claim(pod: &Value) -> Key {
    key("persistentvolumeclaims", &names::claim(slot_of(pod).unwrap()))
}

impl Store {
    /// Each controller takes one step.
    pub(super) fn step(&mut self) {
        self.collect();
        for pod in self.list("pods") {
            self.run_pod(&pod);
        }
        for set in self.list("statefulsets").iter().filter(|set| !is_deleting(set)) {
            self.run_set(set);
        }
        for service in self.list("services") {
            if service["spec"]["type"] == "LoadBalancer" && service["status"].is_null() {
                let ip = service["spec"]["clusterIP"].as_str().unwrap().replace("10.96", "10.97");
                let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": ip}]}}});
                self.merge(Actor::Kubernetes, &key("services", name(&service)), &status);
            }
        }
        for route in self.list("tlsroutes").iter().filter(|route| route["status"].is_null()) {
            let accepted = [json!({"type": "Accepted", "status": "True"})];
            let parent = json!({"parentRef": route["spec"]["parentRefs"][0], "conditions": accepted});
            self.merge(
                Actor::Kubernetes,
                &key("tlsroutes", name(route)),
                &json!({"status": {"parents": [parent]}}),
            );
        }
        if self.terminating {
            for (key, _) in self.all().iter().filter(|((resource, _), _)| is_namespaced(resource)) {
                let _ = self.delete(Actor::Person, key, "Background");
            }
        }
    }

    fn run_set(&mut self, set: &Value) {
        let (pod, template) = (key("pods", &names::pod(name(set))), &set["spec"]["template"]);
        if self.get(&claim(template)).is_none() {
            self.create(Actor::Kubernetes, &claim(template), &set["spec"]["volumeClaimTemplates"][0]);
        }
        if self.get(&pod).is_some_and(|pod| items(&pod["metadata"]["ownerReferences"]).next().is_some()) {
            return;
        }
        let owner = json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet", "name": name(set), "uid": set["metadata"]["uid"],
            "blockOwnerDeletion": true,
        });
        if !self.merge(Actor::Kubernetes, &pod, &json!({"metadata": {"ownerReferences": [owner]}})) {
            let mut new = template.clone();
            (new["metadata"]["ownerReferences"], new["metadata"]["finalizers"]) =
                (json!([owner]), json!([KUBELET]));
            self.create(Actor::Kubernetes, &pod, &new);
        }
    }

    fn run_pod(&mut self, pod: &Value) {
        let (own, slot) = (key("pods", name(pod)), slot_of(pod).unwrap());
        if is_deleting(pod) {
            return self.remove_finalizer(Actor::Kubernetes, &own, KUBELET);
        }
        let Some(node) = node_of(pod) else { return self.schedule(pod) };
        let budget = self.get(&key("poddisruptionbudgets", slot));
        let evictor = match self.get(&key("nodes", node)) {
            None => Some(Actor::Kubernetes),
            Some(node) if node["spec"]["unschedulable"] == true => {
                budget.filter(|budget| budget["spec"]["minAvailable"] == 0).map(|_| Actor::Drain)
            }
            Some(_) => None,
        };
        if let Some(actor) = evictor {
            self.delete(actor, &own, "Background").unwrap();
        } else if !is_ready(pod) && self.get(&key("secrets", &names::member(slot))).is_some() {
            let address = format!("10.244.0.{}", self.journal.len() % 250 + 1);
            let status = json!({"podIP": address, "conditions": [{"type": "Ready", "status": "True"}]});
            self.merge(Actor::Kubernetes, &own, &json!({"status": status}));
        }
    }

    /// A local volume has the name of its node. No node has more than eight processors.
    fn schedule(&mut self, pod: &Value) {
        let volume = self.get(&claim(pod)).map(|claim| claim["spec"]["volumeName"].clone());
        let cpu = pod["spec"]["containers"][0]["resources"]["requests"]["cpu"].as_str();
        let fits = |node: &&std::sync::Arc<Value>| {
            node["spec"]["unschedulable"] != true
                && cpu.and_then(quorate_core::federation::quantity::amount) <= Some(8.0)
                && volume.as_ref().is_some_and(|volume| volume.is_null() || volume == name(node))
        };
        let refused = json!({"type": "PodScheduled", "status": "False", "message": "0 nodes are available"});
        let patch = match self.list("nodes").iter().find(fits) {
            Some(node) => json!({"spec": {"nodeName": name(node)}, "status": {"conditions": []}}),
            None => json!({"status": {"conditions": [refused]}}),
        };
        self.merge(Actor::Kubernetes, &key("pods", name(pod)), &patch);
    }

    /// Registers a node; without a name a new one.
    pub(super) fn add_node(&mut self, name: Option<&str>) {
        let number = self.journal.len();
        let name = name.map_or_else(|| format!("node-{number}"), str::to_owned);
        let status = json!({
            "conditions": [{"type": "Ready", "status": "True"}],
            "addresses": [{"type": "InternalIP", "address": format!("10.1.0.{}", number % 250 + 1)}],
        });
        let node = json!({"metadata": {"labels": {HOSTNAME: name}}, "spec": {}, "status": status});
        self.create(Actor::Kubernetes, &key("nodes", &name), &node);
    }

    /// Deletes a node, whose pods turn out to have local volumes.
    pub(super) fn remove_node(&mut self, node: &str) {
        let term = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [node]}]});
        let spec = json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
        self.create(
            Actor::Kubernetes,
            &key("persistentvolumes", node),
            &json!({"metadata": {}, "spec": spec}),
        );
        for pod in self.list("pods").iter().filter(|pod| node_of(pod) == Some(node)) {
            self.merge(Actor::Kubernetes, &claim(pod), &json!({"spec": {"volumeName": node}}));
        }
        let _ = self.delete(Actor::Person, &key("nodes", node), "Background");
    }
}
