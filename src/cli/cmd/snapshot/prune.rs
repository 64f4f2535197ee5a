//! `quorate snapshot prune`: deletes old backups after it has verified the newest one.

use std::process::ExitCode;
use std::sync::Arc;

use jiff::Timestamp;
use quorate_backup::full::Identity;
use quorate_backup::journal::Journal;
use quorate_backup::location::Location;
use quorate_backup::prune::{Expired, Prune};
use quorate_backup::remote::Meter;
use quorate_backup::store::Store;
use quorate_snapshot::catalogue::{RestorePoint, plans};
use quorate_snapshot::retention::Keep;
use serde_json::json;

use super::etcd::failed;
use super::scratch::Scratch;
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
    /// Only show what would be deleted
    #[arg(long)]
    dry_run: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
}

pub(super) async fn run(args: Args) -> Outcome {
    let Args { place: url, of, keep, max_size, dry_run, output } = args;
    let location = Location::open(&url).await.map_err(failed)?;
    let (name, files) = location.backup(of.as_deref()).map_err(failed)?;
    let Ok(federation) = name.parse() else {
        let text = format!("{url}: {name:?} is a backup of etcd-backup-restore, which quorate never changes");
        return Err(Failure::message(Exit::Usage, text));
    };
    let newest =
        plans(files, RestorePoint::Latest).first().map(|plan| plan.full.key.clone()).unwrap_or_default();
    // Taken from the list above: a snapshot that is added in the meantime is not the one that gets verified.
    let scratch = Arc::new(Scratch::new(Bar::strict("verifying")));
    let meter: Arc<dyn Meter> = scratch.clone();
    let verified =
        location.with(Some(name), RestorePoint::Latest, &meter, move |chain| Ok(scratch.verify(chain)?));
    let damaged = |refused| Failure::new(Exit::Usage, anyhow::Error::new(refused).context(url.clone()));
    let built = verified.await.map_err(failed)?.map_err(damaged)?;
    drop(meter);

    let store = Store::open(&url).map_err(|error| failed(error.into()))?;
    let journal = Journal::read(&store, name).await.map_err(failed)?;
    let epoch = journal.entries.last().and_then(|entry| entry.epoch.try_into().ok()).unwrap_or(1);
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let identity = Identity { federation, epoch, ..Identity::of(0, host) };
    let now = Timestamp::now().as_second();
    let keep = match (keep, max_size) {
        (Some(keep), _) => Keep::Newest(keep),
        (None, Some(most)) => Keep::Within(now, most.saturating_mul(1 << 20)),
        (None, None) => Keep::Tiered(now),
    };
    let mut prune = Prune { store: &store, identity: &identity, journal };
    let old = match prune.verified(&newest, built.proven.is_some(), keep) {
        Some((_, old)) if dry_run => old,
        Some((entry, _)) => prune.run(entry, keep).await.map_err(failed)?,
        None => {
            let text =
                format!("{url}: {newest} was deleted during its verification; nothing else was changed");
            return Err(Failure::message(Exit::Unsafe, text));
        }
    };

    let size = |old: &[&Expired]| old.iter().map(|old| old.size).sum::<u64>();
    let (locked, gone): (Vec<_>, Vec<_>) = old.iter().partition(|old| old.locked.is_some());
    let list = |old: &[&Expired]| {
        old.iter().map(|old| json!({ "file": old.key, "size": old.size })).collect::<Vec<_>>()
    };
    let value = json!({
        "dryRun": dry_run, "verifiedRevision": built.revision, "removed": list(&gone), "removedSize": size(&gone),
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
            let text = format!("verified up to revision {}; {} ", built.revision, bytes(size(&gone)));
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
