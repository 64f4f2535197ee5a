//! `quorate snapshot hand-over`: a full snapshot that etcd-backup-restore restores.

use std::process::ExitCode;

use quorate_backup::hand_over;
use quorate_backup::store::Store;
use serde_json::json;

use super::etcd::failed;
use super::source::Source;
use crate::cmd::Outcome;
use crate::failure::{Exit, Failure};
use crate::output::progress::Bar;
use crate::output::{Plain, json, print};

/// Write a backup as one full snapshot of etcd-backup-restore, from which etcd-druid can start
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshot hand-over s3://seed/shoot/quorate-main s3://seed/shoot/etcd-main --revision 4711 --final")]
pub(super) struct Args {
    #[command(flatten)]
    source: Source,
    /// Folder or URL that etcd-backup-restore has as its store prefix, without `v2`
    #[arg(value_name = "PLACE")]
    target: String,
    /// Mark the snapshot as final: its etcd has stopped permanently. The backup must be undamaged, and end at --revision
    #[arg(long = "final", requires = "revision", conflicts_with = "at")]
    is_final: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
}

pub(super) async fn run(mut args: Args) -> Outcome {
    let store = Store::open(&args.target).map_err(|error| failed(error.into()))?;
    // A final snapshot is restored without a question, so it must not be cut short.
    let end = if args.is_final { args.source.when.revision.take() } else { None };
    let bar = if args.is_final { Bar::strict("reading") } else { Bar::start("reading") };
    let (facts, file) = args.source.with(bar, hand_over::build).await?;
    if let Some(end) = end.filter(|end| *end != facts.revision) {
        let (place, last) = (args.source.name(), facts.revision);
        let text = format!("{place} ends at revision {last}, not at {end}: nothing was written");
        let hint = "stop the etcd, wait for its last backup, and give the revision at which it has stopped";
        return Err(Failure::message(Exit::Unsafe, text).hint(hint));
    }
    let objects = store.list("").await.map_err(|error| failed(error.into()))?;
    if let Some((text, hint)) = hand_over::obstacle(&objects, facts.revision) {
        let text = format!("{}: {text}: nothing was written", args.target);
        return Err(Failure::message(Exit::Unsafe, text).hint(hint));
    }
    if let Some(version) = &facts.storage_version {
        eprintln!("warning: these data need etcd {version} or newer; for an older etcd, downgrade first");
    }
    let key = hand_over::upload(&store, file, facts.revision, args.is_final).await.map_err(failed)?;
    let file = format!("{}/{key}", args.target.trim_end_matches('/'));
    let value = json!({"file": file, "revision": facts.revision, "final": args.is_final});
    print(&match args.output {
        Plain::Json => json::json(&value)?,
        Plain::Yaml => json::yaml(&value)?,
        Plain::Table => format!("{file}: everything up to revision {}\n", facts.revision),
    });
    Ok(ExitCode::SUCCESS)
}
