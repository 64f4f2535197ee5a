//! Finds what a cluster lacks for the rendered objects, without changing it.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::charts;
use super::cluster::{Cluster, items, text};
use super::site::Site;
use crate::failure::Failure;

const RBAC: &str = "rbac.authorization.k8s.io";
const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";

/// A verb, an API group, a resource, and a namespace that is empty for the whole cluster.
type Right = [String; 4];

/// One line for each problem, with its remedy. Rights matter only if this user `installs`.
pub(super) async fn problems(site: &Site, installs: bool) -> Result<Vec<String>, Failure> {
    let classes = site.cluster.get_if_permitted(&["storageclasses"]).await?;
    let mut found = classes.map(|classes| storage(&site.values, &classes["items"])).unwrap_or_default();
    if installs {
        found.extend(rights(site).await?);
        found.extend(pending(site));
    }
    if !site.parent().is_null() && site.endpoint.is_none() {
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
    if denied(site, [right(["*", "*", "*", ""])].into()).await?.is_empty() {
        return Ok(None);
    }
    let escalates =
        denied(site, ["escalate", "bind"].map(|verb| right([verb, RBAC, "clusterroles", ""])).into())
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
    let denied: BTreeSet<String> = denied(site, needed)
        .await?
        .iter()
        .map(|[verb, _, resource, _]| format!("{verb} {resource}"))
        .collect();
    let first: Vec<_> = denied.iter().take(5).map(String::as_str).collect();
    Ok((!first.is_empty()).then(|| format!("your user lacks {} of the necessary rights, such as: {}; use an administrator's context, or --output-dir", denied.len(), first.join(", "))))
}

async fn denied(site: &Site, rights: BTreeSet<Right>) -> Result<Vec<Right>, Failure> {
    let review = |[verb, group, resource, namespace]: &Right| {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        let asked = json!({"verb": verb, "group": group, "resource": resource, "subresource": subresource, "namespace": namespace});
        json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview", "spec": {"resourceAttributes": asked}}).to_string()
    };
    let args = ["create", "--validate=false", "--filename=-", r#"--output=jsonpath={.status.allowed}{"\n"}"#];
    let answers = site.cluster.kubectl(&args, &rights.iter().map(review).collect::<String>()).await?;
    Ok(rights
        .into_iter()
        .zip(answers.lines())
        .filter(|(_, allowed)| *allowed != "true")
        .map(|(right, _)| right)
        .collect())
}
