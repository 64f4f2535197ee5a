//! What gardenlet requests of an `Extension`, and the status that answers it. Pure.

use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::DynamicObject;
use quorate_core::id::SiteName;
use serde::Serialize;
use serde_json::{Value, json};

use crate::api::OPERATION;

/// When gardenlet has made its request. It accepts no answer with an earlier time.
const REQUESTED_AT: &str = "gardener.cloud/timestamp";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) enum Operation {
    Reconcile,
    Migrate,
    Restore,
}

/// None for an extension of another type, or while gardenlet prepares a restore.
pub(super) fn requested(extension: &DynamicObject) -> Option<Operation> {
    if extension.data["spec"]["type"] != "quorate" || extension.metadata.deletion_timestamp.is_some() {
        return None;
    }
    match extension.annotations().get(OPERATION)?.as_str() {
        "reconcile" => Some(Operation::Reconcile),
        "migrate" => Some(Operation::Migrate),
        "restore" => Some(Operation::Restore),
        _ => None,
    }
}

/// `missing_label` is the one without which etcd-druid gets the etcds of this namespace.
pub(super) fn after(
    operation: Operation,
    extension: &DynamicObject,
    missing_label: Option<&str>,
    site: &SiteName,
    now: &str,
) -> Value {
    let error = match missing_label {
        // Nothing keeps a shoot from leaving.
        _ if operation == Operation::Migrate => None,
        Some(label) => Some(format!(
            "site {site}: quorate takes new etcds only in namespaces with the label {label}=true; set that label, or \
             change gardener.namespaceLabel of the chart"
        )),
        None if !extension.data["spec"]["providerConfig"].is_null() => Some(format!(
            "site {site}: the extension quorate has no providerConfig; remove it from the shoot"
        )),
        None => None,
    };
    // Not the agent's clock, which may be behind that of gardenlet. A repeated pass then changes nothing either.
    let at = extension.annotations().get(REQUESTED_AT).filter(|at| at.parse::<Timestamp>().is_ok());
    let (state, progress) = if error.is_some() { ("Error", 0) } else { ("Succeeded", 100) };
    let mut status = json!({
        "observedGeneration": extension.metadata.generation,
        "lastOperation": {
            "type": operation, "state": state, "progress": progress, "lastUpdateTime": at.map_or(now, String::as_str),
            "description": error.as_deref().unwrap_or("accepted; each Etcd reports its own state"),
        },
    });
    if let Some(error) = error {
        status["lastError"] = json!({"description": error, "codes": ["ERR_CONFIGURATION_PROBLEM"]});
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extension(spec: &Value, operation: &str) -> DynamicObject {
        let annotations = json!({OPERATION: operation, REQUESTED_AT: "2027-01-01T00:00:09.5Z"});
        serde_json::from_value(json!({"metadata": {"annotations": annotations}, "spec": spec})).unwrap()
    }

    #[test]
    fn other_types_and_a_restore_without_its_state_are_left_alone() {
        let of = |kind, operation| requested(&extension(&json!({"type": kind}), operation));
        assert_eq!(of("quorate", "restore"), Some(Operation::Restore));
        assert_eq!([of("quorate", "wait-for-state"), of("shoot-dns-service", "reconcile")], [None; 2]);
    }

    #[test]
    fn what_would_be_ignored_fails_everything_but_a_migration() {
        let site = SiteName::new("east").unwrap();
        for (spec, label) in [(json!({"providerConfig": {}}), None), (json!({}), Some("example.com/quorate"))]
        {
            let of =
                |operation| after(operation, &extension(&spec, ""), label, &site, "2027-01-01T00:00:00Z");
            assert!(
                of(Operation::Restore)["lastError"].to_string().contains(label.unwrap_or("providerConfig"))
            );
            let last = &of(Operation::Migrate)["lastOperation"];
            assert_eq!([&last["state"], &last["lastUpdateTime"]], ["Succeeded", "2027-01-01T00:00:09.5Z"]);
        }
    }
}
