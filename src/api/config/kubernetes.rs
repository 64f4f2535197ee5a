//! The section `kubernetes` of the file: if it is present, members run as pods.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use quorate_core::id::ObjectName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Cidr;
use super::duration;
use crate::workload::{ClientService, Pods, Resources, VolumeSection, Workload};

/// Settings for an agent in a Kubernetes cluster.
#[expect(clippy::struct_excessive_bools, reason = "each is a setting of its own")]
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Kubernetes {
    /// The namespace of the agent, with its Lease, its roots and its mesh Service.
    pub namespace: ObjectName,
    /// The namespaces whose `FederatedEtcd`s are managed; empty = all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub watch: Vec<ObjectName>,
    /// The mesh Service, whose `EndpointSlice` the active agent writes. The names of the Lease and the Secrets of the
    /// agent begin with this name.
    pub service: ObjectName,
    /// The image of this program; an init container of each member copies it beside etcd.
    pub image: String,
    /// When images are pulled.
    pub pull_policy: PullPolicy,
    /// The Secrets with which images are pulled.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pull_secrets: Vec<String>,
    /// The image of etcd for each minor (`"3.6"`), or for an exact version (`"3.6.16"`), which takes precedence.
    pub etcd_images: BTreeMap<String, String>,
    /// The volumes of the members.
    pub storage: Storage,
    /// The resources of a member's container.
    #[serde(skip_serializing_if = "Resources::is_empty")]
    pub resources: Resources,
    /// The resources of the Job that restores the data of a member; empty = those of the member.
    #[serde(skip_serializing_if = "Resources::is_empty")]
    pub restore_resources: Resources,
    /// The pods of the members.
    #[serde(skip_serializing_if = "Pods::is_empty")]
    pub pods: Pods,
    /// The Services for clients.
    #[serde(skip_serializing_if = "ClientService::is_empty")]
    pub client_service: ClientService,
    /// How members of other sites reach those of this one.
    pub exposure: Exposure,
    /// Whether the agent may read nodes: their addresses, and which of them is drained.
    pub nodes: bool,
    /// Whether an autoscaler removes unneeded nodes. It never starts to drain a node while the pods on it may not be
    /// evicted.
    pub autoscaling: bool,
    /// Whether the recommendations of `VerticalPodAutoscaler`s are applied.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub vertical_autoscaling: bool,
    /// Whether the cluster assigns the user and the groups of pods.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub assigned_ids: bool,
    /// How long the node with the volume of a member has to be deleted before the member is replaced; zero = never.
    #[serde(serialize_with = "duration::write")]
    pub replace_stranded_after: Duration,
    /// The folder with the roots of the other sites: `<site>.json` with `agent` and `peer`.
    pub trust: PathBuf,
    /// The folder with the roots of this site and their keys, if another tool such as cert-manager creates them:
    /// `agent-ca`, `peer-ca` and `client-ca`, each with `.crt` and `.key`. They are read once, at the first start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub roots: Option<PathBuf>,
    /// Whether members get a `NetworkPolicy`.
    pub network_policy: bool,
    /// Whether clients can request backups at the Service of their etcd.
    pub backup_endpoints: bool,
    /// The stores that federations may use with the agent's credentials or file system; none = any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_stores: Option<Vec<String>>,
    /// If present, the agent runs the `Etcd`s of Gardener.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gardener: Option<Box<Gardener>>,
}

/// Which `Etcd`s of Gardener the agent runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Gardener {
    /// Only those in namespaces with this label and the value `true`; empty = all.
    pub namespace_label: String,
    /// The version of etcd for a new `Etcd`, unless its data have one. Default: that of a `FederatedEtcd`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd_version: Option<String>,
}

/// When images are pulled, as in a pod. Default: `IfNotPresent`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PullPolicy {
    /// At each start.
    Always,
    /// If the node does not have the image.
    #[default]
    IfNotPresent,
    /// Never: the node must have the image.
    Never,
}

/// The volumes of the members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// The storage class; none = the default of the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class: Option<String>,
    /// The size as a quantity.
    pub size: String,
    /// Additional labels of the claims of new members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeMap<String, String>>,
    /// Annotations of the claims of new members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub annotations: Option<BTreeMap<String, String>>,
    /// The volume attributes class of the claims of new members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume_attributes_class_name: Option<String>,
}

/// How members of other sites reach those of this one (docs/internals/networking.md).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Exposure {
    /// The mode.
    pub mode: ExposureMode,
    /// The address that other sites use instead of the one that the cluster reports: an IP address, or for `External` a
    /// host name too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Which applications may use the members of this site.
    pub clients: ClientScope,
    /// The class of load balancers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load_balancer_class: Option<String>,
    /// Annotations of the exposing Services.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Additional labels of the exposing Services.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The clients that load balancers admit, as CIDRs; empty = all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub load_balancer_source_ranges: Vec<String>,
    /// Which nodes forward to a member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external_traffic_policy: Option<TrafficPolicy>,
    /// The gateway of this site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<Box<Gateway>>,
}

/// The gateway through which other sites reach this one. With mode `Gateway` and without this, nothing is exposed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Gateway {
    /// A gateway of the Gateway API. Default: the Service `<service>-gateway`, which the chart creates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent_ref: Option<GatewayRef>,
    /// The version of the API of `TLSRoute`. Default: `v1`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route_version: Option<String>,
}

/// A listener of a gateway, with TLS passthrough.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GatewayRef {
    /// The namespace of the gateway.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The name of the listener.
    pub section_name: String,
}

/// Which nodes forward to a member: `Cluster`, all; or `Local`, only its own, which keeps the addresses of clients and
/// requires mode `LoadBalancerPerMember`. Default: `Cluster`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TrafficPolicy {
    /// All nodes.
    Cluster,
    /// The node of the member.
    Local,
}

/// How other sites reach the members of this one. `PodNetwork`: at the address of the pod, in a network that all sites
/// share. `NodePort`: at a port of each node. `SharedLoadBalancer`: at one load balancer, with a port for each member.
/// `LoadBalancerPerMember`: at a load balancer for each member. `External`: at `exposure.address`, which is routed by
/// other means. `Gateway`: at one address and port for all federations. Default: `PodNetwork`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ExposureMode {
    /// The address of the pod: all sites share one flat network.
    #[default]
    PodNetwork,
    /// A port of each node.
    NodePort,
    /// One load balancer, with a port for each member.
    SharedLoadBalancer,
    /// A load balancer for each member.
    LoadBalancerPerMember,
    /// `exposure.address`, which is routed by other means.
    External,
    /// One address and port for all federations, routed by the name in the TLS handshake.
    Gateway,
}

/// Which applications may use the members of this site: `Federation`, those of all sites of the federation, so that
/// they keep working when they lose their local member; or `Local`, those of this site only. Default: `Federation`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ClientScope {
    /// Those of all sites of the federation: without their local member they use the others.
    #[default]
    Federation,
    /// Those of this site only.
    Local,
}

/// The content of the section.
#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct KubernetesFile {
    /// The namespace of the agent. Required.
    namespace: Option<String>,
    /// The namespaces whose FederatedEtcds are managed. Default: all.
    watch: Option<Vec<String>>,
    /// The Service at which other sites reach the agent. The active replica writes its EndpointSlice. Default:
    /// `quorate`.
    service: Option<String>,
    /// The image of quorate, for the init container of the members. Required.
    image: Option<String>,
    /// When images are pulled. Default: `IfNotPresent`.
    pull_policy: Option<PullPolicy>,
    /// The names of the Secrets with which images are pulled.
    pull_secrets: Option<Vec<String>>,
    /// The images of etcd by minor (`"3.6"`) or by exact version (`"3.6.16"`), which takes precedence. Required.
    etcd_images: Option<BTreeMap<String, String>>,
    /// The volumes of the members.
    storage: StorageFile,
    /// Requests and limits of a member's container.
    resources: Option<Resources>,
    /// Requests and limits of the Job that restores the data of a member. Default: those of the member.
    restore_resources: Option<Resources>,
    /// The pods of the members. A FederatedEtcd can override each field.
    pods: Pods,
    /// The Services for clients. A FederatedEtcd can override each field.
    client_service: ClientService,
    /// How other sites reach the members of this one.
    exposure: ExposureFile,
    /// Whether the agent may read nodes, to detect which one is drained. Default: only with exposure mode `NodePort`.
    nodes: Option<bool>,
    /// Whether Cluster Autoscaler or Karpenter may remove nodes with members. If so, the members of a federation take
    /// turns of 30 minutes in which one of them may be evicted while all others serve. Default: no.
    autoscaling: Option<bool>,
    /// Whether the agent applies the recommendations of the `VerticalPodAutoscaler` of a federation to its members.
    /// Default: no.
    vertical_autoscaling: Option<bool>,
    /// Whether the cluster assigns the user and the groups of pods, as OpenShift does. Default: no, they are 65532.
    assigned_ids: Option<bool>,
    /// How long the node with the volume of a member has to be deleted before the member is replaced on a new volume.
    /// A whole number with `s`, `m` or `h`; `0s` means never. It needs `nodes`. Default: `10m`.
    replace_stranded_after: Option<String>,
    /// The folder with the root certificates of the other sites, one file `<site>.json` each. Default:
    /// `/etc/quorate-trust`.
    trust: Option<String>,
    /// The folder with the roots of this site (`agent-ca.crt`, `agent-ca.key`, and the same for `peer-ca` and
    /// `client-ca`), if another tool such as cert-manager creates them. They are read once, at the first start.
    /// Default: the agent creates its own.
    roots: Option<String>,
    /// Whether the members of each federation get a NetworkPolicy. Default: no.
    network_policy: Option<bool>,
    /// Whether clients of an etcd can request backups at port 8080 of its Service, as with etcd-backup-restore.
    /// Default: no.
    backup_endpoints: Option<bool>,
    /// The stores, with everything below them, that federations may use with the credentials or the file system of the
    /// agent. `{namespace}` stands for the namespace of the federation. Default: any.
    shared_stores: Option<Vec<String>>,
    /// If present, the agent runs the objects of kind `Etcd` that gardenlet creates, instead of etcd-druid.
    gardener: Option<Gardener>,
}

/// See [`Storage`].
#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
struct StorageFile {
    /// The storage class. Default: the default class of the cluster.
    class: Option<String>,
    /// The size. Default: `8Gi`.
    size: Option<String>,
    /// Additional labels of the claims of new members.
    labels: Option<BTreeMap<String, String>>,
    /// Annotations of the claims of new members.
    annotations: Option<BTreeMap<String, String>>,
    /// The volume attributes class of the claims of new members.
    volume_attributes_class_name: Option<String>,
}

/// See [`Exposure`].
#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
struct ExposureFile {
    /// The mode. Default: `PodNetwork`.
    mode: Option<ExposureMode>,
    /// The address that other sites use instead of the one that the cluster reports. Required with mode `External`.
    address: Option<String>,
    /// Which applications may use the members of this site. Default: `Federation`.
    clients: Option<ClientScope>,
    /// The class of load balancers.
    load_balancer_class: Option<String>,
    /// Annotations of the exposing Services.
    annotations: Option<BTreeMap<String, String>>,
    /// Additional labels of the exposing Services.
    labels: Option<BTreeMap<String, String>>,
    /// The clients that load balancers admit, as CIDRs. Default: all.
    load_balancer_source_ranges: Option<Vec<String>>,
    /// Which nodes forward to a member. `Local` requires mode `LoadBalancerPerMember`. Default: `Cluster`.
    external_traffic_policy: Option<TrafficPolicy>,
    /// The gateway of this site. With mode `Gateway` and without this, nothing is exposed.
    gateway: Option<Gateway>,
}

impl ExposureFile {
    fn check(self, wrong: &mut dyn FnMut(&str, String)) -> Exposure {
        let mode = self.mode.unwrap_or_default();
        let address = given(self.address);
        if mode == ExposureMode::External && address.is_none() {
            wrong("kubernetes.exposure.address", "must be given with mode External".to_owned());
        }
        // Node ports are published for any nodes, and a shared load balancer has one health check for all its ports.
        if self.external_traffic_policy == Some(TrafficPolicy::Local)
            && mode != ExposureMode::LoadBalancerPerMember
        {
            wrong(
                "kubernetes.exposure.externalTrafficPolicy",
                "Local requires mode LoadBalancerPerMember: nodes without the member drop its traffic"
                    .to_owned(),
            );
        }
        let ranges = self.load_balancer_source_ranges.unwrap_or_default();
        for (i, range) in ranges.iter().enumerate() {
            if let Err(error) = range.parse::<Cidr>() {
                wrong(&format!("kubernetes.exposure.loadBalancerSourceRanges[{i}]"), error.to_string());
            }
        }
        Exposure {
            mode,
            address,
            clients: self.clients.unwrap_or_default(),
            load_balancer_class: given(self.load_balancer_class),
            annotations: self.annotations.unwrap_or_default(),
            labels: self.labels.unwrap_or_default(),
            load_balancer_source_ranges: ranges,
            external_traffic_policy: self.external_traffic_policy,
            gateway: self.gateway.map(Box::new),
        }
    }
}

fn given(text: Option<String>) -> Option<String> {
    text.filter(|text| !text.is_empty())
}

impl KubernetesFile {
    /// The checked section. `wrong` receives each mistake with the path of its field.
    pub(super) fn check(self, wrong: &mut dyn FnMut(&str, String)) -> Option<Kubernetes> {
        let Self {
            namespace,
            watch,
            service,
            image,
            pull_policy,
            pull_secrets,
            etcd_images,
            storage: StorageFile { class, size, labels, annotations, volume_attributes_class_name },
            resources,
            restore_resources,
            pods,
            client_service,
            exposure,
            nodes,
            autoscaling,
            vertical_autoscaling,
            assigned_ids,
            replace_stranded_after,
            trust,
            roots,
            network_policy,
            backup_endpoints,
            shared_stores,
            gardener,
        } = self;
        let mut named = |path: &str, text: Option<String>| match text.as_deref().map(ObjectName::new) {
            Some(Ok(name)) => Some(name),
            Some(Err(error)) => {
                wrong(path, error.to_string());
                None
            }
            None => {
                wrong(path, "must be given".to_owned());
                None
            }
        };
        let namespace = named("kubernetes.namespace", given(namespace));
        let service =
            named("kubernetes.service", Some(given(service).unwrap_or_else(|| "quorate".to_owned())));
        let watch: Vec<Option<ObjectName>> = watch
            .unwrap_or_default()
            .into_iter()
            .enumerate()
            .map(|(i, name)| named(&format!("kubernetes.watch[{i}]"), Some(name)))
            .collect();
        let image = given(image);
        if image.is_none() {
            wrong("kubernetes.image", "must be given".to_owned());
        }
        let etcd_images = etcd_images.unwrap_or_default();
        if etcd_images.is_empty() {
            wrong(
                "kubernetes.etcdImages",
                "must name an image for a minor at least, for example \"3.6\"".to_owned(),
            );
        }
        let delay = given(replace_stranded_after).unwrap_or_else(|| "10m".to_owned());
        let replace_stranded_after = duration::read(&delay);
        if replace_stranded_after.is_none() {
            wrong(
                "kubernetes.replaceStrandedAfter",
                format!("{delay:?} is not a duration such as \"90s\" or \"10m\""),
            );
        }
        let exposure = exposure.check(wrong);
        let mode = exposure.mode;
        Some(Kubernetes {
            namespace: namespace?,
            watch: watch.into_iter().collect::<Option<_>>()?,
            service: service?,
            image: image?,
            pull_policy: pull_policy.unwrap_or_default(),
            pull_secrets: pull_secrets.unwrap_or_default(),
            etcd_images,
            storage: Storage {
                class: given(class),
                size: given(size).unwrap_or_else(|| "8Gi".to_owned()),
                labels,
                annotations,
                volume_attributes_class_name: given(volume_attributes_class_name),
            },
            resources: resources.unwrap_or_default(),
            restore_resources: restore_resources.unwrap_or_default(),
            pods,
            client_service,
            exposure,
            nodes: nodes.unwrap_or(mode == ExposureMode::NodePort),
            autoscaling: autoscaling.unwrap_or(false),
            vertical_autoscaling: vertical_autoscaling.unwrap_or(false),
            assigned_ids: assigned_ids.unwrap_or(false),
            replace_stranded_after: replace_stranded_after?,
            trust: PathBuf::from(given(trust).unwrap_or_else(|| "/etc/quorate-trust".to_owned())),
            roots: given(roots).map(PathBuf::from),
            network_policy: network_policy.unwrap_or_default(),
            backup_endpoints: backup_endpoints.unwrap_or_default() || gardener.is_some(),
            shared_stores,
            gardener: gardener.map(Box::new),
        })
    }
}

impl Kubernetes {
    /// The settings for one federation, with those of its `FederatedEtcd` applied.
    #[must_use]
    pub fn with(mut self, special: &Workload) -> Self {
        let Workload { storage, resources, pods, client_service } = special;
        if let Some(VolumeSection { class, size, labels, annotations, volume_attributes_class_name }) =
            storage
        {
            self.storage.class = class.clone().or(self.storage.class);
            self.storage.size = size.clone().unwrap_or(self.storage.size);
            self.storage.labels = labels.clone().or(self.storage.labels);
            self.storage.annotations = annotations.clone().or(self.storage.annotations);
            self.storage.volume_attributes_class_name =
                given(volume_attributes_class_name.clone().or(self.storage.volume_attributes_class_name));
        }
        if let Some(resources) = resources {
            self.resources = resources.clone();
        }
        if let Some(pods) = pods {
            self.pods.over(pods);
        }
        if let Some(service) = client_service {
            self.client_service.over(service);
        }
        self
    }

    /// The image of etcd for a version: exact, or of its minor.
    pub fn etcd_image(&self, version: &str) -> Option<&str> {
        let minor = version.match_indices('.').nth(1).map_or(version, |(end, _)| &version[..end]);
        self.etcd_images.get(version).or_else(|| self.etcd_images.get(minor)).map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    const SITE: &str =
        "site: east\ntrustDomain: t.test\nmesh: 6f0c8d1e-0000-4000-8000-000000000001\naddress: 10.0.0.1\n";

    #[test]
    fn the_section_chooses_the_runtime_and_names_its_images() {
        assert_eq!(parse(SITE).unwrap().kubernetes, None);
        let text = format!(
            "{SITE}kubernetes:\n  namespace: quorate\n  image: q:1\n  etcdImages: {{\"3.6\": \"etcd:3.6\", \"3.6.1\": \"etcd:old\"}}\n"
        );
        let section = parse(&text).unwrap().kubernetes.unwrap();
        assert_eq!(section.etcd_image("3.6.16"), Some("etcd:3.6"));
        assert_eq!(section.etcd_image("3.6"), Some("etcd:3.6"));
        assert_eq!(section.etcd_image("3.6.1"), Some("etcd:old"));
        assert_eq!(section.etcd_image("3.7.3"), None);
        assert_eq!((section.service.as_str(), section.storage.size.as_str()), ("quorate", "8Gi"));
        let again = parse(&parse(&text).unwrap().to_yaml()).unwrap();
        assert_eq!(again.kubernetes, Some(section));
    }

    #[test]
    fn a_federation_replaces_what_it_names_and_nothing_else() {
        let text = format!(
            "{SITE}kubernetes:\n  namespace: quorate\n  image: q:1\n  etcdImages: {{\"3.6\": etcd}}\n  storage: {{class: slow}}\n  \
             resources: {{requests: {{cpu: 1, memory: 1Gi}}}}\n  pods: {{nodeSelector: {{pool: etcd}}, priorityClassName: high}}\n"
        );
        let site = parse(&text).unwrap().kubernetes.unwrap();
        assert_eq!(site.resources.requests["cpu"], "1");
        assert_eq!(site.clone().with(&Workload::default()), site);
        let own = r#"{"storage": {"size": "20Gi"}, "pods": {"nodeSelector": {}}, "clientService": {"names": ["etcd.example.com"]}}"#;
        let own = site.clone().with(&serde_json::from_str(own).unwrap());
        assert_eq!((own.storage.class.as_deref(), own.storage.size.as_str()), (Some("slow"), "20Gi"));
        assert_eq!(own.pods.node_selector, Some(BTreeMap::new()));
        assert_eq!(own.pods.priority_class_name, site.pods.priority_class_name);
        assert_eq!((&own.resources, own.client_service.names.unwrap().len()), (&site.resources, 1));
    }

    fn with_line(line: &str) -> String {
        format!(
            "{SITE}kubernetes:\n  namespace: q\n  image: q:1\n  etcdImages: {{\"3.6\": etcd}}\n  {line}\n"
        )
    }

    #[test]
    fn settings_of_members_and_their_services_are_written_as_read() {
        for line in [
            "pods: {securityContext: {runAsUser: 1000}, extraEnv: [{name: GOMEMLIMIT, value: 1GiB}]}",
            "storage: {labels: {a: b}, annotations: {c: d}, volumeAttributesClassName: gold}",
            "exposure: {mode: LoadBalancerPerMember, externalTrafficPolicy: Local}",
            "exposure: {mode: Gateway, gateway: {}}",
            "exposure: {gateway: {parentRef: {namespace: a, name: b, sectionName: c}}}",
            "exposure: {labels: {a: b}, loadBalancerSourceRanges: [192.0.2.0/24]}",
        ] {
            let config = parse(&with_line(line)).unwrap();
            assert_eq!(parse(&config.to_yaml()).unwrap().kubernetes, config.kubernetes, "{line}");
        }
    }

    #[test]
    fn settings_that_would_break_members_are_refused() {
        for (line, expected) in [
            ("pods: {extraEnv: [{name: ETCD_NAME, value: a}]}", "ETCD_NAME is not allowed"),
            ("pods: {extraEnv: [{name: QUORATE_LOG, value: a}]}", "QUORATE_LOG is not allowed"),
            ("pods: {extraEnv: [{value: a}]}", "must have a name"),
            ("exposure: {mode: NodePort, externalTrafficPolicy: Local}", "Local requires"),
            ("exposure: {mode: SharedLoadBalancer, externalTrafficPolicy: Local}", "Local requires"),
            ("exposure: {loadBalancerSourceRanges: [192.0.2.0/33]}", "loadBalancerSourceRanges[0]"),
        ] {
            let error = parse(&with_line(line)).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn what_is_missing_is_named() {
        let error =
            parse(&format!("{SITE}kubernetes: {{exposure: {{mode: External}}}}\n")).unwrap_err().to_string();
        for path in ["namespace", "image", "etcdImages", "exposure.address"] {
            assert!(error.contains(&format!("kubernetes.{path}")), "{error}");
        }
        let error =
            parse(&format!("{SITE}kubernetes: {{exposure: {{mode: Nodeport}}}}\n")).unwrap_err().to_string();
        assert!(error.contains("kubernetes.exposure.mode") && error.contains("NodePort"), "{error}");
    }
}
