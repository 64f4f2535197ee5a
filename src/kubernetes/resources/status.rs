//! Writes the status of a `FederatedEtcd` when it has changed.

use std::sync::Arc;
use std::time::Duration;

use kube::ResourceExt as _;
use kube::api::{Api, DynamicObject, Patch, PatchParams};
use quorate_agent::local_backups::EVICTED;
use quorate_api::crd::{self, FederatedEtcdStatus};
use quorate_core::condition::{Condition, ConditionStatus, ConditionType, Status};
use quorate_core::controller::{Names, Published};
use quorate_core::convergence::{Convergence, FAULT_GRACE_MS};
use quorate_core::id::{Digest, FederationKey, SiteName};
use quorate_core::reason::Reason;
use quorate_link::causes::chain;
use quorate_link::clock::Clock;
use serde_json::json;
use tokio::sync::watch;

use super::events::{self, Events};
use super::spec_watcher::is_another;
use crate::client::now;
use crate::names;
use crate::network::exposure;
use crate::watch::cache::ClusterCache;

/// Changes within this time are combined.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// The minimum time between two writes. While members are added and removed the status changes several times a second
/// at each site, and a write costs the API server more than the agent.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// Delay after a refused write.
const WRITE_RETRY: Duration = Duration::from_secs(2);

/// The generation of an object that was read last.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Observed {
    /// A new object does not have the status of the previous one.
    pub(crate) uid: Option<String>,
    pub(crate) generation: Option<i64>,
    pub(crate) request: Request,
}

/// What a generation asks for.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Request {
    Spec(Digest),
    Deletion,
    /// A deletion without the members, and why it has failed.
    FailedOrphan(Box<Reason>),
    Rejected(Box<Reason>),
}

/// Writes the status and the events of one `FederatedEtcd`.
pub(crate) struct StatusWriter {
    pub(crate) api: Api<DynamicObject>,
    pub(crate) key: FederationKey,
    pub(crate) events: Events,
    pub(crate) cache: ClusterCache,
}

impl StatusWriter {
    /// Runs until the task of the federation ends.
    pub(crate) async fn follow(
        &self,
        object: &mut watch::Receiver<Observed>,
        mut updates: watch::Receiver<Arc<Published>>,
    ) {
        let (mut written, mut pods) = (None, self.cache.changes.of(&self.key));
        let (mut gone, mut published, mut fault, mut last) =
            (false, 0, None::<Clock>, object.borrow().clone());
        loop {
            let begun = Clock::start();
            let (state, observed) =
                (Arc::clone(&updates.borrow_and_update()), object.borrow_and_update().clone());
            // The finalizer depends on `gone`, and the status does not show it.
            if (gone, &last) != (state.gone, &observed) {
                (gone, last, written, fault) = (state.gone, observed, None, None);
            }
            let convergence = self.convergence(&state, &last.request);
            fault = matches!(convergence, Convergence::Fault(_)).then(|| fault.unwrap_or(begun));
            let fault_ms = fault.map(|since| since.now_ms());
            let stalls_in = fault_ms
                .and_then(|ms| FAULT_GRACE_MS.checked_sub(ms))
                .map_or(Duration::MAX, Duration::from_millis);
            let conditions = convergence.conditions(fault_ms.unwrap_or(0));
            Box::pin(evictions(&self.api, &self.events, &self.key, &state, &mut published)).await;
            // Boxed: the task waits most of the time, and there may be a thousand of them.
            if let Err(error) = Box::pin(self.write(&state, &last, conditions, &mut written)).await {
                tracing::debug!(federation = %self.key, error = chain(&error), "cannot write the status");
                tokio::time::sleep(WRITE_RETRY).await;
                if updates.has_changed().is_err() {
                    return;
                }
                continue;
            }
            drop(state);
            tokio::select! {
                changed = updates.changed() => if changed.is_err() { return },
                changed = object.changed() => if changed.is_err() { return },
                _ = pods.changed() => {}
                () = tokio::time::sleep(stalls_in) => {}
            }
            tokio::time::sleep(DEBOUNCE.max(WRITE_INTERVAL.saturating_sub(begun.elapsed()))).await;
        }
    }

    /// Writes the status of a rejected object that has no federation, until that succeeds or the object is another one.
    pub(crate) async fn reject(self, site: SiteName, observed: Observed) {
        let nothing = Published::new(&Names { site, federation: self.key.clone() });
        // It is written only once, so a fault has no grace.
        let [reconciling, stalled] = self.convergence(&nothing, &observed.request).conditions(FAULT_GRACE_MS);
        let ready =
            Condition { kind: ConditionType::Ready, status: ConditionStatus::False, ..stalled.clone() };
        let status =
            Status { decision: ready.message.clone(), conditions: vec![ready], ..nothing.status.clone() };
        let (state, conditions) = (Published { status, ..nothing }, [reconciling, stalled]);
        while self.write(&state, &observed, conditions.clone(), &mut None).await.is_err() {
            tokio::time::sleep(WRITE_RETRY).await;
        }
    }

    fn convergence(&self, published: &Published, request: &Request) -> Convergence {
        match request {
            Request::Deletion => Convergence::underway("the FederatedEtcd is being deleted"),
            Request::FailedOrphan(reason) => Convergence::Fault(Reason::clone(reason)),
            Request::Rejected(reason) => Convergence::Refused(Reason::clone(reason)),
            Request::Spec(digest) => {
                match (Convergence::of(published, *digest), self.unready(&published.status)) {
                    (Convergence::Reached, Some(pod)) => {
                        Convergence::underway(format!("pod {pod} is not ready for clients yet"))
                    }
                    (convergence, _) => convergence,
                }
            }
        }
    }

    /// A pod of a local member to which the client Service does not lead.
    fn unready(&self, status: &Status) -> Option<String> {
        let serves = status.holds(ConditionType::Ready);
        status.members.iter().find_map(|member| {
            let name = names::pod(&member.name);
            // A member counts as alive for some seconds after its pod has gone. An external one is named by host and port.
            let expected = serves && member.site == status.observed_from && !member.name.contains(':');
            let pod = self.cache.pods.get(self.key.namespace.as_str(), &name);
            pod.map_or(expected, |pod| !exposure::is_ready(&pod)).then_some(name)
        })
    }

    async fn write(
        &self,
        published: &Published,
        observed: &Observed,
        conditions: [Condition; 2],
        written: &mut Option<FederatedEtcdStatus>,
    ) -> kube::Result<()> {
        let Self { api, key, events, .. } = self;
        let next = |previous: Option<&FederatedEtcdStatus>| {
            let conditions = [published.status.conditions.as_slice(), &conditions].concat();
            FederatedEtcdStatus::new(
                Status { conditions, ..published.status.clone() },
                observed.generation,
                previous,
                &now(),
            )
        };
        // In most cases nothing changed, and no request is necessary.
        if written.as_ref().is_some_and(|last| next(Some(last)) == *last) {
            return Ok(());
        }
        let Some(object) = api.get_opt(key.name.as_str()).await? else { return Ok(()) };
        if object.metadata.deletion_timestamp.is_some() && published.gone {
            tracing::info!(federation = %key, "nothing left at this site; removing the finalizer of the FederatedEtcd");
            return finalizer(api, &object, false).await;
        }
        // The watch is about to report the newer one.
        if (&object.metadata.uid, object.metadata.generation) != (&observed.uid, observed.generation) {
            return Ok(());
        }
        let previous =
            written.take().or_else(|| serde_json::from_value(object.data.get("status")?.clone()).ok());
        let status = next(previous.as_ref());
        let mut patch = json!({
            "apiVersion": crd::API_VERSION, "kind": crd::KIND,
            "metadata": {"name": key.name, "namespace": key.namespace},
            "status": status,
        });
        if matches!(observed.request, Request::Rejected(_)) {
            // The corrected object may have another writer, whose status this one must not replace.
            patch["metadata"]["resourceVersion"] = object.resource_version().into();
        }
        let parameters = PatchParams::apply(names::MANAGER).force();
        api.patch_status(key.name.as_str(), &parameters, &Patch::Apply(patch)).await?;
        let before = previous.map(|previous| previous.federation.conditions).unwrap_or_default();
        events
            .publish(&object, events::changes(&before, &written.insert(status).federation.conditions))
            .await;
        Ok(())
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
