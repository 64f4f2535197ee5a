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
use quorate_core::reason::{Code, Reason};
use quorate_link::causes::chain;
use quorate_link::clock::Clock;
use serde_json::json;
use tokio::sync::watch;

use super::events::{self, Events};
use crate::client::now;
use crate::names;
use crate::network::exposure;
use crate::queue::{Priority, Queue};
use crate::watch::cache::ClusterCache;

/// Changes within this time are combined.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// The minimum time between two writes. While members are added and removed the status changes several times a second
/// at each site, and a write costs the API server more than the agent.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// Delay after a refused write.
const WRITE_RETRY: Duration = Duration::from_secs(2);

/// An unchanged status is written again after this time and up to half of it more, so that an old one can be recognised.
const HEARTBEAT_MS: u64 = 10 * 60_000;

/// The generation of an object that was read last.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Observed {
    /// A new object does not have the status of the previous one.
    pub(crate) uid: String,
    pub(crate) generation: Option<i64>,
    pub(crate) request: Request,
}

/// What a generation asks for.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Request {
    Spec(Digest),
    Deletion,
    /// A deletion without the members.
    Release,
    Rejected(Box<Reason>),
}

/// Writes the status and the events of one `FederatedEtcd`.
pub(crate) struct StatusWriter {
    pub(crate) api: Api<DynamicObject>,
    pub(crate) key: FederationKey,
    pub(crate) site: SiteName,
    pub(crate) events: Events,
    pub(crate) cache: ClusterCache,
    /// Of all writers. One that waited for the client instead would hold several copies of its status meanwhile.
    pub(crate) queue: Queue,
}

impl StatusWriter {
    /// Runs until the task of the federation ends.
    pub(crate) async fn follow(
        &self,
        object: &mut watch::Receiver<Observed>,
        mut updates: watch::Receiver<Arc<Published>>,
    ) {
        let (mut written, mut pods) = (None, self.cache.changes.of(&self.key));
        let (mut published, mut fault, mut last) = (0, None::<Clock>, object.borrow().clone());
        // Federations that start together are not written together.
        let share = u64::from(Digest::of(self.key.to_string().as_bytes()).0[0]);
        let heartbeat = Duration::from_millis(HEARTBEAT_MS + HEARTBEAT_MS * share / 512);
        loop {
            let turn = self.queue.turn(&self.key.namespace, Priority::Routine).await;
            let begun = Clock::start();
            let (state, observed) =
                (Arc::clone(&updates.borrow_and_update()), object.borrow_and_update().clone());
            if last != observed {
                (last, written, fault) = (observed, None, None);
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
            let result = Box::pin(self.write(&state, &last, conditions, &mut written)).await;
            drop((state, turn));
            if let Err(error) = result {
                tracing::debug!(federation = %self.key, error = chain(&error), "cannot write the status");
                tokio::time::sleep(WRITE_RETRY).await;
                if updates.has_changed().is_err() {
                    return;
                }
                continue;
            }
            if let Some((status, at)) = written.as_mut().filter(|(_, at)| at.elapsed() >= heartbeat) {
                (status.last_heartbeat_time, *at) = (Some(now()), Clock::start());
                if self.is_current(&last) && Box::pin(self.patch(status, None)).await.is_err() {
                    written = None;
                    continue;
                }
            }
            let beats_in =
                written.as_ref().map_or(Duration::MAX, |(_, at)| heartbeat.saturating_sub(at.elapsed()));
            tokio::select! {
                biased;
                changed = updates.changed() => if changed.is_err() { return },
                changed = object.changed() => if changed.is_err() { return },
                _ = pods.changed() => {}
                () = tokio::time::sleep(stalls_in.min(beats_in)) => {}
            }
            tokio::time::sleep(DEBOUNCE.max(WRITE_INTERVAL.saturating_sub(begun.elapsed()))).await;
        }
    }

    /// Writes the status of a rejected object that has no federation, until that succeeds or the object is another one.
    pub(crate) async fn reject(self, observed: Observed) {
        let nothing = Published::new(&Names { site: self.site.clone(), federation: self.key.clone() });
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
        let failure = self.cache.objects.of(&self.key).failure.clone();
        let namespace_ends = failure.as_ref().is_some_and(|reason| reason.code == Code::NamespaceTerminating);
        let failure = failure.map(|reason| Convergence::Fault(*reason));
        match request {
            Request::Rejected(reason) => Convergence::Refused(Reason::clone(reason)),
            Request::Deletion if !published.gone && !namespace_ends => {
                let FederationKey { namespace, name } = &self.key;
                let command =
                    format!("kubectl annotate federatedetcd {name} -n {namespace} {}=true", names::ORPHAN);
                Convergence::Fault(Reason::new(Code::DeletionPending).site(&self.site).detail(command))
            }
            Request::Deletion | Request::Release => {
                failure.unwrap_or_else(|| Convergence::underway("the FederatedEtcd is being deleted"))
            }
            Request::Spec(digest) => match (Convergence::of(published, *digest), failure) {
                (refused @ Convergence::Refused(_), _) => refused,
                // A missing object is often the cause of what the controller sees.
                (_, Some(failure)) => failure,
                (Convergence::Reached, None) if let Some(pod) = self.unready(&published.status) => {
                    Convergence::underway(format!("pod {pod} is not ready for clients yet"))
                }
                (convergence, _) => convergence,
            },
        }
    }

    /// Whether the watch has reported no other object or generation.
    fn is_current(&self, observed: &Observed) -> bool {
        let objects = self.cache.objects.of(&self.key);
        objects
            .declared
            .as_ref()
            .is_some_and(|now| (&now.uid, now.generation) == (&observed.uid, observed.generation))
    }

    /// A pod of a local member to which the client Service does not lead.
    fn unready(&self, status: &Status) -> Option<String> {
        let serves = status.holds(ConditionType::Ready);
        // Clients are led past a slow member on purpose.
        status.members.iter().filter(|member| !member.slow).find_map(|member| {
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
        written: &mut Option<(FederatedEtcdStatus, Clock)>,
    ) -> kube::Result<()> {
        let Self { api, key, events, .. } = self;
        let degraded = [quorate_core::warning::condition(&published.status.warnings)];
        let next = |previous: Option<&FederatedEtcdStatus>| {
            let conditions = [published.status.conditions.as_slice(), &conditions, &degraded].concat();
            let standby = published.status.standby.clone().map(|standby| Box::new(standby.steady()));
            FederatedEtcdStatus::new(
                Status { conditions, standby, ..published.status.clone() },
                observed.generation,
                previous,
                &now(),
            )
        };
        // In most cases nothing changed, and no request is necessary.
        if !self.is_current(observed) || written.as_ref().is_some_and(|(last, _)| next(Some(last)) == *last) {
            return Ok(());
        }
        let Some(object) = api.get_opt(key.name.as_str()).await? else { return Ok(()) };
        // The watch is about to report the newer one.
        if (object.metadata.uid.as_ref(), object.metadata.generation)
            != (Some(&observed.uid), observed.generation)
        {
            return Ok(());
        }
        let stored = || serde_json::from_value(object.data.get("status")?.clone()).ok();
        let previous = written.take().map(|(last, _)| last).or_else(stored);
        let status = FederatedEtcdStatus { last_heartbeat_time: Some(now()), ..next(previous.as_ref()) };
        // The corrected object may have another writer, whose status this one must not replace.
        let version = object.resource_version().filter(|_| matches!(observed.request, Request::Rejected(_)));
        self.patch(&status, version).await?;
        let before = previous.map_or_default(|previous| previous.federation.conditions);
        let (status, _) = written.insert((status, Clock::start()));
        events.publish(&object, events::changes(&before, &status.federation.conditions)).await;
        Ok(())
    }

    async fn patch(&self, status: &FederatedEtcdStatus, version: Option<String>) -> kube::Result<()> {
        let FederationKey { namespace, name } = &self.key;
        let mut patch = json!({
            "apiVersion": crd::API_VERSION, "kind": crd::KIND,
            "metadata": {"name": name, "namespace": namespace},
            "status": status,
        });
        if let Some(version) = version {
            patch["metadata"]["resourceVersion"] = version.into();
        }
        let parameters = PatchParams::apply(names::MANAGER).force();
        self.api.patch_status(name.as_str(), &parameters, &Patch::Apply(patch)).await.map(drop)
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
