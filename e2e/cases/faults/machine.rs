//! Scenarios with faults of a machine: a disk or a processor that stalls, clocks that jump.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::federation::{ELECTION, TestFederation};

use quorate_harness::sites::{FOUR, THREE, WAIT_TIMEOUT, on_sites};
use quorate_harness::skew::Skew;
use quorate_link::clock::Clock;
use rustix::process::Signal;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Scenarios],
    &[
        Case::new("s44_disk_stall_on_the_leader", s44),
        Case::new("s45_processor_starvation", s45),
        Case::new("s52_clocks_that_jump", s52),
    ],
);

/// S44: the leader is stopped, as by a stalled disk. Another member leads, and the old one is unknown, not dead; a
/// change that needs its removal waits, and it continues as a follower.
fn s44(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [leader, second, third] = federation.leader_and_followers().await?;
        let (id, term) = (federation.member(&leader)?, federation.term().await?);
        let etcd = federation.etcd_at(&leader).await?;
        let before = federation.observer.calls().await;
        federation.watch.from_now();
        etcd.signal(Signal::STOP);
        federation
            .until_executor("another leader that reports the old one as unknown", |status| {
                status.observed_from != leader
                    && status.members.iter().any(|m| m.id == id && m.state == "unknown")
            })
            .await?;
        let desired = [second.as_str(), third.as_str(), "south"];
        federation.apply_voters(&desired)?;
        // Its agent is reachable and its etcd does not answer: it is not lost, and the change waits for it.
        federation.reported(&[&format!("MemberUnresponsive: member {id} at site {leader}")]).await?;
        federation.writes().await?;
        federation.observer.untouched_since(&before).await?;
        ensure!(federation.etcds_at(&leader).iter().any(|e| e.pid == etcd.pid), "the stalled etcd was ended");
        etcd.signal(Signal::CONT);
        federation.settled(&desired).await?;
        ensure!(federation.term().await? > term, "no other member has led");
        federation.end_after_outage(&desired, 0, ELECTION..).await
    })
}

/// A control group with a limited share of a processor.
struct Throttle {
    group: PathBuf,
    parent: PathBuf,
}

impl Throttle {
    /// A millisecond of each second: less than what a leader needs for its heartbeats.
    fn new() -> Result<Self> {
        let name = format!("quorate-{}", std::process::id());
        let root = PathBuf::from("/sys/fs/cgroup");
        let unified = std::fs::read_to_string(root.join("cgroup.controllers")).unwrap_or_default();
        let parent = if unified.split_whitespace().any(|word| word == "cpu") {
            root.clone()
        } else {
            root.join("cpu")
        };
        let group = parent.join(name);
        if let Err(error) = std::fs::create_dir(&group) {
            bail!(
                "cannot make a control group at {} ({error}): this case needs root and writable cgroups",
                group.display()
            );
        }
        let throttle = Self { group, parent };
        if throttle.parent == root {
            // An error is ignored: the controller may be enabled already.
            let _ = std::fs::write(root.join("cgroup.subtree_control"), "+cpu");
            throttle.write("cpu.max", "1000 1000000")?;
        } else {
            throttle.write("cpu.cfs_period_us", "1000000")?;
            throttle.write("cpu.cfs_quota_us", "1000")?;
        }
        Ok(throttle)
    }

    fn write(&self, file: &str, text: &str) -> Result<()> {
        let file = self.group.join(file);
        std::fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))
    }

    fn take(&self, pid: i32) -> Result<()> {
        self.write("cgroup.procs", &pid.to_string())
    }

    fn release(&self) -> Result<()> {
        for pid in std::fs::read_to_string(self.group.join("cgroup.procs"))?.lines() {
            std::fs::write(self.parent.join("cgroup.procs"), pid)?;
        }
        Ok(())
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        let _ = self.release();
        let _ = std::fs::remove_dir(&self.group);
    }
}

/// S45: a leader without processor time loses its leadership, and so does the next one. After two such changes in five
/// minutes the membership is frozen.
fn s45(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let members = federation.members();
        let before = federation.observer.calls().await;
        let throttle = Throttle::new()?;
        for _ in 0..2 {
            let leader = federation.leader().await?;
            throttle.take(federation.etcd_at(&leader).await?.pid)?;
            federation.until_executor("another leader", |status| status.observed_from != leader).await?;
            throttle.release()?;
            federation.settled(&THREE).await?;
        }
        drop(throttle);
        federation.apply_voters(&["east", "north", "south"])?;
        federation
            .reported(&["Frozen=True LeaderUnstable", "I13 LeaderUnstable: 2 unplanned leader changes"])
            .await?;
        federation.writes().await?;
        federation.observer.untouched_since(&before).await?;
        federation.apply_voters(&THREE)?;
        federation.settled(&THREE).await?;
        ensure!(federation.members() == members, "members were replaced");
        federation.end_after_outage(&THREE, 0, ELECTION..).await
    })
}

/// S52: the wall clocks of agents and supervisors are hours apart and jump in the middle of every operation. No
/// decision depends on them.
fn s52(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let clocks = Skew::new(sites.folder().to_owned(), &sites.names)?;
        sites.apply(&sites.one_voter_each(&THREE))?;
        for site in FOUR {
            sites.start_with(site, |agent| clocks.rule(site, agent)).await?;
        }
        sites.settled(&THREE).await?;
        let writer = sites.start_writer().await?;
        let federation = TestFederation::with_writer(sites, writer);
        // Sets the clocks apart; called again in the middle of each operation.
        let jump = |first: &str, second: &str| -> Result<()> {
            for (site, offset) in [("east", first), ("west", second), ("north", first), ("south", second)] {
                clocks.set(site, offset)?;
            }
            Ok(())
        };
        // New certificates are valid from an hour before their agent's clock: no issuer is further ahead of the others.
        jump("+1h", "+0")?;
        let old = federation.member("west")?;
        federation.wipe("west")?;
        federation.until_executor("two voters", |status| status.arithmetic.voters == 2).await?;
        jump("+0", "-1h")?;
        federation.replaced("west", &old, &THREE).await?;
        let skewed = Clock::start();
        federation.apply_voters(&["east", "north", "south"])?;
        federation.until_executor("four voters", |status| status.arithmetic.voters == 4).await?;
        jump("+1h", "-1h")?;
        federation.settled(&["east", "north", "south"]).await?;
        ensure!(skewed.elapsed() < WAIT_TIMEOUT + Duration::from_mins(1), "it took {:?}", skewed.elapsed());
        ensure!(
            !federation.watch.messages().iter().any(|line| line.contains("dead")),
            "a member was reported as dead"
        );
        federation.end(&["east", "north", "south"], 0..).await
    })
}
