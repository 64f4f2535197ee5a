//! C. Machine faults: a disk or a processor that stalls, clocks that jump.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_demo::process::log_file;
use quorate_e2e::field::UP;
use quorate_e2e::skew::Skew;
use quorate_e2e::suite::{ALL, Case, Minor, Outcome, on_sites};
use quorate_link::clock::Clock;
use rustix::process::Signal;

use crate::stage::{FOUR, PATIENCE, Stage, THREE};
use crate::witness::Witness;

pub(crate) const CASES: &[Case] = &[
    Case { name: "s44_disk_stall_on_the_leader", minors: ALL, short: None, run: s44 },
    Case { name: "s45_processor_starvation", minors: ALL, short: None, run: s45 },
    Case { name: "s52_clocks_that_jump", minors: ALL, short: None, run: s52 },
];

/// S44: the leader is stopped, as by a stalled disk. Another member leads, and the old one is unknown, not dead; a
/// change that needs its removal waits, and it continues as a follower.
fn s44(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, &[], |field| async move {
        let stage = Stage::raise(field, &THREE).await?;
        let [leader, second, third] = stage.cast().await?;
        let (id, term) = (stage.member(&leader)?, stage.term().await?);
        let etcd = stage.etcd(&leader).await?;
        let before = stage.witness.calls().await;
        stage.field.watch.from_now();
        etcd.signal(Signal::STOP);
        stage
            .executing("another leader that reports the old one as unknown", |status| {
                status.observed_from != leader
                    && status.members.iter().any(|m| m.id == id && m.state == "unknown")
            })
            .await?;
        let wished = [second.as_str(), third.as_str(), "south"];
        stage.wish(&wished)?;
        // Its agent is reachable and its etcd does not answer: it is not lost, and the change waits for it.
        stage.said(&[&format!("Starting: member {id} at site {leader}")]).await?;
        stage.writes().await?;
        stage.witness.untouched_since(&before).await?;
        ensure!(stage.etcds(&leader).iter().any(|e| e.pid == etcd.pid), "the stalled etcd was ended");
        etcd.signal(Signal::CONT);
        stage.settled(&wished).await?;
        ensure!(stage.term().await? > term, "no other member has led");
        stage.end(&wished, 0).await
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
    on_sites(minor, &FOUR, &[], |field| async move {
        let stage = Stage::raise(field, &THREE).await?;
        let members = stage.field.members();
        let before = stage.witness.calls().await;
        let throttle = Throttle::new()?;
        for _ in 0..2 {
            let leader = stage.field.leader().await?;
            throttle.take(stage.etcd(&leader).await?.pid)?;
            stage.executing("another leader", |status| status.observed_from != leader).await?;
            throttle.release()?;
            stage.settled(&THREE).await?;
        }
        drop(throttle);
        stage.wish(&["east", "north", "south"])?;
        stage.said(&["Frozen=True LeaderUnstable", "I13 LeaderUnstable: 2 unplanned leader changes"]).await?;
        stage.writes().await?;
        stage.witness.untouched_since(&before).await?;
        stage.wish(&THREE)?;
        stage.settled(&THREE).await?;
        ensure!(stage.field.members() == members, "members were replaced");
        stage.end(&THREE, 0).await
    })
}

/// S52: the wall clocks of agents and supervisors are hours apart and jump in the middle of every operation. No
/// decision depends on them.
fn s52(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, &[], |field| async move {
        let clocks = Skew::new(field.folder().to_owned(), &field.sites)?;
        let witness = Witness::start(&field);
        field.apply(&field.spec(&THREE, &["members: 3"]))?;
        for site in &field.mesh.sites {
            let mut agent = field.mesh.command(site);
            agent.args(["agent", "--config"]).arg(site.config());
            clocks.rule(&site.name, &mut agent);
            let log = log_file(&site.log())?;
            drop(agent.stdout(log.try_clone()?).stderr(log).spawn()?);
        }
        for site in &field.mesh.sites {
            field.mesh.up(site, UP).await?;
        }
        field.until_settled(&field.in_spec(&field.spec(&THREE, &[])), 3).await?;
        let writer = field.writer().await?;
        let stage = Stage { field: std::sync::Arc::clone(&field), writer, witness };
        // Sets the clocks apart; called again in the middle of each operation.
        let jump = |first: &str, second: &str| -> Result<()> {
            for (site, offset) in [("east", first), ("west", second), ("north", first), ("south", second)] {
                clocks.set(site, offset)?;
            }
            Ok(())
        };
        // New certificates are valid from an hour before their agent's clock: no issuer is further ahead of the others.
        jump("+1h", "+0")?;
        let old = stage.member("west")?;
        stage.wipe("west")?;
        stage.executing("two voters", |status| status.arithmetic.voters == 2).await?;
        jump("+0", "-1h")?;
        stage.replaced("west", &old, &THREE).await?;
        let skewed = Clock::start();
        stage.wish(&["east", "north", "south"])?;
        stage.executing("four voters", |status| status.arithmetic.voters == 4).await?;
        jump("+1h", "-1h")?;
        stage.settled(&["east", "north", "south"]).await?;
        ensure!(skewed.elapsed() < PATIENCE + Duration::from_mins(1), "it took {:?}", skewed.elapsed());
        ensure!(
            !stage.field.watch.said().iter().any(|line| line.contains("dead")),
            "a member was reported as dead"
        );
        stage.end(&["east", "north", "south"], 0).await
    })
}
