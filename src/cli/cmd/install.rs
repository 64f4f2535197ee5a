//! `quorate install`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;

use super::Outcome;

/// Copy this program to a path
///
/// An init container uses it to copy the supervisor into the pod of a member. So the official etcd image needs no
/// changes, and neither image needs a shell.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate install /opt/quorate/quorate")]
pub(super) struct Args {
    /// Path of the copy
    path: PathBuf,
}

pub(super) fn run(args: &Args) -> Outcome {
    let Args { path } = args;
    let own = std::env::current_exe().context("cannot determine the path of this program")?;
    // Copied under a temporary name first, so that the final path never contains a partial file.
    let part = path.with_extension("part");
    fs::copy(&own, &part).with_context(|| format!("cannot copy {} to {}", own.display(), part.display()))?;
    fs::set_permissions(&part, fs::Permissions::from_mode(0o755))?;
    fs::rename(&part, path).with_context(|| format!("cannot rename {}", part.display()))?;
    Ok(ExitCode::SUCCESS)
}
