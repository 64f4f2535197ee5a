//! `quorate snapshot follow`: a full snapshot, and then continuous incremental backups.

use std::process::ExitCode;
use std::time::Duration;

use futures::{FutureExt as _, future};
use quorate_backup::follow::{Follow, Pace, WriteOutcome};
use quorate_snapshot::manifest::Entry;

use super::encryption::PublicKeys;
use super::etcd::{Member, failed};
use super::save::{identity, to_write};
use crate::cmd::Outcome;
use crate::failure::{Exit, Failure};
use crate::output::print;
use crate::output::progress::Bar;

/// Back up continuously: a full snapshot, then incremental backups, until it is interrupted
///
/// It prints one line of JSON for each stored file. Only one process at a time may write to a backup.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshot follow s3://backups/main --endpoint http://127.0.0.1:2379
  $ quorate snapshot follow /backups --every 10 --hash-each 1")]
pub(super) struct Args {
    /// Folder or URL of the backup
    #[arg(value_name = "PLACE")]
    place: String,
    #[command(flatten)]
    member: Member,
    #[command(flatten)]
    keys: PublicKeys,
    /// Time between two incremental backups
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    every: u64,
    /// Make an incremental backup earlier when the changes reach this size
    #[arg(long, value_name = "MIB", default_value_t = 16)]
    size: u64,
    /// Request a HashKV from etcd once in this many files; it puts load on etcd
    #[arg(long, value_name = "FILES", default_value_t = 10)]
    hash_each: u32,
}

/// Delay before a broken connection is opened again.
const PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn run(args: Args) -> Outcome {
    let client = args.member.connect().await?;
    let identity = identity(&client, &args.keys).await?;
    let store = to_write(&args.place, &identity).await?;
    let pace =
        Pace { every: Duration::from_secs(args.every), size: args.size << 20, hash_each: args.hash_each };
    let ended = future::maybe_done(tokio::signal::ctrl_c());
    tokio::pin!(ended);
    loop {
        let bar = Bar::start("saving");
        let reported = |done: u64, left: u64| bar.at(done, left);
        let (mut follow, entry) =
            Follow::begin(&client, &store, &identity, &reported).await.map_err(failed)?;
        drop(bar);
        // The first poll installs the handler: once a file is reported, an interruption writes what is pending.
        let _ = ended.as_mut().now_or_never();
        print_line(&entry);
        let mut changes = follow.changes().await.map_err(failed)?;
        loop {
            let mut over = false;
            let stop = async {
                // An error ends it too: the signal cannot be received.
                ended.as_mut().await;
                over = true;
            };
            let outcome = follow.write(&mut changes, pace, stop).await;
            match outcome {
                Ok(WriteOutcome::Written(entry)) => entry.iter().for_each(|entry| print_line(entry)),
                Ok(WriteOutcome::Broken(why)) if over => {
                    eprintln!("{why}; the next run starts with a full snapshot");
                }
                Ok(WriteOutcome::Broken(why)) => {
                    eprintln!("{why}; starting over with a full snapshot");
                    break;
                }
                Err(error @ quorate_backup::Error::Etcd { .. }) if !over => {
                    eprintln!("{error}; retrying");
                    tokio::time::sleep(PAUSE).await;
                    if let Ok(again) = follow.changes().await {
                        changes = again;
                    }
                }
                Err(error) => return Err(failed(error)),
            }
            if over {
                return stopped(&follow, &args.place);
            }
        }
    }
}

/// Succeeds only if the backup has every write that was acknowledged before the interruption.
fn stopped(follow: &Follow<'_>, place: &str) -> Outcome {
    let missed = follow.missed();
    if missed.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    let message = format!("the backup lacks the revisions {} to {}", missed.start(), missed.end());
    Err(Failure::message(Exit::Timeout, message)
        .hint(format!("`quorate snapshot save {place}`, with the same flags for etcd, adds a full snapshot")))
}

pub(super) fn print_line(entry: &Entry) {
    if let Ok(line) = serde_json::to_string(entry) {
        print(&(line + "\n"));
    }
}
