//! `quorate own-folder`: the image has no `chown`, and the kubelet creates a `hostPath` for root.

use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;

use super::Outcome;

/// Give a folder to one user alone
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate own-folder /backups 65532")]
pub(super) struct Args {
    /// The folder
    folder: PathBuf,
    /// The id of the user
    user: u32,
}

pub(super) fn run(Args { folder, user }: &Args) -> Outcome {
    let given = chown(folder, Some(*user), None)
        .and_then(|()| set_permissions(folder, Permissions::from_mode(0o700)));
    given.with_context(|| format!("cannot give {} to user {user}", folder.display()))?;
    Ok(ExitCode::SUCCESS)
}
