//! The status of the objects of etcd-druid, as gardenlet reads it. Pure.

use kube::ResourceExt as _;
use kube::api::DynamicObject;
use quorate_api::crd::{self, ClientTlsStatus, FederatedEtcd};
use quorate_core::condition::{Condition, ConditionStatus, ConditionType, Status};
use quorate_core::id::SiteName;
use quorate_core::reason::Code;
use quorate_kubernetes::names;
use serde_json::{Value, json};

use crate::api::MANAGER;
use crate::origin::NewestBackup;
use crate::refusal::Refusal;

type Verdict = Condition<&'static str>;

fn verdict(kind: &'static str, good: bool, reason: &str, message: impl Into<String>) -> Verdict {
    let status = if good { ConditionStatus::True } else { ConditionStatus::False };
    Condition::new(kind, status, reason, message.into())
}

fn holds(verdict: &Verdict) -> bool {
    verdict.status == ConditionStatus::True
}

/// The field manager of another controller that has written the status, since the `FederatedEtcd` exists if it does.
pub(crate) fn other_writer<'a>(
    etcd: &'a DynamicObject,
    federation: Option<&FederatedEtcd>,
) -> Option<&'a str> {
    let since = federation.and_then(|federation| federation.metadata.creation_timestamp.as_ref());
    let entries = etcd.managed_fields().iter().filter(|entry| entry.subresource.as_deref() == Some("status"));
    let entries = entries.filter(|entry| since.is_none() || entry.time.as_ref() > since);
    entries.filter_map(|entry| entry.manager.as_deref()).find(|manager| *manager != MANAGER)
}

/// Whether the status is that of the present spec.
pub(crate) fn effective(federation: &FederatedEtcd) -> bool {
    let digest = crd::from_cr(federation).ok().map(|(key, spec)| spec.digest(&key));
    digest.is_some() && digest == federation.status.as_ref().and_then(|status| status.federation.digest)
}

/// A condition of the federation under a type of etcd-druid.
fn mapped(federation: &FederatedEtcd, from: ConditionType, kind: &'static str) -> Verdict {
    let mut all = federation.status.iter().flat_map(|status| &status.federation.conditions);
    match all.find(|condition| condition.kind == from) {
        Some(found) => verdict(kind, found.status == ConditionStatus::True, &found.reason, &found.message),
        None => verdict(kind, false, "Pending", "the FederatedEtcd does not report this yet"),
    }
}

/// Whether the members run with the present spec and certificates. The status of a `FederatedEtcd` lags behind its
/// spec, so both are compared with what it names.
fn updated(federation: &FederatedEtcd) -> Verdict {
    const KIND: &str = "AllMembersUpdated";
    let status = federation.status.clone().unwrap_or_default();
    if !effective(federation) {
        let text = format!("the spec is not effective yet: {}", status.federation.decision);
        return verdict(KIND, false, "Pending", text);
    }
    let wanted =
        federation.spec.kubernetes.as_ref().and_then(|all| all.client_service.as_ref()?.tls.as_ref());
    match status.client_tls.filter(|tls| tls.observed.as_ref() == wanted) {
        None => return verdict(KIND, false, ClientTlsStatus::PENDING, "the certificates are not read yet"),
        Some(tls) if tls.reason != ClientTlsStatus::READY => {
            return verdict(KIND, false, &tls.reason, tls.message);
        }
        Some(_) => {}
    }
    let mapped = mapped(federation, ConditionType::AllMembersUpdated, KIND);
    // gardenlet waits five minutes, not for a window or for other etcds.
    if status.federation.due().iter().any(|work| work.is_waiting(Code::RolloutWaits))
        && mapped.reason == Code::RestartPending.name()
    {
        return verdict(KIND, true, Code::RolloutWaits.name(), mapped.message);
    }
    let closed = status.federation.maintenance.is_some_and(|maintenance| maintenance.next.is_some());
    if closed && mapped.reason == Code::RestartPending.name() {
        return verdict(KIND, true, Code::OutsideWindow.name(), mapped.message);
    }
    mapped
}

/// None for an etcd without a store, or before its first backup: gardenlet takes anything but True as a failure.
fn backup(federation: &FederatedEtcd, was_there: bool) -> Option<Verdict> {
    federation.spec.backup.as_ref()?.store.as_ref()?;
    let mapped = mapped(federation, ConditionType::BackupReady, "BackupReady");
    let first =
        ["Pending", Code::NoBackup.name(), Code::BackupNotCopied.name()].contains(&mapped.reason.as_str());
    (was_there || !first).then_some(mapped)
}

fn entries<'a>(etcd: &'a DynamicObject, list: &str) -> &'a [Value] {
    etcd.data["status"][list].as_array().map_or(&[], Vec::as_slice)
}

/// A condition keeps its times while it does not change: each write of the status causes another pass.
fn dated(verdict: &Verdict, before: &[Value], now: &str) -> Value {
    let mut new = json!({
        "type": verdict.kind, "status": verdict.status, "reason": verdict.reason, "message": verdict.message,
    });
    for (time, fields) in [("lastTransitionTime", 2), ("lastUpdateTime", 4)] {
        let same = |old: &&Value| {
            ["type", "status", "reason", "message"][..fields].iter().all(|at| old[at] == new[at])
        };
        new[time] = before.iter().find(same).map_or_else(|| now.into(), |old| old[time].clone());
    }
    new
}

/// During a move the policy of the chart admits the deletion of the `Etcd` only with this condition. One that has never
/// joined needs it too: without the annotations it would start an empty etcd.
fn moved_away(status: Option<&Status>, refusals: &[Refusal]) -> Option<Verdict> {
    const KIND: &str = "MovedAway";
    if let Some(reason) = status.and_then(|status| status.reason.as_ref())
        && reason.code == Code::Retired
    {
        return Some(verdict(KIND, true, reason.code.name(), reason.to_string()));
    }
    let refused = refusals.iter().any(|refusal| refusal.code == super::api::REFUSED);
    (refused && status.is_none_or(|status| status.cluster_id.is_none()))
        .then(|| verdict(KIND, true, "NeverJoined", "no member has run in this seed"))
}

/// The status of an `Etcd`, after its `FederatedEtcd` was applied or refused. `adopting`: what an adoption waits for.
pub(crate) fn of_etcd(
    etcd: &DynamicObject,
    federation: Option<&DynamicObject>,
    refusals: &[Refusal],
    adopting: Option<&str>,
    site: &SiteName,
    now: &str,
) -> Value {
    let replicas = etcd.data["spec"]["replicas"].as_u64().unwrap_or_default();
    let federation = federation.and_then(|object| object.clone().try_parse::<FederatedEtcd>().ok());
    let status = federation.as_ref().and_then(|federation| federation.status.as_ref());
    let status =
        status.filter(|status| status.observed_generation != Some(crd::FederatedEtcdStatus::UNOBSERVED));
    let sleeps = status.is_none_or(|status| status.federation.hibernated.is_some());
    let counts = status.filter(|_| !sleeps).map(|status| &status.federation.arithmetic);
    let (voters, alive) = counts.map_or((0, 0), |counts| (counts.voters, counts.alive));
    let (before, mut verdicts, mut errors) = (entries(etcd, "conditions"), Vec::new(), refusals.to_vec());
    let mut ready = false;
    if let Some(federation) = federation.as_ref().filter(|_| replicas > 0) {
        let quorate = mapped(federation, ConditionType::Quorate, "Ready");
        let members = mapped(federation, ConditionType::AllMembersReady, "AllMembersReady");
        let complete = holds(&members) && u32::try_from(alive).ok() == federation.spec.members;
        ready = holds(&quorate) && (complete || adopting.is_some());
        // The old members get no changes, such as other certificates: gardenlet must not go on.
        let updated = adopting.map_or_else(
            || updated(federation),
            |waits| verdict("AllMembersUpdated", false, "Adopting", waits),
        );
        if updated.reason == ClientTlsStatus::INVALID {
            errors.push(Refusal::new("ERR_CERTIFICATES", &updated.message));
        }
        verdicts.extend([quorate, members, updated]);
        // While an old member leads, its sidecar takes the backups.
        let was_there = before.iter().any(|old| old["type"] == "BackupReady");
        verdicts.extend(backup(federation, was_there).filter(|_| adopting.is_none()));
    }
    verdicts.extend(moved_away(status.map(|status| &status.federation), refusals));
    if let Some(other) = other_writer(etcd, federation.as_ref()) {
        let text = format!("{other} writes this status too; only one controller may run an Etcd");
        verdicts.push(verdict("SingleController", false, "OtherWriter", text));
    }
    let error = |refusal: &Refusal| {
        let description = format!("site {site}: {}", refusal.description);
        let old = entries(etcd, "lastErrors").iter().find(|old| old["code"] == refusal.code);
        let at = old.map_or_else(|| now.into(), |old| old["observedAt"].clone());
        json!({"code": refusal.code, "description": description, "observedAt": at})
    };
    let observed = etcd.data["status"]["observedGeneration"].as_i64();
    let mut status = json!({
        "ready": ready, "replicas": voters, "currentReplicas": voters, "readyReplicas": alive,
        "selector": format!("{}={},{}", names::FEDERATION, etcd.name_any(), names::MEMBER),
        "conditions": verdicts.iter().map(|verdict| dated(verdict, before, now)).collect::<Vec<_>>(),
        "lastErrors": errors.iter().map(error).collect::<Vec<_>>(),
    });
    if let Some(generation) = if refusals.is_empty() { etcd.metadata.generation } else { observed } {
        status["observedGeneration"] = generation.into();
    }
    status
}

/// The result of a pass over an `EtcdCopyBackupsTask`.
pub(crate) enum Copied {
    Done(NewestBackup),
    Refused(Refusal),
    /// A store has failed, and the copy is tried again.
    Again(String),
}

/// The status of an `EtcdCopyBackupsTask`.
pub(crate) fn of_copy(task: &DynamicObject, copied: &Copied, site: &SiteName, now: &str) -> Value {
    let generation = task.metadata.generation;
    let verdict = match copied {
        Copied::Done(NewestBackup { backup, is_final, .. }) => {
            let reason = if *is_final { "Copied" } else { "CopiedWithoutFinalSnapshot" };
            verdict("Succeeded", true, reason, format!("{} up to revision {}", backup.store, backup.revision))
        }
        Copied::Refused(Refusal { code, description }) => {
            verdict("Failed", true, code, format!("site {site}: {description}"))
        }
        Copied::Again(why) => {
            // The first cause stays: each one has another duration in it, and each new status starts another pass.
            let first = task.data["status"]["lastError"].as_str().map(str::to_owned);
            let error = first.unwrap_or_else(|| format!("site {site}: {why}"));
            return json!({"observedGeneration": generation, "lastError": error});
        }
    };
    json!({"observedGeneration": generation, "conditions": [dated(&verdict, &[], now)]})
}
