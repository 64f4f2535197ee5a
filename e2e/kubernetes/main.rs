//! Agents as pods in three real Kubernetes clusters. `make e2e-kubernetes` starts the clusters and runs this; without
//! them there is nothing to list. The last line on stdout is one JSON object.

mod applications;
mod backups;
mod birth;
mod bounds;
mod bucket;
mod changes;
mod cluster;
mod connect;
mod disruptions;
mod endings;
mod history;
mod how_to;
mod issuer;
mod losses;
mod mesh;
mod planned;
mod platform;
mod ports;
mod rights;
mod writer;
mod writes;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Result;
use futures::future::LocalBoxFuture;
use libtest_mimic::{Arguments, Failed, Trial};
use quorate_link::clock::Clock;
use serde_json::{Value, json};

use crate::cluster::{Cluster, Clusters};
use crate::writes::Lost;

/// The results of a case.
#[derive(Debug, Clone, Default)]
pub(crate) struct Measured {
    /// The longest gap between acknowledged writes in each cluster, ms.
    gaps_ms: BTreeMap<String, u64>,
    /// How long it took from the manifest to the last voter.
    quorate: Option<Duration>,
}

/// One case: its name, and what it does.
type Case = (&'static str, fn(Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>>);

/// The clusters, each with the number of its nodes, as `e2e/stack/kubernetes.sh` starts them.
const CLUSTERS: [(&str, u8); 3] = [("east", 1), ("west", 2), ("north", 3)];

/// The cases of the short form: an etcd is bootstrapped, loses a pod, a volume, a whole cluster, the objects of its
/// agents and most of its data, and outlives its agents.
const SHORT: [&str; 7] = [
    "birth::the_same_file_in_three_clusters",
    "losses::a_pod_is_deleted",
    "losses::a_volume_is_deleted",
    "losses::a_cluster_is_switched_off_and_on",
    "applications::whatever_the_agent_made_comes_back",
    "backups::two_volumes_are_lost_at_once_and_all_of_it_comes_back",
    "endings::uninstalled_agents_leave_etcd_and_data_alone",
];

/// The results of all cases.
#[derive(Debug, Default)]
struct Totals {
    lost: usize,
    /// Lost writes that a backup or a surviving member had; only the backup cases count them.
    lost_before_cut: usize,
    quorate: Option<Duration>,
    gaps_ms: BTreeMap<&'static str, BTreeMap<String, u64>>,
}

impl Totals {
    fn add(&mut self, name: &'static str, result: &Result<Measured>) {
        match result {
            Ok(Measured { gaps_ms, quorate }) => {
                if !gaps_ms.is_empty() {
                    self.gaps_ms.insert(name, gaps_ms.clone());
                }
                self.quorate = self.quorate.or(*quorate);
            }
            Err(error) => {
                let lost = error.downcast_ref::<Lost>().map_or(0, |lost| lost.lost);
                self.lost += lost;
                self.lost_before_cut += if name.starts_with("backups::") { lost } else { 0 };
            }
        }
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::from_args();
    let Some(all) = Clusters::of_environment() else {
        return libtest_mimic::run(&arguments, Vec::new()).exit_code();
    };
    let clusters: Vec<Cluster> =
        CLUSTERS.into_iter().zip(1..).map(|((name, nodes), index)| all.cluster(name, index, nodes)).collect();
    let totals: Arc<Mutex<Totals>> = Arc::default();
    let cases = [
        birth::CASES,
        // Early: their limits are for an otherwise idle machine, with clusters that hold nothing else.
        applications::CASES,
        birth::CROWD,
        how_to::CASES,
        bounds::CASES,
        losses::CASES,
        disruptions::CASES,
        changes::CASES,
        planned::CASES,
        connect::CASES,
        platform::CASES,
        backups::CASES,
        history::CASES,
        endings::CASES,
        rights::cases(),
        endings::LAST,
    ];
    let short = std::env::var_os("QUORATE_SHORT").is_some();
    let wanted = cases.concat().into_iter().filter(|(name, _)| !short || SHORT.contains(name));
    let trials = wanted.map(|(name, case)| {
        let (clusters, totals) = (clusters.clone(), Arc::clone(&totals));
        Trial::test(name, move || {
            let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
            let clock = Clock::start();
            let result = runtime.block_on(async {
                let result = case(clusters.clone()).await;
                if result.is_err() {
                    // Printed at once, not with the others at the end.
                    for cluster in &clusters {
                        eprintln!("{}", cluster.told().await);
                    }
                }
                result
            });
            totals.lock().unwrap_or_else(PoisonError::into_inner).add(name, &result);
            let result = result.map_err(|error| format!("{error:#}"));
            eprintln!("{name}: {:.0?}, {result:?}", clock.elapsed());
            result.map(drop).map_err(Failed::from)
        })
    });
    let conclusion = libtest_mimic::run(&arguments, trials.collect());
    if !arguments.list {
        let (passed, failed) = (conclusion.num_passed, conclusion.num_failed);
        let Totals { lost, lost_before_cut, quorate, gaps_ms } =
            &*totals.lock().unwrap_or_else(PoisonError::into_inner);
        let quorate_s = quorate.map(|time| time.as_secs());
        let mut totals = json!({
            "tests": passed + failed, "passed": passed, "failed": failed, "lost": lost + applications::lost(),
            "lost_acknowledged_before_cut": lost_before_cut,
            "quorate_s": quorate_s, "gaps_ms": gaps_ms,
        });
        if let (Some(totals), Value::Object(figures)) = (totals.as_object_mut(), applications::figures()) {
            totals.extend(figures);
        }
        println!("{totals}");
        if let Some(found) = &*rights::FOUND.lock().unwrap_or_else(PoisonError::into_inner) {
            println!("{found}");
        }
    }
    conclusion.exit_code()
}
