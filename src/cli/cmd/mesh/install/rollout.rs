//! Installs the releases, exchanges their roots, and waits until all agents reach each other.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use quorate_kubernetes::watch::pod_problems;
use quorate_link::clock::Clock;
use serde_json::Value;

use super::charts;
use super::health::{self, Health};
use super::progress::{Polled, Progress};
use super::site::Site;
use super::values::{self, has_others};
use crate::cmd::mesh::cluster::{items, text};
use crate::cmd::mesh::connect::exchange::{Request, State, connect};
use crate::failure::{Exit, Failure};

const REPEAT: &str = "repair that, and run the command again; running members are not affected";
/// A member counts as alive for five seconds after its last sign of life.
const STABLE: Duration = Duration::from_secs(6);
/// A cluster gets the new address of another one only after the upgrade of that one, which may be in the next pass.
const PASSES: usize = 4;

/// Gives each site its values. With `checks` an upgrade stops at the first cluster that does not work afterwards.
pub(super) async fn run(
    sites: &mut [Site],
    request: &values::Request,
    checks: bool,
    progress: &Progress,
) -> Result<(), Failure> {
    for _ in 0..PASSES {
        let given = releases(sites, request, checks, progress).await?;
        progress.done("the agents run");
        progress.until("mesh", REPEAT, async || exchange_roots(sites, request).await).await?;
        if given == peers(sites) && links(sites, progress).await? {
            if sites.len() > 1 {
                progress.done("all agents reach each other");
            }
            return Ok(());
        }
        follow_addresses(sites, progress).await?;
    }
    let hint = "give them fixed addresses, or a DNS name in mesh.exposure.address";
    Err(Failure::message(Exit::Timeout, "the addresses of the load balancers keep changing").hint(hint))
}

/// The peers in the values of each site.
fn peers(sites: &[Site]) -> BTreeMap<String, Value> {
    sites.iter().map(|site| (site.name().to_owned(), site.values["mesh"]["peers"].clone())).collect()
}

/// Installs the new releases together, and upgrades the others one at a time. Returns the peers that each has got.
async fn releases(
    sites: &mut [Site],
    request: &values::Request,
    checks: bool,
    progress: &Progress,
) -> Result<BTreeMap<String, Value>, Failure> {
    progress.show("installing the charts");
    values::set_peers(sites, request);
    let mut given = peers(sites);
    let new = || sites.iter().filter(|site| site.version.is_none());
    // A helm that is interrupted leaves its release pending, so all of them finish.
    join_all(new().map(upgrade)).await.into_iter().collect::<Result<(), _>>()?;
    try_join_all(
        new().map(|site| {
            progress.until_in(site, site.agents(), REPEAT, async || rolled_out(site, false).await)
        }),
    )
    .await?;

    let mut waiting: Vec<usize> =
        (0..sites.len()).filter(|at| sites.get(*at).is_some_and(|site| site.version.is_some())).collect();
    let before = if checks && !waiting.is_empty() { read(sites).await } else { Health::default() };
    // A cluster that an earlier run has broken goes first, so that no second one is broken beside it.
    let is_replaced = |site: &Site| request.replaced.iter().any(|name| name == site.name());
    let is_well = |site: &Site| {
        (!is_replaced(site), before.unreachable(site, sites).is_none(), !before.lacks_voters(site.name()))
    };
    waiting.sort_by_key(|at| sites.get(*at).map(is_well));
    while !waiting.is_empty() {
        let at = waiting.remove(0);
        let later: Vec<_> = waiting.iter().filter_map(|at| Some(sites.get(*at)?.name().to_owned())).collect();
        if let Some(site) = sites.get_mut(at) {
            site.awaits_upgrade = false;
        }
        values::set_peers(sites, request);
        let Some(site) = sites.get(at) else { continue };
        given.insert(site.name().to_owned(), site.values["mesh"]["peers"].clone());
        if checks && replaces_gateway(site).await? {
            let spare = async || {
                Ok(read(sites)
                    .await
                    .depending_on(site.name(), sites)
                    .map_or(Polled::Done(()), Polled::Pending))
            };
            let hint = "bring that member back, as `quorate status` advises, and run the command again; --skip-checks goes on regardless";
            progress.until(site.name(), hint, spare).await?;
        }
        progress.show(&format!("{}: upgrading", site.name()));
        let (workloads, hint) = (generations(site).await?, way_back(site, &later));
        upgrade(site).await?;
        progress.until_in(site, site.agents(), &hint, async || rolled_out(site, true).await).await?;
        let changed = generations(site).await? != workloads;
        if changed {
            progress.done(&format!("{}: upgraded", site.name()));
        }
        // An earlier run has installed it, and no cluster reaches it until its roots are accepted.
        if is_replaced(site) {
            progress.until("mesh", REPEAT, async || exchange_roots(sites, request).await).await?;
        }
        loop {
            follow_addresses(sites, progress).await?;
            values::set_peers(sites, request);
            let Some(site) = sites.get(at).filter(|_| checks) else { break };
            let stable = if changed { STABLE } else { Duration::ZERO };
            if works(site, sites, (&before, stable), &hint, progress).await? {
                break;
            }
        }
    }
    for site in sites {
        site.version = Some(super::VERSION.to_owned());
    }
    Ok(given)
}

/// Whether the pods of a running gateway get another program, other arguments or other metadata.
async fn replaces_gateway(site: &Site) -> Result<bool, Failure> {
    let next = site.object("Deployment", "gateway");
    let Some(name) = next["metadata"]["name"].as_str() else { return Ok(false) };
    let now = site.cluster.get(&["deployment", name]).await?;
    let parts =
        ["metadata/labels", "metadata/annotations", "spec/containers/0/image", "spec/containers/0/args"];
    let differs = |path: String| next.pointer(&path).is_some_and(|value| now.pointer(&path) != Some(value));
    Ok(!now.is_null() && parts.iter().map(|part| format!("/spec/template/{part}")).any(differs))
}

fn way_back(Site { cluster, .. }: &Site, later: &[String]) -> String {
    let (release, context, namespace) = (&cluster.release, &cluster.context, &cluster.namespace);
    let later = if later.is_empty() { String::new() } else { format!("not changed: {}; ", later.join(", ")) };
    format!(
        "{later}repair that and run the command again, or go back: helm rollback {release} --kube-context {context} --namespace {namespace}; \
         --skip-checks goes on regardless"
    )
}

async fn read(sites: &[Site]) -> Health {
    let one = async |site: &Site| {
        let agent = site.cluster.agent(site.agents());
        Some((site.name().to_owned(), (agent.site().await.ok()?, agent.all().await.ok()?)))
    };
    Health(join_all(sites.iter().map(one)).await.into_iter().flatten().collect())
}

/// Waits until a site has been reachable and all etcds as strong as `before` for some time; false if its address changes.
async fn works(
    site: &Site,
    sites: &[Site],
    (before, stable): (&Health, Duration),
    hint: &str,
    progress: &Progress,
) -> Result<bool, Failure> {
    let since = Cell::new(None);
    let check = async || {
        let (began, now) = (since.take().unwrap_or_else(Clock::start), read(sites).await);
        if moved(site).await?.is_some() {
            return Ok(Polled::Done(false));
        }
        if let Some(fault) = now.unreachable(site, sites).or_else(|| now.weakened(before, sites)) {
            return Ok(Polled::Pending(fault));
        }
        since.set(Some(began));
        Ok(if began.elapsed() >= stable {
            Polled::Done(true)
        } else {
            Polled::Pending("checking the links and the etcds".to_owned())
        })
    };
    progress.until_in(site, site.agents(), hint, check).await
}

/// The endpoints of a site, if they are other ones now.
async fn moved(site: &Site) -> Result<Option<Vec<String>>, Failure> {
    let now = if has_others(&site.values) { site.read_endpoints().await? } else { Vec::new() };
    Ok(Some(now).filter(|now| !now.is_empty() && *now != site.endpoints))
}

async fn follow_addresses(sites: &mut [Site], progress: &Progress) -> Result<(), Failure> {
    for site in sites {
        if let Some(now) = moved(site).await? {
            progress.done(&format!("{}: other clusters now enter at {}", site.name(), now.join(", ")));
            site.has_moved |= !site.endpoints.is_empty();
            site.endpoints = now;
        }
    }
    Ok(())
}

/// Waits until all agents reach each other; false if an address changes meanwhile.
async fn links(sites: &[Site], progress: &Progress) -> Result<bool, Failure> {
    let hint = "open that address between the clusters (firewalls, mesh.peerCIDRs, with discovery the SRV records), and run the command \
                again; a private address needs connected networks, or annotations that make its load balancer public";
    let check = async |site: &Site| match linked(site, sites).await? {
        Polled::Done(()) => Ok(Polled::Done(true)),
        Polled::Pending(_) if try_join_all(sites.iter().map(moved)).await?.iter().any(Option::is_some) => {
            Ok(Polled::Done(false))
        }
        Polled::Pending(why) => Ok(Polled::Pending(why)),
    };
    let all =
        sites.iter().map(|site| progress.until_in(site, site.agents(), hint, async || check(site).await));
    Ok(try_join_all(all).await?.into_iter().all(|linked| linked))
}

async fn upgrade(Site { cluster, values, .. }: &Site) -> Result<(), Failure> {
    cluster.helm(&["upgrade", "--install", charts::CRDS, &cluster.chart(charts::CRDS)], "").await?;
    cluster
        .helm(
            &["upgrade", "--install", &cluster.release, &cluster.chart(charts::AGENTS), "--values=-"],
            &values.to_string(),
        )
        .await
        .map(drop)
}

/// The workloads of a release and their pods.
async fn running(site: &Site) -> Result<Value, Failure> {
    let selector = format!(
        "--selector=app.kubernetes.io/instance={},app.kubernetes.io/component in (agent,gateway)",
        site.cluster.release
    );
    site.cluster.get(&["statefulsets,deployments,pods", &selector]).await
}

async fn generations(site: &Site) -> Result<Vec<Value>, Failure> {
    let all = running(site).await?;
    let workloads = items(&all["items"]).filter(|object| object["kind"] != "Pod");
    Ok(workloads.map(|workload| workload["metadata"]["generation"].clone()).collect())
}

/// In an `upgrade` the old pods have to be gone too: until then their connections hide the faults of the new ones.
async fn rolled_out(site: &Site, upgrade: bool) -> Result<Polled<()>, Failure> {
    let all = running(site).await?;
    let (pods, workloads): (Vec<_>, Vec<_>) =
        items(&all["items"]).partition(|object| object["kind"] == "Pod");
    for workload in workloads {
        let (status, wanted) = (&workload["status"], workload["spec"]["replicas"].as_u64().unwrap_or(0));
        let counts =
            ["replicas", "updatedReplicas", "readyReplicas"].map(|field| status[field].as_u64().unwrap_or(0));
        if status["observedGeneration"] != workload["metadata"]["generation"] || counts != [wanted; 3] {
            let waits = format!(
                "waiting for the {wanted} pods of {} {}",
                text(&workload["kind"]),
                text(&workload["metadata"]["name"])
            );
            return Ok(Polled::Pending(pods.into_iter().find_map(pod_problems::of_json).unwrap_or(waits)));
        }
    }
    // The pods of a lost node never end.
    let ends = |pod: &&Value| {
        let is_ready = |one: &Value| one["type"] == "Ready" && one["status"] == "True";
        upgrade
            && !pod["metadata"]["deletionTimestamp"].is_null()
            && items(&pod["status"]["conditions"]).any(is_ready)
    };
    Ok(pods.into_iter().find(ends).map_or(Polled::Done(()), |pod| {
        Polled::Pending(format!("waiting for the end of pod {}", text(&pod["metadata"]["name"])))
    }))
}

async fn exchange_roots(sites: &[Site], request: &values::Request) -> Result<Polled<()>, Failure> {
    let Some(first) = sites.first() else { return Ok(Polled::Done(())) };
    let contexts: Vec<String> = sites.iter().map(|site| site.cluster.context.clone()).collect();
    let (namespace, service) = (first.cluster.namespace.clone(), first.agents().to_owned());
    let command = format!(
        "kubectl quorate mesh connect -n {namespace} --service {service} --context {}",
        contexts.join(" --context ")
    );
    let replace = request.removed.iter().chain(&request.replaced).cloned().collect();
    let connected =
        connect(Request { contexts, kubeconfig: None, namespace, service, replace, dry_run: false }).await?;
    if let Some(other) =
        connected.introductions.iter().find(|introduction| introduction.state == State::Other)
    {
        let (context, site) = (&other.context, &other.site);
        return Err(Failure::message(
            Exit::Unsafe,
            format!("{context} trusts the roots of an earlier installation of {site}"),
        )
        .hint(format!("if that one is permanently lost: {command} --replace {site}")));
    }
    Ok(connected.missing_address.map_or(Polled::Done(()), |failure| Polled::Pending(failure.causes())))
}

/// Whether the agent of a site has connections to and from those of all `sites`.
async fn linked(site: &Site, sites: &[Site]) -> Result<Polled<()>, Failure> {
    let report = site.cluster.agent(site.agents()).site().await?;
    Ok(sites
        .iter()
        .map(Site::name)
        .filter(|name| *name != site.name())
        .find_map(|name| health::unlinked(&report, name))
        .map_or(Polled::Done(()), Polled::Pending))
}
