//! The checks that only an attempt can make: whether images are pulled, and a load balancer gets an address.

use futures::future::join_all;
use quorate_core::federation::spec::DEFAULT_VERSION;
use quorate_kubernetes::watch::pod_problems;
use serde_json::{Value, json};

use super::cluster::{items, text};
use super::overrides::merge;
use super::progress::{Polled, Progress};
use super::site::Site;
use super::values::has_others;
use crate::failure::{Exit, Failure};
use crate::pod::Pod;

const PULL_FAILURES: [&str; 4] =
    ["ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName"];

/// Tries both in all clusters, and gives each its endpoint. After a failure it deletes what it has created.
pub(super) async fn run(sites: &mut [Site], images: bool, progress: &Progress) -> Result<(), Failure> {
    let mut created = vec![Vec::new(); sites.len()];
    let pulls = async |(site, created): (&Site, &mut Vec<String>)| {
        let namespace = &site.cluster.namespace;
        if site.installed.is_none()
            && Pod::new(&site.cluster.context, namespace).create_namespace(namespace).await?
        {
            created.push(format!("namespace/{namespace}"));
        }
        if images { pull(site, progress).await } else { Ok(()) }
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

/// A pod like those of the agents that prints the versions of quorate and of the default etcd.
fn probe(site: &Site, name: &str) -> Value {
    let pod = &site.object("StatefulSet", "agent")["spec"]["template"]["spec"];
    let config = site
        .objects
        .iter()
        .find_map(|object| serde_saphyr::from_str::<Value>(object["data"]["quorate.yaml"].as_str()?).ok())
        .unwrap_or_default();
    let agent = &pod["containers"][0];
    let programs = [
        ("quorate", &agent["image"], "/quorate"),
        ("etcd", &config["kubernetes"]["etcdImages"][DEFAULT_VERSION], "/usr/local/bin/etcd"),
    ];
    let containers = programs.iter().filter(|(_, image, _)| image.is_string()).map(|(name, image, program)| {
        json!({
            "name": name, "image": image, "command": [program, "--version"], "imagePullPolicy": agent["imagePullPolicy"],
            "securityContext": agent["securityContext"], "resources": agent["resources"],
        })
    });
    let mut spec = json!({"restartPolicy": "Never", "automountServiceAccountToken": false, "containers": containers.collect::<Value>()});
    for field in ["imagePullSecrets", "securityContext", "nodeSelector", "tolerations"] {
        spec[field] = pod[field].clone();
    }
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
}

async fn pull(site: &Site, progress: &Progress) -> Result<(), Failure> {
    const SKIP: &str = "--skip-checks installs without this pod";
    let name = format!("{}-check-{:04x}", site.agents(), rand::random::<u16>());
    let create = async || match site
        .cluster
        .kubectl(&["create", "--validate=false", "--filename=-"], &probe(site, &name).to_string())
        .await
    {
        Ok(_) => Ok(Polled::Done(())),
        Err(failure) if failure.to_string().contains("serviceaccount \"default\" not found") => {
            Ok(Polled::Pending("the namespace is being set up".to_owned()))
        }
        Err(mut failure) => {
            failure.exit = Exit::Usage;
            Err(failure.hint(SKIP))
        }
    };
    progress.until(site.name(), SKIP, create).await?;
    let pulled = async || {
        let pod = site.cluster.get(&["pod", &name]).await?;
        let containers = || items(&pod["status"]["containerStatuses"]);
        if let Some(failed) = containers()
            .find(|container| PULL_FAILURES.contains(&text(&container["state"]["waiting"]["reason"])))
        {
            let value = if failed["name"] == "etcd" { "members.etcdImages" } else { "image.repository" };
            let message = format!(
                "{} cannot pull {}: {}",
                site.name(),
                text(&failed["image"]),
                text(&failed["state"]["waiting"]["message"])
            );
            return Err(Failure::message(Exit::Usage, message).hint(format!("copy it to a registry that the cluster reaches, and set {value}; a private one needs image.pullSecrets")));
        }
        let started = containers().next().is_some()
            && containers().all(|container| container["state"]["waiting"].is_null());
        Ok(if started {
            Polled::Done(())
        } else {
            Polled::Pending(pod_problems::of_json(&pod).unwrap_or_else(|| "pulling the images".to_owned()))
        })
    };
    let result = progress.until(site.name(), SKIP, pulled).await;
    result.and(site.cluster.kubectl(&["delete", "pod", &name, "--wait=false"], "").await.map(drop))
}

/// Creates the Service for other clusters ahead of its release, which takes it over, and waits for its address.
async fn open(site: &mut Site, created: &mut Vec<String>, progress: &Progress) -> Result<(), Failure> {
    let mut service = site.service().clone();
    if !has_others(&site.values) || service.is_null() || service["spec"]["type"] == "ClusterIP" {
        return Ok(());
    }
    let (cluster, object) = (&site.cluster, format!("service/{}", text(&service["metadata"]["name"])));
    let existing = cluster.get(&[&object]).await?;
    if existing["spec"]["type"] != service["spec"]["type"] {
        let owner = json!({"meta.helm.sh/release-name": cluster.release, "meta.helm.sh/release-namespace": cluster.namespace});
        merge(&mut service, &json!({"metadata": {"annotations": owner}}));
        cluster
            .kubectl(
                &["apply", "--server-side", "--force-conflicts", "--field-manager=helm", "--filename=-"],
                &service.to_string(),
            )
            .await?;
        created.extend(existing.is_null().then(|| object.clone()));
    }
    let section = if site.has_gateway() { "mesh.gateway.service" } else { "mesh.service" };
    let hint = format!("if the cluster has no load balancers, use its nodes: --set {section}.type=NodePort");
    let assigned = async || {
        Ok(site.read_endpoint().await?.map_or_else(
            || Polled::Pending(format!("{object} has no address from a load balancer")),
            Polled::Done,
        ))
    };
    let endpoint = progress.until(site.name(), &hint, assigned).await?;
    progress.done(&format!("{}: other clusters enter at {endpoint}", site.name()));
    site.endpoint = Some(endpoint);
    Ok(())
}
