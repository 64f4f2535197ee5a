//! `quorate-chaos --minutes N --seed S`: changes the layout of a real etcd in five sites repeatedly while faults are
//! injected. Then all faults are undone. The last layout must settle, no acknowledged write may be missing, and no
//! client may have seen anything that a single etcd would not have shown. The last line is JSON.

mod faults;
mod machines;
mod timeline;
mod users;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Parser as _;
use quorate_harness::case::Minor;
use quorate_harness::net::{self, Net};
use quorate_harness::sites::{Sites, UP};
use quorate_harness::verify::verify;
use quorate_harness::watch::{member_ids, settled};
use quorate_link::clock::Clock;
use quorate_link::shutdown::Shutdown;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use faults::{Fault, Struck};
use machines::Machines;
use timeline::Timeline;
use users::Users;

const SITES: [&str; 5] = ["centre", "east", "north", "south", "west"];
/// Time limit for a layout. Then another one is requested, as operators also change their plans midway.
const MIND: Duration = Duration::from_secs(100);
/// The possible last layouts.
const LAST: [[&str; 3]; 2] = [["east", "north", "west"], ["centre", "east", "south"]];
/// Time limit for the last layout, after all faults are undone.
const MENDED: Duration = Duration::from_mins(5);
/// A run of this length must inject each kind of fault, and reach this number of layouts.
const LONG: Duration = Duration::from_mins(15);
const OPERATIONS: usize = 10;

/// Changes members of a real etcd under faults, and proves that nothing was lost
#[derive(Debug, clap::Parser)]
struct Options {
    /// How long faults strike, in minutes
    #[arg(long, default_value_t = 20)]
    minutes: u64,
    /// What is done and when depends on it; what the processes make of it does not
    #[arg(long)]
    seed: Option<u64>,
    /// The minor of etcd
    #[arg(long, default_value = "3.6")]
    etcd: Minor,
    /// Where the timeline is put, and histories that no single etcd could have
    #[arg(long)]
    folder: PathBuf,
}

fn main() -> Result<ExitCode> {
    let options = Options::parse();
    let seed = options.seed.unwrap_or_else(rand::random);
    let folder = options.folder.join(format!("seed-{seed}"));
    std::fs::create_dir_all(&folder)?;
    let net = Net::new(&SITES)?;
    let line = net::within(&net, |net| async move {
        let field = Arc::new(Sites::in_network(&net, options.etcd, &SITES, &[])?);
        let stage = ChaosRun {
            machines: Machines::below(&field)?,
            timeline: Timeline::start(&field.names),
            length: Duration::from_secs(options.minutes * 60),
            folder,
            field,
        };
        let result = stage.play(seed).await;
        eprintln!("the timeline: {}", stage.timeline.page(&stage.folder)?.display());
        result.map_err(|error| stage.field.explain(&error).context(format!("seed {seed}")))
    })?;
    println!("{line}");
    Ok(ExitCode::SUCCESS)
}

/// A spec with one voter in each of these sites.
fn desired(applications: &Sites, sites: &[&str]) -> String {
    applications.spec(sites, &[&format!("members: {}", sites.len())])
}

struct ChaosRun {
    field: Arc<Sites>,
    machines: Machines,
    timeline: Timeline,
    /// How long faults are injected.
    length: Duration,
    /// The folder for results that are kept.
    folder: PathBuf,
}

impl ChaosRun {
    async fn play(&self, seed: u64) -> Result<serde_json::Value> {
        let Self { field, timeline, .. } = self;
        let first = desired(field, &SITES[..3]);
        field.apply(&first)?;
        for site in &field.mesh.sites {
            self.machines.start(field, site)?;
        }
        let voters = field.in_spec(&first);
        field.until("three settled voters", |now| settled(now, &voters, 3)).await?;
        let (writer, users) = (field.start_writer().await?, Users::start(field, &self.folder)?);
        let (begun, noting) = (field.clock.elapsed(), Shutdown::new());
        timeline.follow(&field.watch, &writer, &noting);
        timeline.record("begin", "", &format!("seed {seed}, etcd {}", field.minor));
        let clock = Clock::start();
        let operations = self.operate(StdRng::seed_from_u64(seed), &clock);
        let struck = self.strike(StdRng::seed_from_u64(!seed), &clock);
        let ((operations, before), faults) = futures::future::try_join(operations, struck).await?;

        // The last layout differs from the previous one, so that there is something to do.
        let three = LAST.into_iter().find(|three| three[..] != before[..]).context("no other layout")?;
        let mended = Clock::start();
        timeline.record("wish", "", &three.join(" "));
        field.apply(&desired(field, &three))?;
        let desired = three.map(str::to_owned);
        let settled = |now: &_| settled(now, &desired, 3);
        field.watch.until("the last layout, with nothing wrong any more", MENDED, settled).await?;
        let converge_ms = mended.now_ms();
        timeline.record("settled", "", &format!("after {converge_ms} ms"));
        let gap = writer.longest_gap(begun, field.clock.elapsed());
        let verdict = users.judge().await?;
        noting.start();
        let acknowledged = writer.stop().await;
        let lost = verify(&field.voters().await?, acknowledged).await?.lost;
        let disturbed = timeline.disturbed();
        let mut line = json!({
            "seed": seed, "etcd": field.minor.to_string(), "operations": operations, "disturbed": disturbed, "faults": faults,
            "acknowledged": acknowledged, "lost": lost, "nonlinearizable": verdict.nonlinearizable,
            "longest_gap_ms": gap.ms(), "converge_ms": converge_ms,
        });
        line["users"] = serde_json::to_value(&verdict)?;
        let reported = || format!("{line}");
        ensure!(lost == 0, "{lost} of {acknowledged} acknowledged keys are lost: {}", reported());
        ensure!(
            verdict.nonlinearizable + verdict.watch_faults + verdict.lease_faults == 0,
            "clients saw inconsistent data: {}",
            reported()
        );
        ensure!(
            field.watch.cluster_ids().len() == 1,
            "cluster ids {:?}: {}",
            field.watch.cluster_ids(),
            reported()
        );
        for site in &field.mesh.sites {
            ensure!(
                faults::renewed(site)?,
                "the agent of {} did not renew its certificate: {}",
                site.name,
                reported()
            );
        }
        if self.length >= LONG {
            ensure!(
                operations >= OPERATIONS && disturbed > 0,
                "only {operations} layouts were reached: {}",
                reported()
            );
            ensure!(faults.len() == Fault::ALL.len(), "not every kind of fault struck: {}", reported());
        }
        Ok(line)
    }

    /// Requests one layout after the other. Returns how many were reached, and the last request.
    async fn operate(&self, mut random: StdRng, clock: &Clock) -> Result<(usize, Vec<&'static str>)> {
        let Self { field, timeline, length, .. } = self;
        let (mut reached, mut last) = (0, Vec::new());
        while clock.elapsed() < *length {
            let voters = *[3, 3, 5].choose(&mut random).context("no number")?;
            let mut sites: Vec<&str> = SITES.sample(&mut random, voters).copied().collect();
            sites.sort_unstable();
            if sites == last {
                continue;
            }
            last.clone_from(&sites);
            timeline.record("wish", "", &sites.join(" "));
            field.apply(&desired(field, &sites))?;
            let names: Vec<String> = sites.iter().map(|site| (*site).to_owned()).collect();
            let there = |now: &_| {
                settled(now, &names, voters) && names.iter().all(|site| member_ids(now, site).len() == 1)
            };
            if field.watch.until("the layout", MIND, there).await.is_ok() {
                reached += 1;
                timeline.record("reached", "", &sites.join(" "));
            }
            tokio::time::sleep(Duration::from_secs(random.random_range(1..8))).await;
        }
        Ok((reached, last))
    }

    /// Injects and undoes one fault after the other, each kind at least once in a long run. Returns their numbers.
    async fn strike(&self, mut random: StdRng, clock: &Clock) -> Result<BTreeMap<Fault, usize>> {
        let Self { field, machines, timeline, length, .. } = self;
        let (mut counts, mut round) = (BTreeMap::new(), Vec::new());
        while clock.elapsed() < *length {
            tokio::time::sleep(Duration::from_secs(random.random_range(2..9))).await;
            if round.is_empty() {
                round = Fault::ALL.sample(&mut random, Fault::ALL.len()).copied().collect();
            }
            let fault = round.pop().context("no fault")?;
            let site = SITES.choose(&mut random).context("no site")?;
            let other = SITES.iter().filter(|other| *other != site).collect::<Vec<_>>();
            let other = other.choose(&mut random).context("no other site")?;
            let Some(struck) = Struck::by(fault, field, machines, site, other)? else {
                // It would cause a real loss now, or nothing runs at that site: retry it later.
                round.insert(0, fault);
                continue;
            };
            timeline.record("fault", site, &format!("{fault:?}"));
            *counts.entry(fault).or_default() += 1;
            tokio::time::sleep(Duration::from_secs(random.random_range(fault.seconds()))).await;
            struck.mend(field, machines, UP).await?;
            timeline.record("mended", site, &format!("{fault:?}"));
        }
        Ok(counts)
    }
}
