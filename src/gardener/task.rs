//! One pass over one `EtcdCopyBackupsTask`: copies the backups of a shoot from the bucket of its former seed.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;
use kube::api::DynamicObject;
use kube::runtime::controller::Action;
use quorate_agent::fault::Fault;
use quorate_kubernetes::client::now;
use quorate_link::clock::Clock;

use crate::api::resource;
use crate::bucket::Bucket;
use crate::entry::Entry;
use crate::refusal::{Refusal, Stop};
use crate::report::{self, Copied};
use crate::seed::{RECONCILE_RETRY, RESYNC, Seed};

/// Interval of checks for the final snapshot.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

pub(crate) async fn reconcile(task: Arc<DynamicObject>, seed: Arc<Seed>) -> kube::Result<Action> {
    if !task.data["status"]["conditions"].is_null() {
        return Ok(Action::await_change());
    }
    if seed.opted_in(&task).await?.is_none() {
        return Ok(Action::requeue(RESYNC));
    }
    let copied = match Box::pin(pass(&task, &seed)).await {
        Ok(Some(copied)) => copied,
        Ok(None) => return Ok(Action::requeue(POLL_INTERVAL)),
        Err(Stop::Refused(mut refusals)) => Copied::Refused(refusals.swap_remove(0)),
        Err(Stop::Failed(error)) => return Err(error),
    };
    let status = report::of_copy(&task, &copied, &seed.site, &now());
    seed.report(&resource("EtcdCopyBackupsTask"), &task, status).await?;
    Ok(Action::requeue(RECONCILE_RETRY))
}

/// Nothing as long as it waits for the final snapshot.
async fn pass(task: &DynamicObject, seed: &Seed) -> Result<Option<Copied>, Stop> {
    let spec = &task.data["spec"];
    if let Some(field) = ["maxBackups", "maxBackupAge"].into_iter().find(|field| !spec[field].is_null()) {
        return Err(Refusal::new("ERR_UNSUPPORTED", format!("spec.{field} is not supported")).into());
    }
    let (source, target) = (entry(task, seed, "sourceStore").await?, entry(task, seed, "targetStore").await?);
    Ok(copy(&source, &target, waits(task))
        .await
        .unwrap_or_else(|fault| Some(Copied::Again(fault.to_string()))))
}

async fn entry(task: &DynamicObject, seed: &Seed, field: &str) -> Result<Entry, Stop> {
    let bucket = Bucket::of(&task.data["spec"][field], &format!("spec.{field}"))?;
    let variables = seed.variables(&task.namespace().unwrap_or_default(), &bucket).await?;
    Ok(Entry::open(&bucket, &variables).map_err(|fault| Refusal::new("ERR_STORE", fault.to_string()))?)
}

/// Whether there is time left to wait for a final snapshot; a timeout of zero is none.
fn waits(task: &DynamicObject) -> bool {
    let wait = &task.data["spec"]["waitForFinalSnapshot"];
    let timeout = wait["timeout"].as_str().and_then(|text| text.parse::<SignedDuration>().ok());
    let now = Timestamp::try_from(Clock::wall()).unwrap_or_default();
    let waited = task.creation_timestamp().map_or_default(|created| now.duration_since(created.0));
    wait["enabled"] == true && timeout.is_none_or(|timeout| timeout.is_zero() || waited < timeout)
}

/// A copy loses nothing, so it is also made without a final snapshot; the `Etcd` then needs a confirmation.
async fn copy(source: &Entry, target: &Entry, waits: bool) -> Result<Option<Copied>, Fault> {
    let found = source.newest().await?;
    if waits && !found.as_ref().is_some_and(|found| found.is_final) {
        return Ok(None);
    }
    let Some(found) = found else {
        let text = "spec.sourceStore has no backups, and the shoot would start with an empty etcd";
        return Ok(Some(Copied::Refused(Refusal::new("ERR_STORE", text))));
    };
    source.copy_to(target).await?;
    Ok(Some(Copied::Done(found)))
}
