//! `quorate agent`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use quorate_agent::platform::Platform;
use quorate_agent::process::machine::Machine;
use quorate_agent::{Error, Options};
use quorate_api::config::{Key, Peer};
use quorate_kubernetes::active::Active;
use quorate_link::host;
use quorate_link::repeats::Failing;
use quorate_link::shutdown::Shutdown;
use quorate_link::telemetry::{self, Format};
use tokio::sync::watch;

use super::Outcome;
use super::target::load;
use crate::failure::{Exit, Failure};
use crate::output::print;

/// Run the agent of one site. Its etcd members keep running without it, so it can be restarted at any time
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate agent --config /etc/quorate/quorate.yaml
  $ QUORATE_LOG_LEVEL=debug quorate agent --config quorate.yaml --print-config
  $ quorate agent --config quorate.yaml --stop-members    # also stop every etcd of this site when it stops")]
pub(super) struct Args {
    /// Configuration file of the site
    #[arg(long, value_name = "FILE", env = "QUORATE_CONFIG", hide_env_values = true)]
    config: PathBuf,
    /// Also stop the etcd members when the agent stops
    #[arg(long)]
    stop_members: bool,
    /// Print the effective configuration (flags, environment, file, defaults) and exit
    #[arg(long)]
    print_config: bool,
    /// Log level; overrides the configuration
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// Log format
    #[arg(long, value_name = "json|text", default_value = "json")]
    log_format: Format,
}

/// Interval of the checks for other peers in the configuration.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// Time limit for reconcile loops and connections on shutdown. The rest is aborted, and the next start resumes it.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn run(args: &Args) -> Outcome {
    let Args { config, stop_members, print_config, log_level, log_format } = args;
    let flags: Vec<(Key, String)> = log_level.iter().map(|level| (Key::LogLevel, level.clone())).collect();
    let site = load(config, &flags)?;
    if *print_config {
        print(&site.to_yaml());
        return Ok(ExitCode::SUCCESS);
    }
    let (_, log) = telemetry::init_kept(*log_format, &site.log_level)
        .map_err(|error| Failure::new(Exit::Usage, error))?;
    let (configured, peers) = watch::channel(site.peers.clone());
    let executable = std::env::current_exe().map_err(|error| failure(Error::Executable(error)))?;
    let options = Options { config: Arc::new(site), stop_members: *stop_members, executable, log };
    super::runtime(true)?.block_on(async {
        let shutdown = Shutdown::new();
        shutdown.on_signals()?;
        shutdown.spawn_until(follow(config.clone(), flags, configured));
        let result = Box::pin(run_on_platform(options, Machine { peers }, shutdown.clone())).await;
        shutdown.start();
        shutdown.finish(SHUTDOWN_TIMEOUT).await;
        result.map_err(failure)?;
        Ok(ExitCode::SUCCESS)
    })
}

/// Runs the agent in its Kubernetes cluster once this replica is the active one there, or else on this machine.
async fn run_on_platform(options: Options, machine: Machine, shutdown: Shutdown) -> Result<(), Error> {
    let platform: Box<dyn Platform> = if let Some(section) = &options.config.kubernetes {
        let mut active = tokio::select! {
            active = Active::become_active(section, &options.config, &options.executable) => active?,
            () = shutdown.signalled() => return Ok(()),
        };
        active.add_controller(quorate_gardener::controller(
            active.client().clone(),
            Arc::clone(&options.config),
        ));
        Box::new(active)
    } else {
        Box::new(machine)
    };
    quorate_agent::run(options, platform, shutdown).await
}

/// Reads the configuration again and again for its peers; nothing else changes without a restart. A file that cannot be
/// used, as while it is being edited, changes nothing.
async fn follow(config: PathBuf, flags: Vec<(Key, String)>, peers: watch::Sender<Vec<Peer>>) {
    let failing = Failing::default();
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        match load(&config, &flags) {
            Ok(site) => {
                failing.is_over();
                peers.send_if_modified(|peers| std::mem::replace(peers, site.peers) != *peers);
            }
            Err(failure) if failing.is_new(&failure.to_string()) => {
                tracing::warn!("the peers stay as they are: {failure}");
            }
            Err(_) => {}
        }
    }
}

fn failure(error: Error) -> Failure {
    match &error {
        Error::State(state) => {
            let remedy = host::problem(state).map(|problem| problem.code.remedy());
            let failure = Failure::new(Exit::Unsafe, error);
            match remedy {
                Some(remedy) => failure.hint(remedy),
                None => failure,
            }
        }
        Error::Pki(_) => {
            Failure::new(Exit::Usage, error).hint("`quorate mesh init` creates the certificates of a site")
        }
        Error::Cluster(_) | Error::Tls(_) | Error::Peer(_) | Error::Listen { .. } | Error::Socket { .. } => {
            Failure::new(Exit::Usage, error)
        }
        Error::Executable(_) => Failure::new(Exit::Bug, error),
    }
}
