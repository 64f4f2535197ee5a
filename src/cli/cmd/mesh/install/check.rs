//! Runs the Job of a check, and finds out why it does not end.

use quorate_kubernetes::watch::pod_problems;
use serde_json::{Value, json};

use super::jobs;
use super::progress::{Polled, Progress};
use super::site::Site;
use crate::cmd::mesh::cluster::{items, text};
use crate::cmd::mesh::connect::address::MANAGER_FLAG;
use crate::failure::{Exit, Failure};

pub(super) const SKIP: &str = "--skip-checks installs without this check";
const PULL_FAILURES: [&str; 4] =
    ["ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName"];
/// After so many refusals of its pod a Job has failed. The first ones may come from a namespace that is being set up.
const REFUSALS: u64 = 3;

/// The name for a new Job, short enough for the names that are derived from it.
pub(super) fn name(site: &Site) -> String {
    format!("{:.40}-check-{:04x}", site.agents(), rand::random::<u16>())
}

/// Creates a Job with the objects that `beside` makes for it, and returns its pod and its output when that has ended.
pub(super) async fn run(
    site: &Site,
    mut job: Value,
    beside: impl Fn(&Value) -> Vec<Value>,
    progress: &Progress,
) -> Result<(Value, String), Failure> {
    let (cluster, name) = (&site.cluster, text(&job["metadata"]["name"]).to_owned());
    // That of the agents may have been granted what the default one lacks.
    let own = text(&site.object("StatefulSet", "agent")["spec"]["template"]["spec"]["serviceAccountName"]);
    let account = async || {
        let found = cluster.get(&["serviceaccounts", own, "default"]).await?;
        let first = found["items"][0]["metadata"]["name"].clone();
        Ok(if first.is_null() {
            Polled::Pending("the namespace is being set up".to_owned())
        } else {
            Polled::Done(first)
        })
    };
    job["spec"]["template"]["spec"]["serviceAccountName"] =
        progress.until(site.name(), SKIP, account).await?;
    let refused = |mut failure: Failure| {
        failure.exit = Exit::Usage;
        failure.hint(SKIP)
    };
    let created = cluster.apply(&job, &[MANAGER_FLAG]).await.map_err(refused)?;
    let result = async {
        let objects = beside(&created);
        if !objects.is_empty() {
            let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
            cluster.apply(&list, &[MANAGER_FLAG]).await.map_err(refused)?;
        }
        if job["spec"]["suspend"] == true {
            cluster.kubectl(&["patch", "job", &name, r#"--patch={"spec":{"suspend":false}}"#], "").await?;
        }
        let pod = progress.until_in(site, &name, SKIP, async || ended(site, &name).await).await?;
        let output =
            cluster.kubectl(&["logs", text(&pod["metadata"]["name"]), "--container=quorate"], "").await;
        Ok((pod, output.unwrap_or_default()))
    };
    let result = result.await;
    let deleted = cluster.delete(&format!("job/{name}")).await;
    result.and_then(|ended| deleted.map(|()| ended))
}

/// The pod of a Job, once its containers have ended.
async fn ended(site: &Site, job: &str) -> Result<Polled<Value>, Failure> {
    let all = site.cluster.get(&["pods", &jobs::selector(job)]).await?;
    let pod = &all["items"][0];
    if pod.is_null() {
        let events = site
            .cluster
            .get(&["events", &format!("--field-selector=involvedObject.name={job},reason=FailedCreate")])
            .await?;
        let count: u64 = items(&events["items"]).map(|event| event["count"].as_u64().unwrap_or(1)).sum();
        if count < REFUSALS {
            return Ok(Polled::Pending(format!("Job {job} has no pod yet")));
        }
        let message = format!(
            "{} does not admit pods like those of quorate: {}",
            site.name(),
            text(&events["items"][0]["message"])
        );
        let hint = "change podSecurityContext and members.podSecurityContext, set assignedIds if the cluster chooses the user, or exempt the namespace";
        return Err(Failure::message(Exit::Usage, message).hint(hint));
    }
    let containers = || items(&pod["status"]["containerStatuses"]);
    if let Some(failed) =
        containers().find(|one| PULL_FAILURES.contains(&text(&one["state"]["waiting"]["reason"])))
    {
        let (image, why) = (text(&failed["image"]), text(&failed["state"]["waiting"]["message"]));
        let hint = format!(
            "set {} to an image in a registry that the cluster reaches; `make dist` builds the image of quorate, and a private \
             registry needs image.pullSecrets",
            value_of(failed)
        );
        return Err(
            Failure::message(Exit::Usage, format!("{} cannot pull {image}: {why}", site.name())).hint(hint)
        );
    }
    if ours(pod).next().is_some() && ours(pod).all(|one| !one["state"]["terminated"].is_null()) {
        return Ok(Polled::Done(pod.clone()));
    }
    for volume in items(&pod["spec"]["volumes"]).filter(|volume| !volume["ephemeral"].is_null()) {
        let section = text(&volume["name"]);
        let claim =
            site.cluster.get(&["pvc", &format!("{}-{section}", text(&pod["metadata"]["name"]))]).await?;
        // Without this annotation it only waits for the pod, and so for another claim.
        let is_requested =
            !claim["metadata"]["annotations"]["volume.kubernetes.io/storage-provisioner"].is_null();
        if claim["status"]["phase"] == "Pending" && is_requested {
            let class = text(&claim["spec"]["storageClassName"]);
            let why = pod_problems::of_json(pod).map_or_default(|why| format!("; {why}"));
            return Ok(Polled::Pending(format!(
                "storage class {class} ({section}.storage.class) has made no volume{why}"
            )));
        }
    }
    Ok(Polled::Pending(
        pod_problems::of_json(pod).unwrap_or_else(|| format!("the pod of Job {job} has not ended")),
    ))
}

/// The states of the containers, without those that a webhook has added.
pub(super) fn ours(pod: &Value) -> impl Iterator<Item = &Value> {
    items(&pod["status"]["containerStatuses"]).filter(|one| ["quorate", "etcd"].contains(&text(&one["name"])))
}

/// The value of the chart or the flag that names the image of a container.
pub(super) fn value_of(container: &Value) -> &'static str {
    if container["name"] == "etcd" { "members.etcdImages" } else { "--image" }
}
