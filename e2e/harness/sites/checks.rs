//! What holds at the end of every case.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::{ConditionStatus, ConditionType, Status};
use quorate_link::etcd::EtcdClient;

use super::{Sites, WAIT_TIMEOUT, executes};
use crate::watch::{condition, settled};

/// The etcd clusters that a case has announced, besides the first one.
#[derive(Debug, Default)]
pub(super) struct Expected {
    bootstraps: AtomicUsize,
    external: AtomicUsize,
}

impl Sites {
    /// The case makes quorate create another etcd cluster, by a recovery or by using the name again. Without this
    /// announcement a second cluster fails the case.
    pub fn expect_another_cluster(&self) {
        self.expected.bootstraps.fetch_add(1, Ordering::Relaxed);
    }

    /// The case lets an etcd of another cluster answer at the address of a member.
    pub fn expect_external_cluster(&self) {
        self.expected.external.fetch_add(1, Ordering::Relaxed);
    }

    /// Checks the rules by the logs of the etcds, and that no cluster was seen that the case has not announced.
    fn check_rules(&self) -> Result<()> {
        let own = 1 + self.expected.bootstraps.load(Ordering::Relaxed);
        let (ids, most) = (self.watch.cluster_ids(), own + self.expected.external.load(Ordering::Relaxed));
        ensure!(ids.len() <= most, "more than {most} etcd clusters were seen: {ids:?}");
        self.observer.check_rules(own)
    }

    /// Checks by the etcds themselves that a settled federation has exactly the voters that its executor reports, and
    /// no learner or alarm. Returns a client of each voter.
    pub(crate) async fn check_members(&self) -> Result<Vec<EtcdClient>> {
        // No member may be about to restart with other settings.
        let updated = |status: &Status| {
            condition(status, ConditionType::AllMembersUpdated) == Some(ConditionStatus::True)
        };
        let executor = self.until_executor("members with the effective settings", updated).await?;
        let expected: BTreeSet<String> = executor.members.iter().map(|member| member.id.clone()).collect();
        let voters = self.voters_of(&executor).await?;
        for voter in &voters {
            let status = voter.status().await?;
            ensure!(!status.is_learner && status.errors.is_empty(), "{} sent {status:?}", voter.endpoint());
            for linearizable in [true, false] {
                let list = voter.member_list(linearizable).await?.members;
                let ids: BTreeSet<String> = list.iter().map(|member| format!("{:x}", member.id)).collect();
                ensure!(ids == expected, "{} lists {ids:?}, not {expected:?}", voter.endpoint());
                ensure!(list.iter().all(|member| !member.is_learner), "a learner is left: {list:?}");
            }
        }
        Ok(voters)
    }

    /// The HashKV that all voters have at a revision, by default the newest; with that revision.
    pub async fn common_hash(&self, revision: Option<i64>) -> Result<(i64, u32)> {
        let (voters, mut hashes) = (self.voters().await?, BTreeSet::new());
        let revision = revision.unwrap_or(voters.first().context("no voter")?.barrier().await?);
        for voter in &voters {
            voter.barrier().await?;
            hashes.insert(voter.with_deadline(WAIT_TIMEOUT).hash_kv(revision).await?.hash);
        }
        ensure!(hashes.len() == 1, "HashKV differs at revision {revision}: {hashes:?}");
        Ok((revision, hashes.pop_first().unwrap_or_default()))
    }

    /// Checks the rules, and the members and their data if the case leaves a settled federation of its own.
    pub(super) async fn check_what_is_left(&self) -> Result<()> {
        self.check_rules()?;
        let debug = |line: &String| {
            ["Some(", "Error {", "Status {", "Os {", "Custom {"].iter().any(|mark| line.contains(mark))
        };
        let unreadable = self.watch.messages().into_iter().find(debug);
        ensure!(unreadable.is_none(), "a status has contained a Debug value: {unreadable:?}");
        let statuses = self.watch.statuses();
        let Some(executor) = statuses.values().find(executes) else { return Ok(()) };
        let sites: Vec<String> = executor.members.iter().map(|member| member.site.clone()).collect();
        let external = executor.members.iter().any(|member| member.zone == "external");
        if !external && settled(&statuses, &sites, sites.len()) {
            let voters = self.check_members().await?;
            // etcd has no hash of the revision up to which a restore has compacted.
            voters.first().context("no voter")?.put("end of the case", "").await?;
            self.common_hash(None).await?;
        }
        Ok(())
    }
}
