//! The Job that runs the image of a version of etcd with `--version`.

use std::collections::BTreeMap;

use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{PodSpec, PodTemplateSpec};
use kube::api::ObjectMeta;
use quorate_api::config::Kubernetes;
use quorate_core::id::Digest;

use super::{Owner, set};
use crate::kubernetes::{names, paths};

/// A Job without a result ends after this time, and is created again.
const DEADLINE_SECONDS: i64 = 600;
/// How long its result stays: the agent looks every five seconds.
const KEPT_SECONDS: i32 = 30;

pub(in super::super) fn check(owner: &Owner<'_>, section: &Kubernetes, version: &str, image: &str) -> Job {
    let federation = &owner.federation.name;
    let digest = Digest::of(format!("{version} {image}").as_bytes()).to_string();
    let name = format!("{federation}-check-{}", digest.chars().rev().take(6).collect::<String>());
    // A node may have no room for a second member.
    let small =
        BTreeMap::from([("cpu", "200m"), ("memory", "256Mi")].map(|(k, v)| (k.to_owned(), v.to_owned())));
    let mut section = section.clone();
    (section.resources.requests, section.resources.limits) = (small.clone(), small);
    let container =
        set::in_image(&section, image, &["check-etcd", version, paths::ETCD, "/dev/termination-log"]);
    let mut pod = PodSpec { restart_policy: Some("Never".to_owned()), ..set::pod_with(&section, container) };
    if let Some(affinity) = &mut pod.affinity {
        (affinity.pod_affinity, affinity.pod_anti_affinity) = (None, None);
    }
    // Without the labels of the federation: Services, budgets and policies would take it for a member.
    let (labels, annotations) = (section.pods.labels, section.pods.annotations);
    let metadata = Some(ObjectMeta { labels, annotations, ..ObjectMeta::default() });
    Job {
        metadata: owner.metadata(name, names::labels(federation)),
        spec: Some(JobSpec {
            active_deadline_seconds: Some(DEADLINE_SECONDS),
            ttl_seconds_after_finished: Some(KEPT_SECONDS),
            backoff_limit: Some(2),
            template: PodTemplateSpec { metadata, spec: Some(pod) },
            ..JobSpec::default()
        }),
        ..Job::default()
    }
}
