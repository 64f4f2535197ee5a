//! `quorate snapshot list`: the backups in a folder or bucket.

use std::process::ExitCode;

use jiff::Timestamp;
use quorate_backup::location::{Location, Other};
use serde_json::json;

use super::etcd::failed;
use crate::cmd::Outcome;
use crate::output::table::{bytes, table};
use crate::output::{Plain, json, print};

/// List the backups in a folder or bucket, including those of etcd-backup-restore
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshot list s3://backups
  $ quorate snapshot list /var/backups -o json")]
pub(super) struct Args {
    /// Folder or URL
    #[arg(value_name = "PLACE")]
    place: String,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
}

pub(super) async fn run(args: Args) -> Outcome {
    let location = Location::open(&args.place).await.map_err(failed)?;
    // Returns an error with the reason if there is none.
    if location.backups.is_empty() {
        location.backup(None).map_err(failed)?;
    }
    let time = |seconds| Timestamp::from_second(seconds).map_or_default(|time| time.to_string());
    let files =
        || location.backups.iter().flat_map(|(name, files)| files.iter().map(move |file| (name, file)));
    let value: Vec<_> = files()
        .map(|(name, file)| {
            json!({
                "of": name, "file": file.key, "kind": if file.full { "full" } else { "delta" },
                "firstRevision": file.first, "lastRevision": file.last, "epoch": file.epoch,
                "created": time(file.created), "size": file.size, "recipients": file.recipients,
                "hashKV": file.hash.map(|hash| hash.hash),
            })
        })
        .collect();
    for Other { key, what, created } in &location.others {
        eprintln!("{key} {}: {what}", if created.is_some() { "is no snapshot" } else { "cannot be read" });
    }
    print(&match args.output {
        Plain::Json => json::json(&value)?,
        Plain::Yaml => json::yaml(&value)?,
        Plain::Table => {
            let rows = files().map(|(name, file)| {
                let from = if file.full { "full".to_owned() } else { file.first.to_string() };
                let row = [name.clone(), from, file.last.to_string(), time(file.created), bytes(file.size)];
                [row.as_slice(), std::slice::from_ref(&file.key)].concat()
            });
            table(0, &["OF", "FROM", "TO", "CREATED", "SIZE", "FILE"], rows.collect())
        }
    });
    Ok(ExitCode::SUCCESS)
}
