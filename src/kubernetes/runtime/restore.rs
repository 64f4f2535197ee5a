//! Restores the data of a seed in a Job, before its supervisor gets the grant (docs/internals/agreement.md).
//!
//! A restore is needed when much is broken already, so it never depends on the Job: a supervisor that finds no restored
//! data makes them itself.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{self, BoxFuture, FutureExt as _};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use quorate_agent::fault::Fault;
use quorate_agent::local_backups::pack::packed;
use quorate_core::backup::staging;
use quorate_core::federation::member::{Grant, GrantKind, Origin};
use quorate_core::id::{FederationKey, Slot};
use quorate_core::reason::{Code, Reason};
use quorate_link::clock::Clock;
use tokio_util::task::AbortOnDropHandle;

use super::RuntimeState;
use crate::client::refusal;
use crate::reconcile::desired::image;
use crate::watch::pod_problems;
use crate::{names, objects};

/// How long one call waits for the restore, which goes on afterwards: less than an action of the controller may take.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a pod may take to start. Its images are on the node already.
const POD_START_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The grant for the supervisor, and the uid of the pod whose volume has what that grant names.
type Restored = Arc<(Grant, Option<String>)>;

/// A restore with the grant that asked for it. Dropping it ends the work of the agent; a Job runs on, and does no harm.
pub(super) struct Restoring(Box<Grant>, future::Shared<BoxFuture<'static, Result<Restored, Fault>>>);

impl RuntimeState {
    /// Refuses to start a new etcd where the owner of the object knows of other data.
    pub(super) fn permit_seed(&self, grant: &Grant) -> Result<(), Fault> {
        if grant.kind != GrantKind::Seed || grant.restore.is_some() {
            return Ok(());
        }
        let Some(declared) = self.objects().declared.clone() else {
            return Err(Fault::new("without its FederatedEtcd it is unknown whether the etcd starts empty"));
        };
        if declared.initial.as_deref() == Some(names::SPENT) {
            let text = "this etcd has had data; to start from its bucket, delete the FederatedEtcd and keep the Etcd";
            return Err(Fault::new(text));
        }
        let awaited = |_| {
            Err(Fault::new(format!("{} names a backup, and spec.bootstrap.from does not", names::INITIAL)))
        };
        declared.initial.as_ref().map_or(Ok(()), awaited)
    }

    /// Starts the restore for a grant, unless that is done, and sends the grant if it ends within a while.
    pub(super) async fn grant_restored(self: &Arc<Self>, grant: &Grant) -> Result<(), Fault> {
        let begin = || {
            let task = self.site.shutdown.spawn_until(Arc::clone(self).restore(grant.clone()));
            let stopped = || Err(Fault::new("the agent is stopping"));
            let result =
                AbortOnDropHandle::new(task).map(move |done| done.ok().flatten().unwrap_or_else(stopped));
            Restoring(Box::new(grant.clone()), result.boxed().shared())
        };
        let result = {
            let mut restoring = self.restoring.lock();
            restoring.take_if(|Restoring(begun, result)| {
                **begun != *grant || matches!(result.peek(), Some(Err(_)))
            });
            restoring.get_or_insert_with(begin).1.clone()
        };
        let FederationKey { namespace, name } = &self.federation;
        let place = format!("the data are being restored; see the Job {name}-restore-… in {namespace}");
        let running =
            |_| Err(Fault::host(Reason::new(Code::RestoreRunning).site(&grant.slot.site).detail(place)));
        let restored = tokio::time::timeout(CALL_TIMEOUT, result).await.unwrap_or_else(running)?;
        let (grant, uid) = restored.as_ref();
        let pod = self.api().pod(&self.federation, &self.slot_name(&grant.slot)).await?;
        if pod.and_then(|pod| pod.uid()) != *uid {
            self.end_restore(&grant.slot);
            return Err(Fault::new(
                "the pod was replaced, and its volume may be new: the restore is repeated",
            ));
        }
        self.supervisors.grant(grant).await.inspect(|()| self.end_restore(&grant.slot))
    }

    /// Forgets the restore for a slot. One that is no longer wanted must not replace the pod of a running member.
    pub(super) fn end_restore(&self, slot: &Slot) {
        self.restoring.lock().take_if(|Restoring(grant, _)| grant.slot == *slot);
    }

    async fn restore(self: Arc<Self>, mut grant: Grant) -> Result<Restored, Fault> {
        let (federation, slot) = (&self.federation, self.slot_name(&grant.slot));
        let program = &self.site.executable;
        if let Some(Origin::Backup(place) | Origin::Exact(place)) = &mut grant.restore {
            let file = if place.ends_with(staging::FILE) {
                tokio::fs::File::open(&place).await.map_err(|error| Fault::from_error(&error))?
            } else {
                packed(program, Path::new(place), grant.uid).await?
            };
            *place = self.supervisors.send_backup(&grant.slot, file).await?;
        }
        let pod = self.api().pod(federation, &slot).await?;
        let pod = pod.ok_or_else(|| Fault::new(format!("{slot} has no pod")))?;
        let job = self.job(&grant, &pod)?;
        let name = job.name_any();
        match self.run(&job).await {
            Ok(()) => tracing::info!(%federation, job = name, "a Job has restored the data"),
            Err(why) => tracing::warn!(%federation, job = name, why, "the member restores its data itself"),
        }
        // With SELinux the volume now has the labels of the Job's pod; only a new pod of the member gets it back.
        self.api().replace(federation, &pod).await?;
        loop {
            let next = self.api().pod(federation, &slot).await?.and_then(|next| next.uid());
            if next.is_some() && next != pod.uid() {
                return Ok(Arc::new((grant, next)));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn job(&self, grant: &Grant, member: &Pod) -> Result<Job, Fault> {
        let section = self.section();
        let image = image::found(&section, &grant.settings.version)?;
        let node = member.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
        let node = node.ok_or_else(|| Fault::new(format!("pod {} has no node", member.name_any())))?;
        let json = serde_json::to_string(grant).map_err(|error| Fault::from_error(&error))?;
        Ok(objects::restore_job(&self.federation, &section, (&grant.slot, node), &image, &json))
    }

    /// Runs a Job to its end, or returns why it has no result.
    async fn run(&self, job: &Job) -> Result<(), String> {
        self.api().start(&self.federation, job).await.map_err(|error| refusal(&error).to_string())?;
        let mut ran = Clock::start();
        loop {
            // An API server that is away for a moment ends no restore.
            let pod = self.api().pods_of(&self.federation, job).await.unwrap_or_default().pop();
            match pod.as_ref().and_then(phase) {
                Some("Succeeded") => return Ok(()),
                Some("Failed") => return Err(pod.as_ref().and_then(failure).unwrap_or_default()),
                Some("Running") => ran = Clock::start(),
                _ if ran.elapsed() > POD_START_TIMEOUT => {
                    let why = pod.as_ref().and_then(pod_problems::of);
                    return Err(why.unwrap_or_else(|| "no pod of it runs; see its events".to_owned()));
                }
                _ => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The phase that a pod would have without an injected sidecar, which keeps it running.
fn phase(pod: &Pod) -> Option<&str> {
    match pod_problems::termination(pod).map(|ended| ended.exit_code) {
        Some(0) => Some("Succeeded"),
        Some(_) => Some("Failed"),
        None => pod.status.as_ref()?.phase.as_deref(),
    }
}

/// Why a pod has failed: its node did not admit it, or its container was killed or has exited.
fn failure(pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    let containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    let mut ended = containers.filter_map(|container| container.state.as_ref()?.terminated.as_ref());
    let text = ended.find(|ended| ended.exit_code != 0).map(|ended| [&ended.reason, &ended.message]);
    let all = [&status.reason, &status.message].into_iter().chain(text.into_iter().flatten());
    Some(all.flatten().map(|text| text.trim()).collect::<Vec<_>>().join(": "))
}

#[test]
fn a_sidecar_does_not_hold_a_restore() {
    for (ended, code, expected) in [("etcd", 0, "Succeeded"), ("etcd", 1, "Failed"), ("proxy", 0, "Running")]
    {
        let containers = [serde_json::json!({"name": ended, "state": {"terminated": {"exitCode": code}}})];
        let pod = serde_json::json!({"status": {"phase": "Running", "containerStatuses": containers}});
        assert_eq!(phase(&serde_json::from_value(pod).unwrap()), Some(expected));
    }
}
