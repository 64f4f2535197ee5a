//! `quorate snapshot diff`: what has changed between two states, or up to the running etcd.

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::Arc;

use jiff::ZonedDateTime;
use quorate_backup::keyspace::live;
use quorate_backup::remote::Silent;
use quorate_snapshot::keyspace::Selection;
use serde_json::json;

use super::etcd::{Member, failed};
use super::source::Source;
use super::when::{self, When};
use crate::cmd::Outcome;
use crate::output::Plain;
use crate::output::keys::{KeyList, fields, printable};

/// Show which keys were created, changed or deleted since a state in a backup
///
/// The other state is the newest one in the backup, unless --to, --to-revision or --live names it.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("states").args(["at", "revision", "epoch", "live"]).required(true).multiple(true))]
#[command(after_help = "\
Examples:
  $ quorate snapshot diff s3://backups/main --prefix /registry/ --at 8:00 --to 8:15
  $ quorate snapshot diff main.db --live --endpoint http://127.0.0.1:2379 --values -o json")]
pub(super) struct Args {
    #[command(flatten)]
    source: Source,
    /// Only the keys that begin with this
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: OsString,
    /// Compare with the state at this time
    #[arg(long, value_name = "TIME", value_parser = when::time, group = "other")]
    to: Option<ZonedDateTime>,
    /// Compare with the state at this revision
    #[arg(long, value_name = "REVISION", group = "other")]
    to_revision: Option<u64>,
    /// Compare with the running etcd of --endpoint
    #[arg(long, group = "other")]
    live: bool,
    /// Print the values too
    #[arg(long)]
    values: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
    #[command(flatten)]
    member: Member,
}

pub(super) async fn run(args: Args) -> Outcome {
    let (source, prefix) = (&args.source, args.prefix.as_encoded_bytes());
    let selection = || Selection::Prefix(prefix.to_vec());
    let other = async {
        if args.live {
            return live(&args.member.connect().await?, prefix, selection()).await.map_err(failed);
        }
        let other = source.at(&When { revision: args.to_revision, at: args.to.clone(), epoch: None });
        other.keys(other.find().await?, selection(), Arc::new(Silent)).await
    };
    let (one, other) = tokio::join!(super::keys::read(source, selection()), other);
    let ((mut before, from), (mut after, to), mut list) = (one?, other?, KeyList::new(args.output));
    while let Some(difference) = before.next_difference(&mut after).map_err(|error| source.damaged(error))? {
        let (key, change, both) =
            (&difference.key, difference.word(), [&difference.before, &difference.after]);
        let values = ["-", "+"].iter().zip(both).filter(|_| args.values);
        let values: String = values
            .filter_map(|(sign, version)| Some(format!("\n  {sign} {}", printable(&version.as_ref()?.value))))
            .collect();
        let [before, after] =
            both.map(|version| version.as_ref().map(|version| fields(version, args.values)));
        list.add(
            key,
            &format!("{change}  {}{values}", printable(key)),
            json!({"change": change, "before": before, "after": after}),
        );
    }
    list.finish(&json!({"fromRevision": from, "toRevision": to}))?;
    Ok(ExitCode::SUCCESS)
}
