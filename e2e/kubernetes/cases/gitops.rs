//! Flux's library applies and waits; the checks for Argo CD and Karmada judge the same states (docs/operate/gitops.md).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture, try_join_all};
use quorate_harness::programs;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::case::{Case, Measured};
use crate::cluster::{self, Cluster, namespace, until};
use crate::mesh::{self, MAIN};
use crate::writes::Writes;
use crate::{application, faults};

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::shared("gitops::flux_waits_for_the_spec_and_fails_for_a_refusal", waits),
    Case::shared("gitops::flux_puts_the_file_back_during_a_rollback", puts_back).etcd_clusters(3),
];

const SOON: Duration = Duration::from_mins(4);

struct Flux {
    program: PathBuf,
    flags: &'static [&'static str],
    /// The number of recorded states with each verdict of kstatus.
    states: RefCell<BTreeMap<String, usize>>,
}

impl Flux {
    fn new(flags: &'static [&'static str]) -> Result<Self> {
        Ok(Self { program: programs::built("gitops")?.join("gitops"), flags, states: RefCell::default() })
    }

    /// Applies and waits. The wait must end with an error that has all these `words`, or without one if there are none.
    async fn apply(&self, cluster: &Cluster, object: &Value, words: &[&str]) -> Result<()> {
        let mut command = Command::new(&self.program);
        command
            .env("KUBECONFIG", cluster.own_kubeconfig()?)
            .arg("-scripts")
            .arg(cluster.file("packaging/gitops"));
        command.args(["-timeout", if words.contains(&"timeout") { "15s" } else { "8m" }]).args(self.flags);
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
        let (east, flux) = (&clusters[0], Flux::new(&[])?);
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

fn parent(pid: i32) -> Result<Pid> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:")?.trim().parse().ok());
    parent.and_then(Pid::from_raw).context("no parent")
}

/// Flux leaves the lines of `quorate recover` alone, unless it is told to override their field manager.
fn puts_back(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (east, key) = (&clusters[0], mesh::key(MAIN));
        let (flux, strict) = (Flux::new(&[])?, Flux::new(&["-override-manager", "quorate-recover"])?);
        let file = mesh::federation(MAIN, &clusters, &json!({"members": 3, "version": "3.6"}));
        let recover = async |at: &[Cluster], flags: &[&str]| {
            let contexts: Vec<_> = at.iter().map(|cluster| format!("--context={}", cluster.name)).collect();
            let mut args = [&["recover", &key, "--yes", "--wait=false", "-o=json"], flags].concat();
            args.extend(contexts.iter().map(String::as_str));
            anyhow::Ok(serde_json::from_str::<Value>(&east.quorate(&args).await?)?)
        };
        let all_show = async |phase: &str| {
            until(&format!("the phase {phase} in every cluster"), SOON, async || {
                let all = try_join_all(clusters.iter().map(|cluster| mesh::status(cluster, MAIN))).await?;
                Ok(all.iter().all(|status| status["restore"]["phase"] == phase).then_some(()))
            })
            .await
        };
        flux.reach(&clusters, &file, "3.6").await?;
        let early = format!("--revision={}", Writes::start(&clusters, MAIN).await?.done().await?.revision);
        application::put(east, MAIN, "late").await?;
        recover(&clusters[..2], &[&early]).await?;
        all_show("Requested").await?;
        let written = Writes::start(&clusters, MAIN).await?.done().await?;

        // A frozen supervisor does not stop its etcd, so its site cannot vote. The first site proposes the vote.
        let leads = mesh::status(east, MAIN).await?["executor"] == *clusters[1].name;
        let frozen = parent(faults::etcd_of(&clusters[1 + usize::from(leads)], namespace())?)?;
        kill_process(frozen, Signal::STOP)?;
        recover(&clusters[2..], &[&early]).await?;
        until("the votes of the two other sites", SOON, async || {
            let all = try_join_all(clusters.iter().map(|cluster| mesh::status(cluster, MAIN))).await?;
            Ok((all.iter().filter(|status| status["epoch"] == 2).count() == 2).then_some(()))
        })
        .await?;
        try_join_all(clusters.iter().map(|cluster| strict.apply(cluster, &file, &["Failed"]))).await?;
        all_show("Interrupted").await?;
        for cluster in &clusters {
            let reason = &mesh::status(cluster, MAIN).await?["reason"];
            ensure!(reason["code"] == "RestoreInterrupted", "{}: {reason}", cluster.name);
        }
        kill_process(frozen, Signal::CONT)?;
        let asked = recover(&clusters, &[]).await.err().map(|error| format!("{error:#}"));
        ensure!(
            asked.as_ref().is_some_and(|error| error.contains("--from survivors")),
            "it does not ask: {asked:?}"
        );
        recover(&clusters, &["--from=survivors"]).await?;
        all_show("Finished").await?;
        application::get(east, MAIN, "late").await?;
        let measured = written.kept().await?;

        recover(&clusters, &[&early, "--epoch=1"]).await?;
        flux.reach(&clusters, &file, "3.6").await?;
        all_show("Finished").await?;
        let gone = application::get(east, MAIN, "late").await.err().map(|error| format!("{error:#}"));
        ensure!(
            gone.as_ref().is_some_and(|error| error.contains("is lost")),
            "it is not rolled back: {gone:?}"
        );
        Ok(measured)
    }
    .boxed_local()
}
