//! The checks that only an attempt can make: whether pods are admitted, images run, volumes are made, and a load balancer
//! gets an address.

use futures::future::join_all;
use serde_json::json;

use super::overrides::merge;
use super::progress::{Polled, Progress};
use super::site::Site;
use super::values::has_others;
use super::{check, jobs, platform, ways};
use crate::cmd::mesh::cluster::text;
use crate::failure::{Exit, Failure};
use crate::pod::Pod;

/// Tries them in all clusters, and gives each its endpoints. After a failure it deletes what it has created.
pub(super) async fn run(sites: &mut [Site], images: bool, progress: &Progress) -> Result<(), Failure> {
    let mut created = vec![Vec::new(); sites.len()];
    let pulls = async |(site, created): (&Site, &mut Vec<String>)| {
        let namespace = &site.cluster.namespace;
        if site.installed.is_none()
            && Pod::new(&site.cluster.context, namespace).create_namespace(namespace).await?
        {
            created.push(format!("namespace/{namespace}"));
        }
        for label in platform::namespace_labels(site).iter().filter(|_| has_others(&site.values)) {
            // Without it an upgrade relies on mesh.gateway.minReadySeconds alone.
            if site.cluster.kubectl(&["label", "namespace", namespace, label], "").await.is_err() {
                progress
                    .done(&format!("{}: namespace {namespace} has not got the label {label}", site.name()));
            }
        }
        if images { start(site, false, progress).await } else { Ok(()) }
    };
    let mut result: Result<(), Failure> =
        join_all(sites.iter().zip(&mut created).map(pulls)).await.into_iter().collect();
    if result.is_ok() {
        let opened = sites.iter_mut().zip(&mut created).map(|(site, created)| open(site, created, progress));
        result = join_all(opened).await.into_iter().collect();
    }
    for (site, created) in sites.iter().zip(created).filter(|_| result.is_err()) {
        for object in created.iter().rev() {
            if site.cluster.kubectl(&["delete", object, "--timeout=60s"], "").await.is_err() {
                progress.done(&format!("{}: {object} is not deleted yet", site.name()));
            }
        }
    }
    result
}

/// Starts the programs in a pod with volumes: of `all` classes, or of those that are new to the site.
pub(super) async fn start(site: &Site, all: bool, progress: &Progress) -> Result<(), Failure> {
    let job = jobs::images(site, &check::name(site), &jobs::claims(site, all), progress.seconds());
    let (pod, _) = check::run(site, job, |_| Vec::new(), progress).await?;
    let Some(failed) = check::ours(&pod).find(|one| one["state"]["terminated"]["exitCode"] != 0) else {
        return Ok(());
    };
    let (end, node) = (&failed["state"]["terminated"], text(&pod["spec"]["nodeName"]));
    let message = format!(
        "{} cannot run {} on node {node}: exit code {}: {}",
        site.name(),
        text(&failed["image"]),
        end["exitCode"],
        text(&end["message"]).trim()
    );
    let hint = format!("set {} to an image for the architecture of the nodes", check::value_of(failed));
    Err(Failure::message(Exit::Usage, message).hint(hint))
}

/// Creates the Service for other clusters ahead of its release, which takes it over, and waits for its address.
async fn open(site: &mut Site, created: &mut Vec<String>, progress: &Progress) -> Result<(), Failure> {
    let mut service = site.service().clone();
    if !has_others(&site.values) || service.is_null() || service["spec"]["type"] == "ClusterIP" {
        return Ok(());
    }
    let (cluster, object) = (&site.cluster, format!("service/{}", text(&service["metadata"]["name"])));
    let existing = cluster.get(&[&object]).await?;
    // A change may replace a load balancer, so one that is in use gets it in the turn of its cluster.
    if site.version.is_none() || existing["spec"]["type"] != service["spec"]["type"] {
        let owner = json!({"meta.helm.sh/release-name": cluster.release, "meta.helm.sh/release-namespace": cluster.namespace});
        merge(&mut service, &json!({"metadata": {"annotations": owner}}));
        cluster.apply(&service, &["--force-conflicts", "--field-manager=helm"]).await?;
        created.extend(existing.is_null().then(|| object.clone()));
    }
    let section = platform::entrance_section(&site.values);
    let hint = format!("if the cluster has no load balancers, use its nodes: --set {section}.type=NodePort");
    let assigned = async || {
        let endpoints = site.read_endpoints().await?;
        let pending = Polled::Pending(format!("{object} has no address from a load balancer"));
        Ok(if endpoints.is_empty() { pending } else { Polled::Done(endpoints) })
    };
    site.endpoints = progress.until_in(site, text(&service["metadata"]["name"]), &hint, assigned).await?;
    let kind = match ways::resolve(&site.endpoints).await {
        Some(address) if platform::is_private(address.ip()) => ", a private address",
        Some(_) => ", a public address",
        None => "",
    };
    progress.done(&format!("{}: other clusters enter at {}{kind}", site.name(), site.endpoints.join(", ")));
    Ok(())
}
