//! `quorate-bench-peers`: an etcd whose supervisors carry its peer traffic, beside one of the released version, whose
//! members dial directly. Each has three sites in one network, and they are measured in turn. The last line is JSON.

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Parser as _;
use quorate_harness::case::Minor;
use quorate_harness::net::{self, Net};
use quorate_harness::process::Kind;
use quorate_harness::programs::released;
use quorate_harness::sites::Sites;
use quorate_link::clock::Clock;
use quorate_member::process::probe;
use serde_json::{Map, Value, json};

/// The prefix of the figures of each etcd, and its sites.
const ETCDS: [(&str, [&str; 3]); 2] = [("direct_", ["one", "two", "three"]), ("", ["east", "west", "north"])];
const METRICS: u16 = 2381;

/// Raft through the supervisors beside direct connections
#[derive(Debug, clap::Parser)]
struct Options {
    /// How many writes each etcd gets. With fewer than 10,000 a new member needs no snapshot
    #[arg(long, default_value_t = 12_000)]
    puts: usize,
    /// How many snapshots each etcd sends
    #[arg(long, default_value_t = 3)]
    snapshots: usize,
    /// How much data a snapshot has
    #[arg(long, default_value_t = 128)]
    mib: usize,
}

fn main() -> Result<()> {
    let options = Options::parse();
    let figures = net::within(&Net::new(&ETCDS.map(|(_, names)| names).concat())?, |net| async move {
        let [direct, carried] = ETCDS.map(|(_, names)| Sites::in_network(&net, Minor::V3_6, &names, &[]));
        let both = [direct?, carried?];
        for site in &both[0].mesh.sites {
            std::os::unix::fs::symlink(released()?, site.program())?;
        }
        for (sites, (_, names)) in both.iter().zip(ETCDS) {
            sites.bootstrap(&sites.spec(&names, &[]), &names).await?;
        }
        Box::pin(compare(&both, &options)).await
    })?;
    println!("{figures}");
    Ok(())
}

async fn compare(both: &[Sites; 2], options: &Options) -> Result<Value> {
    let clients = futures::future::try_join_all(
        both.iter().map(async |sites| sites.client(&sites.leader().await?).await),
    )
    .await?;
    eprintln!("{} writes to each", options.puts);
    let puts = in_turn(options.puts, async |etcd| {
        let clock = Clock::start();
        clients[etcd].put("key", [0; 256]).await?;
        Ok(clock.elapsed())
    })
    .await?;
    eprintln!("{} snapshots of {} MiB from each", options.snapshots, options.mib);
    for (client, key) in clients.iter().flat_map(|client| (0..options.mib).map(move |key| (client, key))) {
        client.put(&key.to_string(), vec![1; 1 << 20]).await?;
    }
    for sites in both {
        sites.saved().await?;
    }
    let snapshots =
        in_turn(options.snapshots, async |etcd| snapshot(&both[etcd], &ETCDS[etcd].1).await).await?;
    eprintln!("direct, through the supervisors: {snapshots:.2?}");
    let mut figures = Map::new();
    for (etcd, (prefix, _)) in ETCDS.iter().enumerate() {
        let percentile = |all: &[Duration], percent: usize| {
            all.get(all.len() * percent / 100).copied().context("nothing was measured")
        };
        figures.insert(format!("{prefix}put_p50_us"), json!(percentile(&puts[etcd], 50)?.as_micros()));
        figures.insert(format!("{prefix}put_p99_us"), json!(percentile(&puts[etcd], 99)?.as_micros()));
        figures.insert(format!("{prefix}snapshot_ms"), json!(percentile(&snapshots[etcd], 50)?.as_millis()));
    }
    let [direct, carried] = [supervisor_kib(&both[0]).await?, supervisor_kib(&both[1]).await?];
    eprintln!("the supervisors of the leaders have {direct} and {carried} KiB");
    figures.insert("more_supervisor_kib".to_owned(), json!(carried - direct));
    Ok(figures.into())
}

/// The sorted times of each etcd. The order alternates, so that a disturbance of the machine affects both alike.
async fn in_turn(
    rounds: usize,
    measure: impl AsyncFn(usize) -> Result<Duration>,
) -> Result<[Vec<Duration>; 2]> {
    let mut times = [Vec::new(), Vec::new()];
    for etcd in (0..rounds).flat_map(|round| [round % 2, (round + 1) % 2]) {
        times[etcd].push(measure(etcd).await?);
    }
    Ok(times.map(|mut times| {
        times.sort();
        times
    }))
}

/// How long the leader needs to send its database to the replacement of a follower, by its own metric.
async fn snapshot(sites: &Sites, voters: &[&str]) -> Result<Duration> {
    let leader = sites.leader().await?;
    let follower = sites.other_than(&[&leader])?;
    let old = sites.member(&follower)?;
    sites.wipe(&follower)?;
    let new = sites.replaced(&follower, &old, voters).await?;
    let metric = format!(
        "etcd_network_snapshot_send_total_duration_seconds_sum{{To=\"{}\"}} ",
        new.trim_start_matches('0')
    );
    let metrics = probe::get((sites.site(&leader)?.address, METRICS).into(), "/metrics").await?;
    let seconds = metrics.lines().find_map(|line| line.strip_prefix(&metric)?.parse().ok());
    Ok(Duration::from_secs_f64(seconds.context("no snapshot was sent")?))
}

/// The resident memory of the leader's supervisor, without the pages of the program, which all supervisors share.
async fn supervisor_kib(sites: &Sites) -> Result<i64> {
    let supervisor =
        sites.mesh.run.of(&sites.leader().await?, Kind::Member).pop().context("no supervisor")?;
    let status = std::fs::read_to_string(format!("/proc/{}/status", supervisor.pid))?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).context("no RssAnon")?;
    Ok(line.trim().trim_end_matches(" kB").parse()?)
}
