//! `quorate member`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use quorate_core::federation::member::Grant;
use quorate_link::options::Options;
use quorate_link::shutdown::Shutdown;
use quorate_link::telemetry::{self, Format};
use quorate_member::{HandOver, Service};

use super::Outcome;
use crate::failure::{Exit, Failure};

/// Run the supervisor of one etcd member; the agent does this automatically
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate member --config /var/lib/quorate/federations/etcd.main/members/main-east-0/member.json")]
pub(super) struct Args {
    /// Configuration of the member, written by the agent
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Port for applications of other sites; without it they cannot connect
    #[arg(long, value_name = "PORT")]
    remote_clients: Option<u16>,
    /// Report etcd as not ready for this time before a planned stop or restart, so that clients move to other members
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    hand_over: u8,
    /// Only restore the data for this grant beside the running supervisor, and exit; a Job of the agent does this
    #[arg(long, value_name = "JSON", value_parser = grant)]
    restore: Option<Box<Grant>>,
    /// Log format
    #[arg(long, value_name = "json|text", default_value = "json")]
    log_format: Format,
}

fn grant(json: &str) -> Result<Box<Grant>, serde_json::Error> {
    serde_json::from_str(json)
}

/// Time limit for open connections after etcd has stopped.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn run(args: &Args) -> Outcome {
    let Args { config, remote_clients, hand_over, restore, log_format } = args;
    let clients =
        HandOver { remote_clients: *remote_clients, after: Duration::from_secs((*hand_over).into()) };
    let options = Options::load(config).map_err(|error| Failure::new(Exit::Usage, error))?;
    telemetry::init(*log_format, &options.log_level).map_err(|error| Failure::new(Exit::Usage, error))?;
    // On the main thread: the kernel kills etcd when the thread that started it ends (PR_SET_PDEATHSIG).
    super::runtime(false)?.block_on(async {
        if let Some(grant) = restore {
            let restored = Box::pin(quorate_member::restore_in_advance(&options, Grant::clone(grant))).await;
            restored
                .map_err(|reason| Failure::message(Exit::Bug, reason.site(&grant.slot.site).to_string()))?;
            return Ok(ExitCode::SUCCESS);
        }
        let shutdown = Shutdown::new();
        shutdown.on_signals()?;
        let result = Box::pin(Service::run(options, clients, shutdown.clone())).await;
        shutdown.start();
        shutdown.finish(SHUTDOWN_TIMEOUT).await;
        result.map_err(|error| Failure::new(Exit::Bug, error))?;
        Ok(ExitCode::SUCCESS)
    })
}
