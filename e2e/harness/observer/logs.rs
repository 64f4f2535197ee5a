//! What the etcds have logged about their starts and members, and the rules that follow from that.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use jiff::Timestamp;
use serde_json::Value;

use super::Observer;
use crate::mesh::{NAMESPACE, TRUST_DOMAIN};
use crate::process::{Kind, Process};
use crate::sites::FEDERATION;

/// The token of an etcd that a case starts with the command line of a member.
pub const EXTERNAL_TOKEN: &str = "external";

/// An added member, as etcd logged it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Added {
    /// Its id.
    pub id: String,
    /// Its peer URL.
    pub url: String,
    /// Whether it was added as a learner.
    pub learner: bool,
    /// When.
    pub at: Timestamp,
}

/// A start of an etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Started {
    /// Only its command line is known.
    pub process: Process,
    /// When.
    pub at: Timestamp,
}

/// Whether an etcd was started to bootstrap a cluster.
pub fn is_new(etcd: &Process) -> bool {
    etcd.flag("initial-cluster-state") == Some("new")
}

/// The logs of the members of one federation.
#[derive(Debug, Default)]
pub struct Logs(pub Vec<PathBuf>);

impl Logs {
    fn read<T>(&self, message: &str, read: impl Fn(&Value, Timestamp) -> Option<T>) -> Result<Vec<T>> {
        let (mut found, message) = (Vec::new(), format!("\"msg\":\"{message}\""));
        for log in &self.0 {
            let text = std::fs::read_to_string(log).with_context(|| format!("reading {}", log.display()))?;
            // The last line of a running etcd may be incomplete.
            for line in
                text.split_inclusive('\n').filter(|line| line.ends_with('\n') && line.contains(&message))
            {
                let line: Value = serde_json::from_str(line)?;
                let value = line["ts"].as_str().and_then(|at| read(&line, at.parse().ok()?));
                found.push(value.with_context(|| format!("not understood: {line}"))?);
            }
        }
        Ok(found)
    }

    /// Every start of an etcd, in order of time.
    pub fn starts(&self) -> Result<Vec<Started>> {
        let mut starts = self.read("Running: ", |line, at| {
            let args = serde_json::from_value(line["args"].clone()).ok()?;
            Some(Started { process: Process { pid: 0, kind: Kind::Etcd, site: String::new(), args }, at })
        })?;
        starts.retain(|start| start.process.flag("initial-cluster-token") != Some(EXTERNAL_TOKEN));
        starts.sort_by_key(|start| start.at);
        Ok(starts)
    }

    fn added(&self) -> Result<Vec<Added>> {
        self.read("added member", |line, at| {
            Some(Added {
                id: line["added-peer-id"].as_str()?.to_owned(),
                url: line["added-peer-peer-urls"][0].as_str()?.to_owned(),
                learner: line["added-peer-is-learner"].as_bool()?,
                at,
            })
        })
    }

    /// The id of every cluster that a member has served.
    pub fn cluster_ids(&self) -> Result<BTreeSet<String>> {
        let id = |line: &Value, _| line["cluster-id"].as_str().map(str::to_owned);
        Ok(self.read("published local member to cluster through raft", id)?.into_iter().collect())
    }

    /// Checks the rules for a federation for which quorate was to create at most so many etcd clusters. The peer URLs of
    /// quorate's members contain `domain`.
    pub fn check_rules(&self, clusters: usize, domain: &str) -> Result<()> {
        let etcds: Vec<Process> = self.starts()?.into_iter().map(|start| start.process).collect();
        let own: Vec<Added> = self.added()?.into_iter().filter(|added| added.url.contains(domain)).collect();
        check(&etcds, &own, clusters)
    }
}

/// How often the etcd with this log has transferred leadership on request. One that shuts down does so by itself.
fn requested_transfers(log: &str) -> u64 {
    let (mut transfers, mut closing) = (0, false);
    for line in log.lines() {
        match line.split_once("\"msg\":\"").and_then(|(_, rest)| rest.split('"').next()) {
            Some("Running: ") => closing = false,
            Some("closing etcd server") => closing = true,
            Some("leadership transfer finished") if !closing => transfers += 1,
            _ => {}
        }
    }
    transfers
}

/// The rules of [`Logs::check_rules`], for these starts and these members of quorate.
fn check(etcds: &[Process], added: &[Added], clusters: usize) -> Result<()> {
    // A recovery from a survivor replays its log in an etcd on a copy, which is never a member (src/member/rescue.rs). So
    // does a superseded site.
    let is_copy = |dir: &str| dir.ends_with("/rescue/data") || dir.ends_with("/replay/data");
    let replays = |etcd: &Process| etcd.flag("data-dir").is_some_and(is_copy);
    let etcds: Vec<&Process> = etcds.iter().filter(|etcd| clusters == 1 || !replays(etcd)).collect();
    for etcd in &etcds {
        for forbidden in ["force-new-cluster", "max-learners", "experimental-max-learners"] {
            ensure!(etcd.flag(forbidden).is_none(), "etcd was started with --{forbidden}: {:?}", etcd.args);
        }
    }
    let seed = |etcd| (Process::flag(etcd, "initial-cluster-token"), etcd.flag("name"));
    let seeds: BTreeSet<_> = etcds.iter().copied().filter(|etcd| is_new(etcd)).map(seed).collect();
    let tokens: BTreeSet<_> = seeds.iter().map(|(token, _)| token).collect();
    let one_each = seeds.len() == tokens.len() && seeds.len() <= clusters;
    ensure!(one_each, "too many etcds were started with state new (I7): {seeds:?}");
    // A member's URL may change; its data directory does not.
    let mut folders: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for etcd in etcds {
        folders.entry(etcd.flag("name").unwrap_or_default()).or_default().extend(etcd.flag("data-dir"));
    }
    let shared = folders.iter().find(|(_, folders)| folders.len() > 1);
    ensure!(shared.is_none(), "two members had one name: {shared:?}");
    // Of quorate's members only a seed begins as a voter.
    let own = added.iter().filter(|added| !added.learner);
    let voters: BTreeSet<&str> = own.map(|added| added.id.as_str()).collect();
    ensure!(voters.len() <= clusters, "members were added as voters: {voters:?} of {added:?}");
    Ok(())
}

impl Observer {
    /// The logs of all sites, by the folder of their federation.
    fn all_logs(&self) -> BTreeMap<String, Logs> {
        let entries = |folder: PathBuf| std::fs::read_dir(folder).into_iter().flatten().flatten();
        let mut all: BTreeMap<String, Logs> = BTreeMap::new();
        for federation in self.mesh.sites.iter().flat_map(|site| entries(site.state().join("federations"))) {
            let logs =
                entries(federation.path().join("members")).map(|member| member.path().join("etcd.log"));
            let name = federation.file_name().to_string_lossy().into_owned();
            all.entry(name).or_default().0.extend(logs.filter(|log| log.is_file()));
        }
        all
    }

    fn logs(&self) -> Logs {
        self.all_logs().remove(&format!("{NAMESPACE}.{FEDERATION}")).unwrap_or_default()
    }

    /// Every start of an etcd in order of time, including processes that exited at once.
    pub fn starts(&self) -> Result<Vec<Started>> {
        self.logs().starts()
    }

    /// Every member that some etcd saw added.
    pub fn added(&self) -> Result<Vec<Added>> {
        self.logs().added()
    }

    /// Every member that some etcd saw removed: its id, and when.
    pub fn removed(&self) -> Result<Vec<(String, Timestamp)>> {
        self.logs().read("removed member", |line, at| {
            Some((line["removed-remote-peer-id"].as_str()?.to_owned(), at))
        })
    }

    /// The successful `MoveLeader` calls in each log.
    pub(super) fn transfers(&self) -> Vec<(PathBuf, u64)> {
        let count = |log: PathBuf| {
            let transfers = requested_transfers(&std::fs::read_to_string(&log).ok()?);
            Some((log, transfers))
        };
        self.logs().0.into_iter().filter_map(count).collect()
    }

    /// Whether the log of any etcd contains these words.
    pub fn etcd_logged(&self, words: &str) -> bool {
        self.logs().0.iter().any(|log| std::fs::read_to_string(log).unwrap_or_default().contains(words))
    }

    /// Checks the rules that hold in every case, for every federation of the sites.
    pub(crate) fn check_rules(&self, clusters: usize) -> Result<()> {
        let most = self.seen().processes.most_learners;
        ensure!(most <= 1, "there were {most} learners at once (I1)");
        for (federation, logs) in self.all_logs() {
            logs.check_rules(clusters, TRUST_DOMAIN).context(federation)?;
        }
        Ok(())
    }
}

#[test]
fn each_rule_can_be_broken() {
    let etcd = |line: &str| Process {
        pid: 0,
        kind: Kind::Etcd,
        site: String::new(),
        args: line.split(' ').map(|flag| format!("--{flag}")).collect(),
    };
    let seed =
        |name, token| etcd(&format!("name={name} initial-cluster-state=new initial-cluster-token={token}"));
    let voter = |id: &str| Added { id: id.into(), url: String::new(), learner: false, at: Timestamp::MIN };
    assert!(check(&[seed("a", 1), seed("a", 1)], &[voter("1")], 1).is_ok());
    assert!(check(&[seed("a", 1), seed("b", 2)], &[], 2).is_ok());
    assert!(check(&[seed("a", 1), seed("b", 2)], &[], 1).is_err());
    assert!(check(&[seed("a", 1), seed("b", 1)], &[], 2).is_err());
    assert!(check(&[etcd("force-new-cluster=true")], &[], 1).is_err());
    assert!(check(&[etcd("force-new-cluster=true data-dir=a/data")], &[], 2).is_err());
    assert!(check(&[etcd("force-new-cluster=true data-dir=a/rescue/data")], &[], 1).is_err());
    assert!(check(&[etcd("force-new-cluster=true data-dir=a/rescue/data")], &[], 2).is_ok());
    assert!(check(&[etcd("name=a data-dir=x"), etcd("name=a data-dir=y")], &[], 1).is_err());
    assert!(check(&[], &[voter("1"), voter("2")], 1).is_err());
}

#[test]
fn a_transfer_at_shutdown_was_not_requested() {
    let (start, transfer, close) = ("Running: ", "leadership transfer finished", "closing etcd server");
    let log = [start, transfer, close, transfer, start, "leadership transfer starting", transfer];
    assert_eq!(requested_transfers(&log.map(|message| format!("{{\"msg\":\"{message}\"}}\n")).concat()), 2);
}
