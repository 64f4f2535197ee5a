//! Runs the image of a version of etcd in a Job, before any member is restarted with it.

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{ListParams, PostParams};
use quorate_api::config::Kubernetes;
use quorate_core::federation::observed::Version;
use quorate_core::id::FederationKey;
use quorate_core::reason::{Code, Reason};

use super::MemberObjects;
use crate::objects;
use crate::watch::pod_problems;

/// The result of a Job: the exact version, or why no member could be started with it.
pub(crate) type CheckResult = Result<Version, Reason>;

/// What the pod of a Job has written before it ended.
fn result(pod: &Pod) -> Option<CheckResult> {
    serde_json::from_str(pod_problems::termination(pod)?.message.as_ref()?).ok()
}

impl MemberObjects {
    /// The result of the Job for a version, which is created if it does not exist. Fails while there is no result.
    pub(crate) async fn check(
        &self,
        federation: &FederationKey,
        section: &Kubernetes,
        (version, image): (&str, &str),
    ) -> Result<CheckResult, Reason> {
        let unchecked = |why: String| Reason::new(Code::VersionUnchecked).detail(format!("{version}, {why}"));
        let job = objects::check_job(federation, section, version, image);
        let name = job.name_any();
        let failed =
            |error: kube::Error| unchecked(format!("Job {name}: {}", crate::client::refusal(&error)));
        let pods = self.pods_of(federation, &job).await.map_err(failed)?;
        if let Some(found) = pods.iter().find_map(result) {
            return Ok(found);
        }
        self.start(federation, &job).await.map_err(failed)?;
        Err(unchecked(
            pods.iter().find_map(pod_problems::of).unwrap_or_else(|| format!("Job {name} has no result")),
        ))
    }

    /// Creates a Job unless it exists.
    pub(crate) async fn start(&self, federation: &FederationKey, job: &Job) -> kube::Result<()> {
        match self.api::<Job>(federation).create(&PostParams::default(), job).await {
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
            created => created.map(drop),
        }
    }

    /// The pods of a Job.
    pub(crate) async fn pods_of(&self, federation: &FederationKey, job: &Job) -> kube::Result<Vec<Pod>> {
        let its = ListParams::default().labels(&format!("batch.kubernetes.io/job-name={}", job.name_any()));
        Ok(self.api::<Pod>(federation).list(&its).await?.items)
    }
}
