//! The Jobs: one runs the image of a version of etcd with `--version`, the other restores the data of a seed.

use std::collections::BTreeMap;

use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{
    Container, ExecAction, PersistentVolumeClaimVolumeSource, PodSpec, PodTemplateSpec, Probe, Volume,
};
use kube::api::ObjectMeta;
use quorate_api::config::Kubernetes;
use quorate_api::workload::Resources;
use quorate_core::id::{Digest, FederationKey, Slot};

use super::{paths, set};
use crate::names;

/// A check without a result ends after this time, and is created again.
const CHECK_SECONDS: i64 = 600;
/// Far more than a restore of etcd's largest database takes; it only ends a Job that hangs.
const RESTORE_SECONDS: i64 = 7_200;
/// How long its result stays: the agent polls every five seconds.
const KEPT_SECONDS: i32 = 30;

pub(crate) fn check(of: &FederationKey, section: &Kubernetes, version: &str, image: &str) -> Job {
    // A node may have no room for a second member.
    let small =
        BTreeMap::from([("cpu", "200m"), ("memory", "256Mi")].map(|(k, v)| (k.to_owned(), v.to_owned())));
    let mut section = section.clone();
    (section.resources.requests, section.resources.limits) = (small.clone(), small);
    let container =
        set::in_image(&section, image, &["check-etcd", version, paths::ETCD, "/dev/termination-log"]);
    let spec = JobSpec {
        active_deadline_seconds: Some(CHECK_SECONDS),
        backoff_limit: Some(2),
        ..JobSpec::default()
    };
    job(of, &section, ("check", &format!("{version} {image}")), set::pod_with(&section, container), spec)
}

/// The pod of a slot once more, on the `node` that has its volume. `grant` is JSON.
pub(crate) fn restore(
    of: &FederationKey,
    section: &Kubernetes,
    (slot, node): (&Slot, &str),
    image: &str,
    grant: &str,
) -> Job {
    let (federation, mut section) = (&of.name, section.clone());
    if section.restore_resources != Resources::default() {
        section.resources = section.restore_resources.clone();
    }
    let mut pod = set::pod(&section, federation, slot, image);
    let Container { volume_mounts, env, .. } = pod.containers.pop().unwrap_or_default();
    let restores = set::in_image(&section, image, &["member", "--config", paths::MEMBER, "--restore", grant]);
    let termination_message_policy = Some("FallbackToLogsOnError".to_owned());
    pod.containers.push(Container { volume_mounts, env, termination_message_policy, ..restores });
    let claim = PersistentVolumeClaimVolumeSource {
        claim_name: names::claim(&slot.name(federation)),
        read_only: None,
    };
    let data =
        Volume { name: names::VOLUME.to_owned(), persistent_volume_claim: Some(claim), ..Volume::default() };
    pod.volumes.get_or_insert_default().push(data);
    (pod.node_name, pod.topology_spread_constraints) = (Some(node.to_owned()), None);
    let spec = JobSpec {
        active_deadline_seconds: Some(RESTORE_SECONDS),
        backoff_limit: Some(0),
        ..JobSpec::default()
    };
    job(of, &section, ("restore", grant), pod, spec)
}

/// The name of a Job depends on its kind and its input.
fn job(
    of: &FederationKey,
    section: &Kubernetes,
    (kind, input): (&str, &str),
    mut pod: PodSpec,
    spec: JobSpec,
) -> Job {
    let (federation, digest) = (&of.name, Digest::of(input.as_bytes()).to_string());
    let name = format!("{federation}-{kind}-{}", digest.chars().rev().take(6).collect::<String>());
    pod.restart_policy = Some("Never".to_owned());
    // AKS Automatic refuses a container without probes. These never run.
    let exec = Some(ExecAction { command: Some(vec![paths::PROGRAM.to_owned(), "--version".to_owned()]) });
    let probe = Probe { exec, initial_delay_seconds: Some(86_400), ..Probe::default() };
    for container in &mut pod.containers {
        (container.liveness_probe, container.readiness_probe) = (Some(probe.clone()), Some(probe.clone()));
    }
    if let Some(affinity) = &mut pod.affinity {
        (affinity.pod_affinity, affinity.pod_anti_affinity) = (None, None);
    }
    // Without the labels of the federation: Services, budgets and policies would take it for a member.
    let (labels, annotations) = (section.pods.labels.clone(), section.pods.annotations.clone());
    let metadata = Some(ObjectMeta { labels, annotations, ..ObjectMeta::default() });
    Job {
        metadata: super::metadata(of, name, names::labels(federation)),
        spec: Some(JobSpec {
            ttl_seconds_after_finished: Some(KEPT_SECONDS),
            template: PodTemplateSpec { metadata, spec: Some(pod) },
            ..spec
        }),
        ..Job::default()
    }
}
