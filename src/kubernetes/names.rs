//! Names, labels and annotations of the objects that the agent keeps.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use quorate_core::id::{FederationKey, ObjectName, Slot};

/// The field manager of server-side apply; one agent per cluster, so it needs no site.
pub(crate) const MANAGER: &str = "quorate-agent";
/// The finalizer of a `FederatedEtcd`.
pub(crate) const FINALIZER: &str = "quorate.dev/leave";
/// Annotation set by the operator on a `FederatedEtcd`: delete the object without its members, which keep running.
pub(crate) const ORPHAN: &str = "quorate.dev/orphan";
/// Annotation on the `FederatedEtcd` of an `Etcd`: the backup with which it is bootstrapped, as JSON.
pub const INITIAL: &str = "quorate.dev/initial-data";
/// Its value after the bootstrap: a second one would start without the writes since then.
pub const SPENT: &str = "spent";
/// Annotation on a pod. A new value makes kubelet refresh its Secrets immediately instead of within a minute or two.
pub(crate) const REFRESH: &str = "quorate.dev/look";
/// Annotation on a pod: the etcd image that was requested for it. Admission may have replaced the image itself, by a
/// digest or a mirror.
pub(crate) const IMAGE: &str = "quorate.dev/image";
/// Annotation on a pod that announces a temporary stop of its member, for agents that may not read nodes. The
/// second name is that of quorate 0.3, which the finalizer has too.
pub(crate) const EVICTION: [&str; 2] = ["quorate.dev/prepare-eviction", "quorate.dev/leave"];
/// Annotation on the StatefulSet of an autoscaled member: the resources that it had before, and those without room.
pub(crate) const RESOURCES: &str = "quorate.dev/resources";
/// Annotation on a pod whose resources cannot be changed in place: it is replaced by a planned restart.
pub(crate) const OUTDATED: &str = "quorate.dev/outdated";
/// On the Secret of a member: the image that its StatefulSet had last.
pub(crate) const LAST_IMAGE: &str = "quorate.dev/last-image";
/// On the Secret of a member: the version of etcd that this image was chosen for.
pub(crate) const LAST_VERSION: &str = "quorate.dev/last-version";
/// On the Secret of a member: the further names in its certificate, for an agent that starts without a valid spec.
pub(crate) const LAST_NAMES: &str = "quorate.dev/last-names";
/// Label of pods that may connect to a federation as clients, with its name; used where NetworkPolicies are enabled.
pub(crate) const CLIENT: &str = "quorate.dev/client";
/// Annotation set by the operator on a `FederatedEtcd`: each new value triggers a full reconcile of all its objects.
pub(crate) const RECONCILE: &str = "quorate.dev/reconcile";
/// Label with the federation of an object: the name of its `FederatedEtcd`.
pub const FEDERATION: &str = "quorate.dev/federation";
/// Label with the name of the slot that an object belongs to.
pub const MEMBER: &str = "quorate.dev/member";
/// Label with the purpose of an object; for a Secret `member`, `record`, `highwater`, `client`, `user` or `site`.
pub const KIND: &str = "quorate.dev/kind";
/// Annotation on the Secret of an `EtcdUser`, with the name of that object.
pub(crate) const USER: &str = "quorate.dev/user";
/// The label of all objects that quorate manages.
pub const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// Another label that they all have.
pub(crate) const PART_OF: &str = "app.kubernetes.io/part-of";
/// The value of both.
pub const QUORATE: &str = "quorate";
/// The end of the name of the chart's gateway, and of each Service behind a gateway: `X-gateway` serves the host `X`.
pub const GATEWAY_SUFFIX: &str = "-gateway";
/// The name of a member's volume.
pub(crate) const VOLUME: &str = "data";
/// The field manager that owns only the finalizer.
pub(crate) const HOLDER: &str = "quorate-agent-finalizer";
/// The field manager that owns only `status.clientTls`.
pub(crate) const TLS_MANAGER: &str = "quorate-agent-tls";
/// [`KIND`] of the Service and the `EndpointSlice`s of a remote member.
pub(crate) const ALIAS: &str = "alias";
/// [`KIND`] of an `EndpointSlice` that routes local clients to a member of another site while no local one is ready.
pub(crate) const FALLBACK: &str = "fallback";
/// [`KIND`] of a Service that exposes local members to other sites.
pub(crate) const EXPOSURE: &str = "exposure";
/// Annotation with the sequence number of a remote member's addresses.
pub(crate) const SEQ: &str = "quorate.dev/seq";
/// Annotation with the last published addresses of a local member and their sequence number.
pub(crate) const ENDPOINT: &str = "quorate.dev/endpoint";
/// The field manager of that annotation, and of the other merge patches of metadata.
pub(crate) const ENDPOINT_MANAGER: &str = "quorate-agent-endpoint";
/// Label with the component that an object belongs to.
pub(crate) const COMPONENT: &str = "app.kubernetes.io/component";
/// [`COMPONENT`] of a pod that the client Service routes to.
pub(crate) const SERVING: &str = "member";
/// [`COMPONENT`] of a pod whose member is about to be removed: clients are routed to other members immediately.
pub(crate) const LEAVING: &str = "leaving-member";
/// Annotation that OVN-Kubernetes gives each pod of its network.
pub(crate) const OVN: &str = "k8s.ovn.org/pod-networks";
/// Label with the zone of a node.
pub const NODE_ZONE: &str = "topology.kubernetes.io/zone";
/// Annotation on the Service of a slot with its zone, which the name of a slot does not contain.
pub(crate) const ZONE: &str = "quorate.dev/zone";

/// The DNS domain of this Kubernetes cluster, as kubelet writes it into each pod. Only fully qualified names need it.
pub(crate) static DOMAIN: LazyLock<String> =
    LazyLock::new(|| domain(&std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default()).to_owned());

fn domain(resolver: &str) -> &str {
    let searched = resolver.lines().filter_map(|line| line.strip_prefix("search")).next_back();
    let services = searched.unwrap_or_default().split_whitespace().find_map(|name| name.strip_prefix("svc."));
    services.unwrap_or("cluster.local").trim_end_matches('.')
}

/// The Secret with a federation's record. Without an owner it outlives the `FederatedEtcd` (docs/internals/agreement.md).
pub fn record(federation: &ObjectName) -> String {
    format!("{federation}-quorate-record")
}

/// The Secret with the configuration and certificates of a supervisor.
pub(crate) fn member(slot_name: &str) -> String {
    format!("{slot_name}-quorate")
}

/// The Secret with the credentials for an external etcd.
pub fn adopt(federation: &str) -> String {
    format!("{federation}-quorate-adopt")
}

/// The Secret with the high-water mark of a slot.
pub(crate) fn highwater(slot_name: &str) -> String {
    format!("{slot_name}-highwater")
}

/// The DNS name of a slot's Service, the same in every Kubernetes cluster (docs/internals/networking.md).
pub(crate) fn host(federation: &FederationKey, slot_name: &str) -> String {
    format!("{slot_name}.{}.svc", federation.namespace)
}

/// The labels of all objects of a federation.
pub(crate) fn labels(federation: &ObjectName) -> BTreeMap<String, String> {
    [
        ("app.kubernetes.io/name", "etcd"),
        ("app.kubernetes.io/instance", federation.as_str()),
        (PART_OF, QUORATE),
        (MANAGED_BY, QUORATE),
        (FEDERATION, federation.as_str()),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .into()
}

/// The labels of all objects of one slot.
pub(crate) fn slot_labels(federation: &ObjectName, slot: &Slot) -> BTreeMap<String, String> {
    let mut labels = labels(federation);
    labels.insert(MEMBER.to_owned(), slot.name(federation).to_string());
    labels.insert(COMPONENT.to_owned(), SERVING.to_owned());
    labels
}

/// The selector for the pods of one slot.
pub(crate) fn selector(federation: &ObjectName, slot: &Slot) -> BTreeMap<String, String> {
    BTreeMap::from([(MEMBER.to_owned(), slot.name(federation).to_string())])
}

/// The label selector for all objects of one [`KIND`] of a federation.
pub(crate) fn of_kind(federation: &ObjectName, kind: &str) -> String {
    format!("{FEDERATION}={federation},{KIND}={kind}")
}

/// The NetworkPolicy for the members.
pub(crate) fn policy(federation: &ObjectName) -> String {
    format!("{federation}-members")
}

/// The client Service.
pub(crate) fn clients(federation: &ObjectName) -> String {
    format!("{federation}-client")
}

/// Its DNS name, which every certificate of a client port contains.
pub(crate) fn clients_host(federation: &FederationKey) -> String {
    host(federation, &clients(&federation.name))
}

/// The Secret with the certificates and endpoints for clients.
pub(crate) fn client_secret(federation: &ObjectName) -> String {
    quorate_core::users::default_user(federation)
}

/// Whether the agent may need a Secret of this name for a federation.
pub(crate) fn is_reserved(secret: &str, federation: &ObjectName) -> bool {
    secret == client_secret(federation)
        || ["-quorate", "-quorate-record", "-quorate-adopt", "-highwater"]
            .iter()
            .any(|end| secret.ends_with(end))
}

/// The pod of a slot: the only one of its StatefulSet.
pub(crate) fn pod(slot_name: &str) -> String {
    format!("{slot_name}-0")
}

/// The claim that the StatefulSet of a slot creates.
pub(crate) fn claim(slot: &str) -> String {
    format!("{VOLUME}-{}", pod(slot))
}

/// The key of the record in its Secret.
pub const RECORD_KEY: &str = "record.json";
/// The key of a mark in its Secret; the file that the supervisor reads.
pub(crate) const MARK_KEY: &str = "mark.json";

/// The condition type of pods and nodes that are ready.
pub(crate) const READY: &str = "Ready";
/// The condition of a pod whose node has no room for its new resources.
pub(crate) const RESIZE_PENDING: &str = "PodResizePending";
/// Whether a pod may be evicted to remove its node.
pub const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_may_have_another_domain() {
        let text = "nameserver 10.96.0.10\nsearch quorate.svc.k8s.example.com svc.k8s.example.com k8s.example.com\noptions ndots:5\n";
        assert_eq!((domain(text), domain("nameserver 10.0.0.1\n")), ("k8s.example.com", "cluster.local"));
    }
}
