//! One pass over one `Extension`, with which a shoot asks for quorate. The etcds follow their own objects, so it owns
//! nothing, and has no finalizer that a deletion would wait for.

mod status;

use std::sync::Arc;

use kube::ResourceExt as _;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use kube::runtime::controller::Action;
use quorate_kubernetes::client::now;

use crate::seed::{RECONCILE_RETRY, Seed, acknowledge};

pub(crate) fn resource() -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk("extensions.gardener.cloud", "v1alpha1", "Extension"))
}

pub(crate) async fn reconcile(extension: Arc<DynamicObject>, seed: Arc<Seed>) -> kube::Result<Action> {
    let Some(operation) = status::requested(&extension) else { return Ok(Action::await_change()) };
    let missing_label = seed.opted_in(&extension).await?.is_none().then_some(seed.label.as_str());
    let status = status::after(operation, &extension, missing_label, &seed.site, &now());
    let written = seed.report(&resource(), &extension, status).await?;
    if written.data["status"]["lastError"].is_null() {
        acknowledge(&seed.api(extension.namespace().as_deref(), &resource()), &extension, &written).await?;
    }
    Ok(Action::requeue(RECONCILE_RETRY))
}
