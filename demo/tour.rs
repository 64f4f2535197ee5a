//! The tour: scale up, wipe a follower and the leader, kill sites, replace a site, move everything, and verify that no
//! write was lost; then lose two of three disks, and restore a backup.

mod disaster;
mod moves;

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use quorate_link::etcd::EtcdClient;
use serde::Serialize;

use super::application::{Application, Home};
use super::{RunningDemo, UP};
use quorate_harness::bare::{Bare, Timers};
use quorate_harness::mesh::{Site, wipe};
use quorate_harness::process::Kind;
use quorate_harness::verify::verify;
use quorate_harness::watch::{Statuses, Watch, member_ids, settled, table};
use quorate_harness::writer::{self, Gap, Writer, ms};

/// How often the leader's site is killed, and the leader of the bare cluster: elections take a random time.
const ROUNDS: usize = 9;
const VOTERS: usize = 3;

const QUORATE: Duration = Duration::from_mins(1);
const SETTLED: Duration = Duration::from_mins(5);
const FAILOVER: Duration = Duration::from_secs(30);
/// Time between two kills.
const BETWEEN: Duration = Duration::from_secs(1);
/// Longer than the minimum time between two changes, so that each loss is measured in an idle cluster.
const STABLE: Duration = Duration::from_secs(6);
/// A response that was sent before the leader was killed can still arrive during this time.
const IN_FLIGHT: Duration = Duration::from_millis(300);

/// The figures in the JSON output. The first twelve are guaranteed, in this order.
#[derive(Debug, Default, Serialize)]
struct Figures {
    etcd: String,
    acknowledged: usize,
    lost: usize,
    cluster_ids: usize,
    quorate_ms: u64,
    voters_ms: u64,
    replace_ms: u64,
    planned_gap_ms: u64,
    failover_gap_ms: u64,
    failover_bare_ms: u64,
    swap_ms: u64,
    move_gap_ms: u64,
    move_ms: u64,
    balanced_ms: u64,
    backup_sites: usize,
    dr_recovered_revision: i64,
    dr_loss_revisions: i64,
    dr_ms: u64,
    dr_hash_ok: bool,
    replaced_follower_ms: u64,
    replaced_leader_ms: u64,
    planned_gaps_ms: Vec<(&'static str, u64)>,
    failover_gaps_ms: Vec<u64>,
    failover_bare_gaps_ms: Vec<u64>,
    retried_puts: usize,
    seconds: u64,
}

impl Figures {
    fn planned(&mut self, what: &'static str, gap: Gap) {
        self.planned_gap_ms = self.planned_gap_ms.max(gap.ms());
        self.planned_gaps_ms.push((what, gap.ms()));
    }
}

struct Tour<'a> {
    stage: &'a RunningDemo,
    /// When the last agent was up.
    zero: Duration,
    watch: Watch,
    /// The site of the application. It stays in the spec all the time, although it has no member for a while.
    home: Home,
    application: Application,
    figures: Figures,
}

pub(super) async fn run(stage: &RunningDemo) -> Result<ExitCode> {
    let begun = stage.clock.elapsed();
    let mut tour = Box::pin(begin(stage)).await?;
    tour.grow().await?;
    tour.first_backups().await?;
    for leader in [false, true] {
        tour.wipe(leader).await?;
    }
    tour.move_leader().await?;
    Box::pin(tour.failover()).await?;
    Box::pin(tour.swap()).await?;
    Box::pin(tour.move_everything()).await?;
    let good = tour.prove().await? & Box::pin(tour.disaster()).await?;
    tour.figures.seconds = stage.clock.elapsed().saturating_sub(begun).as_secs();
    tour.summary()?;
    tour.watch.stop().await;
    stage.story.result(&tour.figures);
    Ok(if good { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Starts the agents; time counts from the moment when the last one is up.
async fn begin(stage: &RunningDemo) -> Result<Tour<'_>> {
    let story = &stage.story;
    story.chapter("four sites, each with its own agent, trust roots and state folder");
    let zero = stage.raise().await?;
    story.chapter("bootstrap: one ballot, one seed, then learner by learner to three voters");
    let watch = stage.watch();
    let home = Home::at(&stage.mesh, stage.mesh.site(stage.sites.last().context("no sites")?)?);
    let application = Application::start(home.clone(), stage.clock, QUORATE).await?;
    let figures = Figures { etcd: stage.version.clone(), ..Figures::default() };
    Ok(Tour { stage, zero, watch, home, application, figures })
}

impl<'a> Tour<'a> {
    fn now(&self) -> Duration {
        self.stage.clock.elapsed()
    }

    /// A gap with its time.
    fn gap(&self, gap: Gap) -> String {
        format!("{} ms (at {:.2} s)", gap.ms(), self.stage.story.seconds(gap.from))
    }

    fn announce(&self, text: &str) {
        self.stage.story.announce(text);
    }

    /// Waits for the first acknowledgement after `then`.
    async fn acknowledged(&self, writer: &Writer, then: Duration, timeout: Duration) -> Result<()> {
        while writer.last().is_none_or(|last| last <= then) {
            if self.now() > then + timeout {
                let error = writer.last_error().unwrap_or_else(|| "no attempt has failed".to_owned());
                let how = self.watch.describe();
                bail!(
                    "waited {} s for an acknowledged write ({error}); current state:\n{how}",
                    timeout.as_secs()
                );
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }

    /// Waits until every site sees three live voters, none of which is in `old`.
    async fn settled(&self, what: &str, old: &BTreeSet<String>) -> Result<()> {
        let sites = &self.stage.sites;
        let good = |statuses: &Statuses| {
            let new = sites.iter().all(|site| member_ids(statuses, site).is_disjoint(old));
            new && settled(statuses, sites, VOTERS)
        };
        self.watch.until(what, SETTLED, good).await.map(drop)
    }

    fn show_members(&self) {
        if let Some(status) = self.watch.statuses().values().next() {
            self.stage.story.more(table(status).trim_start_matches('\n'));
        }
    }

    async fn leader(&self) -> Result<&'a Site> {
        let begun = self.now();
        let stage: &'a RunningDemo = self.stage;
        loop {
            match stage.mesh.leader().await {
                Some(site) => return Ok(site),
                None if self.now() > begun + FAILOVER => bail!("no leader:\n{}", self.watch.describe()),
                None => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    }

    async fn grow(&mut self) -> Result<()> {
        self.acknowledged(&self.application.writer, Duration::ZERO, QUORATE).await?;
        let first = self.application.writer.first().context("no acknowledged write")?;
        self.figures.quorate_ms = ms(first.saturating_sub(self.zero));
        self.announce(&format!(
            "first acknowledged write, {} ms after the last agent was up",
            self.figures.quorate_ms
        ));
        self.settled("three settled voters", &BTreeSet::new()).await?;
        self.figures.voters_ms = ms(self.now().saturating_sub(self.zero));
        let gap = self.application.writer.longest_gap(first, self.now());
        self.figures.planned("growth", gap);
        self.announce(&format!(
            "three settled voters; longest gap between acknowledged writes {}",
            self.gap(gap)
        ));
        self.show_members();
        Ok(())
    }

    /// Kills an etcd and empties its data directory.
    async fn wipe(&mut self, leader: bool) -> Result<()> {
        let word = if leader { "leader" } else { "follower" };
        self.stage.story.chapter(&format!("the {word}'s data directory is lost"));
        self.stable(&self.application.writer, STABLE).await?;
        let leading = self.leader().await?.name.clone();
        let follower = self.stage.sites.iter().find(|site| **site != leading).context("no follower")?;
        let name = if leader { &leading } else { follower };
        let site = self.stage.mesh.site(name)?;
        let statuses = self.watch.statuses();
        let old = member_ids(&statuses, name);
        let at = self.now();
        wipe(&self.stage.mesh, site)?;
        self.announce(&format!("killed etcd of {name} (member {}) and removed its data", join(&old)));
        self.settled(&format!("a new member at {name}, and three settled voters"), &old).await?;
        let took = ms(self.now().saturating_sub(at));
        // The gap of the kill itself does not count as planned; the failover measures it, compared with a bare etcd.
        let own = self.application.writer.longest_gap_beginning(at.saturating_sub(IN_FLIGHT), at + IN_FLIGHT);
        let from = if leader { own.to + Duration::from_micros(1) } else { at };
        let gap = self.application.writer.longest_gap(from, self.now());
        self.figures.replace_ms = self.figures.replace_ms.max(took);
        if leader {
            self.figures.replaced_leader_ms = took;
            self.figures.planned("replace leader", gap);
        } else {
            self.figures.replaced_follower_ms = took;
            self.figures.planned("replace follower", gap);
        }
        let election =
            if leader { format!(", after {} ms for the election", own.ms()) } else { String::new() };
        let gap = self.gap(gap);
        self.announce(&format!("three settled voters {took} ms after the loss; longest gap {gap}{election}"));
        self.show_members();
        Ok(())
    }

    /// Transfers the leadership while the writer runs.
    async fn move_leader(&mut self) -> Result<()> {
        self.stage.story.chapter("the leadership moves to another site");
        let from = self.leader().await?;
        let to = self.stage.sites.iter().find(|name| **name != from.name).context("no other site")?;
        let target = self.stage.mesh.site(to)?.client().await?.status().await?.header.member_id;
        let at = self.now();
        from.client().await?.move_leader(target).await.context("moving the leader")?;
        let timeout = at + FAILOVER;
        while self.leader().await?.name != *to {
            if self.now() > timeout {
                bail!("{to} is not the leader {} s after the request", FAILOVER.as_secs());
            }
        }
        // A put that was dropped shows up as a gap only after its deadline.
        self.acknowledged(&self.application.writer, self.now() + writer::DEADLINE, FAILOVER).await?;
        let gap = self.application.writer.longest_gap(at, self.now());
        self.figures.planned("leader move", gap);
        self.announce(&format!(
            "{} transferred the leadership to {to}; longest gap {}",
            from.name,
            self.gap(gap)
        ));
        Ok(())
    }

    /// Kills the leader's site, and the leader of a bare cluster, in turn.
    async fn failover(&mut self) -> Result<()> {
        let RunningDemo { mesh, sites, etcd, .. } = self.stage;
        self.stage.story.chapter("the leader's site fails and returns, compared with a bare etcd cluster");
        let running = mesh.run.of(sites.first().context("no sites")?, Kind::Etcd);
        let timers = Timers::of(running.first().context("no etcd runs")?);
        self.announce(&format!(
            "bare etcd with the same timers: heartbeat {} ms, election {} ms",
            timers.heartbeat, timers.election
        ));
        let bare = Bare::start(&mesh.run, etcd.clone(), self.stage.network, timers)?;
        bare.healthy(QUORATE).await?;
        let bare_writer = Writer::start(bare.clients().await?, self.stage.clock);
        for round in 1..=ROUNDS {
            let (site, gap) = self.kill_site().await?;
            self.figures.failover_gaps_ms.push(gap.ms());
            let (number, bare_gap) = self.kill_bare(&bare, &bare_writer).await?;
            self.figures.failover_bare_gaps_ms.push(bare_gap.ms());
            self.announce(&format!(
                "round {round} of {ROUNDS}: site {site} killed and back, gap {} ms; bare-{number} killed, gap {} ms",
                gap.ms(),
                bare_gap.ms()
            ));
        }
        self.figures.failover_gap_ms = median(&self.figures.failover_gaps_ms);
        self.figures.failover_bare_ms = median(&self.figures.failover_bare_gaps_ms);
        bare_writer.stop().await;
        bare.stop(&mesh.run);
        Ok(())
    }

    async fn kill_site(&self) -> Result<(String, Gap)> {
        let mesh = &self.stage.mesh;
        let site = self.leader().await?;
        self.stable(&self.application.writer, BETWEEN).await?;
        let old = member_ids(&self.watch.statuses(), &site.name);
        let at = self.now();
        mesh.run.kill_site(&site.name)?;
        self.announce(&format!("killed the agent and the supervisor of {}, the leader's site", site.name));
        mesh.gone(site, &[Kind::Agent, Kind::Member, Kind::Etcd], FAILOVER).await?;
        self.acknowledged(&self.application.writer, at + IN_FLIGHT, FAILOVER).await?;
        mesh.start(site)?;
        mesh.up(site, UP).await?;
        self.announce(&format!("{} is back", site.name));
        self.settled(
            &format!("{} to resume with its data, and three settled voters", site.name),
            &BTreeSet::new(),
        )
        .await?;
        if member_ids(&self.watch.statuses(), &site.name) != old {
            bail!(
                "{} came back as another member than {}:\n{}",
                site.name,
                join(&old),
                self.watch.describe()
            );
        }
        Ok((site.name.clone(), self.application.writer.longest_gap(at, self.now())))
    }

    async fn kill_bare(&self, bare: &Bare, writer: &Writer) -> Result<(u8, Gap)> {
        let run = &self.stage.mesh.run;
        let number = bare.healthy(FAILOVER).await?;
        self.stable(writer, BETWEEN).await?;
        let at = self.now();
        bare.kill(run, number);
        bare.gone(run, number, FAILOVER).await?;
        self.acknowledged(writer, at + IN_FLIGHT, FAILOVER).await?;
        bare.spawn(run, number)?;
        bare.healthy(FAILOVER).await?;
        Ok((number, writer.longest_gap(at, self.now())))
    }

    /// Waits for some time of undisturbed writes, so that events do not overlap.
    async fn stable(&self, writer: &Writer, time: Duration) -> Result<()> {
        self.acknowledged(writer, self.now() + time, FAILOVER).await
    }

    /// Verifies every acknowledged key through every voter.
    async fn prove(&mut self) -> Result<bool> {
        self.stage.story.chapter("verification");
        self.figures.acknowledged = self.application.writer.stop().await;
        self.figures.retried_puts = self.application.writer.retries();
        let voters = self.home.voters(VOTERS, FAILOVER).await?;
        let lists = member_lists(&voters).await?;
        let proof = verify(&voters, self.figures.acknowledged).await?;
        self.figures.lost = proof.lost;
        self.announce(&format!(
            "{} acknowledged keys read through each of {} voters: {} lost",
            self.figures.acknowledged,
            voters.len(),
            proof.lost
        ));
        self.announce(&format!(
            "HashKV {:08x} at revision {} on all voters; members {lists}",
            proof.hash, proof.revision
        ));
        let ids = self.watch.cluster_ids();
        self.figures.cluster_ids = ids.len();
        self.announce(&format!("cluster ids ever seen: {}", join(&ids)));
        Ok(proof.lost == 0 && ids.len() == 1)
    }

    fn summary(&self) -> Result<()> {
        let (f, limits) = (&self.figures, quorate_verdict::limits::section("demo")?);
        let limit = |figure| limits.limit(figure).map(quorate_verdict::limits::Limit::number);
        let story = &self.stage.story;
        story.chapter(&format!("etcd {}, {} s; targets in brackets", f.etcd, f.seconds));
        let rows = [
            ("lost acknowledged writes", format!("{} of {} [{}]", f.lost, f.acknowledged, limit("lost")?)),
            ("cluster ids ever seen", format!("{} [{}]", f.cluster_ids, limit("cluster_ids")?)),
            ("first acknowledged write", format!("{} ms [{}]", f.quorate_ms, limit("quorate_ms")?)),
            ("three settled voters", format!("{} ms [{}]", f.voters_ms, limit("voters_ms")?)),
            (
                "from data loss to three settled voters",
                format!(
                    "{} ms [{}] (follower {}, leader {})",
                    f.replace_ms,
                    limit("replace_ms")?,
                    f.replaced_follower_ms,
                    f.replaced_leader_ms
                ),
            ),
            (
                "longest gap in planned changes",
                format!("{} ms [{}] {:?}", f.planned_gap_ms, limit("planned_gap_ms")?, f.planned_gaps_ms),
            ),
            (
                "gap when the leader's site fails",
                format!(
                    "{} ms, bare etcd {} ms [{} x] (medians of {:?} and {:?})",
                    f.failover_gap_ms,
                    f.failover_bare_ms,
                    limit("failover_gap_ms")?,
                    f.failover_gaps_ms,
                    f.failover_bare_gaps_ms
                ),
            ),
        ];
        let rows = rows.into_iter().chain([
            ("a site replaced by another one", format!("{} ms", f.swap_ms)),
            (
                "everything moved to two other sites",
                format!(
                    "gap {} ms [{}], {} ms in total, {} ms with six voters",
                    f.move_gap_ms,
                    limit("move_gap_ms")?,
                    f.move_ms,
                    f.balanced_ms
                ),
            ),
            (
                "other sites with a backup after a minute",
                format!("{} [{}]", f.backup_sites, limit("backup_sites")?),
            ),
            (
                "two of three disks lost at once",
                format!("restored in {} ms, {} revisions lost", f.dr_ms, f.dr_loss_revisions),
            ),
        ]);
        for (what, figure) in rows {
            story.line(&format!("  {what:<38} {figure}"));
        }
        Ok(())
    }
}

/// Checks that all voters have the same member list: three voters, no learner.
async fn member_lists(voters: &[EtcdClient]) -> Result<String> {
    let mut all = BTreeSet::new();
    for voter in voters {
        let list = voter.member_list(false).await.with_context(|| format!("asking {}", voter.endpoint()))?;
        if list.members.len() != VOTERS || list.members.iter().any(|member| member.is_learner) {
            bail!("{} has a wrong member list: {:?}", voter.endpoint(), list.members);
        }
        all.insert(
            list.members.iter().map(|m| format!("{:x} {}", m.id, m.name)).collect::<Vec<_>>().join(", "),
        );
    }
    match all.pop_first() {
        Some(list) if all.is_empty() => Ok(list),
        _ => bail!("the member lists of the voters differ: {all:?}"),
    }
}

fn join(words: &BTreeSet<String>) -> String {
    words.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}

fn median(values: &[u64]) -> u64 {
    let mut sorted = values.to_vec();
    sorted.sort_unstable();
    sorted.get(sorted.len() / 2).copied().unwrap_or_default()
}

#[test]
fn the_demo_keeps_its_json() -> Result<()> {
    quorate_harness::released::compare("demo", &serde_json::to_string(&Figures::default())?)
}
