//! The pods of the local members: whether clients are routed to them, their volumes, and what the controller has to know.

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt as _;
use quorate_core::federation::observed::Placed;
use quorate_core::id::Slot;

use super::{Common, clients};
use crate::names;
use crate::network::exposure;
use crate::reconcile::calls::{self, BoundNode, Call, Reply, Timer};
use crate::reconcile::inputs::{Inputs, Member};
use crate::reconcile::plan::{Plan, Subject};
use crate::watch::pod_problems;

/// The taints of a node that an autoscaler drains: Cluster Autoscaler, Karpenter, and Karpenter before its version 1.
const DRAIN_TAINTS: [&str; 3] =
    ["ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted", "karpenter.sh/disruption"];
/// The interval in which a deferred resize is checked, and a problem is reported again.
const RECHECK_MS: u64 = 60_000;

pub(super) fn plan(plan: &mut Plan<'_>, common: &Common<'_>) {
    let Inputs { federation, requested, cluster, now_ms, .. } = plan.inputs;
    for slot in &common.slots {
        let name = slot.name(&federation.name);
        let Some(pod) = cluster.pod(&name) else {
            plan.facts.problems.extend(cluster.refusal(&name).map(|why| (slot.clone(), why.to_owned())));
            continue;
        };
        let this = calls::Pod { slot: name.to_string(), uid: pod.uid() };
        // For kube-proxy a terminating pod ranks with the fallbacks until kubelet reports its failed probes, and in a
        // busy cluster its etcd has stopped by then.
        let terminates =
            pod.metadata.deletion_timestamp.is_some() && clients::fallbacks(requested).next().is_some();
        let leaves = terminates || requested.others.leaves.contains(slot);
        if exposure::leaves(pod) != leaves {
            plan.call(&Subject::Pod(slot.clone()), Call::Route { pod: this.clone(), serves: !leaves });
        }
        let problem = stranded(plan, slot, (pod, &this)).or_else(|| pod_problems::of(pod));
        plan.facts.problems.extend(problem.map(|why| (slot.clone(), why)));
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref());
        if node.is_some()
            && common.manifest.is_some()
            && matches!(requested.member(slot), Some(Member::Runs { .. }))
        {
            plan.call(
                &Subject::Volume(slot.clone()),
                Call::Grow { pod: this, size: common.section.storage.size.clone() },
            );
        }
        restarts(plan, slot, pod, node);
    }
    if !plan.facts.problems.is_empty() {
        plan.is_due(now_ms + RECHECK_MS);
    }
}

/// Whether a node accepts no new pods, as at the beginning of a drain.
fn is_draining(node: &Node) -> bool {
    let Some(spec) = &node.spec else { return false };
    let mut taints = spec.taints.iter().flatten();
    spec.unschedulable == Some(true)
        || taints.any(|taint| {
            // EKS may evict the pods of a managed node group before it cordons their node.
            let updated =
                taint.key == "eks.amazonaws.com/nodegroup" && taint.value.as_deref() == Some("unschedulable");
            updated || DRAIN_TAINTS.contains(&taint.key.as_str())
        })
}

/// Where a pod runs, and whether it needs the permission to stop.
fn restarts(plan: &mut Plan<'_>, slot: &Slot, pod: &Pod, node: Option<&String>) {
    let Inputs { cluster, now_ms, unix_s, .. } = plan.inputs;
    plan.facts.nodes.extend(node.map(|node| Placed { slot: slot.clone(), node: node.clone() }));
    let announced =
        names::EVICTION.iter().any(|name| pod.annotations().get(*name).is_some_and(|value| value == "true"));
    let mut nodes = cluster.nodes.iter().flatten();
    if announced || nodes.any(|one| one.metadata.name.as_ref() == node && is_draining(one)) {
        plan.facts.leaving.push(slot.clone());
    }
    if pod.annotations().contains_key(names::OUTDATED) || pod_problems::lacks_room(pod, unix_s) {
        plan.facts.outdated.extend(cluster.sizing.may_restart().then(|| slot.clone()));
    } else if pod_problems::lacks_room(pod, u64::from(u32::MAX)) {
        plan.is_due(now_ms + RECHECK_MS);
    }
}

/// The problem of a pod that waits for a volume on a node that no longer exists.
fn stranded(plan: &mut Plan<'_>, slot: &Slot, (pod, this): (&Pod, &calls::Pod)) -> Option<String> {
    let Inputs { site, requested, cluster, .. } = plan.inputs;
    let (verdict, nodes) = (pod_problems::unscheduled(pod)?, cluster.nodes.as_ref()?);
    let Reply::Node(Some(BoundNode { claim_uid, label, value })) =
        plan.call(&Subject::Volume(slot.clone()), Call::FindNode(this.clone()))?
    else {
        return None;
    };
    let has_volume = |node: &Node| {
        label.as_ref().map_or(node.metadata.name.as_ref(), |label| node.labels().get(label)) == Some(value)
    };
    if nodes.iter().any(|node| has_volume(node)) {
        return None;
    }
    let claim = names::claim(&this.slot);
    let delay_s = site.replace_stranded_after.as_secs();
    if delay_s > 0 && plan.has_lasted(Timer::Stranded(slot.clone()), delay_s.saturating_mul(1_000)) {
        plan.facts.stranded.push((slot.clone(), claim_uid.clone()));
    }
    let give_up =
        format!("annotate the claim {claim} with quorate.dev/unprotected=true, and delete it and the pod");
    let way_out = if requested.others.slots.as_ref().is_some_and(|all| all.len() == 1) {
        format!(
            "no other member has its data, so bring that node back; to go back to the last backup instead, {give_up}, \
             and run quorate recover"
        )
    } else if delay_s > 0 {
        format!(
            "after {delay_s} s without that node the member is replaced on a new volume, once all other voters are alive \
             and the backup is recent; to replace it now while the others have a quorum, {give_up}"
        )
    } else {
        format!("to replace the member while the others have a quorum, {give_up}")
    };
    let (name, why) = (pod.name_any(), verdict.message.as_deref().unwrap_or_default());
    Some(format!(
        "pod {name} has no node, because node {value} with its volume was deleted: {why}; {way_out}"
    ))
}

#[test]
fn a_node_that_eks_updates_is_draining_before_it_is_cordoned() {
    let tainted = |value| {
        let taint =
            serde_json::json!({"key": "eks.amazonaws.com/nodegroup", "value": value, "effect": "NoSchedule"});
        is_draining(&serde_json::from_value(serde_json::json!({"spec": {"taints": [taint]}})).unwrap())
    };
    assert_eq!(["unschedulable", "databases"].map(tainted), [true, false]);
}
