//! `quorate-bench-gateway`: writes and raft snapshots of a real etcd, in turn through a direct connection, the gateway
//! and HAProxy. `run.sh` prepares names, certificates and both proxies. The last line is JSON.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Parser as _;
use quorate_link::clock::Clock;
use quorate_link::etcd::EtcdClient;
use quorate_link::pki::Pair;
use quorate_link::tls::EtcdTls;
use quorate_member::process::probe;
use serde_json::{Map, json};
use tokio::process::{Child, Command};

/// The prefix of the figures of each way to a member, its port for clients, and its port for peers.
const WAYS: [(&str, u16, u16); 3] = [("direct_", 2379, 2380), ("", 8443, 8443), ("haproxy_", 8444, 8444)];
const LEADER: &str = "m0=https://m0.default.svc:2380";
/// How many connections are open through each proxy when its memory is read.
const CONNECTIONS: usize = 1_000;

/// The gateway beside a direct connection and HAProxy
#[derive(Debug, clap::Parser)]
struct Options {
    /// The folder that run.sh has prepared
    #[arg(long)]
    folder: PathBuf,
    /// The program of etcd
    #[arg(long)]
    etcd: PathBuf,
    /// How many writes take each way. With 10,000, the ratio of two 99th percentiles varies by a quarter between runs
    #[arg(long, default_value_t = 100_000)]
    puts: usize,
    /// How many snapshots take each way
    #[arg(long, default_value_t = 5)]
    snapshots: usize,
    /// How much data a snapshot has
    #[arg(long, default_value_t = 256)]
    mib: usize,
    /// Seconds before each snapshot. A virtual machine gives free memory back to its host, and pays for getting it again
    #[arg(long, default_value_t = 0)]
    pause: u64,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let options = Options::parse();
    let [roots, cert, key] = ["ca.crt", "tls.crt", "tls.key"].map(|file| options.folder.join(file));
    let tls = EtcdTls::load(roots, Pair { cert, key })?;
    let connect = async |port: u16| {
        let client = EtcdClient::connect(&format!("https://m0.default.svc:{port}"), &tls).await?;
        client.barrier().await?;
        anyhow::Ok(client.with_deadline(Duration::from_secs(30)))
    };
    let _leader = etcd(&options, 0, 2380, &options.folder.join("leader"))?;
    let leader = retry(async || connect(2379).await).await?;
    let clients = futures::future::try_join_all(WAYS.map(|(_, port, _)| connect(port))).await?;

    eprintln!("{} writes on each way", options.puts);
    let puts = in_turn(options.puts, async |way| {
        let clock = Clock::start();
        clients[way].put("key", [0; 256]).await?;
        Ok(clock.elapsed())
    })
    .await?;

    eprintln!("{} snapshots of {} MiB on each way", options.snapshots, options.mib);
    // The large values reuse the pages of that history, so it does not make the snapshots larger.
    leader.compact_fully(leader.barrier().await?).await?;
    for key in 0..options.mib {
        leader.put(&key.to_string(), vec![1; 1 << 20]).await?;
    }
    let proxies =
        || ["gateway", "haproxy"].map(|name| cpu_ms(&options.folder.join("pids").join(name)).unwrap_or(0));
    let before = proxies();
    let snapshots =
        in_turn(options.snapshots, async |way| snapshot(&options, &leader, WAYS[way].2).await).await?;

    let mut figures = Map::new();
    eprintln!("direct, gateway, HAProxy: {snapshots:.2?}");
    for (((prefix, ..), before), after) in WAYS[1..].iter().zip(before).zip(proxies()) {
        figures.insert(
            format!("{prefix}snapshot_cpu_ms"),
            json!((after - before).checked_div(options.snapshots)),
        );
    }
    for (way, (prefix, ..)) in WAYS.iter().enumerate() {
        let percentile = |all: &[Duration], percent: usize| {
            all.get(all.len() * percent / 100).copied().context("nothing was measured")
        };
        figures.insert(format!("{prefix}put_p50_us"), json!(percentile(&puts[way], 50)?.as_micros()));
        figures.insert(format!("{prefix}put_p99_us"), json!(percentile(&puts[way], 99)?.as_micros()));
        figures.insert(format!("{prefix}snapshot_ms"), json!(percentile(&snapshots[way], 50)?.as_millis()));
    }
    for ((prefix, port, _), program) in WAYS[1..].iter().zip(["gateway", "haproxy"]) {
        let mut open = Vec::new();
        while open.len() < CONNECTIONS {
            open.push(connect(*port).await?);
        }
        figures
            .insert(format!("{prefix}rss_mib"), json!(rss_mib(&options.folder.join("pids").join(program))?));
    }
    println!("{}", json!(figures));
    Ok(())
}

/// The sorted times of each way. The order rotates, so that a disturbance of the machine affects all ways alike.
async fn in_turn(
    rounds: usize,
    measure: impl AsyncFn(usize) -> Result<Duration>,
) -> Result<[Vec<Duration>; 3]> {
    let mut times = WAYS.map(|_| Vec::new());
    for way in (0..rounds).flat_map(|round| round..round + WAYS.len()).map(|turn| turn % WAYS.len()) {
        times[way].push(measure(way).await?);
    }
    for times in &mut times {
        times.sort();
    }
    Ok(times)
}

/// How long the leader needs to send its database to a new learner, by its own metric. The learner has no disk to wait for.
async fn snapshot(options: &Options, leader: &EtcdClient, port: u16) -> Result<Duration> {
    tokio::time::sleep(Duration::from_secs(options.pause)).await;
    let folder = tempfile::tempdir_in("/dev/shm")?;
    let (id, _) =
        retry(async || Ok(leader.member_add_learner(&format!("https://m1.default.svc:{port}")).await?))
            .await?;
    let mut learner = etcd(options, 1, port, folder.path())?;
    let metric = format!("etcd_network_snapshot_send_total_duration_seconds_sum{{To=\"{id:x}\"}} ");
    let seconds = retry(async || {
        let metrics = probe::get(([10, 96, 1, 1], 2381).into(), "/metrics").await?;
        metrics
            .lines()
            .find_map(|line| line.strip_prefix(&metric)?.parse().ok())
            .context("no snapshot was sent")
    })
    .await?;
    learner.kill().await?;
    leader.member_remove(id).await?;
    Ok(Duration::from_secs_f64(seconds))
}

/// Starts the leader (0) or the learner (1), which its peer reaches at `port`.
fn etcd(options: &Options, member: u8, port: u16, data: &Path) -> Result<Child> {
    let (name, address) = (format!("m{member}"), format!("10.96.1.{}", member + 1));
    let peer = format!("https://{name}.default.svc:{port}");
    let join =
        if member == 0 { String::new() } else { format!(",{name}={peer} --initial-cluster-state=existing") };
    let flags = format!(
        "--name={name} --initial-cluster={LEADER}{join} --initial-advertise-peer-urls={peer} --listen-peer-urls=https://{address}:2380 \
         --listen-client-urls=https://{address}:2379 --advertise-client-urls=https://{address}:2379 --listen-metrics-urls=http://{address}:2381 \
         --cert-file=tls.crt --key-file=tls.key --trusted-ca-file=ca.crt --peer-cert-file=tls.crt --peer-key-file=tls.key \
         --peer-trusted-ca-file=ca.crt --peer-skip-client-san-verification --snapshot-catchup-entries=10 --log-level=fatal --data-dir"
    );
    let mut etcd = Command::new(&options.etcd);
    etcd.args(flags.split_whitespace()).arg(data).current_dir(&options.folder).env_clear();
    Ok(etcd.stdout(Stdio::null()).kill_on_drop(true).spawn()?)
}

async fn retry<T>(attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let clock = Clock::start();
    loop {
        match attempt().await {
            Err(_) if clock.elapsed() < Duration::from_mins(1) => {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            result => return result,
        }
    }
}

fn of_process(pid_file: &Path, file: &str) -> Result<String> {
    let pid = fs::read_to_string(pid_file)?;
    Ok(fs::read_to_string(format!("/proc/{}/{file}", pid.split(' ').next().unwrap_or_default()))?)
}

/// The processor time of the process that a file names, in the kernel and outside.
fn cpu_ms(pid_file: &Path) -> Result<usize> {
    of_process(pid_file, "stat")?
        .split(' ')
        .skip(13)
        .take(2)
        .map(|ticks| Ok(ticks.parse::<usize>()? * 10))
        .sum()
}

/// The peak of the resident memory of the process that a file names.
fn rss_mib(pid_file: &Path) -> Result<f64> {
    let status = of_process(pid_file, "status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no VmHWM")?;
    Ok((line.trim().trim_end_matches(" kB").parse::<f64>()? / 102.4).round() / 10.0)
}
