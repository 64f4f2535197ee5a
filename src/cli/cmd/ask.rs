//! `quorate ask`.

use std::io::Write as _;
use std::process::ExitCode;

use super::Outcome;
use super::target::Target;

/// Request a path of the agent's API; print the status code on the first line, then the body
///
/// With --context, other commands run this one in the pod of the agent.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate ask /v1/federations")]
pub(super) struct Args {
    /// Path of the API
    path: String,
    /// Send a POST request, which starts an action
    #[arg(long)]
    post: bool,
    #[command(flatten)]
    target: Target,
}

pub(super) async fn run(args: Args) -> Outcome {
    let Args { path, post, target } = args;
    let (code, body) = target.client()?.exchange(&path, post).await?;
    let mut out = std::io::stdout().lock();
    writeln!(out, "{code}")?;
    out.write_all(&body)?;
    Ok(ExitCode::SUCCESS)
}
