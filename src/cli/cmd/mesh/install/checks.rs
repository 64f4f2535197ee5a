//! Finds what a cluster lacks for the rendered objects, without changing it.

use std::collections::BTreeSet;

use serde_json::Value;

use super::charts;
use super::site::Site;
use crate::cmd::mesh::cluster::{Cluster, items, text};
use crate::failure::Failure;

const RBAC: &str = "rbac.authorization.k8s.io";
const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";

/// One line for each problem, with its remedy. Rights matter only if this user `installs`.
pub(super) async fn problems(site: &Site, installs: bool) -> Result<Vec<String>, Failure> {
    let classes = site.cluster.list_if_permitted("storage.k8s.io", "storageclasses").await?;
    let mut found = classes.map_or_default(|classes| storage(&site.values, &classes));
    if installs {
        found.extend(rights(site).await?);
        found.extend(pending(site));
        found.extend(fixed_claims(site).await?);
        found.extend(unserved_routes(site));
    }
    if !site.parent().is_null() && site.endpoints.is_empty() {
        let [namespace, name, listener] =
            ["namespace", "name", "sectionName"].map(|field| text(&site.parent()[field]));
        found.push(format!("there is no Gateway {namespace}/{name} with an address and a listener {listener} for TLS passthrough; repair it; a cluster whose members are not behind it yet can choose another one with mesh.gateway.parentRef"));
    }
    Ok(found.into_iter().map(|problem| format!("{}: {problem}", site.name())).collect())
}

/// The releases that helm would refuse to change, because another helm runs or was killed.
pub(super) fn pending(site: &Site) -> impl Iterator<Item = String> {
    let Cluster { context, namespace, release, .. } = &site.cluster;
    items(&site.releases).filter_map(move |found| {
        let [name, status, revision] = ["name", "status", "revision"].map(|field| text(&found[field]));
        ([release, charts::CRDS].contains(&name) && status.starts_with("pending-")).then(|| {
            format!(
                "release {name} is {status}; if no helm works on it, this completes it: \
                 helm rollback {name} {revision} --kube-context {context} --namespace {namespace}"
            )
        })
    })
}

/// Kubernetes refuses another class for the volumes of a StatefulSet.
async fn fixed_claims(site: &Site) -> Result<Option<String>, Failure> {
    let (Cluster { context, namespace, .. }, name) = (&site.cluster, site.agents());
    let class = |set: &Value| set["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"].clone();
    let existing = site.cluster.get(&["statefulset", name]).await?;
    Ok((!existing.is_null() && class(&existing) != class(site.object("StatefulSet", "agent"))).then(|| {
        format!(
            "the agents have volumes of another storage class; members keep running if you first run: kubectl --context \
             {context} --namespace {namespace} delete statefulset {name}; then delete those of their claims that are Pending, \
             since existing claims keep their class"
        )
    }))
}

/// Helm cannot change a release whose objects have a version that the cluster no longer serves.
pub(super) fn unserved_routes(site: &Site) -> Option<String> {
    let gateway = &site.installed.as_ref().filter(|_| site.version.is_some())?["mesh"]["gateway"];
    let version = gateway["routeVersion"].as_str().unwrap_or("v1");
    let Cluster { context, namespace, release, .. } = &site.cluster;
    (gateway["parentRef"].get("name").is_some() && site.route_versions.iter().all(|served| served != version)).then(|| {
        format!(
            "its release has a TLSRoute of version {version}, which is no longer served, so Helm cannot change it; save its \
             values: helm get values {release} --kube-context {context} --namespace {namespace} -o yaml >{name}.yaml; let \
             Helm forget it: kubectl --context {context} --namespace {namespace} delete secret -l owner=helm,name={release}; \
             then run this command with -f {name}={name}.yaml",
            name = site.name()
        )
    })
}

pub(super) fn storage(values: &Value, classes: &Value) -> Vec<String> {
    let names: Vec<&str> = items(classes).map(|class| text(&class["metadata"]["name"])).collect();
    let has_default = items(classes).any(|class| class["metadata"]["annotations"][DEFAULT_CLASS] == "true");
    let lacking = |section: &&str| {
        let class = match text(&values[section]["storage"]["class"]) {
            "" => (!has_default).then(|| "default storage class".to_owned()),
            name => (!names.contains(&name)).then(|| format!("storage class {name}")),
        }?;
        Some(match names.as_slice() {
            [] => format!("there is no {class} for the {section}; install a provisioner of volumes"),
            _ => format!("there is no {class}; set {section}.storage.class to one of {}", names.join(", ")),
        })
    };
    let on_volumes = |section: &&&str| text(&values[section]["storage"]["hostPath"]).is_empty();
    ["members", "backups"].iter().filter(on_volumes).filter_map(lacking).collect()
}

async fn rights(site: &Site) -> Result<Option<String>, Failure> {
    let right = |parts: [&str; 4]| parts.map(str::to_owned);
    if site.cluster.denied([right(["*", "*", "*", ""])].into()).await?.is_empty() {
        return Ok(None);
    }
    let escalates = site
        .cluster
        .denied(["escalate", "bind"].map(|verb| right([verb, RBAC, "clusterroles", ""])).into())
        .await?
        .is_empty();
    // Helm stores a release in a Secret.
    let mut needed = BTreeSet::from([
        right(["create", "apiextensions.k8s.io", "customresourcedefinitions", ""]),
        right(["create", "", "secrets", &site.cluster.namespace]),
    ]);
    for object in &site.objects {
        let (namespace, group) = (
            text(&object["metadata"]["namespace"]),
            text(&object["apiVersion"]).rsplit_once('/').unwrap_or_default().0,
        );
        let resource = format!("{}s", text(&object["kind"]).to_lowercase()).replace("policys", "policies");
        needed.insert(right(["create", group, &resource, namespace]));
        // A user can grant only the rights that they have.
        for rule in items(&object["rules"]).filter(|_| !escalates) {
            for resource in items(&rule["resources"]) {
                needed.extend(
                    items(&rule["verbs"]).map(|verb| {
                        right([text(verb), text(&rule["apiGroups"][0]), text(resource), namespace])
                    }),
                );
            }
        }
    }
    let denied: BTreeSet<String> = site
        .cluster
        .denied(needed)
        .await?
        .iter()
        .map(|[verb, _, resource, _]| format!("{verb} {resource}"))
        .collect();
    let first: Vec<_> = denied.iter().take(5).map(String::as_str).collect();
    Ok((!first.is_empty()).then(|| format!("your user lacks {} of the necessary rights, such as: {}; use an administrator's context, or --output-dir", denied.len(), first.join(", "))))
}
