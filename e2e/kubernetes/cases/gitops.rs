//! Flux's library applies and waits; the checks for Argo CD and Karmada judge the same states (docs/how-to/gitops.md).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture, try_join_all};
use quorate_harness::programs;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::application;
use crate::case::{Case, Measured};
use crate::cluster::{self, Cluster, namespace, until};
use crate::mesh::{self, MAIN};

/// The cases.
pub(crate) const CASES: &[Case] =
    &[Case::shared("gitops::flux_waits_for_the_spec_and_fails_for_a_refusal", waits)];

struct Flux {
    program: PathBuf,
    /// The number of recorded states with each verdict of kstatus.
    states: RefCell<BTreeMap<String, usize>>,
}

impl Flux {
    /// Applies and waits. The wait must end with an error that has all these `words`, or without one if there are none.
    async fn apply(&self, cluster: &Cluster, object: &Value, words: &[&str]) -> Result<()> {
        let mut command = Command::new(&self.program);
        command
            .env("KUBECONFIG", cluster.own_kubeconfig()?)
            .arg("-scripts")
            .arg(cluster.file("packaging/gitops"));
        command.args(["-timeout", if words.contains(&"timeout") { "15s" } else { "8m" }]);
        let result: Value = serde_json::from_str(&cluster::run(command, &object.to_string()).await?)?;
        for state in result["states"].as_array().into_iter().flatten() {
            let kstatus = state["kstatus"].as_str().unwrap_or_default();
            let argo =
                &json!({"Current": "Healthy", "InProgress": "Progressing", "Failed": "Degraded"})[kstatus];
            ensure!(
                state["argo"] == *argo
                    && state["aggregated"] == *argo
                    && state["karmada"] == (kstatus == "Current"),
                "the tools differ: {state}"
            );
            *self.states.borrow_mut().entry(kstatus.to_owned()).or_default() += 1;
        }
        let error = result["error"].as_str().unwrap_or_default();
        ensure!(
            error.is_empty() == words.is_empty() && words.iter().all(|word| error.contains(word)),
            "{} in {}: expected {words:?}, got {error:?}",
            object["spec"],
            cluster.name
        );
        Ok(())
    }

    /// Applies everywhere. As soon as a wait ends, all voters run this minor, and a single attempt to write succeeds there.
    async fn reach(&self, clusters: &[Cluster], object: &Value, minor: &str) -> Result<()> {
        let reached = async |cluster: &Cluster| {
            self.apply(cluster, object, &[]).await?;
            application::put(cluster, MAIN, minor).await?;
            let status = mesh::status(cluster, MAIN).await?;
            let runs = |member: &&Value| {
                member["role"] == "voter"
                    && member["version"].as_str().is_some_and(|version| version.starts_with(minor))
            };
            ensure!(
                status["members"].as_array().into_iter().flatten().filter(runs).count() == 3,
                "finished too early: {status}"
            );
            Ok(())
        };
        try_join_all(clusters.iter().map(reached)).await.map(drop)
    }

    /// An object with a zone that the cluster does not have fails, and says why in its status and in an event.
    async fn reject(&self, east: &Cluster, object: &Value, zone: &str) -> Result<()> {
        let mut wrong = object.clone();
        wrong["spec"]["clusters"][0]["zones"] = json!([zone]);
        self.apply(east, &wrong, &["Failed"]).await?;
        let cause = format!("has no zone {zone}");
        ensure!(
            mesh::status(east, MAIN).await?["conditions"].to_string().contains(&cause),
            "the status names no cause"
        );
        until("an event with the cause", Duration::from_mins(1), async || {
            let events = east
                .kubectl(&["get", "events", "-n", namespace(), "--field-selector=reason=SpecRejected"])
                .await?;
            Ok(events.contains(&cause).then_some(()))
        })
        .await
    }
}

fn waits(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (east, flux) = (
            &clusters[0],
            Flux { program: programs::built("gitops")?.join("gitops"), states: RefCell::default() },
        );
        let of = |version| {
            mesh::federation(
                MAIN,
                &clusters,
                &json!({"version": version, "update": {"soakSeconds": 1}, "etcd": {"quotaBytes": "256Mi"}}),
            )
        };
        let (first, skipping, mut next) = (of("v3.5"), of("3.7"), of("3.6"));
        flux.reject(east, &first, "nowhere").await?;
        flux.reach(&clusters, &first, "3.5").await?;
        flux.reject(east, &first, "elsewhere").await?;
        try_join_all(clusters.iter().map(|cluster| flux.apply(cluster, &skipping, &["Failed"]))).await?;
        ensure!(mesh::status(east, MAIN).await?["reason"]["code"] == "UpgradeSkipsMinor", "another refusal");
        flux.apply(east, &next, &["timeout", "InProgress"]).await?;
        flux.reach(&clusters, &next, "3.6").await?;
        // A new generation with the same digest.
        next["spec"]["kubernetes"] = json!({"clientService": {"labels": {"team": "a"}}});
        flux.apply(east, &next, &[]).await?;
        let states = flux.states.take();
        ensure!(states.len() == 3, "only {states:?} were recorded");
        eprintln!("states: {states:?}");
        Ok(Measured::default())
    }
    .boxed_local()
}
