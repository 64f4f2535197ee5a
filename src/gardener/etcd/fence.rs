//! Keeps etcd-druid away from an `Etcd`.
//!
//! The mark is a finalizer, because gardenlet replaces labels and annotations. The admission policy of the chart lets
//! only the agent write the status of such an `Etcd`, and each operation of etcd-druid begins with a write there.

use kube::ResourceExt as _;
use kube::api::{Api, DynamicObject, Patch, PatchParams};
use serde_json::{Value, json};

use crate::api::{GROUP, OURS, VERSION, is_up};
use crate::etcd::Pass;

const DRUIDS: &str = "druid.gardener.cloud/etcd-druid";
/// The field manager that owns only the finalizer and the annotations here.
pub(crate) const MANAGER: &str = "quorate-gardener-fence";
/// The first one also stops etcd-druid without the policy; the second lets the agent change the objects of etcd-druid.
const SIGNALS: [&str; 2] = [
    "druid.gardener.cloud/suspend-etcd-spec-reconcile",
    "druid.gardener.cloud/disable-etcd-component-protection",
];
/// Why a requested adoption has not begun. The status still belongs to etcd-druid then.
const NOT_ADOPTED: &str = "quorate.dev/not-adopted";
/// In the message of the policy.
const DENIAL: &str = "quorate runs this etcd";

/// Whether etcd-druid runs it, or its adoption is not over.
pub(crate) fn of_druid(etcd: &DynamicObject) -> bool {
    etcd.finalizers().iter().any(|finalizer| finalizer == DRUIDS)
}

/// Changes exactly this version of the object: etcd-druid has begun nothing since it was read.
async fn apply(
    etcds: &Api<DynamicObject>,
    etcd: &DynamicObject,
    finalizers: &[&str],
    annotations: Value,
) -> kube::Result<()> {
    let metadata = json!({
        "name": etcd.name_any(), "uid": etcd.uid(), "resourceVersion": etcd.resource_version(),
        "finalizers": finalizers, "annotations": annotations,
    });
    let patch = json!({"apiVersion": format!("{GROUP}/{VERSION}"), "kind": "Etcd", "metadata": metadata});
    match etcds.patch(&etcd.name_any(), &PatchParams::apply(MANAGER).force(), &Patch::Apply(patch)).await {
        // The change causes another pass.
        Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => Ok(()),
        patched => patched.map(drop),
    }
}

/// Puts the fence up; false if it is up already.
pub(crate) async fn raise(etcds: &Api<DynamicObject>, etcd: &DynamicObject) -> kube::Result<bool> {
    if is_up(etcd) && SIGNALS.iter().all(|signal| etcd.annotations().contains_key(*signal)) {
        return Ok(false);
    }
    let annotations = SIGNALS.into_iter().map(|signal| (signal, "true")).collect();
    apply(etcds, etcd, &[OURS], annotations).await.map(|()| true)
}

/// Leaves nothing on the object but the reason why it is not adopted.
pub(crate) async fn lift(
    etcds: &Api<DynamicObject>,
    etcd: &DynamicObject,
    why: Option<String>,
) -> kube::Result<()> {
    if !is_up(etcd) && etcd.annotations().get(NOT_ADOPTED) == why.as_ref() {
        return Ok(());
    }
    apply(etcds, etcd, &[], why.map_or_else(|| json!({}), |why| json!({NOT_ADOPTED: why}))).await
}

/// Whether the policy is effective for the object. It treats a dry run of the agent like a write of anybody else.
pub(crate) async fn holds(pass: &Pass<'_>) -> kube::Result<bool> {
    let (name, trial) = (pass.etcd.name_any(), Patch::Merge(json!({"status": {"ready": false}})));
    match pass.etcds().patch_status(&name, &PatchParams::default().dry_run(), &trial).await {
        Ok(_) => Ok(false),
        Err(kube::Error::Api(status)) if status.message.contains(DENIAL) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Removes the finalizer of etcd-druid, which may be uninstalled before the shoot is deleted.
pub(crate) async fn dismiss_druid(pass: &Pass<'_>) -> kube::Result<()> {
    let others: Vec<_> = pass.etcd.finalizers().iter().filter(|finalizer| *finalizer != DRUIDS).collect();
    let patch = json!({"metadata": {"resourceVersion": pass.etcd.resource_version(), "finalizers": others}});
    pass.etcds().patch(&pass.etcd.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await.map(drop)
}
