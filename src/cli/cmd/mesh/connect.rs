//! `kubectl quorate mesh connect`: copies root certificates and addresses between clusters. No key is copied.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use k8s_openapi::api::core::v1::{ConfigMap, Service};
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use quorate_link::pki::SiteRoots;
use serde_json::json;

use super::address::{self, Address, Objects};
use crate::cmd::Outcome;
use crate::failure::{Exit, Failure};
use crate::output::{Plain, json as output, print};

/// Establish trust between Kubernetes clusters: copy the root certificates of each one to all others
///
/// It copies root certificates only: no key and no kubeconfig leaves a cluster. A cluster that already trusts other
/// roots for a site is not changed, but reported, unless that site is named with --replace.
///
/// If the chart values of a cluster contain no endpoint for another one, its agents use the load balancer of that
/// cluster's Service. Run this command again when the load balancer gets another address.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate mesh connect --context east --context west --context north
  $ quorate mesh connect --context east --context west -n quorate-system --dry-run
  $ quorate mesh connect --context east --context west --context north --replace north")]
pub(super) struct Args {
    /// Contexts of the Kubernetes clusters, at least two
    #[arg(long = "context", value_name = "CONTEXT", required = true)]
    contexts: Vec<String>,
    /// Kubeconfig file [default: the one that kubectl uses]
    #[arg(long, value_name = "FILE", env = "KUBECONFIG", hide_env_values = true)]
    kubeconfig: Option<PathBuf>,
    /// The namespace of the agents
    #[arg(short, long, value_name = "NAMESPACE", default_value = "quorate-system")]
    namespace: String,
    /// Name of the agents' Service, which is the name of the Helm release
    #[arg(long, value_name = "NAME", default_value = "quorate")]
    service: String,
    /// A site that was lost: accept the roots of its new installation, or drop its roots if it has none among the contexts
    #[arg(long, value_name = "SITE")]
    replace: Vec<String>,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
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
    /// The same with its earlier roots, if it has rotated them.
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
struct Introduction {
    context: String,
    site: String,
    state: State,
    /// Address at which its agents reach that site, if this command sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
enum State {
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

pub(super) async fn run(args: Args) -> Outcome {
    let Args { contexts, kubeconfig, namespace, service, replace, dry_run, output } = args;
    if contexts.len() < 2 {
        return Err(Failure::message(Exit::Usage, "this command needs at least two contexts"));
    }
    let mut clusters: Vec<Cluster> = Vec::new();
    for context in contexts {
        let cluster = examine(context, kubeconfig.as_ref(), &namespace, &service).await?;
        if let Some(other) = clusters.iter().find(|other| other.site == cluster.site) {
            let (site, one, two) = (&cluster.site, &other.context, &cluster.context);
            let message = format!("contexts {one} and {two} are both site {site}");
            return Err(Failure::message(Exit::Usage, message)
                .hint("give each cluster its own cluster.name when the chart is installed"));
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
    let mut nowhere = None;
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
            nowhere.get_or_insert_with(|| no_address(target, source, &namespace, &service));
            continue;
        };
        introduction.address = Some(address.to_string());
        if !dry_run {
            let led = target.objects.lead(&address::name(&service, &source.site), address).await;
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
    report(&introductions, dry_run, output)?;
    if let Some(failure) = nowhere {
        return Err(failure);
    }
    match introductions.iter().find(|introduction| introduction.state == State::Other) {
        None => Ok(ExitCode::SUCCESS),
        Some(Introduction { context, site, .. }) => Err(Failure::message(
            Exit::Unsafe,
            format!("{context} already trusts other roots for site {site}"),
        )
        .hint(format!("if {site} was installed again, run this again with --replace {site}"))),
    }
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
            let hint = format!(
                "add the context of its new installation; or, if it is given up, first remove {site} from mesh.peers of the chart values"
            );
            return Err(Failure::message(Exit::Unsafe, message).hint(hint));
        }
        found.extend(
            clusters.iter().filter(|cluster| cluster.given.contains_key(site)).map(|cluster| (cluster, site)),
        );
    }
    Ok(found)
}

fn no_address(target: &Cluster, source: &Cluster, namespace: &str, service: &str) -> Failure {
    let (Cluster { site: own, .. }, Cluster { site, context, .. }) = (target, source);
    let message = format!(
        "{own} has no endpoint for site {site}: its chart values contain none, and Service {namespace}/{service} of {context} has \
         no load balancer with an address"
    );
    Failure::message(Exit::Unreachable, message).hint(format!(
        "run this again once it has one, or set `endpoint` of {site} in mesh.peers of the chart values of {own}"
    ))
}

fn report(introductions: &[Introduction], dry_run: bool, form: Plain) -> Result<(), Failure> {
    let text = match form {
        Plain::Json => output::json(&json!({"dryRun": dry_run, "clusters": introductions}))?,
        Plain::Yaml => output::yaml(&json!({"dryRun": dry_run, "clusters": introductions}))?,
        Plain::Table => {
            let line = |introduction: &Introduction| {
                let word = match (introduction.state, dry_run) {
                    (State::Known, _) => "trusts already",
                    (State::New, false) => "trusts now",
                    (State::New, true) => "would trust",
                    (State::Other, _) => "trusts other roots for",
                    (State::Replaced, false) => "trusts only the new roots of",
                    (State::Replaced, true) => "would trust only the new roots of",
                    (State::Dropped, false) => "no longer trusts",
                    (State::Dropped, true) => "would no longer trust",
                };
                let place = introduction.address.as_ref().map(|at| format!(", at {at}")).unwrap_or_default();
                format!("{} {word} {}{place}\n", introduction.context, introduction.site)
            };
            introductions.iter().map(line).collect()
        }
    };
    print(&text);
    Ok(())
}

fn bundle_of(service: &str, site: &str) -> String {
    format!("{service}-bundle-{site}")
}

fn unreachable(context: &str, error: kube::Error) -> Failure {
    let error = anyhow::Error::new(error).context(format!("request to cluster {context} failed"));
    Failure::new(Exit::Unreachable, error)
}

async fn examine(
    context: String,
    kubeconfig: Option<&PathBuf>,
    namespace: &str,
    service: &str,
) -> Result<Cluster, Failure> {
    let options = KubeConfigOptions { context: Some(context.clone()), ..KubeConfigOptions::default() };
    let config = match kubeconfig {
        Some(path) => {
            let file = Kubeconfig::read_from(path).map_err(|error| Failure::new(Exit::Usage, error))?;
            Config::from_custom_kubeconfig(file, &options).await
        }
        None => Config::from_kubeconfig(&options).await,
    };
    let config = config.map_err(|error| Failure::new(Exit::Usage, error))?;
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
        let message = format!("no ConfigMap {namespace}/{name} with roots in cluster {context}");
        return Err(Failure::message(Exit::Unreachable, message).hint(
            "install the chart there first; its agent publishes the roots of the site within seconds",
        ));
    };
    let given = maps.list(&kube::api::ListParams::default().labels("quorate.dev/kind=peer-bundle")).await;
    let given = given.map_err(|error| unreachable(&context, error))?;
    let given = given.items.iter().flat_map(roots_in).collect();
    let config = maps.get_opt(&format!("{service}-config")).await;
    let config = config.map_err(|error| unreachable(&context, error))?.unwrap_or_default();
    let shown: Option<Service> =
        objects.services.get_opt(service).await.map_err(|error| unreachable(&context, error))?;
    let address = shown.as_ref().and_then(Address::of);
    Ok(Cluster { context, maps, site, roots, given, announced, address, config, objects })
}

/// The roots in a ConfigMap, by site.
fn roots_in(map: &ConfigMap) -> Vec<(String, SiteRoots)> {
    let one = |(file, text): (&String, &String)| {
        Some((file.strip_suffix(".json")?.to_owned(), serde_json::from_str(text).ok()?))
    };
    map.data.iter().flatten().filter_map(one).collect()
}

async fn introduce(target: &Cluster, source: &Cluster, service: &str) -> Result<(), Failure> {
    let name = bundle_of(service, &source.site);
    let map = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {
            "name": name,
            "labels": {"quorate.dev/kind": "peer-bundle", "app.kubernetes.io/part-of": "quorate"},
        },
        "data": {format!("{}.json", source.site): serde_json::to_string_pretty(&source.roots).map_err(anyhow::Error::new)?},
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
