//! Copies root certificates and addresses between Kubernetes clusters. No key is copied.

use std::collections::BTreeMap;
use std::path::PathBuf;

use quorate_kubernetes::names::GATEWAY_SUFFIX;
use quorate_link::pki::SiteRoots;
use serde_json::{Value, json};

use super::address::{self, Address};
use crate::cmd::mesh::cluster::{self, items, text};
use crate::failure::{Exit, Failure};

/// The Kubernetes clusters to connect.
#[derive(Debug)]
pub(in crate::cmd::mesh) struct Request {
    /// Their contexts in the kubeconfig.
    pub contexts: Vec<String>,
    /// The kubeconfig; none = the one that kubectl uses.
    pub kubeconfig: Option<PathBuf>,
    /// The namespace of the agents.
    pub namespace: String,
    /// The Service of the agents.
    pub service: String,
    /// Lost sites, whose roots are replaced or dropped.
    pub replace: Vec<String>,
    /// Changes nothing.
    pub dry_run: bool,
}

/// The result of [`connect`].
#[derive(Debug)]
pub(in crate::cmd::mesh) struct Connected {
    /// One for each cluster and each other site.
    pub introductions: Vec<Introduction>,
    /// The first site that a cluster trusts now, but cannot reach for lack of an address.
    pub missing_address: Option<Failure>,
}

/// The current state of a cluster.
struct Cluster {
    context: String,
    place: cluster::Cluster,
    /// The site, and the roots that it publishes.
    site: String,
    roots: SiteRoots,
    /// The roots that it trusts, by site.
    given: BTreeMap<String, SiteRoots>,
    /// Its announcement with its earlier roots, if it has rotated them.
    announced: Option<quorate_link::pki::Announced>,
    /// Address of its load balancer.
    address: Option<Address>,
    /// Configuration of its agents.
    config: Value,
}

/// Whether a cluster trusts the roots of a site.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::cmd::mesh) struct Introduction {
    /// The cluster.
    pub context: String,
    /// The other site.
    pub site: String,
    /// What the cluster had of its roots.
    pub state: State,
    /// Address at which its agents reach that site, if this command sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}

/// How the roots that a cluster trusts compare with those of a site.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::cmd::mesh) enum State {
    /// It trusts these roots already.
    Known,
    /// They are copied to it.
    New,
    /// It trusts other roots for that site: the operator has to decide.
    Other,
    /// They take the place of those of an earlier installation.
    Replaced,
    /// The site is lost, and its roots are removed.
    Dropped,
}

/// Compares the roots that each cluster trusts with those of all other sites. Pure.
fn introductions(clusters: &[(String, String, SiteRoots, BTreeMap<String, SiteRoots>)]) -> Vec<Introduction> {
    let mut found = Vec::new();
    for (context, own, _, given) in clusters {
        for (_, site, roots, _) in clusters.iter().filter(|(_, site, ..)| site != own) {
            let state = match given.get(site) {
                None => State::New,
                Some(known) if known == roots => State::Known,
                // Copied by an earlier version, without the client root.
                Some(known) if known.client.is_none() && known.agrees(roots) => State::New,
                Some(_) => State::Other,
            };
            found.push(Introduction { context: context.clone(), site: site.clone(), state, address: None });
        }
    }
    found
}

/// Copies the roots of each cluster to all others, and routes their agents to each other's load balancers.
pub(in crate::cmd::mesh) async fn connect(request: Request) -> Result<Connected, Failure> {
    let Request { contexts, kubeconfig, namespace, service, replace, dry_run } = request;
    let mut clusters: Vec<Cluster> = Vec::new();
    for context in contexts {
        let cluster = examine(context, kubeconfig.as_ref(), &namespace, &service).await?;
        if let Some(other) = clusters.iter().find(|other| other.site == cluster.site) {
            let message =
                format!("contexts {} and {} are both site {}", other.context, cluster.context, cluster.site);
            let hint = "give each cluster its own cluster.name when the chart is installed";
            return Err(Failure::message(Exit::Usage, message).hint(hint));
        }
        clusters.push(cluster);
    }
    // Roots that a site has rotated since are copied again.
    let rotated = |site: &str, known: &SiteRoots| {
        let succeeds = |c: &Cluster| c.announced.as_ref().is_some_and(|newer| newer.succeeds(known));
        clusters.iter().any(|c| c.site == site && c.roots != *known && succeeds(c))
    };
    let current =
        |c: &Cluster| c.given.clone().into_iter().filter(|(site, known)| !rotated(site, known)).collect();
    let view: Vec<_> =
        clusters.iter().map(|c| (c.context.clone(), c.site.clone(), c.roots.clone(), current(c))).collect();
    let mut introductions = introductions(&view);
    let dropped = dropped(&clusters, &replace)?;
    for introduction in introductions
        .iter_mut()
        .filter(|introduction| introduction.state == State::Other && replace.contains(&introduction.site))
    {
        introduction.state = State::Replaced;
    }
    let mut missing_address = None;
    for introduction in &mut introductions {
        let target = clusters.iter().find(|cluster| cluster.context == introduction.context);
        let source = clusters.iter().find(|cluster| cluster.site == introduction.site);
        let (Some(target), Some(source)) = (target, source) else { continue };
        if matches!(introduction.state, State::New | State::Replaced) && !dry_run {
            introduce(target, source, &service).await?;
        }
        if !address::is_wanted(&target.config, &service, &source.site) {
            continue;
        }
        let Some(address) = &source.address else {
            let (from, site, context) = (&target.site, &source.site, &source.context);
            let message = format!(
                "{from} has no endpoint for site {site}: its chart values contain none, and Service {namespace}/{service} of \
                 {context} has no load balancer with an address"
            );
            let hint = format!(
                "run this again once it has one, or set `endpoint` of {site} in mesh.peers of the chart values of {from}"
            );
            missing_address.get_or_insert_with(|| Failure::message(Exit::Unreachable, message).hint(hint));
            continue;
        };
        introduction.address = Some(address.to_string());
        if !dry_run {
            address.route(&target.place, &address::name(&service, &source.site)).await?;
        }
    }
    for (cluster, site) in dropped {
        if !dry_run {
            cluster.place.delete(&format!("configmap/{}", bundle_of(&service, site))).await?;
        }
        introductions.push(Introduction {
            context: cluster.context.clone(),
            site: site.clone(),
            state: State::Dropped,
            address: None,
        });
    }
    Ok(Connected { introductions, missing_address })
}

/// The lost sites that have no new installation, each with a cluster that still has its roots.
fn dropped<'a>(
    clusters: &'a [Cluster],
    lost: &'a [String],
) -> Result<Vec<(&'a Cluster, &'a String)>, Failure> {
    let mut found = Vec::new();
    for site in lost.iter().filter(|site| clusters.iter().all(|cluster| cluster.site != **site)) {
        if let Some(cluster) =
            clusters.iter().find(|cluster| address::endpoint(&cluster.config, site).is_some())
        {
            let message = format!(
                "--replace: none of the contexts is site {site}, and {} still has it as a peer",
                cluster.context
            );
            return Err(Failure::message(Exit::Unsafe, message).hint(format!(
                "add the context of its new installation; or, if it is given up, first remove {site} from mesh.peers of the chart values"
            )));
        }
        found.extend(
            clusters.iter().filter(|cluster| cluster.given.contains_key(site)).map(|cluster| (cluster, site)),
        );
    }
    Ok(found)
}

fn bundle_of(service: &str, site: &str) -> String {
    format!("{service}-bundle-{site}")
}

async fn examine(
    context: String,
    kubeconfig: Option<&PathBuf>,
    namespace: &str,
    service: &str,
) -> Result<Cluster, Failure> {
    let (kubeconfig, name) = (kubeconfig.cloned(), format!("{service}-bundle"));
    let place = cluster::Cluster {
        context: context.clone(),
        kubeconfig,
        namespace: namespace.to_owned(),
        ..cluster::Cluster::default()
    };
    if let Err(mut failure) = place.kubectl(&["config", "get-contexts", &context], "").await {
        failure.exit = Exit::Usage;
        return Err(failure);
    }
    let maps = place.get(&["configmaps"]).await?;
    let named = |name: &str| {
        items(&maps["items"]).find(|map| map["metadata"]["name"] == name).unwrap_or(&Value::Null)
    };
    let announced = serde_json::from_str(text(&named(&name)["data"]["announced"])).ok();
    let Some((site, roots)) = roots_in(named(&name)).into_iter().next() else {
        let message = format!("no ConfigMap {namespace}/{name} with roots in cluster {context}");
        let hint = "install the chart there first; its agent publishes the roots of the site within seconds";
        return Err(Failure::message(Exit::Unreachable, message).hint(hint));
    };
    let given =
        items(&maps["items"]).filter(|map| map["metadata"]["labels"]["quorate.dev/kind"] == "peer-bundle");
    let (given, config) = (given.flat_map(roots_in).collect(), named(&format!("{service}-config")).clone());
    let services = place.get(&["services", &format!("{service}{GATEWAY_SUFFIX}"), service]).await?;
    let address = items(&services["items"]).find_map(Address::of);
    Ok(Cluster { context, place, site, roots, given, announced, address, config })
}

/// The roots in a ConfigMap, by site.
fn roots_in(map: &Value) -> Vec<(String, SiteRoots)> {
    let one = |(file, roots): (&String, &Value)| {
        Some((file.strip_suffix(".json")?.to_owned(), serde_json::from_str(text(roots)).ok()?))
    };
    map["data"].as_object().into_iter().flatten().filter_map(one).collect()
}

async fn introduce(target: &Cluster, source: &Cluster, service: &str) -> Result<(), Failure> {
    let roots =
        serde_json::to_string_pretty(&source.roots).map_err(|error| Failure::new(Exit::Bug, error))?;
    let map = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {
            "name": bundle_of(service, &source.site),
            "labels": {"quorate.dev/kind": "peer-bundle", "app.kubernetes.io/part-of": "quorate"},
        },
        "data": {format!("{}.json", source.site): roots},
    });
    target.place.apply(&map, &[address::MANAGER_FLAG]).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn roots(text: &str) -> SiteRoots {
        SiteRoots { agent: text.to_owned(), peer: text.to_owned(), client: Some(text.to_owned()) }
    }

    #[test]
    fn each_cluster_learns_of_all_others_and_keeps_what_it_knew() {
        let early = SiteRoots { client: None, ..roots("n") };
        let known = BTreeMap::from([("west".to_owned(), roots("w")), ("north".to_owned(), early)]);
        let stale = BTreeMap::from([("east".to_owned(), roots("old"))]);
        let clusters = [
            ("a".to_owned(), "east".to_owned(), roots("e"), known),
            ("b".to_owned(), "west".to_owned(), roots("w"), stale),
            ("c".to_owned(), "north".to_owned(), roots("n"), BTreeMap::new()),
        ];
        let found: Vec<_> = introductions(&clusters)
            .iter()
            .map(|l| format!("{} {} {:?}", l.context, l.site, l.state))
            .collect();
        let expected =
            ["a west Known", "a north New", "b east Other", "b north New", "c east New", "c west New"];
        assert_eq!(found, expected);
    }
}
