//! `quorate mesh connect`: copies root certificates and addresses between Kubernetes clusters. No key is copied.

mod address;

use std::collections::BTreeMap;
use std::path::PathBuf;

use k8s_openapi::api::core::v1::{ConfigMap, Service};
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::{Client, Config};
use quorate_link::pki::SiteRoots;
use serde_json::json;

use address::{Address, Objects};

/// The Kubernetes clusters to connect.
#[derive(Debug)]
pub struct Request {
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
pub struct Connected {
    /// One for each cluster and each other site.
    pub introductions: Vec<Introduction>,
    /// The first site that a cluster trusts now, but cannot reach for lack of an address.
    pub missing_address: Option<Error>,
}

/// Why clusters cannot be connected.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each message describes its variant")]
pub enum Error {
    #[error(transparent)]
    Kubeconfig(#[from] Box<KubeconfigError>),
    #[error(transparent)]
    Encode(#[from] serde_json::Error),
    #[error("request to cluster {context} failed")]
    Request { context: String, source: Box<kube::Error> },
    #[error("contexts {one} and {two} are both site {site}")]
    SameSite { site: String, one: String, two: String },
    #[error("no ConfigMap {map} with roots in cluster {context}")]
    NotInstalled { context: String, map: String },
    #[error("--replace: none of the contexts is site {site}, and {context} still has it as a peer")]
    StillPeer { context: String, site: String },
    #[error(
        "{from} has no endpoint for site {site}: its chart values contain none, and Service {service} of {context} has \
         no load balancer with an address"
    )]
    NoAddress { from: String, site: String, context: String, service: String },
}

fn unreachable(context: &str, error: kube::Error) -> Error {
    Error::Request { context: context.to_owned(), source: Box::new(error) }
}

/// The current state of a cluster.
struct Cluster {
    context: String,
    maps: Api<ConfigMap>,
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
    config: ConfigMap,
    objects: Objects,
}

/// Whether a cluster trusts the roots of a site.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Introduction {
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
pub enum State {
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
pub async fn connect(request: Request) -> Result<Connected, Error> {
    let Request { contexts, kubeconfig, namespace, service, replace, dry_run } = request;
    let mut clusters: Vec<Cluster> = Vec::new();
    for context in contexts {
        let cluster = examine(context, kubeconfig.as_ref(), &namespace, &service).await?;
        if let Some(other) = clusters.iter().find(|other| other.site == cluster.site) {
            return Err(Error::SameSite {
                site: cluster.site,
                one: other.context.clone(),
                two: cluster.context,
            });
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
            missing_address.get_or_insert_with(|| Error::NoAddress {
                from: target.site.clone(),
                site: source.site.clone(),
                context: source.context.clone(),
                service: format!("{namespace}/{service}"),
            });
            continue;
        };
        introduction.address = Some(address.to_string());
        if !dry_run {
            let led = target.objects.route(&address::name(&service, &source.site), address).await;
            led.map_err(|error| unreachable(&target.context, error))?;
        }
    }
    for (cluster, site) in dropped {
        if !dry_run {
            let deleted = cluster.maps.delete(&bundle_of(&service, site), &DeleteParams::default()).await;
            deleted.map_err(|error| unreachable(&cluster.context, error))?;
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
fn dropped<'a>(clusters: &'a [Cluster], lost: &'a [String]) -> Result<Vec<(&'a Cluster, &'a String)>, Error> {
    let mut found = Vec::new();
    for site in lost.iter().filter(|site| clusters.iter().all(|cluster| cluster.site != **site)) {
        if let Some(cluster) =
            clusters.iter().find(|cluster| address::endpoint(&cluster.config, site).is_some())
        {
            return Err(Error::StillPeer { context: cluster.context.clone(), site: site.clone() });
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
) -> Result<Cluster, Error> {
    let options = KubeConfigOptions { context: Some(context.clone()), ..KubeConfigOptions::default() };
    let config = match kubeconfig {
        Some(path) => {
            let file = Kubeconfig::read_from(path).map_err(Box::new)?;
            Config::from_custom_kubeconfig(file, &options).await
        }
        None => Config::from_kubeconfig(&options).await,
    };
    let config = config.map_err(Box::new)?;
    let client = Client::try_from(config).map_err(|error| unreachable(&context, error))?;
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), namespace);
    let objects = Objects {
        services: Api::namespaced(client.clone(), namespace),
        slices: Api::namespaced(client, namespace),
    };
    let name = format!("{service}-bundle");
    let own = maps.get_opt(&name).await.map_err(|error| unreachable(&context, error))?;
    let announced =
        own.as_ref().and_then(|map| serde_json::from_str(map.data.as_ref()?.get("announced")?).ok());
    let shown = own.and_then(|map| roots_in(&map).into_iter().next());
    let Some((site, roots)) = shown else {
        return Err(Error::NotInstalled { context, map: format!("{namespace}/{name}") });
    };
    let given = maps.list(&kube::api::ListParams::default().labels("quorate.dev/kind=peer-bundle")).await;
    let given = given.map_err(|error| unreachable(&context, error))?;
    let given = given.items.iter().flat_map(roots_in).collect();
    let config = maps.get_opt(&format!("{service}-config")).await;
    let config = config.map_err(|error| unreachable(&context, error))?.unwrap_or_default();
    let mut address = None;
    for name in [service.to_owned(), format!("{service}{}", crate::names::GATEWAY_SUFFIX)] {
        let shown: Option<Service> =
            objects.services.get_opt(&name).await.map_err(|error| unreachable(&context, error))?;
        address = shown.as_ref().and_then(Address::of).or(address);
    }
    Ok(Cluster { context, maps, site, roots, given, announced, address, config, objects })
}

/// The roots in a ConfigMap, by site.
fn roots_in(map: &ConfigMap) -> Vec<(String, SiteRoots)> {
    let one = |(file, text): (&String, &String)| {
        Some((file.strip_suffix(".json")?.to_owned(), serde_json::from_str(text).ok()?))
    };
    map.data.iter().flatten().filter_map(one).collect()
}

async fn introduce(target: &Cluster, source: &Cluster, service: &str) -> Result<(), Error> {
    let name = bundle_of(service, &source.site);
    let map = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {
            "name": name,
            "labels": {"quorate.dev/kind": "peer-bundle", "app.kubernetes.io/part-of": "quorate"},
        },
        "data": {format!("{}.json", source.site): serde_json::to_string_pretty(&source.roots)?},
    });
    let parameters = PatchParams::apply(address::MANAGER);
    let applied = target.maps.patch(&name, &parameters, &Patch::Apply(map)).await;
    applied.map(drop).map_err(|error| unreachable(&target.context, error))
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
