//! `quorate demo`: four sites with a real etcd on this machine.
//!
//! The setup corresponds to four machines: separate processes, separate trust roots, mTLS, host names. With `--once` it
//! runs a tour that causes failures and verifies that no acknowledged write was lost. Otherwise it stays up for
//! experiments.

mod application;
mod live;
mod story;
mod tour;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use quorate_cli::cmd::demo::Args;
use quorate_harness::mesh::{self, Mesh, Plan, SiteAddress};
use quorate_harness::process::random_id;
use quorate_harness::watch::Watch;
use quorate_link::clock::Clock;
use quorate_link::etcd::flags::Minor;
use quorate_link::shutdown::Shutdown;
use tokio::signal::unix::{SignalKind, signal};

use story::Story;

/// The federation of the demo.
const FEDERATION: &str = "main";
/// Time limit for the start of an agent.
const UP: Duration = Duration::from_secs(30);

/// The running demo.
struct RunningDemo {
    mesh: Mesh,
    /// The sites of the federation, without the spare one.
    sites: Vec<String>,
    spare: String,
    etcd: PathBuf,
    minor: Minor,
    version: String,
    network: u8,
    story: Story,
    clock: Clock,
}

impl RunningDemo {
    /// Starts all agents with the manifest in place, and waits until the last one is up; returns when that was.
    async fn raise(&self) -> Result<Duration> {
        let Self { mesh, sites, story, .. } = self;
        for name in sites {
            mesh.site(name)?
                .apply(FEDERATION, &mesh::with_etcd(mesh::manifest(FEDERATION, sites), self.minor))?;
        }
        for site in &mesh.sites {
            mesh.start(site)?;
        }
        for site in &mesh.sites {
            mesh.up(site, UP).await?;
        }
        let zero = story.begin_to_count();
        for site in &mesh.sites {
            let role = if site.name == self.spare { "spare" } else { "in the spec" };
            story.announce(&format!("agent of {:<6} up at {} ({role})", site.name, site.address));
        }
        Ok(zero)
    }

    /// Starts to poll the agents, and to print their events.
    fn watch(&self) -> Watch {
        let story = self.story.clone();
        Watch::start(&self.mesh, FEDERATION).with_events(&self.mesh, move |line| story.announce(line))
    }
}

/// Runs the demo with this program as quorate.
pub async fn run(args: Args, quorate: PathBuf) -> Result<ExitCode> {
    let (etcd, version) = mesh::find_etcd(args.etcd)?;
    let [sites @ .., spare] = args.sites.as_slice() else { bail!("no sites") };
    if sites.len() != 3 {
        bail!("--sites needs four names: three for the federation, and a spare one");
    }
    let clock = Clock::start();
    let story = Story::new(args.output, clock);
    let temporary =
        tempfile::Builder::new().prefix("quorate-demo-").tempdir().context("no temporary folder")?;
    let (folder, keep) = match &args.dir {
        Some(folder) => (empty_folder(folder)?, true),
        None => (temporary.path().to_owned(), false),
    };
    // From here on signals end the demo through its regular shutdown, which removes everything.
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let plan = Plan {
        id: random_id().to_string(),
        sites: SiteAddress::on_loopback(&args.sites, args.network),
        binary: quorate,
        etcd: etcd.clone(),
        folder,
        keep,
        peer_cidrs: vec!["127.0.0.0/8".to_owned()],
    };
    let mesh = Mesh::lay_out(plan)?;
    let shutdown = Shutdown::new();
    mesh.run.collect_dead(&shutdown);
    let stage = RunningDemo {
        mesh,
        sites: sites.to_vec(),
        spare: spare.clone(),
        etcd,
        minor: args.etcd,
        version,
        network: args.network,
        story,
        clock,
    };
    let show = async { if args.once { tour::run(&stage).await } else { live::run(&stage).await } };
    let ended = tokio::select! {
        ended = Box::pin(show) => Some(ended),
        _ = interrupt.recv() => None,
        _ = terminate.recv() => None,
        _ = hangup.recv() => None,
    };
    if let Some(Err(_)) = &ended {
        for site in &stage.mesh.sites {
            stage.story.line(&format!("-- log of {}\n{}", site.name, site.log_tail(12)));
        }
    }
    shutdown.start();
    let RunningDemo { mesh, story, .. } = stage;
    tokio::task::spawn_blocking(move || drop(mesh)).await?;
    match &args.dir {
        Some(folder) => story.line(&format!("stopped; everything is in {}", folder.display())),
        None => story.line("stopped; nothing is left behind"),
    }
    match ended {
        Some(ended) => ended,
        // Ctrl-C is the regular end of the interactive demo; a tour was interrupted.
        None if args.once => Ok(ExitCode::from(130)),
        None => Ok(ExitCode::SUCCESS),
    }
}

fn empty_folder(folder: &Path) -> Result<PathBuf> {
    std::fs::create_dir_all(folder).with_context(|| format!("cannot make {}", folder.display()))?;
    if std::fs::read_dir(folder)?.next().is_some() {
        bail!("{} is not empty; use a new folder for --dir", folder.display());
    }
    folder.canonicalize().with_context(|| format!("cannot use {}", folder.display()))
}
