//! An operator deletes what the agent made, one kind after the other.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use quorate_link::clock::Clock;
use quorate_verdict::limits;
use serde_json::{Value, json};

use super::HEALED;
use crate::case::Measured;
use crate::cluster::{Cluster, namespace, until};
use crate::mesh::{self, MAIN};
use crate::writes::Writes;

/// How long an object may be missing.
fn limit() -> Result<Duration> {
    Ok(Duration::from_secs_f64(limits::section("applications")?.limit("slowest_heal_s")?.number()))
}

/// Each kind of object: its resource, and the labels that select it beside that of the federation. `HERE` is the local
/// member, `THERE` a remote one.
const KINDS: &[(&str, &str)] = &[
    ("statefulset", "quorate.dev/member=HERE"),
    ("service", "quorate.dev/member=HERE"),
    ("secret", "quorate.dev/kind=member"),
    ("poddisruptionbudget", "quorate.dev/member=HERE"),
    ("service", "quorate.dev/kind=exposure"),
    ("service", "app.kubernetes.io/component=client"),
    ("service", "quorate.dev/member=THERE"),
    // Those of Kubernetes' own controller have the labels of their Service.
    ("endpointslice", "quorate.dev/member=THERE,endpointslice.kubernetes.io/managed-by=quorate"),
    ("endpointslice", "quorate.dev/kind=fallback"),
    ("secret", "quorate.dev/kind=client"),
    ("secret", "quorate.dev/kind=highwater"),
    ("secret", "quorate.dev/kind=record"),
];
/// The first kinds are those of the local member. No write may fail for long while they are away.
const OF_THE_MEMBER: usize = 4;

/// Exists only if the chart enables it.
const POLICY: (&str, &str) = ("networkpolicy", "quorate.dev/federation");

/// The objects of a kind.
async fn objects(cluster: &Cluster, (kind, labels): (&str, &str)) -> Result<Vec<Value>> {
    let slot = |site: &str| format!("{MAIN}-{site}-0");
    // `THERE` contains `HERE`.
    let labels = labels.replace("THERE", &slot("east")).replace("HERE", &slot(&cluster.name));
    let labels = format!("quorate.dev/federation={MAIN},{labels}");
    let list = cluster.kubectl(&["get", kind, "-n", namespace(), "-l", &labels, "-o", "json"]).await?;
    let list: Value = serde_json::from_str(&list)?;
    Ok(list["items"].as_array().cloned().unwrap_or_default())
}

/// Deletes the objects of a kind; how long it took until as many others were there with the same labels.
async fn delete(cluster: &Cluster, kind: (&str, &str)) -> Result<Duration> {
    let before = objects(cluster, kind).await?;
    ensure!(!before.is_empty(), "there is none");
    let names = before.iter().map(|object| object["metadata"]["name"].as_str().context("no name"));
    let names = names.collect::<Result<Vec<_>>>()?;
    let release = [
        &["annotate", kind.0, "-n", namespace(), "--overwrite"],
        &names[..],
        &["quorate.dev/unprotected=true"],
    ];
    cluster.kubectl(&release.concat()).await?;
    let clock = Clock::start();
    cluster.kubectl(&[&["delete", kind.0, "-n", namespace(), "--wait=false"], &names[..]].concat()).await?;
    let back = until("their return", limit()?, async || {
        let after = objects(cluster, kind).await?;
        let new = |old: &Value| {
            let same = |now: &&Value| now["metadata"]["labels"] == old["metadata"]["labels"];
            let other =
                |now: &Value| before.iter().all(|old| now["metadata"]["uid"] != old["metadata"]["uid"]);
            after.iter().filter(same).any(other)
        };
        Ok((after.len() == before.len() && before.iter().all(new)).then_some(()))
    });
    let back = back.await;
    let time = clock.elapsed();
    if back.is_err() {
        // The other kinds need these objects.
        for mut object in before {
            if let Some(metadata) = object["metadata"].as_object_mut() {
                metadata.retain(|field, _| {
                    ["name", "namespace", "labels", "annotations", "ownerReferences"]
                        .contains(&field.as_str())
                });
            }
            object["metadata"]["annotations"]["quorate.dev/unprotected"] = json!("true");
            cluster.apply(&object.to_string()).await?;
        }
    }
    back.map(|()| time)
}

/// With the agents running, each kind is deleted once in west.
pub(super) fn case(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let west = &clusters[1];
        let before = mesh::status(west, MAIN).await?;
        let mut kinds = KINDS.to_vec();
        if !objects(west, POLICY).await?.is_empty() {
            kinds.push(POLICY);
        }
        let (count, mut slowest, mut away) = (kinds.len(), Duration::ZERO, Vec::new());
        let (mut writes, mut measured) = (Some(Writes::start(&clusters, MAIN).await?), Measured::default());
        for (number, kind) in kinds.into_iter().enumerate() {
            if let Some(writes) = writes.take_if(|_| number == OF_THE_MEMBER) {
                measured = writes.kept().await?;
            }
            let result = delete(west, kind).await;
            match result {
                Ok(time) => {
                    eprintln!("{kind:?}: back after {time:.1?}");
                    slowest = slowest.max(time);
                }
                Err(error) => {
                    eprintln!("{kind:?}: {error:#}");
                    away.push(format!("{kind:?}: {error:#}"));
                }
            }
            mesh::until_settled(&clusters, MAIN, 3, HEALED).await?;
        }
        let after = mesh::status(west, MAIN).await?;
        ensure!(after["clusterId"] == before["clusterId"], "another etcd has taken its place");
        ensure!(away.is_empty(), "not back within {:?}: {away:#?}", limit()?);
        let slowest_s = (slowest.as_secs_f64() * 10.0).round() / 10.0;
        let figures = json!({"kinds": count, "slowest_heal_s": slowest_s});
        Ok(Measured { figures, ..measured })
    }
    .boxed_local()
}
