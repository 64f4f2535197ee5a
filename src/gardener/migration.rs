//! The spec of an etcd that moves to another seed (docs/gardener/migrate.md). Pure.

use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt as _;
use kube::api::DynamicObject;
use quorate_api::crd::FederatedEtcd;
use quorate_core::id::SiteName;
use serde_json::{Value, json};

use crate::api::{MOVE, REFUSED};
use crate::phase::Phase;
use crate::refusal::Refusal;
use crate::report;

const ENDS: [&str; 2] = ["quorate.dev/move-from", "quorate.dev/move-to"];

/// Whether all members are at this site, and stay there.
fn arrived(before: &DynamicObject, site: &SiteName) -> bool {
    let Ok(typed) = before.clone().try_parse::<FederatedEtcd>() else { return false };
    let status = typed.status.clone().unwrap_or_default().federation;
    let alone = status.leader.is_some() && status.members.iter().all(|member| member.site == site.as_str());
    let has_store = !before.data["spec"]["backup"]["store"].is_null();
    before.data["spec"]["clusters"] == json!([{"name": site}])
        && (has_store || (alone && report::effective(&typed)))
}

/// Changes the spec for one seed to that of the move; false if there is none, or if it has ended here.
pub(crate) fn moving(
    spec: &mut Value,
    namespace: &Namespace,
    before: Option<&DynamicObject>,
    site: &SiteName,
) -> Result<bool, Refusal> {
    let Some(phase) = Phase::of(namespace, MOVE)? else { return Ok(false) };
    let refuse = |text: String| Err(Refusal::new(REFUSED, text));
    let [from, to] = ENDS.map(|end| namespace.annotations().get(end).map_or("", String::as_str));
    if from.is_empty() || to.is_empty() || from == to || ![from, to].contains(&site.as_str()) {
        return refuse(format!("{} must name two seeds, one of them {site}", ENDS.join(" and ")));
    }
    let end = if phase == Phase::Complete { to } else { from };
    if phase != Phase::Join && end == site.as_str() && before.is_some_and(|before| arrived(before, site)) {
        return Ok(false);
    }
    if spec["members"] != 3 || spec["hibernate"] == true {
        return refuse("only an etcd with three replicas can move".to_owned());
    }
    // A spec that names only this seed would bootstrap another etcd.
    let runs = before.is_some_and(|before| !before.data["status"]["clusterId"].is_null());
    if !runs && site.as_str() == from {
        return refuse(format!("no etcd runs here that could move to {to}"));
    }
    if !runs && phase != Phase::Join {
        return refuse(format!("this seed has not joined the etcd of {from}; set {MOVE} to Join in both"));
    }
    // The source keeps the majority until the move is completed, so it needs no link to the destination.
    (spec["members"], spec["clusters"]) = match phase {
        Phase::Join => (json!(5), json!([{"name": from, "members": 3}, {"name": to, "members": 2}])),
        Phase::Complete | Phase::Abort => (json!(3), json!([{"name": end}])),
    };
    // Each seed has its own bucket, but both need the same spec. The agents of both keep backups meanwhile.
    if let Some(backup) = spec["backup"].as_object_mut() {
        backup.retain(|field, _| !["store", "credentials", "localCopies"].contains(&field.as_str()));
    }
    Ok(true)
}
