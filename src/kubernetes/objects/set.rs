//! The StatefulSet of one member: always one replica, so that any member can be removed, not only the last.

use std::collections::BTreeMap;

use k8s_openapi::DeepMerge;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec, StatefulSetUpdateStrategy};
use k8s_openapi::api::core::v1::{
    Affinity, Capabilities, Container, ContainerPort, EmptyDirVolumeSource, HTTPGetAction,
    LocalObjectReference, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolumeClaim,
    PersistentVolumeClaimSpec, Pod, PodSecurityContext, PodSpec, PodTemplateSpec, Probe,
    ResourceRequirements, SeccompProfile, SecretVolumeSource, SecurityContext, TopologySpreadConstraint,
    Volume, VolumeMount, VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::ObjectMeta;
use quorate_api::config::{Kubernetes, PullPolicy, Storage};
use quorate_api::native::Native;
use quorate_api::workload::{Pods, Resources};
use quorate_core::federation::layout::default_zone;
use quorate_core::id::{FederationKey, ObjectName, Slot};
use quorate_core::restart::token::{BEGIN_MS, TOKEN_MS};

use super::service::members;
use super::{Port, paths, port};
use crate::names;

/// The container with etcd and its supervisor.
pub(crate) const ETCD: &str = "etcd";
/// The init container that installs the supervisor.
const INSTALL: &str = "quorate";
/// The unprivileged user of the distroless images.
const USER: i64 = 65_532;
/// Ten seconds until new connections go elsewhere, ten for etcd to stop, and a margin.
const GRACE_SECONDS: i64 = 30;
/// How long a stopping member keeps serving. New connections reach it until two probes have failed, and kubelet, the
/// controller of EndpointSlices and each proxy have passed that on: more than six seconds in a busy cluster. A gRPC
/// client whose connection is refused pauses for a second.
const HAND_OVER_SECONDS: u8 = 10;
// It looks alive meanwhile, and for up to 5 s more. Its token must last that long, or a second voter could be stopped.
const _: () = assert!((HAND_OVER_SECONDS as u64 + 5) * 1_000 <= TOKEN_MS - BEGIN_MS);

/// The volumes of the pod in addition to the member's data volume.
mod volume {
    pub(super) const PROGRAM: &str = "program";
    pub(super) const CONFIG: &str = "config";
    pub(super) const HIGHWATER: &str = "highwater";
    pub(super) const SCRATCH: &str = "scratch";
}

fn mount(name: &str, path: &str, read_only: bool) -> VolumeMount {
    VolumeMount {
        name: name.to_owned(),
        mount_path: path.to_owned(),
        read_only: Some(read_only),
        ..VolumeMount::default()
    }
}

fn restricted() -> SecurityContext {
    SecurityContext {
        allow_privilege_escalation: Some(false),
        read_only_root_filesystem: Some(true),
        capabilities: Some(Capabilities { drop: Some(vec!["ALL".to_owned()]), add: None }),
        ..SecurityContext::default()
    }
}

fn probe(path: &str, period: i32, failures: i32) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::Int(i32::from(port::MEMBER.http)),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(period),
        failure_threshold: Some(failures),
        timeout_seconds: Some(3),
        ..Probe::default()
    }
}

fn policy(policy: PullPolicy) -> String {
    format!("{policy:?}")
}

fn quantities(map: &BTreeMap<String, String>) -> Option<BTreeMap<String, Quantity>> {
    let quantity = |(name, text): (&String, &String)| (name.clone(), Quantity(text.clone()));
    (!map.is_empty()).then(|| map.iter().map(quantity).collect())
}

fn resources(section: &Kubernetes) -> ResourceRequirements {
    ResourceRequirements {
        requests: quantities(&section.resources.requests),
        limits: quantities(&section.resources.limits),
        ..ResourceRequirements::default()
    }
}

/// Installs the supervisor next to etcd, so that the official etcd image is used unmodified.
fn install_container(section: &Kubernetes) -> Container {
    Container {
        name: INSTALL.to_owned(),
        image: Some(section.image.clone()),
        image_pull_policy: Some(policy(section.pull_policy)),
        args: Some(vec!["install".to_owned(), paths::PROGRAM.to_owned()]),
        // A ResourceQuota requires a value for each container.
        resources: Some(resources(section)),
        volume_mounts: Some(vec![mount(volume::PROGRAM, paths::PROGRAM_FOLDER, false)]),
        security_context: Some(restricted()),
        ..Container::default()
    }
}

/// Whether the supervisor of a pod is from another image than that of a new pod. A webhook may have changed the registry.
pub(crate) fn has_other_supervisor(pod: &Pod, section: &Kubernetes) -> bool {
    let mut all = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    let image =
        all.find(|container| container.name == INSTALL).and_then(|container| container.image.as_deref());
    image.is_some_and(|image| image.rsplit('/').next() != section.image.rsplit('/').next())
}

fn etcd(section: &Kubernetes, slot: &Slot, image: &str) -> Container {
    let container_port = |(name, port): (String, u16)| ContainerPort {
        name: Some(name),
        container_port: i32::from(port),
        protocol: Some("TCP".to_owned()),
        ..ContainerPort::default()
    };
    let own = port::MEMBER.named().into_iter().filter(|(name, _)| *name != "peer");
    let own = own.map(|(name, port)| (name.to_owned(), port));
    let exposed = [Port::Peer, Port::Client].map(|port| (port.name(slot), port.in_pod()));
    // Flags, not fields in `member.json`: earlier supervisors, which may restart in old pods, reject new fields.
    let [remote, hand_over] =
        [format!("--remote-clients={}", port::REMOTE), format!("--hand-over={HAND_OVER_SECONDS}")];
    Container {
        // etcd inherits the environment of its supervisor.
        env: section.pods.extra_env.as_ref().map(|all| all.iter().map(|Native(one)| one.clone()).collect()),
        ports: Some(own.chain(exposed).map(container_port).collect()),
        volume_mounts: Some(vec![
            mount(names::VOLUME, paths::VOLUME, false),
            mount(volume::PROGRAM, paths::PROGRAM_FOLDER, true),
            mount(volume::CONFIG, paths::CONFIG, true),
            mount(volume::HIGHWATER, paths::HIGHWATER, true),
            mount(volume::SCRATCH, "/tmp", false),
        ]),
        // The supervisor is alive regardless of etcd: a pod is never killed because of a lost quorum.
        liveness_probe: Some(probe("/livez", 10, 6)),
        // Frequent probes, so that clients are soon routed to another member when this one does not answer.
        readiness_probe: Some(probe("/readyz", 1, 2)),
        ..in_image(section, image, &["member", "--config", paths::MEMBER, &remote, &hand_over])
    }
}

fn secret(name: &str, secret: String, optional: bool) -> Volume {
    Volume {
        name: name.to_owned(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(secret),
            optional: Some(optional),
            default_mode: Some(0o440),
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    }
}

fn empty(name: &str) -> Volume {
    Volume { name: name.to_owned(), empty_dir: Some(EmptyDirVolumeSource::default()), ..Volume::default() }
}

/// A slot has to run in its zone; otherwise the loss of one zone could stop more members than planned.
fn in_zone(slot: &Slot, wanted: Option<Affinity>) -> Option<Affinity> {
    if slot.zone == default_zone() {
        return wanted;
    }
    let requirement = NodeSelectorRequirement {
        key: names::NODE_ZONE.to_owned(),
        operator: "In".to_owned(),
        values: Some(vec![slot.zone.to_string()]),
    };
    let mut affinity = wanted.unwrap_or_default();
    let nodes = affinity.node_affinity.get_or_insert_default();
    let required = nodes.required_during_scheduling_ignored_during_execution.get_or_insert_default();
    if required.node_selector_terms.is_empty() {
        required.node_selector_terms.push(NodeSelectorTerm::default());
    }
    // The scheduler needs to match only one of these terms, so each of them gets the requirement.
    for term in &mut required.node_selector_terms {
        term.match_expressions.get_or_insert_default().push(requirement.clone());
    }
    Some(affinity)
}

/// Spreads members over different nodes if possible, so that the quorum does not depend on one node. The scheduler's
/// default spreading uses the Services that match a pod, and a member's Service matches no other pod.
fn apart() -> TopologySpreadConstraint {
    TopologySpreadConstraint {
        max_skew: 1,
        topology_key: "kubernetes.io/hostname".to_owned(),
        when_unsatisfiable: "ScheduleAnyway".to_owned(),
        ..TopologySpreadConstraint::default()
    }
}

/// Constraints without a label selector apply to the members of this federation.
fn spread(
    federation: &ObjectName,
    wanted: Option<&Vec<Native<TopologySpreadConstraint>>>,
) -> Vec<TopologySpreadConstraint> {
    let members = LabelSelector { match_labels: Some(members(federation)), match_expressions: None };
    let mut all =
        wanted.map_or_else(|| vec![apart()], |wanted| wanted.iter().map(|Native(one)| one.clone()).collect());
    for one in &mut all {
        one.label_selector.get_or_insert_with(|| members.clone());
    }
    all
}

/// The default security context, with the configured fields merged over it.
fn unprivileged(wanted: Option<&Native<PodSecurityContext>>, assigned_ids: bool) -> PodSecurityContext {
    let id = (!assigned_ids).then_some(USER);
    let mut context = PodSecurityContext {
        run_as_non_root: Some(true),
        run_as_user: id,
        run_as_group: id,
        fs_group: id,
        // Avoids a recursive change of permissions on a large volume at each start.
        fs_group_change_policy: Some("OnRootMismatch".to_owned()),
        seccomp_profile: Some(SeccompProfile { type_: "RuntimeDefault".to_owned(), localhost_profile: None }),
        ..PodSecurityContext::default()
    };
    if let Some(Native(wanted)) = wanted {
        context.merge_from(wanted.clone());
    }
    context
}

/// A pod with the program of the agent beside one container, placed and confined as the section says.
pub(super) fn pod_with(section: &Kubernetes, container: Container) -> PodSpec {
    let pull = |name: &String| LocalObjectReference { name: name.clone() };
    // Labels and annotations are set in the template, variables in the container; only members are spread.
    let Pods {
        node_selector,
        tolerations,
        affinity,
        topology_spread_constraints: _,
        priority_class_name,
        runtime_class_name,
        service_account_name,
        security_context,
        extra_env: _,
        labels: _,
        annotations: _,
    } = &section.pods;
    PodSpec {
        node_selector: node_selector.clone(),
        tolerations: tolerations.as_ref().map(|all| all.iter().map(|Native(one)| one.clone()).collect()),
        priority_class_name: priority_class_name.clone(),
        runtime_class_name: runtime_class_name.clone(),
        service_account_name: service_account_name.clone(),
        init_containers: Some(vec![install_container(section)]),
        containers: vec![container],
        volumes: Some(vec![empty(volume::PROGRAM)]),
        image_pull_secrets: (!section.pull_secrets.is_empty())
            .then(|| section.pull_secrets.iter().map(pull).collect()),
        affinity: affinity.as_ref().map(|Native(affinity)| affinity.clone()),
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        security_context: Some(unprivileged(security_context.as_deref(), section.assigned_ids)),
        ..PodSpec::default()
    }
}

/// The container of an etcd image in which the program of the agent runs.
pub(super) fn in_image(section: &Kubernetes, image: &str, args: &[&str]) -> Container {
    Container {
        name: ETCD.to_owned(),
        image: Some(image.to_owned()),
        image_pull_policy: Some(policy(section.pull_policy)),
        command: Some([paths::PROGRAM].iter().chain(args).map(|&arg| arg.to_owned()).collect()),
        resources: Some(resources(section)),
        volume_mounts: Some(vec![mount(volume::PROGRAM, paths::PROGRAM_FOLDER, true)]),
        security_context: Some(restricted()),
        ..Container::default()
    }
}

pub(super) fn pod(section: &Kubernetes, federation: &ObjectName, slot: &Slot, image: &str) -> PodSpec {
    let slot_name = &slot.name(federation);
    let mut pod = pod_with(section, etcd(section, slot, image));
    pod.volumes.get_or_insert_default().extend([
        empty(volume::SCRATCH),
        secret(volume::CONFIG, names::member(slot_name), false),
        secret(volume::HIGHWATER, names::highwater(slot_name), true),
    ]);
    PodSpec {
        affinity: in_zone(slot, pod.affinity.take()),
        topology_spread_constraints: Some(spread(
            federation,
            section.pods.topology_spread_constraints.as_ref(),
        )),
        termination_grace_period_seconds: Some(GRACE_SECONDS),
        ..pod
    }
}

fn claim(section: &Kubernetes, own: BTreeMap<String, String>) -> PersistentVolumeClaim {
    // The labels that identify the claim take precedence.
    let mut labels = section.storage.labels.clone().unwrap_or_default();
    labels.extend(own);
    PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some(names::VOLUME.to_owned()),
            labels: Some(labels),
            annotations: section.storage.annotations.clone(),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            storage_class_name: section.storage.class.clone(),
            volume_attributes_class_name: section.storage.volume_attributes_class_name.clone(),
            resources: Some(VolumeResourceRequirements {
                requests: Some(BTreeMap::from([(
                    "storage".to_owned(),
                    Quantity(section.storage.size.clone()),
                )])),
                limits: None,
            }),
            ..PersistentVolumeClaimSpec::default()
        }),
        ..PersistentVolumeClaim::default()
    }
}

/// The StatefulSet of a slot, with this etcd image. A changed template alone restarts nothing (`OnDelete`): the agent
/// deletes the pod when the federation can tolerate it.
pub(crate) fn member(of: &FederationKey, section: &Kubernetes, slot: &Slot, image: &str) -> StatefulSet {
    let name = &of.name;
    let slot_name = slot.name(name);
    let labels = names::slot_labels(name, slot);
    // The labels that identify the pod take precedence.
    let mut pod_labels = section.pods.labels.clone().unwrap_or_default();
    pod_labels.extend(labels.clone());
    let mut annotations = section.pods.annotations.clone().unwrap_or_default();
    annotations.insert(names::IMAGE.to_owned(), image.to_owned());
    let template = PodTemplateSpec {
        metadata: Some(ObjectMeta {
            labels: Some(pod_labels),
            annotations: Some(annotations),
            ..ObjectMeta::default()
        }),
        spec: Some(pod(section, name, slot, image)),
    };
    StatefulSet {
        metadata: super::metadata(of, slot_name.to_string(), labels.clone()),
        spec: Some(StatefulSetSpec {
            replicas: Some(1),
            service_name: Some(slot_name.to_string()),
            selector: LabelSelector {
                match_labels: Some(names::selector(name, slot)),
                match_expressions: None,
            },
            template,
            update_strategy: Some(StatefulSetUpdateStrategy {
                type_: Some("OnDelete".to_owned()),
                rolling_update: None,
            }),
            volume_claim_templates: Some(vec![claim(section, labels)]),
            ..StatefulSetSpec::default()
        }),
        ..StatefulSet::default()
    }
}

fn etcd_of(pod: Option<&PodSpec>) -> Option<&Container> {
    pod?.containers.iter().find(|container| container.name == ETCD)
}

/// The etcd image that was requested in a template. Those of earlier versions have no annotation for it.
pub(crate) fn image(template: &PodTemplateSpec) -> Option<String> {
    let noted =
        template.metadata.as_ref().and_then(|metadata| metadata.annotations.as_ref()?.get(names::IMAGE));
    noted.or_else(|| etcd_of(template.spec.as_ref())?.image.as_ref()).cloned()
}

/// The resources of the container of etcd.
pub(crate) fn resources_of(pod: Option<&PodSpec>) -> Resources {
    let found = etcd_of(pod).and_then(|etcd| etcd.resources.clone()).unwrap_or_default();
    let texts = |all: Option<BTreeMap<String, Quantity>>| {
        all.into_iter().flatten().map(|(name, Quantity(text))| (name, text)).collect()
    };
    Resources { requests: texts(found.requests), limits: texts(found.limits) }
}

pub(crate) const STORAGE: &str = "storage";
pub(crate) fn requested(claim: Option<&PersistentVolumeClaimSpec>) -> Option<&str> {
    let requests: &BTreeMap<String, Quantity> = claim?.resources.as_ref()?.requests.as_ref()?;
    requests.get(STORAGE).map(|Quantity(size)| size.as_str())
}

/// The claim template of a StatefulSet: the API server rejects an update that contains another one.
pub(crate) fn made_with(set: &StatefulSetSpec) -> Option<Storage> {
    let template = set.volume_claim_templates.as_ref()?.first()?;
    let claim = template.spec.as_ref();
    Some(Storage {
        class: claim?.storage_class_name.clone(),
        size: requested(claim)?.to_owned(),
        labels: template.metadata.labels.clone(),
        annotations: template.metadata.annotations.clone(),
        volume_attributes_class_name: claim?.volume_attributes_class_name.clone(),
    })
}
