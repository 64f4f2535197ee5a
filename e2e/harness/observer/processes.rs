//! Compares the members that the executor reports with the etcds that run.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use quorate_core::condition::Status;
use quorate_core::membership::quorum::Arithmetic;

use super::Observer;
use crate::sites::executes;

#[derive(Debug, Default)]
pub(super) struct Seen {
    /// Voters and learners, each time that they changed.
    sizes: Vec<(usize, usize)>,
    pub(super) most_learners: usize,
    pub(super) least_margin: Option<i64>,
    /// Voters without a running process at the last poll: only one that is missing twice counts.
    missing: BTreeSet<String>,
    /// Names of the etcds that ran at the last poll, and their peer addresses: a status names external members by those.
    running: BTreeSet<String>,
}

impl Seen {
    pub(super) fn forget(&mut self) {
        (self.sizes, self.least_margin, self.missing) = (Vec::new(), None, BTreeSet::new());
    }

    /// A status is older than the current list of processes, so it is compared with the previous one. For the same
    /// reason it can still list a member that etcd has `removed`, and that has ended therefore: that is no voter.
    fn note(&mut self, status: &Status, removed: impl Fn(&str) -> bool) {
        let voters = || status.members.iter().filter(|member| member.role == "voter");
        let size = (voters().count(), status.members.len() - voters().count());
        self.most_learners = self.most_learners.max(size.1);
        if self.sizes.last() != Some(&size) {
            self.sizes.push(size);
        }
        // The name of an etcd is that of its slot with its incarnation.
        let runs = |slot: &str| {
            self.running.iter().any(|name| name == slot || name.starts_with(&format!("{slot}-")))
        };
        let missing: BTreeSet<String> =
            voters().map(|voter| voter.name.clone()).filter(|slot| !runs(slot)).collect();
        let twice = |name| missing.contains(name) && self.missing.contains(name);
        let (gone, down): (Vec<_>, Vec<_>) =
            voters().filter(|voter| twice(&voter.name)).partition(|voter| removed(&voter.id));
        let left = size.0 - gone.len();
        let margin = Arithmetic::new(left, left - down.len()).margin();
        self.least_margin = Some(self.least_margin.map_or(margin, |least| least.min(margin)));
        self.missing = missing;
    }
}

impl Observer {
    pub(super) fn poll_processes(&self) {
        let mut running = BTreeSet::new();
        for etcd in self.etcds() {
            let url = etcd.flag("initial-advertise-peer-urls").map(|url| url.trim_start_matches("https://"));
            running.extend(etcd.flag("name").into_iter().chain(url).map(str::to_owned));
        }
        let statuses = self.watch.statuses();
        let seen = &mut self.seen().processes;
        if let Some(status) = statuses.values().find(executes).filter(|status| !status.members.is_empty()) {
            seen.note(status, |id| self.removed().is_ok_and(|all| all.iter().any(|(gone, _)| gone == id)));
        }
        seen.running = running;
    }

    /// Checks that these numbers of (voters, learners) occurred in this order, perhaps with others in between.
    pub fn passed(&self, expected: &[(usize, usize)]) -> Result<()> {
        self.poll_processes();
        let seen = &self.seen().processes.sizes;
        let mut sizes = seen.iter();
        let all = expected.iter().all(|size| sizes.any(|seen| seen == size));
        ensure!(all, "expected to pass through {expected:?}, saw {seen:?}");
        Ok(())
    }

    /// Checks that the number of voters was never this.
    pub fn never(&self, voters: usize) -> Result<()> {
        let sizes = &self.seen().processes.sizes;
        ensure!(sizes.iter().all(|(n, _)| *n != voters), "there were {voters} voters: {sizes:?}");
        Ok(())
    }
}

#[test]
fn a_voter_that_has_ended_counts_unless_etcd_has_removed_it() {
    let voter = |name: &str| quorate_core::condition::MemberStatus {
        name: name.into(),
        id: name.into(),
        role: "voter".into(),
        ..Default::default()
    };
    let status = Status { members: ["a", "b", "c", "d"].map(voter).into(), ..Status::default() };
    for (removed, margin) in [("d", 1), ("none", 0)] {
        let mut seen = Seen { running: ["a", "b", "c"].map(String::from).into(), ..Seen::default() };
        seen.note(&status, |id| id == removed);
        seen.note(&status, |id| id == removed);
        assert_eq!(seen.least_margin, Some(margin));
    }
}
