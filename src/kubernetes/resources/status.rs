//! Writes the status of a `FederatedEtcd` when it has changed.

use std::sync::Arc;
use std::time::Duration;

use kube::ResourceExt as _;
use kube::api::{Api, DynamicObject, Patch, PatchParams};
use quorate_agent::local_backups::EVICTED;
use quorate_api::crd::{self, FederatedEtcdStatus};
use quorate_core::controller::Published;
use quorate_core::id::FederationKey;
use quorate_link::causes::chain;
use quorate_link::clock::Clock;
use serde_json::json;
use tokio::sync::watch;

use super::events::{self, Events};
use super::spec_watcher::is_another;
use crate::client::now;
use crate::names;

/// Changes within this time are combined.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// The minimum time between two writes. While members are added and removed the status changes several times a second
/// at each site, and a write costs the API server more than the agent.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// Delay after a refused write.
const WRITE_RETRY: Duration = Duration::from_secs(2);

/// Writes the status of a federation's object until its task ends. `object` is the uid: a new object does not have the
/// status of the previous one.
pub(crate) async fn write(
    api: &Api<DynamicObject>,
    key: &FederationKey,
    object: &mut watch::Receiver<Option<String>>,
    mut updates: watch::Receiver<Arc<Published>>,
    events: &Events,
) {
    let mut written: Option<FederatedEtcdStatus> = None;
    let (mut gone, mut published) = (false, 0);
    loop {
        let begun = Clock::start();
        let state = Arc::clone(&updates.borrow_and_update());
        // The finalizer depends on it, and the status does not show it.
        if std::mem::replace(&mut gone, state.gone) != gone {
            written = None;
        }
        Box::pin(evictions(api, events, key, &state, &mut published)).await;
        // Boxed: the task waits most of the time, and there may be a thousand of them.
        match Box::pin(pass(api, events, key, &state, &mut written)).await {
            Ok(()) => {
                let goes_on = tokio::select! {
                    changed = updates.changed() => changed.is_ok(),
                    changed = object.changed() => {
                        written = None;
                        changed.is_ok()
                    }
                };
                if !goes_on {
                    return;
                }
                tokio::time::sleep(DEBOUNCE.max(WRITE_INTERVAL.saturating_sub(begun.elapsed()))).await;
            }
            Err(error) => {
                tracing::debug!(federation = %key, error = chain(&error), "cannot write the status");
                tokio::time::sleep(WRITE_RETRY).await;
                if updates.has_changed().is_err() {
                    return;
                }
            }
        }
    }
}

/// Publishes the evictions of backups whose events have a higher number than `published`.
async fn evictions(
    api: &Api<DynamicObject>,
    events: &Events,
    key: &FederationKey,
    state: &Published,
    published: &mut u64,
) {
    let new = state.events.since(*published);
    *published = new.last().map_or(*published, |event| event.number);
    let evictions: Vec<_> = new.iter().filter(|event| event.kind == EVICTED).map(events::warning).collect();
    if !evictions.is_empty()
        && let Ok(object) = api.get(key.name.as_str()).await
    {
        events.publish(&object, evictions).await;
    }
}

async fn pass(
    api: &Api<DynamicObject>,
    events: &Events,
    key: &FederationKey,
    published: &Published,
    written: &mut Option<FederatedEtcdStatus>,
) -> kube::Result<()> {
    let now = now();
    // Compare with the last written status first: in most cases nothing changed, and no request is necessary.
    if let Some(last) = written.as_ref() {
        let next = FederatedEtcdStatus::new(&published.status, last.observed_generation, Some(last), &now);
        if next == *last {
            return Ok(());
        }
    }
    let Some(object) = api.get_opt(key.name.as_str()).await? else { return Ok(()) };
    if object.metadata.deletion_timestamp.is_some() && published.gone {
        tracing::info!(federation = %key, "nothing left at this site; removing the finalizer of the FederatedEtcd");
        return finalizer(api, &object, false).await;
    }
    let previous: Option<FederatedEtcdStatus> =
        written.take().or_else(|| serde_json::from_value(object.data.get("status")?.clone()).ok());
    let generation = object.metadata.generation;
    let status = FederatedEtcdStatus::new(&published.status, generation, previous.as_ref(), &now);
    let patch = json!({
        "apiVersion": crd::API_VERSION, "kind": crd::KIND,
        "metadata": {"name": key.name, "namespace": key.namespace},
        "status": status,
    });
    let parameters = PatchParams::apply(names::MANAGER).force();
    api.patch_status(key.name.as_str(), &parameters, &Patch::Apply(patch)).await?;
    *written = Some(status);
    let before = previous.map(|previous| previous.federation.conditions).unwrap_or_default();
    events.publish(&object, events::changes(&before, &published.status.conditions)).await;
    Ok(())
}

/// Server-side apply changes only the agent's own entry. The uid prevents it from creating a deleted object again.
pub(crate) async fn finalizer(
    api: &Api<DynamicObject>,
    object: &DynamicObject,
    held: bool,
) -> kube::Result<()> {
    let finalizers: &[&str] = if held { &[names::FINALIZER] } else { &[] };
    let name = object.name_any();
    let patch = json!({
        "apiVersion": crd::API_VERSION, "kind": crd::KIND,
        "metadata": {
            "name": name, "namespace": object.namespace(), "uid": object.uid(), "finalizers": finalizers,
        },
    });
    let parameters = PatchParams::apply(names::HOLDER).force();
    match api.patch(&name, &parameters, &Patch::Apply(patch)).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if is_another(&status) => Ok(()),
        Err(error) => Err(error),
    }
}
