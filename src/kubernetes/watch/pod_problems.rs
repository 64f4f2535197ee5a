//! Why a pod does not start, from its status, so that the operator need not query Kubernetes.

use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod, PodCondition};

use crate::names::VOLUME;

/// Waiting reasons of containers that do not resolve by themselves, unlike `PodInitializing` and `ContainerCreating`.
const STUCK: [&str; 7] = [
    "CrashLoopBackOff",
    "CreateContainerConfigError",
    "CreateContainerError",
    "ErrImagePull",
    "ImagePullBackOff",
    "InvalidImageName",
    "RunContainerError",
];

/// What keeps a pod from running; none while it runs or starts.
pub(crate) fn of(pod: &Pod) -> Option<String> {
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let status = pod.status.as_ref()?;
    if pod.metadata.deletion_timestamp.is_some() && status.conditions.iter().flatten().any(is_driven_out) {
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or("(not known)");
        return Some(format!(
            "pod {name} cannot terminate on node {node}, which is lost or tainted, and is not replaced before that; \
             if the node is permanently off, delete it or taint it with \
             node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"
        ));
    }
    if let Some(condition) = unscheduled(pod) {
        let why = condition.message.as_deref().or(condition.reason.as_deref()).unwrap_or("no node takes it");
        // An ordinal may be used again in another zone, and its claim outlives the member.
        let bound = why.contains("volume node affinity") || why.contains("PersistentVolume's node affinity");
        let remedy = bound.then(|| {
            format!(
                "; if its claim {VOLUME}-{name} is left from a removed member in another zone, annotate it with \
                 quorate.dev/unprotected=true, and delete it and the pod"
            )
        });
        return Some(format!("pod {name} has no node: {why}{}", remedy.unwrap_or_default()));
    }
    let containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    containers.into_iter().find_map(stuck).map(|why| format!("pod {name}: {why}"))
}

/// The verdict of the scheduler, if it has found no node for a pod.
pub(crate) fn unscheduled(pod: &Pod) -> Option<&PodCondition> {
    let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|condition| condition.type_ == "PodScheduled" && condition.status == "False")
}

/// Kubernetes deletes the pods of a lost node after five minutes, but they stay until the node reports their end.
fn is_driven_out(condition: &PodCondition) -> bool {
    condition.type_ == "DisruptionTarget" && condition.reason.as_deref() == Some("DeletionByTaintManager")
}

fn stuck(container: &ContainerStatus) -> Option<String> {
    let waiting = container.state.as_ref()?.waiting.as_ref()?;
    let reason = waiting.reason.as_deref().filter(|reason| STUCK.contains(reason))?;
    let message = waiting.message.as_deref().unwrap_or_default();
    Some(format!("container {} is in {reason}: {message}", container.name))
}

/// What keeps a pod from running, from its JSON.
pub fn of_json(pod: &serde_json::Value) -> Option<String> {
    of(&serde_json::from_value(pod.clone()).ok()?)
}

/// How the container of etcd has ended.
pub(crate) fn termination(pod: &Pod) -> Option<&ContainerStateTerminated> {
    let mut containers = pod.status.as_ref()?.container_statuses.iter().flatten();
    containers.find(|container| container.name == crate::objects::ETCD)?.state.as_ref()?.terminated.as_ref()
}

/// How long a resize waits for other pods to leave its node, in seconds.
const DEFERRED_S: i64 = 300;

/// Whether a pod gets its new resources only on another node.
pub(crate) fn lacks_room(pod: &Pod, now_s: u64) -> bool {
    let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.filter(|one| one.type_ == crate::names::RESIZE_PENDING && one.status == "True").any(
        |pending| {
            let waited =
                pending.last_transition_time.as_ref().map(|since| now_s.cast_signed() - since.0.as_second());
            pending.reason.as_deref() == Some("Infeasible") || waited >= Some(DEFERRED_S)
        },
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(status: &serde_json::Value) -> Pod {
        let pod = json!({"metadata": {"name": "main-east-0-0"}, "status": status});
        serde_json::from_value(pod).unwrap()
    }

    #[test]
    fn a_resize_that_may_fit_later_waits_five_minutes() {
        for (reason, now_s, expected) in
            [("Infeasible", 0, true), ("Deferred", 299, false), ("Deferred", 300, true)]
        {
            let pending = json!({
                "type": "PodResizePending", "status": "True", "reason": reason, "lastTransitionTime": "1970-01-01T00:00:00Z",
            });
            assert_eq!(lacks_room(&pod(&json!({"conditions": [pending]})), now_s), expected, "{reason}");
        }
    }

    #[test]
    fn what_kubernetes_reports_is_passed_on() {
        let homeless = json!({"conditions": [{
            "type": "PodScheduled", "status": "False", "reason": "Unschedulable",
            "message": "0/1 nodes are available: 1 Insufficient cpu.",
        }]});
        let text = "pod main-east-0-0 has no node: 0/1 nodes are available: 1 Insufficient cpu.";
        assert_eq!(of(&pod(&homeless)).as_deref(), Some(text));
        let waits = |reason: &str| {
            let state = json!({"waiting": {"reason": reason, "message": "no such image"}});
            let container = json!({
                "name": "etcd", "image": "e", "imageID": "", "ready": false, "restartCount": 0, "state": state,
            });
            of(&pod(&json!({"containerStatuses": [container]})))
        };
        let text = "pod main-east-0-0: container etcd is in ImagePullBackOff: no such image";
        assert_eq!(waits("ImagePullBackOff").as_deref(), Some(text));
        assert_eq!(waits("ContainerCreating"), None);
        assert_eq!(of(&pod(&json!({"phase": "Running"}))), None);
    }

    #[test]
    fn a_volume_in_another_zone_has_a_remedy() {
        for why in [
            "1 node(s) had volume node affinity conflict",
            "1 node(s) didn't match PersistentVolume's node affinity",
        ] {
            let unplaced =
                json!({"conditions": [{"type": "PodScheduled", "status": "False", "message": why}]});
            assert!(of(&pod(&unplaced)).unwrap().contains("its claim data-main-east-0-0 is left"));
        }
    }

    #[test]
    fn a_lost_node_keeps_its_pod() {
        let target =
            json!({"type": "DisruptionTarget", "status": "True", "reason": "DeletionByTaintManager"});
        let mut lost = pod(&json!({"conditions": [target]}));
        assert_eq!(of(&lost), None, "it is not deleted yet");
        lost.metadata.deletion_timestamp =
            Some(serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap());
        lost.spec = Some(serde_json::from_value(json!({"containers": [], "nodeName": "node-a"})).unwrap());
        let text = of(&lost).unwrap();
        assert!(text.contains("on node node-a") && text.contains("out-of-service"), "{text}");
    }
}
