//! `quorate space`: what fills a database, who writes to it, and the way out of NOSPACE.

mod writes;

use std::process::{ExitCode, Stdio};
use std::time::Duration;

use clap::ValueEnum as _;
use quorate_agent::backup::reader::Place;
use quorate_backup::encryption::Identities;
use quorate_core::condition::{MemberStatus, Status};
use quorate_link::clock::Clock;
use quorate_snapshot::usage::{Usage, usage};
use serde::Deserialize;
use serde_json::json;

use super::Outcome;
use super::past::Past;
use super::snapshot::encryption::PrivateKeys;
use super::snapshot::source::Source;
use super::target::{Target, federation, full_name};
use crate::client::Client;
use crate::failure::{Exit, Failure};
use crate::output::progress::{Bar, Spinner};
use crate::output::table::{bytes, table};
use crate::output::{Plain, json, print};
use crate::polling::answered;

/// Poll interval; the agent answers from memory.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Prefixes and keys that are shown.
const SHOWN: usize = 15;

/// Show what fills the database of a federation and who writes to it, or give free space back
///
/// The largest prefixes and the writes are read from the backups at this site, so etcd gets no load.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate space etcd/main
  $ quorate space etcd/main --depth 3 -o json
  $ quorate space etcd/main --writes --since 15m
  $ quorate space etcd/main --reclaim      # after keys were deleted: ends a NOSPACE alarm")]
pub(super) struct Args {
    /// NAMESPACE/NAME, or NAME if it is the only one
    federation: Option<String>,
    /// Compact all old revisions, defragment one member after the other, and end a NOSPACE alarm
    #[arg(long, requires = "federation")]
    reclaim: bool,
    /// Time limit of the wait for that
    #[arg(long, value_name = "SECONDS", default_value_t = 1_800)]
    timeout: u64,
    /// Show the busiest prefixes and keys, beside the period before
    #[arg(long, conflicts_with = "reclaim")]
    writes: bool,
    /// The period for --writes, such as 15m or 2d
    #[arg(long, value_name = "LENGTH", default_value = "1h", value_parser = writes::period, requires = "writes")]
    since: i64,
    #[command(flatten)]
    keys: PrivateKeys,
    /// Folders of a key that make its prefix
    #[arg(long, value_name = "NUMBER", default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..))]
    depth: u8,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
    #[command(flatten)]
    target: Target,
}

#[derive(Deserialize)]
struct Event {
    number: u64,
    kind: String,
    text: String,
}

pub(super) async fn run(args: Args) -> Outcome {
    let Args { federation: wanted, reclaim, timeout, writes, since, keys, depth, output, target } = args;
    let client = target.client()?;
    let mut status = federation(&client, wanted.as_deref()).await?;
    let name = full_name(&status);
    let mut largest = None;
    if reclaim {
        reclaimed(&client, &status, Duration::from_secs(timeout)).await?;
        status = federation(&client, Some(&name)).await?;
    } else if let Some(pod) = client.pod() {
        if !keys.identity.is_empty() {
            let failure = Failure::message(
                Exit::Usage,
                "--identity names a local file, and the backups are read in the cluster",
            );
            return Err(failure.hint("name a Secret with the key in spec.backup.encryption.identitySecret"));
        }
        // The backups are there.
        let mut flags = vec!["space".to_owned(), name, format!("--depth={depth}")];
        flags.extend(output.to_possible_value().map(|form| format!("--output={}", form.get_name())));
        flags.extend(["--writes".to_owned(), format!("--since={since}s")].into_iter().filter(|_| writes));
        return pod.run(&flags.iter().map(String::as_str).collect::<Vec<_>>(), Stdio::inherit()).await;
    } else if writes {
        let report = writes::Report::read(&client, &status, &keys, (since, depth)).await;
        let report = report.map_err(|failure| explained(failure, &status))?;
        print(&match output {
            Plain::Json => json::json(&report)?,
            Plain::Yaml => json::yaml(&report)?,
            Plain::Table => report.text(),
        });
        return Ok(ExitCode::SUCCESS);
    } else {
        // The sizes of the members are of use without them.
        match prefixes(&client, &status, &keys, depth).await.map_err(|failure| explained(failure, &status)) {
            Ok(found) => largest = Some(found),
            Err(failure) => {
                eprintln!("warning: no prefixes: {}", failure.causes());
                failure.remedy().iter().for_each(|remedy| eprintln!("hint: {remedy}"));
            }
        }
    }
    let member = |m: &MemberStatus| json!({"name": m.name, "dbSize": m.db_size, "dbInUse": m.db_in_use, "quota": m.quota, "volumeFree": m.volume_free});
    let value = json!({
        "federation": name, "alarms": status.alarms, "members": status.members.iter().map(member).collect::<Vec<_>>(),
        "revision": largest.as_ref().map(|(revision, _)| revision), "prefixes": largest.as_ref().map(|(_, all)| all),
    });
    print(&match output {
        Plain::Json => json::json(&value)?,
        Plain::Yaml => json::yaml(&value)?,
        Plain::Table => text(&status, largest.as_ref()),
    });
    Ok(ExitCode::SUCCESS)
}

/// Why the backups could not be read, if the status has a plainer cause than a missing folder.
fn explained(failure: Failure, status: &Status) -> Failure {
    match super::snapshots::require_backups(status) {
        Err(switched_off) => switched_off,
        Ok(()) if status.backup.revision.is_none() && failure.remedy().is_none() => {
            let name = full_name(status);
            failure.hint(format!("{name} has no backup yet; `quorate snapshots {name} --now` waits for one"))
        }
        Ok(()) => failure,
    }
}

/// The revision of the newest local backup, and its largest prefixes.
async fn prefixes(
    client: &Client,
    status: &Status,
    keys: &PrivateKeys,
    depth: u8,
) -> Result<(u64, Vec<Usage>), Failure> {
    let source = if let Ok(past) = Past::open(client, status, keys).await {
        past.local
    } else {
        // An older agent has no keys.
        let url = format!(
            "{}/backups/{}.{}",
            client.site().await?.state_dir.display(),
            status.namespace,
            status.name
        );
        Source::of(&Place { url, credentials: None }, status.uid, &Identities::default())
    };
    let (file, built) = source.database(Bar::start("reading the newest backup")).await?;
    let mut all = usage(&file, depth.into()).map_err(|error| source.damaged(error))?;
    all.truncate(SHOWN);
    Ok((built.revision, all))
}

/// Requests the space, and waits for the event with the outcome.
async fn reclaimed(client: &Client, status: &Status, timeout: Duration) -> Result<(), Failure> {
    let Status { namespace, name, .. } = status;
    let full = full_name(status);
    if !status.members.iter().any(|m| m.site == status.observed_from && m.role == "voter") {
        let message = format!("no voter of {full} runs at {}", status.observed_from);
        return Err(Failure::message(Exit::Unsafe, message)
            .hint("run this at a site with a voter; `quorate status` lists them"));
    }
    let before = client.reclaim(namespace, name).await?;
    let (clock, mut spinner) = (Clock::start(), Spinner::start(&format!("{full}: waiting for all voters")));
    let (mut begun, mut done) = (false, 0);
    while clock.elapsed() < timeout {
        tokio::time::sleep(POLL_INTERVAL).await;
        let ask = async || client.events(namespace, name).await;
        let events = answered(&clock, timeout, &mut spinner, ask).await?.unwrap_or_default();
        let events: Vec<Event> = serde_json::from_value(events).unwrap_or_default();
        if events.last().map_or(0, |last| last.number) < before {
            let message = format!("the agent was restarted, and has forgotten the request for {full}");
            return Err(Failure::message(Exit::Unreachable, message).hint("run this command again"));
        }
        for Event { kind, text, .. } in events.into_iter().filter(|event| event.number > before) {
            match kind.as_str() {
                "ReclaimingSpace" if !begun => {
                    begun = true;
                    spinner.set_message(&format!("{full}: compacting"));
                }
                "SpaceReclaimed" => return Ok(()),
                "SpaceNotReclaimed" => return Err(Failure::message(Exit::Unsafe, format!("{full}: {text}"))),
                _ => {}
            }
        }
        let ask = async || client.one(namespace, name).await;
        let now = answered(&clock, timeout, &mut spinner, ask).await?.unwrap_or_default();
        if let Some(work) = now.due().iter().find(|work| work.kind == "Defragmentation") {
            // No voter counts as done while the leader changes.
            done = work.done.max(done);
            spinner.set_message(&format!("{full}: {done} of {} voters are defragmented", work.of));
        }
    }
    let message =
        format!("timed out after {} s: not all voters of {full} are defragmented", timeout.as_secs());
    Err(Failure::message(Exit::Timeout, message).hint("it goes on; `quorate status` shows what it waits for"))
}

fn text(status: &Status, largest: Option<&(u64, Vec<Usage>)>) -> String {
    let known = |size: u64| if size == 0 { String::new() } else { bytes(size) };
    let member = |m: &MemberStatus| {
        let sizes = [m.db_size, m.db_in_use, m.quota, m.volume_free.unwrap_or(0)];
        [m.name.clone()].into_iter().chain(sizes.map(known)).collect()
    };
    let members = table(
        2,
        &["MEMBER", "DB SIZE", "IN USE", "QUOTA", "VOLUME FREE"],
        status.members.iter().map(member).collect(),
    );
    let name = full_name(status);
    let state = match status.alarms.as_slice() {
        [] => "no alarm".to_owned(),
        [one] if one == "NOSPACE" => {
            format!("NOSPACE; delete keys, then run `quorate space {name} --reclaim`")
        }
        all => all.join(", "),
    };
    let prefixes = largest.map(|(revision, all)| {
        let row =
            |u: &Usage| vec![u.prefix.clone(), u.keys.to_string(), bytes(u.bytes), bytes(u.history_bytes)];
        let rows = table(2, &["PREFIX", "KEYS", "SIZE", "OLD REVISIONS"], all.iter().map(row).collect());
        format!("\nIn the backup up to revision {revision}:\n\n{rows}")
    });
    format!("{name}: {state}\n\n{members}{}", prefixes.unwrap_or_default())
}
