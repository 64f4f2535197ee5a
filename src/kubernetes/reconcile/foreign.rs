//! Objects of other programs that have the name of one of a federation. An apply would overwrite them.

use kube::api::{ListParams, ObjectMeta, Patch, PatchParams};
use quorate_agent::fault::Fault;
use quorate_core::id::FederationKey;
use serde_json::json;

use super::Context;
use super::act::unless_missing;
use crate::client::refusal;
use crate::names;
use crate::objects::{Id, Kind};

/// Whether an object is neither one of this federation, nor given to it.
fn is_foreign(metadata: &ObjectMeta, federation: &str, replaces_druid: bool) -> bool {
    let label = |name| metadata.labels.as_ref()?.get(name).map(String::as_str);
    let given = metadata.annotations.as_ref().and_then(|all| all.get(names::FEDERATION));
    let mut managers = metadata.managed_fields.iter().flatten().filter_map(|entry| entry.manager.as_deref());
    // Another client may have removed its labels.
    let is_own = label(names::FEDERATION)
        .map_or_else(|| managers.any(|manager| manager == names::MANAGER), |of| of == federation);
    !(is_own
        || given.is_some_and(|to| to == federation)
        || (replaces_druid && label(names::MANAGED_BY) == Some("etcd-druid")))
}

impl Context {
    /// Whether an object is foreign; none if there is none. The agent may list every kind, but not get each.
    async fn find(&self, of: &FederationKey, id: &Id) -> Result<Option<bool>, Fault> {
        let named = ListParams::default().fields(&format!("metadata.name={}", id.name));
        let found =
            self.objects(of, id.kind)?.list_metadata(&named).await.map_err(|error| refusal(&error))?;
        let replaces_druid = self.site.gardener.is_some();
        Ok(found.items.first().map(|one| is_foreign(&one.metadata, of.name.as_str(), replaces_druid)))
    }

    /// Fails if a foreign object has this name.
    pub(super) async fn require_free(&self, of: &FederationKey, id: &Id) -> Result<(), Fault> {
        if self.find(of, id).await? != Some(true) {
            return Ok(());
        }
        let (kind, annotation) = (format!("{:?}", id.kind).to_lowercase(), names::FEDERATION);
        Err(Fault::new(format!(
            "it exists, and does not belong to this etcd; delete it, or let quorate overwrite it with \
             `kubectl annotate {kind} {} -n {} {annotation}={}`",
            id.name, of.namespace, of.name
        )))
    }

    /// Whether the etcd that is being adopted has a client Service. That is marked, to be taken over afterwards.
    pub(super) async fn claim_client_service(&self, of: &FederationKey) -> Result<bool, Fault> {
        let id = Kind::Service.named(&names::clients(&of.name));
        let found = self.find(of, &id).await?;
        if found == Some(true) {
            let mark = Patch::Merge(json!({"metadata": {"annotations": {names::FEDERATION: of.name}}}));
            let parameters = PatchParams {
                field_manager: Some(names::ENDPOINT_MANAGER.to_owned()),
                ..PatchParams::default()
            };
            unless_missing(self.objects(of, id.kind)?.patch_metadata(&id.name, &parameters, &mark).await)?;
        }
        Ok(found.is_some())
    }
}

#[test]
fn only_objects_that_are_own_or_given_are_overwritten() {
    let written = json!([{"manager": names::MANAGER}]);
    let of_druid = json!({"labels": {names::MANAGED_BY: "etcd-druid"}});
    for (metadata, replaces_druid, foreign) in [
        (json!({"managedFields": [{"manager": "kubectl"}]}), true, true),
        (json!({"labels": {names::FEDERATION: "main"}}), false, false),
        (json!({"labels": {names::FEDERATION: "main-us"}, "managedFields": written}), false, true),
        (json!({"managedFields": written}), false, false),
        (json!({"annotations": {names::FEDERATION: "main"}}), false, false),
        (json!({"annotations": {names::FEDERATION: "other"}}), false, true),
        (of_druid.clone(), false, true),
        (of_druid, true, false),
    ] {
        let parsed = serde_json::from_value(metadata.clone()).unwrap();
        assert_eq!(is_foreign(&parsed, "main", replaces_druid), foreign, "{metadata}");
    }
}
