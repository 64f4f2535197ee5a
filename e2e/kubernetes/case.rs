//! One case: what it needs, how it is run whatever has run before, and what is checked at the end of every case.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{LocalBoxFuture, try_join_all};
use quorate_harness::verify::Differ;
use quorate_link::clock::Clock;
use quorate_verdict::limits;
use quorate_verdict::report::{NOT_SHOWN, OUTCOME};
use serde_json::{Value, json};

use crate::cluster::{self, Cluster, Clusters, namespace};
use crate::mesh::Exposure;
use crate::rights::{Audit, Requests};
use crate::rules::MemberLogs;
use crate::writes::{self, Lost};
use crate::{bare, mesh, namespaces};

/// The clusters, each with the number of its nodes, as `e2e/stack/kubernetes.sh` starts them.
const CLUSTERS: [(&str, u8); 3] = [("east", 1), ("west", 2), ("north", 3)];
/// Less than the time after which nextest kills a case, so that the checks at its end are still made.
const TIMEOUT: Duration = Duration::from_mins(20);

/// The results of a case.
#[derive(Debug, Clone, Default)]
pub(crate) struct Measured {
    /// The longest gap between acknowledged writes in each cluster, ms.
    pub(crate) gaps_ms: BTreeMap<String, u64>,
    /// Further figures for the last line, by their keys in `e2e/limits.yaml`.
    pub(crate) figures: Value,
}

/// The context of a failure for which a slow machine is no excuse.
#[derive(Debug)]
pub(crate) struct Violation;

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a rule is broken")
    }
}

type Body = fn(Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>>;

/// What a case runs on. Its name ends in that, for `.config/nextest.toml` and `e2e/stack/kubernetes.sh`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Needs {
    Shared,
    Alone,
    Healthy,
    Fresh,
    Bare,
    Load,
}

/// One case.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Case {
    pub(crate) name: &'static str,
    needs: Needs,
    gate: bool,
    exposure: Exposure,
    etcd_clusters: usize,
    loses_rights: bool,
    namespace: Option<&'static str>,
    processors: usize,
    body: Body,
}

impl Case {
    const fn new(name: &'static str, needs: Needs, body: Body) -> Self {
        let exposure = Exposure::Gateway;
        Self {
            name,
            needs,
            gate: false,
            exposure,
            etcd_clusters: 1,
            loses_rights: false,
            namespace: None,
            processors: 1,
            body,
        }
    }

    /// It shares the machine with cases in other clusters. The next case reverts what it has changed.
    pub(crate) const fn shared(name: &'static str, body: Body) -> Self {
        Self::new(name, Needs::Shared, body)
    }

    /// It measures, or needs two processors, so no other case runs beside it.
    pub(crate) const fn alone(name: &'static str, body: Body) -> Self {
        Self::new(name, Needs::Alone, body)
    }

    /// It begins with [`mesh::main`], and leaves that federation healthy and with the same spec. The next
    /// case of this kind goes on with it, which saves a bootstrap and a deletion.
    pub(crate) const fn healthy(name: &'static str, body: Body) -> Self {
        Self::new(name, Needs::Healthy, body)
    }

    /// It gets clusters without anything of quorate. The next case creates them again.
    pub(crate) const fn fresh(name: &'static str, body: Body) -> Self {
        Self::new(name, Needs::Fresh, body)
    }

    /// It is about objects, and gets one API server without nodes. That is quick enough for the gate.
    pub(crate) const fn bare(name: &'static str, body: Body) -> Self {
        Self::new(name, Needs::Bare, body).gate()
    }

    /// It belongs to the tier for load, and runs alone. If it fails with fewer processors than these, it is not shown,
    /// unless it has found a lost write or a broken rule.
    pub(crate) const fn load(name: &'static str, processors: usize, body: Body) -> Self {
        Self { processors, ..Self::new(name, Needs::Load, body) }
    }

    /// It is part of every run of CI.
    pub(crate) const fn gate(self) -> Self {
        Self { gate: true, ..self }
    }

    /// The clusters reach each other by node ports instead of gateways.
    pub(crate) const fn on_node_ports(self) -> Self {
        Self { exposure: Exposure::NodePort, ..self }
    }

    /// It gives a federation so many etcd clusters, by restores or by using its name again. Otherwise a second one fails it.
    pub(crate) const fn etcd_clusters(self, etcd_clusters: usize) -> Self {
        Self { etcd_clusters, ..self }
    }

    /// It takes permissions from running agents. Otherwise a refused request fails it.
    pub(crate) const fn loses_rights(self) -> Self {
        Self { loses_rights: true, ..self }
    }

    /// Its namespace has this name, as in the manual. Only fresh clusters are sure not to have one already.
    pub(crate) const fn in_namespace(self, name: &'static str) -> Self {
        Self { namespace: Some(name), ..self }
    }

    /// Whether it is among the cases of the `gate`, the `usual` ones, or those with the tier for `load`.
    pub(crate) fn is_in(&self, selection: &str) -> bool {
        self.gate || selection == "load" || (selection == "usual" && self.needs != Needs::Load)
    }

    pub(crate) fn test_name(&self) -> String {
        format!("kubernetes::{}::{}", self.name, format!("{:?}", self.needs).to_lowercase())
    }

    /// Runs it, prints its figures, and holds them to their limits.
    pub(crate) fn run(&self, all: &Clusters) -> Result<()> {
        mesh::set_exposure(self.exposure)?;
        // Before the runtime has threads, which inherit the network.
        let bare = (self.needs == Needs::Bare).then(|| bare::enter(all)).transpose()?;
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        let result = runtime.block_on(async {
            match bare {
                Some(server) => {
                    cluster::set_namespace(self.new_namespace())?;
                    namespaces::create(&server, namespace()).await?;
                    (self.body)(vec![server]).await
                }
                None => self.in_clusters(all).await,
            }
        });
        let outcome = self.outcome(&result);
        println!("{OUTCOME}{outcome}");
        match result.and_then(|_| within_limits(&outcome)) {
            Err(error) if self.is_overloaded(&error) => {
                let reason = format!("{NOT_SHOWN}, which has fewer than {} processors", self.processors);
                // The events of nextest, from which results are kept, have the output of a case without its error.
                println!("{reason}");
                Err(error.context(reason))
            }
            result => result,
        }
    }

    fn new_namespace(&self) -> String {
        let subject = self.name.split("::").next().unwrap_or_default().replace('_', "-");
        self.namespace.map_or_else(|| format!("{subject}-{:06x}", rand::random::<u32>() >> 8), str::to_owned)
    }

    fn is_overloaded(&self, error: &anyhow::Error) -> bool {
        let small = std::thread::available_parallelism().is_ok_and(|count| count.get() < self.processors);
        small && !(error.is::<Lost>() || error.is::<Differ>() || error.is::<Violation>())
    }

    async fn in_clusters(&self, all: &Clusters) -> Result<Measured> {
        let cluster = |((name, nodes), index)| all.cluster(name, index, nodes);
        let clusters: Vec<Cluster> = CLUSTERS.into_iter().zip(1..).map(cluster).collect();
        let clock = Clock::start();
        self.prepare(&clusters).await?;
        eprintln!("{:.0?}: the case begins in the namespace {}", clock.elapsed(), namespace());
        let result = self.checked(&clusters).await;
        // The diagnostics of overloaded clusters take minutes, and the case may be killed in them.
        let error = result.as_ref().err().map_or_default(|error| format!(": {error:#}"));
        eprintln!("{:.0?}: the case has ended{error}", clock.elapsed());
        if result.as_ref().is_err_and(|error| self.is_overloaded(error)) {
            // Nothing can be asked of such clusters, and the next case must not meet their load.
            try_join_all(clusters.iter().map(|cluster| cluster.script("stop", &[]))).await?;
        } else if result.is_err() {
            for cluster in &clusters {
                eprintln!("{}", cluster.diagnostics().await);
            }
        }
        let measured = result?;
        self.end(&clusters).await.map(|()| measured)
    }

    /// Reverts whatever an earlier case has done, and chooses the namespace.
    async fn prepare(&self, clusters: &[Cluster]) -> Result<()> {
        restore(clusters, self.needs == Needs::Fresh).await?;
        let note = healthy_namespace(clusters)?;
        let left = fs::read_to_string(&note).ok();
        left.iter().try_for_each(|_| fs::remove_file(&note))?;
        let inherited = left.filter(|_| self.needs == Needs::Healthy);
        cluster::set_namespace(inherited.unwrap_or_else(|| self.new_namespace()))?;
        if self.needs == Needs::Fresh {
            return try_join_all(clusters.iter().map(|cluster| namespaces::create(cluster, namespace())))
                .await
                .map(drop);
        }
        // Federations begin to end before their agents may get other values.
        namespaces::end(clusters, None).await?;
        mesh::ready(clusters).await?;
        try_join_all(clusters.iter().map(|cluster| namespaces::create(cluster, namespace()))).await.map(drop)
    }

    /// The case itself, and then the rules of its etcds and the permissions of the agents.
    async fn checked(&self, clusters: &[Cluster]) -> Result<Measured> {
        let (mut logs, mut audit) =
            (MemberLogs::below(clusters[0].folder()?.to_owned()), Audit::from_now(clusters)?);
        let result = tokio::select! {
            result = tokio::time::timeout(TIMEOUT, (self.body)(clusters.to_vec())) => result,
            never = logs.follow() => never,
        };
        let result = result.context("the case has taken too long").flatten();
        if let Err(broken) = logs.check(self.etcd_clusters) {
            let cause = result.err().map(|error| format!("the case has failed too: {error:#}"));
            return Err(cause.into_iter().fold(broken, anyhow::Error::context).context(Violation));
        }
        let (measured, mut requests) = (result?, Requests::default());
        audit.read(&mut requests)?;
        eprintln!("the agents have used {:?}", requests.permitted);
        ensure!(
            self.loses_rights || requests.refused.is_empty(),
            "the agents were refused {:?}",
            requests.refused
        );
        requests.include_those_of(self.name).map(|()| measured)
    }

    /// Leaves the clusters of a case that has passed to the next one.
    async fn end(&self, clusters: &[Cluster]) -> Result<()> {
        if self.needs == Needs::Fresh {
            return Ok(());
        }
        for cluster in clusters {
            // A cluster that the case has created again has no such file.
            let _ = fs::remove_file(spoiled(cluster)?);
        }
        namespaces::collect(clusters).await?;
        if self.needs == Needs::Healthy {
            try_join_all(clusters.iter().map(|cluster| namespaces::stop_servers(cluster, namespace(), true)))
                .await?;
            return Ok(fs::write(healthy_namespace(clusters)?, namespace())?);
        }
        namespaces::end(clusters, Some(namespace())).await
    }

    /// `lost` is missing unless the case has read its writes back.
    fn outcome(&self, result: &Result<Measured>) -> Value {
        let Measured { gaps_ms, mut figures } = result.as_ref().cloned().unwrap_or_default();
        let lost = match result {
            Ok(_) => (writes::read_back() > 0).then_some(0),
            Err(error) => error.downcast_ref::<Lost>().map(|lost| lost.lost),
        };
        (figures["acknowledged"], figures["lost"]) = (writes::read_back().into(), lost.into());
        if self.name.starts_with("backups::") {
            // A backup or a surviving member had these writes.
            figures["lost_acknowledged_before_cut"] = figures["lost"].clone();
        }
        if !gaps_ms.is_empty() {
            figures["gaps_ms"] = json!({self.name: gaps_ms});
        }
        figures
    }
}

fn within_limits(figures: &Value) -> Result<()> {
    let sections = limits::of_suite("kubernetes")?;
    let misses: Vec<_> = sections.iter().flat_map(|section| section.misses(figures, true)).collect();
    ensure!(misses.is_empty(), "{} (e2e/limits.yaml)", misses.join("; "));
    Ok(())
}

/// The file with the namespace that a case has left with a healthy federation. Its members have the present build.
fn healthy_namespace(clusters: &[Cluster]) -> Result<PathBuf> {
    let build = std::env::var("QUORATE_BUILD").unwrap_or_default();
    Ok(clusters[0].folder()?.join(&clusters[0].name).join(format!("healthy-{build}")))
}

/// A cluster with this file is created again before the next case.
fn spoiled(cluster: &Cluster) -> Result<PathBuf> {
    Ok(cluster.folder()?.join(&cluster.name).join("spoiled"))
}

/// Reverts whatever an earlier case has done to machines and links.
async fn restore(clusters: &[Cluster], fresh: bool) -> Result<()> {
    let repair = async |cluster: &Cluster| {
        if !spoiled(cluster)?.exists() {
            cluster.script("repair", &[]).await?;
        }
        anyhow::Ok(
            spoiled(cluster)?.exists()
                || (fresh && cluster.get("", "namespace", cluster::SYSTEM).await?.is_some()),
        )
    };
    let used = try_join_all(clusters.iter().map(repair)).await?;
    let used: Vec<&Cluster> =
        clusters.iter().zip(used).filter_map(|(cluster, used)| used.then_some(cluster)).collect();
    // The last cluster that goes down removes the network of all, so one is up at any time.
    if let Some((first, others)) = used.split_first() {
        try_join_all(others.iter().map(|cluster| cluster.recreate())).await?;
        first.recreate().await?;
    }
    // Until the case has passed: one that fails or is killed may leave anything.
    for cluster in clusters {
        File::create(spoiled(cluster)?)?;
    }
    Ok(())
}
