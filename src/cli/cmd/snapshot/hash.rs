//! `quorate snapshot hash`: the HashKV that a running etcd would report for these data.

use std::process::ExitCode;

use serde_json::json;

use super::source::Source;
use crate::cmd::Outcome;
use crate::output::progress::Bar;
use crate::output::{Plain, json, print};

/// Compute the HashKV of a backup, to compare it with `etcdctl endpoint hashkv --rev` of a running etcd
///
/// Two hashes can be compared only if their compact revisions are equal.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshot hash main.db
  $ quorate snapshot hash s3://backups/main --revision 4711 -o json")]
pub(super) struct Args {
    #[command(flatten)]
    source: Source,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
}

pub(super) async fn run(args: Args) -> Outcome {
    let hash = args.source.inspected(Bar::start("hashing")).await?.0.hash;
    let value =
        json!({ "hashKV": hash.hash, "revision": hash.revision, "compactRevision": hash.compact_revision });
    print(&match args.output {
        Plain::Json => json::json(&value)?,
        Plain::Yaml => json::yaml(&value)?,
        Plain::Table => {
            format!(
                "{} at revision {}, compact revision {}\n",
                hash.hash, hash.revision, hash.compact_revision
            )
        }
    });
    Ok(ExitCode::SUCCESS)
}
