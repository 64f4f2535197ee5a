//! `quorate check-etcd`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use quorate_link::etcd::program;

use super::Outcome;

/// Run the etcd of a version with --version, and write what was found as JSON
///
/// A Job runs it in the image of that version before any member is restarted with it.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate check-etcd 3.7 /usr/local/bin /dev/termination-log")]
pub(super) struct Args {
    /// A minor or an exact version
    #[arg(id = "wanted", value_name = "VERSION")]
    version: String,
    /// The folder with etcd's programs
    folder: PathBuf,
    /// The file for the result
    result: PathBuf,
}

pub(super) async fn run(args: Args) -> Outcome {
    let Args { version, folder, result } = args;
    let found = program::find(&folder, &version).await;
    let found = found.map(|program| program.version).map_err(|error| error.problem());
    let json = serde_json::to_vec(&found).context("cannot encode the result")?;
    std::fs::write(&result, json).with_context(|| format!("cannot write {}", result.display()))?;
    Ok(ExitCode::SUCCESS)
}
