//! Installs the releases, exchanges their roots, and waits until all agents reach each other.

use futures::future::{join_all, try_join_all};
use quorate_core::federation::view::REACHABLE_MS;
use quorate_kubernetes::connect::{Request, State, connect};
use quorate_kubernetes::watch::pod_problems;
use serde_json::Value;

use super::charts;
use super::cluster::{items, text};
use super::progress::{Polled, Progress};
use super::site::Site;
use crate::cmd::mesh::connect::failure;
use crate::failure::{Exit, Failure};

const REPEAT: &str = "repair that, and run the command again; running members are not affected";

/// Gives each site the values at its index. The roots of a `removed` site are dropped.
pub(super) async fn run(
    sites: &[Site],
    values: &[Value],
    removed: Option<&str>,
    progress: &Progress,
) -> Result<(), Failure> {
    progress.show("installing the charts");
    // A helm that is interrupted leaves its release pending, so all of them finish.
    join_all(sites.iter().zip(values).map(|(site, values)| upgrade(site, values)))
        .await
        .into_iter()
        .collect::<Result<(), _>>()?;
    try_join_all(
        sites.iter().map(|site| progress.until(site.name(), REPEAT, async || rolled_out(site).await)),
    )
    .await?;
    progress.done("the agents run");
    progress.until("mesh", REPEAT, async || exchange_roots(sites, removed).await).await?;
    let hint = "open that address between the clusters (firewalls, mesh.peerCIDRs, with discovery the SRV records), and run the command again";
    try_join_all(
        sites.iter().map(|site| progress.until(site.name(), hint, async || linked(site, sites).await)),
    )
    .await?;
    if sites.len() > 1 {
        progress.done("all agents reach each other");
    }
    Ok(())
}

async fn upgrade(Site { cluster, .. }: &Site, values: &Value) -> Result<(), Failure> {
    cluster.helm(&["upgrade", "--install", charts::CRDS, &cluster.chart(charts::CRDS)], "").await?;
    cluster
        .helm(
            &["upgrade", "--install", &cluster.release, &cluster.chart(charts::AGENTS), "--values=-"],
            &values.to_string(),
        )
        .await
        .map(drop)
}

async fn rolled_out(site: &Site) -> Result<Polled<()>, Failure> {
    let selector = format!(
        "--selector=app.kubernetes.io/instance={},app.kubernetes.io/component in (agent,gateway)",
        site.cluster.release
    );
    let all = site.cluster.get(&["statefulsets,deployments,pods", &selector]).await?;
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
    Ok(Polled::Done(()))
}

async fn exchange_roots(sites: &[Site], removed: Option<&str>) -> Result<Polled<()>, Failure> {
    let Some(first) = sites.first() else { return Ok(Polled::Done(())) };
    let contexts: Vec<String> = sites.iter().map(|site| site.cluster.context.clone()).collect();
    let (namespace, service) = (first.cluster.namespace.clone(), first.agents().to_owned());
    let command = format!(
        "kubectl quorate mesh connect -n {namespace} --service {service} --context {}",
        contexts.join(" --context ")
    );
    let replace = removed.map(str::to_owned).into_iter().collect();
    let connected =
        connect(Request { contexts, kubeconfig: None, namespace, service, replace, dry_run: false })
            .await
            .map_err(failure)?;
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
    Ok(connected.missing_address.map_or(Polled::Done(()), |error| Polled::Pending(error.to_string())))
}

/// Whether the agent of a site has connections to and from those of all `sites`.
async fn linked(site: &Site, sites: &[Site]) -> Result<Polled<()>, Failure> {
    let report = site.cluster.agent(site.agents()).site().await?;
    let unlinked = |name: &str| {
        let Some(peer) = report.peers.iter().find(|peer| peer.name == name && peer.trusted) else {
            return Some(format!("the roots of {name} are not loaded yet"));
        };
        match &peer.problem {
            Some(problem) => Some(format!("no link to {name}: {problem}")),
            None if peer.rtt_us.is_none() => Some(format!("no answer from {name} at {} yet", peer.endpoint)),
            None => peer
                .age_ms
                .is_none_or(|age| age >= REACHABLE_MS)
                .then(|| format!("{name} has not connected yet")),
        }
    };
    Ok(sites
        .iter()
        .map(Site::name)
        .filter(|name| *name != site.name())
        .find_map(unlinked)
        .map_or(Polled::Done(()), Polled::Pending))
}
