//! `quorate-bench-stall`: compares a large etcd that quorate manages with the same one without quorate. Both get the
//! same load, and their latencies should be indistinguishable. The last line is JSON.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Parser as _;
use quorate_backup::location::created;
use quorate_core::report::FederationReport;
use quorate_harness::bare::{Bare, Timers};
use quorate_harness::case::Minor;
use quorate_harness::mesh::{CLIENT_PORT, NAMESPACE};
use quorate_harness::process::Kind;
use quorate_harness::programs::etcd;
use quorate_harness::sites::{FEDERATION, Sites, UP};
use quorate_harness::socket;
use quorate_link::clock::Clock;
use quorate_link::pki::{Pair, Root};
use quorate_member::process::probe;
use quorate_snapshot::manifest::Kind as Content;
use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

const SITES: [&str; 3] = ["east", "west", "north"];
/// The second octet in the addresses of the etcd without quorate.
const NETWORK: u8 = 78;
/// The health and metrics port of the first member of a site.
const METRICS: u16 = 2381;
/// Seconds between incremental backups.
const INTERVAL_S: u64 = 30;
/// Counts how often a member had to read all its data for a hash.
const HASHES: &str = "etcd_mvcc_hash_rev_duration_seconds_count ";

/// A large etcd with quorate beside the same one without
#[derive(Debug, clap::Parser)]
struct Options {
    /// How much data it has
    #[arg(long, default_value_t = 2048)]
    mib: u64,
    /// How many leases it has
    #[arg(long, default_value_t = 100_000)]
    leases: u64,
    /// How long both are used, in seconds
    #[arg(long, default_value_t = 1_200)]
    seconds: u64,
}

/// What the clients of an etcd have measured.
#[derive(Debug, Clone, Copy, Deserialize)]
struct Seen {
    puts: usize,
    failed: usize,
    put_p50_ms: f64,
    put_p999_ms: f64,
    put_max_ms: f64,
    keepalive_max_ms: f64,
}

/// The load on an etcd, from etcd's own client library.
struct Users {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Users {
    /// Fills the etcd. Its slow requests are logged with `name`.
    async fn fill(name: &str, options: &Options, sites: Vec<String>) -> Result<Self> {
        let program = std::env::var_os("QUORATE_LINEAR").map(PathBuf::from);
        let mut users = Command::new(program.context("QUORATE_LINEAR names no program")?);
        users.args(["load", name]).arg(options.mib.to_string()).arg(options.leases.to_string()).args(sites);
        let mut child = users.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let lines = BufReader::new(child.stdout.take().context("no output")?).lines();
        let mut users = Self { child, lines };
        let text = users.lines.next_line().await?;
        ensure!(text.as_deref() == Some("ready"), "etcd was not filled: {text:?}");
        Ok(users)
    }

    async fn start(&mut self) -> Result<()> {
        Ok(self.child.stdin.as_mut().context("no input")?.write_all(b"\n").await?)
    }

    async fn end(mut self) -> Result<Seen> {
        drop(self.child.stdin.take());
        let line = self.lines.next_line().await?.context("the load has no result")?;
        Ok(serde_json::from_str(&line)?)
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let options = Options::parse();
    let sites = Sites::loopback(Minor::V3_6, &SITES)?;
    let backup = format!("backup: {{fullIntervalSeconds: 600, changesIntervalSeconds: {INTERVAL_S}}}");
    let spec = sites.spec(&SITES, &["etcd: {quotaBytes: 8589934592}", &backup]);
    sites.bootstrap(&spec, &SITES).await?;
    let result = compare(&sites, &options).await;
    result.map_err(|error| sites.explain(&error))
}

async fn compare(applications: &Sites, options: &Options) -> Result<()> {
    let run = &applications.mesh.run;
    let running = run.of(SITES[0], Kind::Etcd);
    let timers = Timers::of(running.first().context("no etcd runs")?);
    let bare = Bare::start(run, etcd(Minor::V3_6)?, NETWORK, timers)?;
    bare.healthy(UP).await?;
    let place = |url: &str, root: &Path, pair: &Pair| {
        format!("{url},{},{},{}", root.display(), pair.cert.display(), pair.key.display())
    };
    let sites = applications.mesh.sites.iter().map(|site| {
        let url = format!("https://{}:{CLIENT_PORT}", site.address);
        Ok(place(&url, &site.pki()?.root_path(Root::Client), &site.user_pair()))
    });
    let (urls, root, pair) = bare.user()?;
    let others = urls.iter().map(|url| place(url, &root, &pair)).collect();
    eprintln!("filling both with {} MiB and {} leases", options.mib, options.leases);
    let (mut ours, mut theirs) = futures::future::try_join(
        Users::fill("quorate", options, sites.collect::<Result<_>>()?),
        Users::fill("plain", options, others),
    )
    .await?;
    let db = applications.site(SITES[0])?.client().await?.status().await?.db_size;
    let (hashes, begun) = (hashes(applications).await?, Clock::unix_seconds().cast_signed());
    // Together: the etcd that was full first would otherwise measure how the other one is filled.
    futures::future::try_join(ours.start(), theirs.start()).await?;
    events(applications, &bare, options).await?;
    let compared = compared(applications).await?;
    let (ours, theirs) = futures::future::try_join(ours.end(), theirs.end()).await?;
    let (hashes, made) = (self::hashes(applications).await? - hashes, backups(applications, begun).await?);
    bare.stop(run);
    #[expect(clippy::cast_precision_loss, reason = "for people")]
    let gib = db as f64 / f64::from(1 << 30);
    println!(
        "{}",
        json!({
            "db_gib": (gib * 100.0).round() / 100.0, "puts": ours.puts, "failed": ours.failed, "bare_failed": theirs.failed,
            "put_p50_ms": ours.put_p50_ms, "bare_put_p50_ms": theirs.put_p50_ms,
            "put_p999_ms": ours.put_p999_ms, "bare_put_p999_ms": theirs.put_p999_ms,
            "put_max_ms": ours.put_max_ms, "bare_put_max_ms": theirs.put_max_ms,
            "keepalive_max_ms": ours.keepalive_max_ms, "bare_keepalive_max_ms": theirs.keepalive_max_ms,
            "members_compared": compared, "hashkv_calls": hashes, "full_backups": made.full,
            "incremental_backups": made.incremental, "backup_gap_s": made.gap_s,
            "backup_intervals": (options.seconds / INTERVAL_S).max(1),
        })
    );
    Ok(())
}

/// The events during the load: an agent restarts, a full backup is requested, and leadership moves in both clusters.
/// Both are compacted, because quorate compares members by the hashes of compactions.
async fn events(sites: &Sites, bare: &Bare, options: &Options) -> Result<()> {
    let (clock, length) = (Clock::start(), Duration::from_secs(options.seconds));
    let until =
        async |part: f64| tokio::time::sleep(length.mul_f64(part).saturating_sub(clock.elapsed())).await;
    until(0.1).await;
    compact(sites, bare, 100).await?;
    until(0.25).await;
    let leader = sites.leader().await?;
    eprintln!("the agent of {leader} restarts");
    sites.mesh.run.kill(&leader, Kind::Agent);
    sites.gone(&leader, &[Kind::Agent], UP).await?;
    sites.mesh.start(sites.site(&leader)?)?;
    sites.mesh.up(sites.site(&leader)?, UP).await?;
    sites.settled(&SITES).await?;
    until(0.4).await;
    // An incremental backup cannot contain a new role, so a full one follows at once.
    eprintln!("a full backup");
    let site = sites.site(&leader)?;
    let (pair, root) = (site.user_pair(), site.pki()?.root_path(Root::Client));
    let mut role = Command::new(etcd(Minor::V3_6)?.join("etcdctl"));
    role.arg(format!("--endpoints=https://{}:{CLIENT_PORT}", site.address)).arg("--cacert").arg(root);
    role.arg("--cert").arg(pair.cert).arg("--key").arg(pair.key).args(["role", "add", "bench"]);
    ensure!(role.stdout(Stdio::null()).status().await?.success(), "etcdctl role add");
    until(0.5).await;
    compact(sites, bare, 200).await?;
    until(0.6).await;
    let next = sites.other_than(&[&leader])?;
    eprintln!("leadership moves from {leader} to {next}, and in the other etcd");
    let target = sites.site(&next)?.client().await?.status().await?.header.member_id;
    sites.site(&leader)?.client().await?.move_leader(target).await?;
    let (first, clients) = (bare.healthy(UP).await?, bare.clients().await?);
    let leads = clients.get(usize::from(first) - 1).context("no leader")?;
    let other = clients.get(usize::from(first) % clients.len()).context("no follower")?;
    leads.move_leader(other.status().await?.header.member_id).await?;
    until(0.8).await;
    compact(sites, bare, 300).await?;
    until(1.0).await;
    Ok(())
}

/// Compacts both clusters at an early revision. etcd reads everything before it and blocks writes meanwhile: for seconds
/// if gigabytes are not in the page cache, which would hide every stall that quorate causes.
async fn compact(sites: &Sites, bare: &Bare, revision: i64) -> Result<()> {
    eprintln!("both are compacted");
    let theirs = bare.clients().await?.pop().context("no member")?;
    let ours = sites.site(SITES[0])?.client().await?;
    // Together: both commit to the same disk, so the etcd that began first would also wait for the other one's commit.
    futures::future::try_join(ours.compact(revision), theirs.compact(revision)).await?;
    Ok(())
}

/// How many members were found to have the data of the current leader.
async fn compared(sites: &Sites) -> Result<usize> {
    let socket = sites.site(&sites.leader().await?)?.socket();
    let (_, body) = socket::get(&socket, &format!("/v1/federations/{NAMESPACE}/{FEDERATION}/view")).await?;
    let report: FederationReport = serde_json::from_slice(&body)?;
    Ok(report.view.context("no view")?.checks.iter().filter(|check| check.equal).count())
}

/// How often the members have read all their data for a hash.
async fn hashes(sites: &Sites) -> Result<u64> {
    let mut all = 0;
    for site in &sites.mesh.sites {
        let metrics = probe::get((site.address, METRICS).into(), "/metrics").await?;
        let count = metrics.lines().find_map(|line| line.strip_prefix(HASHES)?.trim().parse::<u64>().ok());
        all += count.with_context(|| format!("etcd does not count {HASHES}"))?;
    }
    Ok(all)
}

/// The backups that were made during the load.
struct Made {
    full: usize,
    incremental: usize,
    /// The longest time without a new one, in seconds.
    gap_s: i64,
}

/// The backups since a time in seconds since 1970, from the manifests of all sites.
async fn backups(sites: &Sites, begun: i64) -> Result<Made> {
    let mut files = BTreeMap::new();
    for site in SITES {
        let journal = sites.backups(site).await?;
        for entry in journal.entries.iter().filter(|entry| created(entry) >= begun) {
            files.extend(entry.segment.as_ref().map(|file| ((created(entry), file.id.clone()), file.kind)));
        }
    }
    let listed = files.iter().map(|((at, _), kind)| format!("{kind:?} {}", at - begun));
    eprintln!("backups, in seconds after the start: {}", listed.collect::<Vec<_>>().join(", "));
    let times = || files.keys().map(|(at, _)| *at);
    let ends = times().chain([Clock::unix_seconds().cast_signed()]);
    let gap_s = [begun].into_iter().chain(times()).zip(ends).map(|(from, to)| to - from).max().unwrap_or(0);
    let full = files.values().filter(|kind| **kind == Content::Full).count();
    Ok(Made { full, incremental: files.len() - full, gap_s })
}
