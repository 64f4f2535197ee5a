//! `quorate snapshot prune`: deletes old backups after it has verified the newest one.

use std::process::ExitCode;

use quorate_backup::prune::{Expired, NotPruned, Pruned, Request, verify_and_prune};
use serde_json::json;

use super::encryption::PrivateKeys;
use super::etcd::failed;
use crate::cmd::Outcome;
use crate::failure::{Exit, Failure};
use crate::output::progress::Bar;
use crate::output::table::{bytes, table};
use crate::output::{Plain, json, print};

/// Delete old backups after verifying the newest one
///
/// If the newest backup is damaged, nothing is deleted. It keeps the newest snapshot of each of the last 24 hours, 7
/// days and 4 weeks, and the incremental backups of the last day.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshot prune s3://backups/main --dry-run
  $ quorate snapshot prune /var/backups --keep 7")]
pub(super) struct Args {
    /// Folder or URL of the backup
    #[arg(value_name = "PLACE")]
    place: String,
    /// The backup to use, if there are several: a name in the column OF of `snapshot list`
    #[arg(long, value_name = "NAME")]
    of: Option<String>,
    /// Instead keep this number of newest snapshots, with their incremental backups
    #[arg(long, value_name = "SNAPSHOTS")]
    keep: Option<usize>,
    /// Also delete the oldest backups until the rest is not larger than this; the newest verified one is always kept
    #[arg(long, value_name = "MIB", conflicts_with = "keep")]
    max_size: Option<u64>,
    /// Keep every change of so many hours, as far as --max-size permits
    #[arg(long, value_name = "HOURS")]
    keep_changes: Option<u32>,
    #[command(flatten)]
    keys: PrivateKeys,
    /// Only show what would be deleted
    #[arg(long)]
    dry_run: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
}

pub(super) async fn run(args: Args) -> Outcome {
    let Args { place: url, of, keep, max_size, keep_changes, keys, dry_run, output } = args;
    let max_bytes = max_size.map(|mib| mib.saturating_mul(1 << 20));
    let request = Request {
        url: &url,
        of: of.as_deref(),
        newest: keep,
        max_bytes,
        changes_hours: keep_changes,
        identities: &keys.with("")?,
        dry_run,
    };
    let pruned = verify_and_prune(request, Box::new(Bar::strict("verifying"))).await;
    let Pruned { verified, method, expired: old } = pruned.map_err(|error| failure(&url, error))?;

    let size = |old: &[&Expired]| old.iter().map(|old| old.size).sum::<u64>();
    let (locked, gone): (Vec<_>, Vec<_>) = old.iter().partition(|old| old.locked.is_some());
    let list = |old: &[&Expired]| {
        old.iter().map(|old| json!({ "file": old.key, "size": old.size })).collect::<Vec<_>>()
    };
    let value = json!({
        "dryRun": dry_run, "verifiedRevision": verified, "removed": list(&gone), "removedSize": size(&gone),
        "method": method,
        "locked": locked.iter().map(|old| json!({ "file": old.key, "why": old.locked })).collect::<Vec<_>>(),
    });
    print(&match output {
        Plain::Json => json::json(&value)?,
        Plain::Yaml => json::yaml(&value)?,
        Plain::Table => {
            let rows = old.iter().map(|old| {
                let state = if old.locked.is_some() {
                    "locked"
                } else if dry_run {
                    "would be deleted"
                } else {
                    "deleted"
                };
                vec![state.to_owned(), bytes(old.size), old.key.clone()]
            });
            let how =
                if method == "checksum" { ", by checksums alone because the key is missing" } else { "" };
            let text = format!("verified up to revision {verified}{how}; {} ", bytes(size(&gone)));
            let end = if dry_run { "would be freed" } else { "freed" };
            let files =
                if old.is_empty() { String::new() } else { table(0, &["", "SIZE", "FILE"], rows.collect()) };
            format!("{files}{text}{end}\n")
        }
    });
    for old in &locked {
        let why = old.locked.as_deref().unwrap_or_default();
        eprintln!(
            "{}: not deleted, because the store has locked it; the next run tries again: {why}",
            old.key
        );
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) fn failure(url: &str, error: NotPruned) -> Failure {
    let exit = match error {
        NotPruned::Failed(error) => return failed(error),
        NotPruned::OtherTool(_) | NotPruned::Damaged(_) => Exit::Usage,
        NotPruned::Deleted(_) => Exit::Unsafe,
    };
    Failure::new(exit, anyhow::Error::new(error).context(url.to_owned()))
}
