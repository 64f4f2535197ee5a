//! How many etcds were bootstrapped at a time, by the logs that the agents have written to their nodes.
//!
//! The statuses cannot tell that: an overloaded API server shows those of several minutes at once.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use anyhow::Result;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use crate::cluster::{Cluster, SYSTEM, namespace};

/// By the manual a bootstrap gives up its place after two minutes without a step. A step may be logged 20 s late.
const STUCK: SignedDuration = SignedDuration::from_secs(100);

#[derive(Debug, Default)]
struct Bootstrap {
    begun: Option<Timestamp>,
    /// Each promotion, and whether the site that applies the limit has made it. That site learns of the others later.
    promotions: Vec<(Timestamp, bool)>,
}

impl Bootstrap {
    fn is_underway(&self, now: Timestamp) -> bool {
        let known = self.promotions.iter().filter(|(_, own)| *own).map(|(at, _)| *at);
        let progresses = known.chain(self.begun).any(|at| at <= now && now.duration_since(at) < STUCK);
        // Three voters take two promotions.
        progresses && self.promotions.iter().filter(|(at, _)| *at <= now).count() < 2
    }
}

/// The most bootstraps of three voters that were underway when one of them began. The first cluster begins all.
pub(super) fn most_at_once(clusters: &[Cluster]) -> Result<usize> {
    let mut all: BTreeMap<String, Bootstrap> = BTreeMap::new();
    let prefix = format!("{}/", namespace());
    for (index, cluster) in clusters.iter().enumerate() {
        for line in agent_log(cluster)? {
            let federation = line["federation"].as_str().filter(|name| name.starts_with(&prefix));
            let (Some(federation), Some(at)) = (federation, line["timestamp"].as_str()) else { continue };
            let (bootstrap, at) = (all.entry(federation.to_owned()).or_default(), at.parse()?);
            // The ballot is the first thing in the record, and it is logged only when the write has succeeded.
            if index == 0 && (line["event"] == "BallotMinted" || line["what"] == "record") {
                bootstrap.begun = Some(bootstrap.begun.map_or(at, |begun| begun.min(at)));
            } else if line["event"] == "LearnerPromoted" {
                bootstrap.promotions.push((at, index == 0));
            }
        }
    }
    let underway = |now| all.values().filter(|bootstrap| bootstrap.is_underway(now)).count();
    Ok(all.values().filter_map(|bootstrap| bootstrap.begun).map(underway).max().unwrap_or_default())
}

/// The lines of all replicas, as far as the kubelets have kept them.
fn agent_log(cluster: &Cluster) -> Result<Vec<Value>> {
    let entries = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten();
    let nodes = entries(cluster.folder()?.join(&cluster.name));
    let pods = nodes.flat_map(|node| entries(node.path().join("pods")));
    let agents = pods.filter(|pod| pod.file_name().to_string_lossy().starts_with(SYSTEM));
    let logs = agents.flat_map(|pod| entries(pod.path().join("agent")));
    let text: String = logs.filter_map(|log| fs::read_to_string(log.path()).ok()).collect();
    // The runtime puts the time and the stream before each line.
    Ok(text.lines().filter_map(|line| serde_json::from_str(&line[line.find('{')?..]).ok()).collect())
}
