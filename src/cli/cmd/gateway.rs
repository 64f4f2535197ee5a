//! `quorate gateway`.

use std::process::ExitCode;

use quorate_api::config::Cidr;
use quorate_kubernetes::gateway::{self, Options};
use quorate_link::shutdown::Shutdown;
use quorate_link::telemetry::{self, Format};

use super::Outcome;
use crate::failure::{Exit, Failure};

/// Forward the connections of other clusters to the agent and the members of this one; the chart runs it
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate gateway --agent-name agent.east.quorate.internal --agent quorate.quorate-system.svc:8443")]
pub(super) struct Args {
    /// Name by which other agents ask for this site's: agent.SITE.TRUST-DOMAIN
    #[arg(long, value_name = "NAME")]
    agent_name: String,
    /// Address of this site's agent
    #[arg(long, value_name = "HOST:PORT")]
    agent: String,
    /// Namespace with members; repeat it for several [default: all]
    #[arg(long = "namespace", value_name = "NAMESPACE")]
    namespaces: Vec<String>,
    /// Network from which connections are accepted; repeat it for several [default: any]
    #[arg(long = "source", value_name = "CIDR")]
    sources: Vec<Cidr>,
    /// Delete the Service and the Deployment of this name once its PodDisruptionBudget is gone and no member is left
    #[arg(long, value_name = "NAME")]
    retire: Option<String>,
    /// Port for other clusters
    #[arg(long, default_value_t = 8443)]
    port: u16,
    /// Port of /livez and /readyz
    #[arg(long, value_name = "PORT", default_value_t = 8080)]
    http_port: u16,
    /// Log level
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    log_level: String,
}

pub(super) async fn run(args: Args) -> Outcome {
    let Args { agent_name, agent, namespaces, sources, retire, port, http_port, log_level } = args;
    telemetry::init(Format::Json, &log_level).map_err(|error| Failure::new(Exit::Usage, error))?;
    let shutdown = Shutdown::new();
    shutdown.on_signals()?;
    let options = Options { port, http_port, agent_name, agent, namespaces, sources, retire };
    gateway::run(options, &shutdown).await.map_err(|error| Failure::new(Exit::Usage, error))?;
    Ok(ExitCode::SUCCESS)
}
