//! `quorate-bench-agent`: measures what one agent with many idle federations uses, and how soon it reports a change.
//! `run.sh` creates the network and the API server, and starts this program. The last line is JSON.

mod agent;
mod client_port;
mod cluster;
mod fleet;
mod member;
mod peer_port;
mod seed;
mod site;
mod status;
mod supervisor;

use std::fmt::Write as _;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Parser as _;
use quorate_link::clock::Clock;
use quorate_link::shutdown::Shutdown;
use serde_json::json;

use agent::Agent;
use fleet::{Federation, SITES};
use member::Members;
use site::Peer;
use status::Shown;

/// Time between two changes of members during the measurement.
const PACE: Duration = Duration::from_secs(4);

/// What an agent with many idle federations costs
#[derive(Debug, clap::Parser)]
struct Options {
    /// How many federations
    #[arg(long, default_value_t = 1_000)]
    federations: usize,
    /// Instead, a Gardener seed with so many highly available shoots and a bucket
    #[arg(long, conflicts_with = "federations")]
    shoots: Option<usize>,
    /// How many shoots start at the same time
    #[arg(long, default_value = "10", requires = "shoots")]
    at_once: NonZeroUsize,
    /// Seconds before the measurement, once the agent runs and all federations are declared
    #[arg(long, default_value_t = 300)]
    settle: u64,
    /// Seconds of the measurement
    #[arg(long, default_value_t = 600)]
    measure: u64,
    /// An empty folder for everything that is written
    #[arg(long)]
    folder: PathBuf,
    /// The measured program
    #[arg(long)]
    quorate: PathBuf,
    /// The way to the API server for the agent
    #[arg(long)]
    kubeconfig: PathBuf,
    /// Where the API server notes what the agent asks for, a line for each request
    #[arg(long)]
    audit: PathBuf,
}

#[tokio::main]
async fn main() -> Result<()> {
    quorate_link::tls::crypto::install();
    let options = Options::parse();
    let shutdown = Shutdown::new();
    shutdown.on_signals()?;
    let result = tokio::select! {
        result = Box::pin(run(&options, &shutdown)) => result,
        () = shutdown.signalled() => Err(anyhow::anyhow!("ended by a signal")),
    };
    shutdown.finish(Duration::from_secs(5)).await;
    result
}

async fn run(options: &Options, shutdown: &Shutdown) -> Result<()> {
    let Options { federations, shoots, settle, folder, .. } = options;
    let clock = Clock::start();
    let fleet: Result<Vec<_>> = match shoots {
        Some(shoots) => (0..shoots * seed::ETCDS.len()).map(Federation::of_shoot).collect(),
        None => (0..*federations).map(Federation::spread).collect(),
    };
    let fleet = Arc::new(fleet?);
    write_hosts(&fleet, folder)?;
    let pki = site::found_mesh(folder)?;
    // From KUBECONFIG. It is not the user of the agent, whose requests are counted.
    let client = kube::Client::try_default().await?;
    // Gardener has a CA of its own for the client ports. In a seed, that of a second site stands in for it.
    let provided = shoots.map(|_| pki[1].clone());
    cluster::furnish(&client, &fleet, shoots.is_some()).await?;
    let at_once = shoots.map_or(fleet.len(), |_| options.at_once.get() * seed::ETCDS.len());
    let (first, later) = fleet.split_at(at_once.min(fleet.len()));
    cluster::declare(&client, first, provided.as_ref(), folder).await?;
    eprintln!("{} federations are declared after {} s", first.len(), clock.elapsed().as_secs());

    let members = Members::new(Arc::clone(&fleet), pki.clone(), provided.clone(), folder);
    members.listen(shutdown).await?;
    let mut peers = Vec::new();
    for (site, pki) in pki.iter().enumerate().skip(1).filter(|_| shoots.is_none()) {
        peers.push(Peer::start(site, folder, pki, &fleet, shutdown).await?);
    }
    let shown = Shown::default();
    let course = async {
        let mut agent = Agent::start(options)?;
        let started = Clock::start();
        for (idle, next) in later.chunks(seed::ETCDS.len()).enumerate() {
            shown.until_idle((idle + 1) * seed::ETCDS.len()).await?;
            cluster::declare(&client, next, provided.as_ref(), folder).await?;
            if idle % 10 == 0 {
                progress(&mut agent, &shown, clock)?;
            }
        }
        let all_idle = async {
            shown.until_all_idle(fleet.len()).await;
            Ok(started.elapsed())
        };
        let settle = settled(&mut agent, &shown, fleet.len(), Duration::from_secs(*settle));
        let (idle_after, ()) = tokio::try_join!(all_idle, settle)?;
        if shoots.is_some() {
            seed::check(&client).await?;
        }
        ensure!(peers.iter().all(Peer::reaches_agent), "the agent does not reach both other sites");
        measure(&agent, &fleet, &shown, options, idle_after).await
    };
    tokio::select! {
        ended = shown.clone().follow(client.clone()) => ended.and(Err(anyhow::anyhow!("no more statuses"))),
        ended = cluster::run_pods(client.clone(), &fleet) => ended.and(Err(anyhow::anyhow!("no more pods"))),
        measured = course => measured,
    }
}

/// Writes a hosts file that leads from members to their Services, like the cluster's DNS. `run.sh` has mounted it.
fn write_hosts(fleet: &[Federation], folder: &Path) -> Result<()> {
    let mut text = String::from("127.0.0.1 localhost\n");
    for member in fleet.iter().flat_map(|federation| &federation.members) {
        writeln!(text, "{} {}", member.address, member.host)?;
    }
    Ok(std::fs::write(folder.join("hosts"), text)?)
}

/// Prints how far the agent is, and returns the number of idle federations.
fn progress(agent: &mut Agent, shown: &Shown, clock: Clock) -> Result<usize> {
    agent.check()?;
    let (idle, other) = shown.idle();
    let (seconds, cpu, rss) = (clock.elapsed().as_secs(), agent.cpu_seconds()?, agent.rss_mib()?);
    eprintln!(
        "{seconds} s: {idle} idle, {cpu:.1} s of processor, {rss:.0} MiB {}",
        other.unwrap_or_default()
    );
    Ok(idle)
}

/// Waits until the agent has found its federations and is idle.
async fn settled(agent: &mut Agent, shown: &Shown, federations: usize, settle: Duration) -> Result<()> {
    let clock = Clock::start();
    loop {
        tokio::time::sleep(Duration::from_secs(10).min(settle)).await;
        let idle = progress(agent, shown, clock)?;
        if clock.elapsed() >= settle {
            ensure!(idle == federations, "after {settle:?} only {idle} are idle");
            return Ok(());
        }
    }
}

/// Stops and restarts members, one at a time, and measures the agent meanwhile.
async fn measure(
    agent: &Agent,
    fleet: &[Federation],
    shown: &Shown,
    options: &Options,
    idle_after: Duration,
) -> Result<()> {
    let requests = || -> Result<usize> { Ok(std::fs::read_to_string(&options.audit)?.lines().count()) };
    let complaints = Agent::complaints(&options.folder)?;
    let (clock, cpu, asked) = (Clock::start(), agent.cpu_seconds()?, requests()?);
    let (mut rss, mut times) = (0_f64, Vec::new());
    // Only followers are stopped. Except in a seed, a third of them are at the agent's site.
    let changing = fleet.iter().enumerate().cycle().map(|(number, federation)| {
        let site = (federation.leader + 1 + number / SITES.len() % 2) % SITES.len();
        (federation, &federation.members[site])
    });
    for (federation, member) in changing.step_by(7) {
        for runs in [false, true] {
            member.runs.send_replace(runs);
            let took = shown.until(&federation.manifest.key.to_string(), &member.name, runs).await?;
            times.push(took);
            rss = rss.max(agent.rss_mib()?);
            tokio::time::sleep(PACE).await;
        }
        if clock.elapsed() >= Duration::from_secs(options.measure) {
            break;
        }
    }
    let seconds = clock.elapsed().as_secs_f64();
    let cores = (agent.cpu_seconds()? - cpu) / seconds;
    let asked = f64::from(u32::try_from(requests()? - asked)?) / seconds;
    times.sort_unstable();
    let at = |percent: usize| times.get((times.len() - 1) * percent / 100).copied().unwrap_or(u64::MAX);
    let complaints = Agent::complaints(&options.folder)? - complaints;
    eprintln!(
        "{seconds:.0} s, {} changes seen after {} ms (median), {} ms (95 %), {} ms (worst); {complaints} complaints",
        times.len(),
        at(50),
        at(95),
        at(100),
    );
    let round = |value: f64, digits: f64| (value * digits).round() / digits;
    let line = json!({
        "federations": fleet.len(),
        "idle_after_s": idle_after.as_secs(),
        "cpu_cores": round(cores, 1_000.0),
        "rss_mib": round(rss, 10.0),
        "api_requests_per_s": round(asked, 100.0),
        "status_ms": at(100),
    });
    println!("{line}");
    Ok(())
}
