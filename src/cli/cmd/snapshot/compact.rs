//! `quorate snapshot compact`: a smaller snapshot with the same data.

use std::path::PathBuf;
use std::process::ExitCode;

use quorate_backup::export::compact;
use quorate_snapshot::chain::Chain;

use super::export::new;
use super::source::Source;
use crate::cmd::Outcome;
use crate::output::print;
use crate::output::progress::Bar;

/// Write a backup as one small snapshot, as if etcd had been compacted and defragmented
///
/// It includes the incremental backups. Without --keep-from, the history that etcd had is kept.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshot compact s3://backups/main small.db
  $ quorate snapshot compact main.db small.db --keep-from 4711")]
pub(super) struct Args {
    #[command(flatten)]
    source: Source,
    /// File to create; with the extension .qseg it is compressed, and `zstd -dc` unpacks it
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Compact at this revision, which drops older versions of each key; `latest` keeps only the current ones
    #[arg(long, value_name = "REVISION", value_parser = from)]
    keep_from: Option<u64>,
}

fn from(text: &str) -> Result<u64, String> {
    if text == "latest" {
        Ok(u64::MAX)
    } else {
        text.parse().map_err(|_| "use a revision or latest".to_owned())
    }
}

pub(super) async fn run(args: Args) -> Outcome {
    new(&args.file)?;
    let (path, at) = (args.file.clone(), args.keep_from);
    let compact = move |chain: &Chain, until| compact(chain, &path, until, at);
    let revision = args.source.with(Bar::start("compacting"), compact).await?;
    print(&format!("{}: everything up to revision {revision}\n", args.file.display()));
    Ok(ExitCode::SUCCESS)
}
