//! The next step of the adoption of an etcd that etcd-druid runs (docs/gardener/migrate.md). Pure.
//!
//! The sidecar of an old pod adds its member again whenever it starts without being listed. So the pod is stopped
//! first, when the planner reports that only this is missing, and its member is declared lost afterwards.

use kube::ResourceExt as _;
use kube::api::DynamicObject;
use quorate_api::crd::FederatedEtcd;
use quorate_core::condition::{ConditionType, MemberStatus};
use quorate_core::federation::spec::AdoptMode;
use quorate_core::id::PeerUrl;
use quorate_core::reason::Code;

use crate::api::OPERATION;
use crate::phase::Phase;
use crate::report;

/// On the namespace: the [`Phase`].
pub(crate) const ADOPT: &str = "quorate.dev/adopt";
/// Only with three replicas the peers of etcd-druid speak TLS.
pub(crate) const REPLICAS: i32 = 3;

/// The StatefulSet of etcd-druid.
#[derive(Debug, Clone, Default)]
pub(crate) struct DruidStatefulSet {
    pub(crate) replicas: i32,
    pub(crate) ready: i32,
    /// The point of no return has passed.
    pub(crate) replaced: bool,
    /// The pods that exist, or that its controller may still create.
    pub(crate) pods: Vec<String>,
}

/// What is done besides applying the spec.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Act {
    Wait,
    /// Scales the StatefulSet down to this number.
    Stop(i32),
    /// No old member is left: `spec.adopt` is removed.
    End,
    /// No new member is left: the `FederatedEtcd` is deleted.
    Leave,
}

/// The next step of an adoption from etcd-druid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Next {
    pub(crate) mode: AdoptMode,
    /// The listed members whose pods are stopped permanently.
    pub(crate) lost: Vec<String>,
    pub(crate) act: Act,
}

/// Why an adoption cannot begin.
pub(crate) fn obstacle(etcd: &DynamicObject, old: &DruidStatefulSet) -> Option<&'static str> {
    let (spec, status) = (&etcd.data["spec"], &etcd.data["status"]);
    if spec["replicas"] != REPLICAS || spec["etcd"]["peerUrlTls"].is_null() {
        return Some("only an etcd with three replicas and TLS between them can be adopted");
    }
    // With an outdated cache etcd-druid begins a finished operation again, and leaves it at `Requeue`: it does not go on
    // without the annotation.
    let idle = status["observedGeneration"].as_i64() == etcd.metadata.generation
        && matches!(status["lastOperation"]["state"].as_str(), Some("Succeeded" | "Requeue"))
        && !etcd.annotations().contains_key(OPERATION);
    if !idle {
        return Some("etcd-druid has not finished its last operation");
    }
    (old.replicas != REPLICAS || old.ready != REPLICAS).then_some("not all pods of etcd-druid are ready")
}

/// The pod of an old member.
fn pod(name: &str, member: &MemberStatus) -> Option<String> {
    let url = PeerUrl(member.peer_url.as_str().into());
    let (pod, domain) = url.host().split_once('.')?;
    domain.starts_with(&format!("{name}-peer.")).then(|| pod.to_owned())
}

pub(crate) const fn mode(phase: Phase, old: &DruidStatefulSet) -> AdoptMode {
    match phase {
        _ if old.replaced => AdoptMode::ReplaceStopped,
        Phase::Join => AdoptMode::Extend,
        Phase::Complete => AdoptMode::ReplaceStopped,
        Phase::Abort => AdoptMode::Return,
    }
}

/// The next step for a federation that has `spec.adopt`.
pub(crate) fn next(phase: Phase, old: &DruidStatefulSet, federation: &FederatedEtcd) -> Next {
    let mode = mode(phase, old);
    let (name, status) = (federation.name_any(), federation.status.clone().unwrap_or_default().federation);
    let external: Vec<_> = status.members.iter().filter_map(|m| Some((m, pod(&name, m)?))).collect();
    let may_run = |pod: &String| {
        old.pods.contains(pod) || (0..old.replicas).any(|ordinal| *pod == format!("{name}-{ordinal}"))
    };
    let stopped = external.iter().filter(|(_, pod)| old.replaced && !may_run(pod));
    let lost = stopped.map(|(member, _)| member.id.clone()).collect();
    let idle = federation.spec.adopt.as_ref().is_some_and(|adopt| adopt.mode == Some(mode))
        && status.operation.is_none();
    // The status is that of this mode, and of a list that a leader has returned.
    let current = idle && report::effective(federation) && status.holds(ConditionType::Quorate);
    let named = status.reason.as_ref().filter(|reason| reason.code == Code::AdoptMemberRuns);
    let named = named.and_then(|reason| Some(reason.member?.to_string()));
    let highest = format!("{name}-{}", old.replicas - 1);
    // That reason includes a verified backup (rule I17); the condition adds that backups continue.
    let is_due = external.iter().any(|(member, pod)| Some(&member.id) == named.as_ref() && *pod == highest)
        && status.members.iter().all(|member| member.role == "voter" && member.state == "alive")
        && status.holds(ConditionType::BackupReady);
    let act = match mode {
        // Also if the adoption is stuck. The fence stays until the old members themselves list no other one.
        AdoptMode::Return if idle && external.len() == status.members.len() => Act::Leave,
        _ if !current => Act::Wait,
        AdoptMode::ReplaceStopped if external.is_empty() && old.replicas == 0 => Act::End,
        AdoptMode::ReplaceStopped if is_due => Act::Stop(old.replicas - 1),
        _ => Act::Wait,
    };
    Next { mode, lost, act }
}

impl Next {
    /// What gardenlet waits for meanwhile.
    pub(crate) fn waits(&self, old: &DruidStatefulSet) -> String {
        match self.mode {
            AdoptMode::Extend => format!("the members of etcd-druid stay until {ADOPT} is Complete or Abort"),
            AdoptMode::Return => "the etcd is given back to etcd-druid".to_owned(),
            _ if old.replaced => "the members of etcd-druid are stopped; it is too late to abort".to_owned(),
            _ => "the members of etcd-druid are stopped once all new ones vote and have a backup".to_owned(),
        }
    }
}
