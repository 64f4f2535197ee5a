//! Settings of members on Kubernetes. The configuration of a site sets them for all federations there, a
//! `FederatedEtcd` for its own members, and one of its clusters for the members in that cluster. The more specific
//! setting replaces the more general one, field by field.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, EnvVar, PodSecurityContext, Toleration, TopologySpreadConstraint,
};
use quorate_core::id::SiteName;
use schemars::JsonSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::config::Kubernetes;
use crate::native::{self, Native};

/// The settings of a `FederatedEtcd` for its members on Kubernetes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Workloads {
    /// For all clusters.
    pub general: Workload,
    /// For single clusters.
    pub exceptions: BTreeMap<SiteName, Workload>,
}

impl Workloads {
    /// The section of a site's configuration, with the settings of this federation applied.
    #[must_use]
    pub fn at(&self, site: &SiteName, section: &Kubernetes) -> Kubernetes {
        let section = section.clone().with(&self.general);
        match self.exceptions.get(site) {
            Some(exception) => section.with(exception),
            None => section,
        }
    }
}

/// Settings of the members on Kubernetes. They have no effect on members that run on machines.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Workload {
    /// The volumes of the members. A larger size also expands existing volumes; an existing volume keeps its class.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage: Option<VolumeSection>,
    /// Requests and limits of a member's containers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,
    /// The pods of the members. A running pod gets changes at its next restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pods: Option<Pods>,
    /// The Service `<name>-client`, for applications.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_service: Option<ClientService>,
}

/// See [`Workload`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeSection {
    /// The storage class.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub class: Option<String>,
    /// The size, for example `20Gi`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub size: Option<String>,
    /// Additional labels of the claims of new members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeMap<String, String>>,
    /// Annotations of the claims of new members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub annotations: Option<BTreeMap<String, String>>,
    /// The volume attributes class of the claims of new members.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub volume_attributes_class_name: Option<String>,
}

/// Requests and limits, as quantities.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Resources {
    /// Resource requests, such as `cpu` and `memory`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "native::quantities")]
    #[schemars(schema_with = "native::quantities_schema")]
    pub requests: BTreeMap<String, String>,
    /// Resource limits, such as `cpu` and `memory`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "native::quantities")]
    #[schemars(schema_with = "native::quantities_schema")]
    pub limits: BTreeMap<String, String>,
}

impl Resources {
    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty() && self.limits.is_empty()
    }
}

/// The pods of members, with the fields of a Kubernetes pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Pods {
    /// Labels of the nodes on which members run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_selector: Option<BTreeMap<String, String>>,
    /// Taints that members tolerate.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "native::list")]
    pub tolerations: Option<Vec<Native<Toleration>>>,
    /// Affinity rules. A rule for the zone of the member is added.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "native::object")]
    pub affinity: Option<Native<Affinity>>,
    /// How members are spread. A constraint without a labelSelector applies to the members of this federation. Absent:
    /// members run on different nodes if possible.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "native::list")]
    pub topology_spread_constraints: Option<Vec<Native<TopologySpreadConstraint>>>,
    /// The priority class. On a full node, pods with a higher priority can preempt a member.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub priority_class_name: Option<String>,
    /// The runtime class.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub runtime_class_name: Option<String>,
    /// The ServiceAccount. No token is mounted; admission policies may depend on its name.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub service_account_name: Option<String>,
    /// The security context of the pod, merged over the default (user, group and `fsGroup` 65532, not root). Set the
    /// user before members exist: their files belong to the user that wrote them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "native::object")]
    pub security_context: Option<Box<Native<PodSecurityContext>>>,
    /// Additional environment variables of etcd, as in a container, such as `GOMEMLIMIT`. Names that begin with `ETCD_`
    /// or `QUORATE_` are refused.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "variables")]
    #[schemars(schema_with = "native::list")]
    pub extra_env: Option<Vec<Native<EnvVar>>>,
    /// Additional labels.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeMap<String, String>>,
    /// Additional annotations.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub annotations: Option<BTreeMap<String, String>>,
}

/// Reads environment variables, and refuses those that etcd or its supervisor would take as settings.
fn variables<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<Native<EnvVar>>>, D::Error> {
    let given: Option<Vec<Native<EnvVar>>> = Option::deserialize(deserializer)?;
    for Native(EnvVar { name, .. }) in given.iter().flatten() {
        if name.is_empty() {
            return Err(D::Error::custom("each variable must have a name"));
        }
        if name.starts_with("ETCD_") || name.starts_with("QUORATE_") {
            return Err(D::Error::custom(format!(
                "{name} is not allowed: ETCD_* and QUORATE_* would change settings that quorate manages"
            )));
        }
    }
    Ok(given)
}

/// The Service for clients.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientService {
    /// The type of the Service. Absent: `ClusterIP`.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<ServiceKind>,
    /// Additional labels.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeMap<String, String>>,
    /// Additional annotations.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub annotations: Option<BTreeMap<String, String>>,
    /// The class of the load balancer.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub load_balancer_class: Option<String>,
    /// Additional host names and IP addresses under which clients reach the Service. The certificates of the members
    /// contain them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), inner(length(max = 253)))]
    pub names: Option<Vec<String>>,
    /// The field `trafficDistribution` of the Service, such as `PreferSameZone`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub traffic_distribution: Option<String>,
    /// Certificates for the ports of this Service that another tool provides, such as cert-manager. Changed Secrets
    /// are read within a minute. Absent: certificates of quorate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<Box<ProvidedTls>>,
    /// Port 8080, if the site offers it (`backups.endpoints` of the chart).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_port: Option<BackupPort>,
}

/// See [`ClientService`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ProvidedTls {
    /// The Secret with `tls.crt` and `tls.key`. The certificate must be valid for `<name>-client.<namespace>.svc`.
    #[schemars(length(max = 253))]
    pub secret_name: String,
    /// The roots that verify this certificate. Absent: `ca.crt` in the same Secret.
    #[serde(default, rename = "serverCA", skip_serializing_if = "Option::is_none")]
    pub server_ca: Option<SecretKey>,
    /// Every client with a certificate below these roots is admitted. If they change, members are restarted one at a
    /// time. Absent: only clients with certificates of quorate.
    #[serde(default, rename = "clientCA", skip_serializing_if = "Option::is_none")]
    pub client_ca: Option<SecretKey>,
}

/// A file with root certificates in a Secret of the same namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SecretKey {
    /// The Secret.
    #[schemars(length(max = 253))]
    pub secret_name: String,
    /// The file. Absent: `ca.crt`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub key: Option<String>,
}

/// See [`ClientService`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupPort {
    /// Its name in the Service. Absent: `backups`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 15))]
    pub name: Option<String>,
    /// Whether clients without a certificate may request `/snapshot/full`. They receive no data, but cause load.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub anonymous: Option<bool>,
}

/// The type of the Service: reached from within the cluster, at a port of each node, or at a load balancer. Default:
/// `ClusterIP`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ServiceKind {
    /// An address within the cluster.
    ClusterIP,
    /// A port of each node.
    NodePort,
    /// A load balancer.
    LoadBalancer,
}

/// Replaces the general value if a special one is given.
fn over<T: Clone>(general: &mut Option<T>, special: Option<&T>) {
    if let Some(special) = special {
        *general = Some(special.clone());
    }
}

impl Pods {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn over(&mut self, special: &Self) {
        // Without `..`, so that a new field is a compile error here.
        let Self {
            node_selector,
            tolerations,
            affinity,
            topology_spread_constraints,
            priority_class_name,
            runtime_class_name,
            service_account_name,
            security_context,
            extra_env,
            labels,
            annotations,
        } = special;
        over(&mut self.node_selector, node_selector.as_ref());
        over(&mut self.tolerations, tolerations.as_ref());
        over(&mut self.affinity, affinity.as_ref());
        over(&mut self.topology_spread_constraints, topology_spread_constraints.as_ref());
        over(&mut self.priority_class_name, priority_class_name.as_ref());
        over(&mut self.runtime_class_name, runtime_class_name.as_ref());
        over(&mut self.service_account_name, service_account_name.as_ref());
        over(&mut self.security_context, security_context.as_ref());
        over(&mut self.extra_env, extra_env.as_ref());
        over(&mut self.labels, labels.as_ref());
        over(&mut self.annotations, annotations.as_ref());
    }
}

impl ClientService {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn over(&mut self, special: &Self) {
        let Self {
            kind,
            labels,
            annotations,
            load_balancer_class,
            names,
            traffic_distribution,
            tls,
            backup_port,
        } = special;
        over(&mut self.kind, kind.as_ref());
        over(&mut self.labels, labels.as_ref());
        over(&mut self.annotations, annotations.as_ref());
        over(&mut self.load_balancer_class, load_balancer_class.as_ref());
        over(&mut self.names, names.as_ref());
        over(&mut self.traffic_distribution, traffic_distribution.as_ref());
        over(&mut self.tls, tls.as_ref());
        over(&mut self.backup_port, backup_port.as_ref());
    }
}
