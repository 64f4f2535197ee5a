//! `quorate snapshot export`: one snapshot file for etcd's own tools.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use quorate_backup::export::export;
use quorate_snapshot::chain::Chain;

use super::source::Source;
use crate::cmd::Outcome;
use crate::failure::{Exit, Failure};
use crate::output::print;
use crate::output::progress::Bar;

/// Write a backup as one snapshot file for `etcdutl snapshot restore`, including the incremental backups
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshot export s3://backups/main main.db
  $ etcdutl snapshot restore main.db --data-dir /var/lib/etcd")]
pub(super) struct Args {
    #[command(flatten)]
    source: Source,
    /// File to create; with the extension .qseg it is compressed, and `zstd -dc` unpacks it
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

pub(super) async fn run(args: Args) -> Outcome {
    new(&args.file)?;
    let path = args.file.clone();
    let export = move |chain: &Chain, until| export(chain, &path, until);
    let built = args.source.with(Bar::start("exporting"), export).await?;
    print(&format!("{}: everything up to revision {}\n", args.file.display(), built.revision));
    Ok(ExitCode::SUCCESS)
}

/// Refuses to overwrite a file.
pub(super) fn new(path: &Path) -> Result<(), Failure> {
    if path.exists() {
        return Err(Failure::message(
            Exit::Unsafe,
            format!("{} exists: nothing was touched", path.display()),
        ));
    }
    Ok(())
}
