//! `spec.version` of a federation: chosen once, and the operator's from then on.

use kube::ResourceExt as _;
use kube::api::{DynamicObject, Patch, PatchParams};
use quorate_api::crd;
use serde_json::json;

use super::{Pass, Store};
use crate::api::MANAGER;
use crate::entry::Entry;
use crate::origin::Initial;
use crate::refusal::Stop;

/// The field manager that keeps it.
const VERSION_MANAGER: &str = "quorate-gardener-version";

impl Pass<'_> {
    /// The version for a new `FederatedEtcd`: that of its data, since etcd does not read those of a later minor.
    pub(super) async fn first_version(
        &self,
        initial: Option<&Initial>,
        store: Option<&Store>,
    ) -> Result<Option<String>, Stop> {
        if let Some(effective) = self.record().await?.and_then(|record| record.effective) {
            return Ok(effective.spec.version.clone());
        }
        match initial.zip(store).filter(|(initial, (_, bucket))| initial.store == bucket.url) {
            Some((initial, (variables, bucket))) => Ok(self
                .with_timeout(bucket, async { Entry::open(bucket, variables)?.minor(initial).await })
                .await?),
            None => Ok(self.seed.etcd_version.clone()),
        }
    }

    /// Keeps the version that an earlier pass has applied, although the next one leaves it out.
    pub(super) async fn keep_version(&self, federation: &DynamicObject) -> kube::Result<()> {
        let ours =
            federation.managed_fields().iter().filter(|entry| entry.manager.as_deref() == Some(MANAGER));
        if ours
            .filter_map(|entry| entry.fields_v1.as_ref())
            .all(|fields| fields.0["f:spec"]["f:version"].is_null())
        {
            return Ok(());
        }
        let (name, parameters) = (federation.name_any(), PatchParams::apply(VERSION_MANAGER).force());
        let version = json!({
            "apiVersion": crd::API_VERSION, "kind": crd::KIND, "metadata": {"name": name, "uid": federation.uid()},
            "spec": {"version": federation.data["spec"]["version"]},
        });
        self.federations.patch(&name, &parameters, &Patch::Apply(version)).await.map(drop)
    }
}
