//! One case: what it needs, and how it is run in a namespace of its own, whatever has run before.

use std::collections::BTreeMap;
use std::fs::File;

use anyhow::Result;
use futures::future::{LocalBoxFuture, try_join_all};
use quorate_harness::case::SLICES;
use quorate_link::clock::Clock;
use quorate_verdict::report::OUTCOME;
use serde_json::{Value, json};

use crate::cluster::{self, Cluster, Clusters, namespace};
use crate::writes::Lost;
use crate::{bare, mesh, namespaces};

/// The clusters, each with the number of its nodes, as `e2e/stack/kubernetes.sh` starts them.
const CLUSTERS: [(&str, u8); 3] = [("east", 1), ("west", 2), ("north", 3)];

/// The results of a case.
#[derive(Debug, Clone, Default)]
pub(crate) struct Measured {
    /// The longest gap between acknowledged writes in each cluster, ms.
    pub(crate) gaps_ms: BTreeMap<String, u64>,
    /// Further figures for the last line, by their keys in `e2e/limits.yaml`.
    pub(crate) figures: Value,
}

type Body = fn(Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>>;

/// What a case runs on. Its name ends in that, for `.config/nextest.toml` and `e2e/stack/kubernetes.sh`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Needs {
    Shared,
    Alone,
    Fresh,
    Bare,
}

/// One case.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Case {
    pub(crate) name: &'static str,
    needs: Needs,
    pub(crate) gate: bool,
    body: Body,
}

impl Case {
    /// It changes nothing outside its namespace, so that others can run beside it.
    pub(crate) const fn shared(name: &'static str, body: Body) -> Self {
        Self { name, needs: Needs::Shared, gate: false, body }
    }

    /// It changes agents, nodes or links, or it measures. The next case reverts what it has changed.
    pub(crate) const fn alone(name: &'static str, body: Body) -> Self {
        Self { name, needs: Needs::Alone, gate: false, body }
    }

    /// It gets clusters without anything of quorate. The next case creates them again.
    pub(crate) const fn fresh(name: &'static str, body: Body) -> Self {
        Self { name, needs: Needs::Fresh, gate: false, body }
    }

    /// It is about objects, and gets one API server without nodes. That is quick enough for every slice.
    pub(crate) const fn bare(name: &'static str, body: Body) -> Self {
        Self { name, needs: Needs::Bare, gate: true, body }
    }

    /// It is part of every slice.
    pub(crate) const fn gate(self) -> Self {
        Self { gate: true, ..self }
    }

    /// Whether it runs in a slice, if it has this number among all cases. Without a slice all run.
    pub(crate) fn is_in(&self, number: usize, slice: Option<usize>) -> bool {
        self.gate || slice.is_none_or(|slice| slice % SLICES == number % SLICES)
    }

    pub(crate) fn test_name(&self) -> String {
        format!("kubernetes::{}::{}", self.name, format!("{:?}", self.needs).to_lowercase())
    }

    /// Runs it, and prints its figures.
    pub(crate) fn run(&self, all: &Clusters) -> Result<()> {
        let subject = self.name.split("::").next().unwrap_or_default().replace('_', "-");
        cluster::set_namespace(format!("{subject}-{:06x}", rand::random::<u32>() >> 8))?;
        eprintln!("namespace {}", namespace());
        // Before the runtime has threads, which inherit the network.
        let bare = (self.needs == Needs::Bare).then(|| bare::enter(all)).transpose()?;
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        let result = runtime.block_on(async {
            match bare {
                Some(server) => {
                    namespaces::create(&server, namespace()).await?;
                    (self.body)(vec![server]).await
                }
                None => self.in_clusters(all).await,
            }
        });
        println!("{OUTCOME}{}", self.outcome(&result));
        result.map(drop)
    }

    async fn in_clusters(&self, all: &Clusters) -> Result<Measured> {
        let cluster = |((name, nodes), index)| all.cluster(name, index, nodes);
        let clusters: Vec<Cluster> = CLUSTERS.into_iter().zip(1..).map(cluster).collect();
        let clock = Clock::start();
        restore(&clusters, self.needs == Needs::Fresh).await?;
        if self.needs == Needs::Alone {
            namespaces::end(&clusters, None).await?;
        }
        try_join_all(clusters.iter().map(|cluster| namespaces::create(cluster, namespace()))).await?;
        eprintln!("{:.0?}: the case begins", clock.elapsed());
        let result = (self.body)(clusters.clone()).await;
        eprintln!("{:.0?}: the case has ended", clock.elapsed());
        if result.is_err() {
            for cluster in &clusters {
                eprintln!("{}", cluster.diagnostics().await);
            }
        }
        let ended = async {
            if self.needs == Needs::Fresh {
                return Ok(());
            }
            if result.is_err() {
                try_join_all(clusters.iter().map(|cluster| cluster.script("repair", &[]))).await?;
            }
            namespaces::collect(&clusters).await?;
            namespaces::end(&clusters, Some(namespace())).await
        };
        let ended = ended.await;
        result.and_then(|measured| ended.map(|()| measured))
    }

    fn outcome(&self, result: &Result<Measured>) -> Value {
        let Measured { gaps_ms, mut figures } = result.as_ref().cloned().unwrap_or_default();
        let lost = result.as_ref().err().and_then(|error| error.downcast_ref::<Lost>());
        figures["lost"] = lost.map_or(0, |lost| lost.lost).into();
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

/// Reverts whatever an earlier case has done to machines, links and agents. Cases that begin together take turns.
async fn restore(clusters: &[Cluster], fresh: bool) -> Result<()> {
    let lock = File::open(clusters[0].folder()?)?;
    lock.lock()?;
    try_join_all(clusters.iter().map(|cluster| cluster.script("repair", &[]))).await?;
    // One after the other: the last cluster that goes down removes the network of all.
    for cluster in clusters {
        let mark = cluster.folder()?.join(&cluster.name).join("other-mesh");
        if mark.exists() || (fresh && cluster.get("", "namespace", cluster::SYSTEM).await?.is_some()) {
            cluster.recreate().await?;
        }
        if fresh {
            File::create(mark)?;
        }
    }
    if fresh { Ok(()) } else { mesh::ready(clusters).await }
}
