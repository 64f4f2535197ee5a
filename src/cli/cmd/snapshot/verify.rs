//! `quorate snapshot verify`: whether a backup can be restored, with the same data as in etcd.

use std::process::ExitCode;

use quorate_snapshot::inspect::Facts;
use serde_json::json;

use super::source::Source;
use crate::cmd::Outcome;
use crate::failure::{Exit, Failure};
use crate::output::progress::Bar;
use crate::output::table::bytes;
use crate::output::{Plain, json, print};

/// Verify a backup: build its database, read every page, and compare the HashKV with the one that etcd reported
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshot verify s3://backups/main
  $ quorate snapshot verify main.db --hash 837259887")]
pub(super) struct Args {
    #[command(flatten)]
    source: Source,
    /// The HashKV that etcd reported for the last revision of this backup
    #[arg(long, value_name = "HASH")]
    hash: Option<u32>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
}

pub(super) async fn run(args: Args) -> Outcome {
    let (facts, built) = args.source.inspected(Bar::strict("verifying")).await?;
    let Facts { size, revision, hash, rows, .. } = facts;
    if let Some(expected) = args.hash.filter(|expected| *expected != hash.hash) {
        let text =
            format!("the data differ: at revision {revision} the HashKV is {}, not {expected}", hash.hash);
        return Err(Failure::message(Exit::Unsafe, text));
    }
    let proven = args.hash.map(|_| revision).or(built.proven);
    let value = json!({
        "whole": true, "revision": revision, "hashKV": hash.hash, "compactRevision": hash.compact_revision,
        "rows": rows, "size": size, "provenAt": proven,
    });
    print(&match args.output {
        Plain::Json => json::json(&value)?,
        Plain::Yaml => json::yaml(&value)?,
        Plain::Table => {
            let proof = match proven {
                Some(at) => format!("at revision {at} it has the HashKV that etcd reported"),
                None => "etcd reported no HashKV to compare with".to_owned(),
            };
            format!("complete, {} up to revision {revision}; {proof}\n", bytes(size))
        }
    });
    Ok(ExitCode::SUCCESS)
}
