//! `quorate snapshots`: lists the backups of all sites, and makes a new one on demand.

mod deleted;

use std::process::ExitCode;
use std::time::Duration;

use jiff::Timestamp;
use quorate_core::backup::{self, Copies};
use quorate_core::condition::Status;
use quorate_core::federation::view::SiteView;
use quorate_core::id::{Revision, SiteName, Uid};
use quorate_core::reason::Code;
use quorate_core::report::SaveReport;
use quorate_link::clock::Clock;
use serde_json::{Value, json};

use super::Outcome;
use super::target::{Target, federations, full_name};
use crate::client::Client;
use crate::failure::{Exit, Failure};
use crate::output::progress::Spinner;
use crate::output::table::{table, wrap};
use crate::output::{Plain, json, print};
use crate::polling::answered;

/// Poll interval; the agent answers from memory.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// List the backups of all sites, or back up everything now
///
/// Backups need no configuration: every change is backed up within a minute. `quorate snapshot` works on backup files
/// directly and needs no agent.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshots etcd/main
  $ quorate snapshots etcd/main --now      # before an upgrade: waits until three sites hold everything up to now
  $ quorate snapshots --deleted            # what deleted federations have left at this site
  $ quorate snapshots --delete 6f0c8d1e-7b52-4c1a-9e34-0d5a8f6b2c47")]
pub(super) struct Args {
    /// NAMESPACE/NAME, or NAME if it is the only one
    federation: Option<String>,
    /// Back up everything now, and wait until enough sites hold the backup
    #[arg(long, requires = "federation")]
    now: bool,
    /// List the backups at this site of federations that were deleted, or that do not run here
    #[arg(long, conflicts_with = "now")]
    deleted: bool,
    /// Remove the backups with this uid from this site; `--deleted` lists them. A bucket keeps its own
    #[arg(long, value_name = "UID", conflicts_with_all = ["now", "deleted", "federation"])]
    delete: Option<Uid>,
    /// Do not ask for confirmation
    #[arg(short, long, requires = "delete")]
    yes: bool,
    /// Time limit of the wait
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    timeout: u64,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
    #[command(flatten)]
    target: Target,
}

pub(super) async fn run(args: Args) -> Outcome {
    let Args { federation, now, deleted, delete, yes, timeout, output, target } = args;
    if let Some(uid) = delete {
        return deleted::remove(&target.clients()?, uid, yes, output).await;
    }
    if deleted {
        return deleted::list(&target.clients()?, federation.as_deref(), output).await;
    }
    let client = target.client()?;
    let all = federations(&client, federation.as_deref()).await?;
    if now {
        for status in &all {
            saved(&client, status, Duration::from_secs(timeout)).await?;
        }
    }
    let mut found = Vec::new();
    for status in &all {
        let view = client.view(&status.namespace, &status.name).await?.and_then(|report| report.view);
        let held = view.iter().flat_map(backup::reports);
        let silent_s = |site: &SiteView| (!site.reachable()).then(|| site.age_ms.unwrap_or_default() / 1_000);
        let held = held
            .map(|(site, copies)| (site.name.clone(), copies.clone(), silent_s(site)))
            .collect::<Vec<_>>();
        found.push((full_name(status), held));
    }
    print(&match output {
        Plain::Json => json::json(&found.iter().map(value).collect::<Vec<_>>())?,
        Plain::Yaml => json::yaml(&found.iter().map(value).collect::<Vec<_>>())?,
        Plain::Table => found.iter().map(text).collect::<Vec<_>>().join("\n"),
    });
    Ok(ExitCode::SUCCESS)
}

pub(super) fn time(seconds: u64) -> String {
    let at = i64::try_from(seconds).ok().and_then(|at| Timestamp::from_second(at).ok());
    at.map_or_default(|at| at.to_string())
}

/// The last report of a site, with its age in seconds if the site is unreachable.
type Report = (SiteName, Copies, Option<u64>);
type Held = (String, Vec<Report>);

const fn there(copies: &Copies) -> bool {
    copies.chain.is_some()
}

fn value((federation, held): &Held) -> Value {
    let site = |(site, copies, silent_s): &Report| {
        let Copies { epoch, chain, full, last, at_s, standbys, .. } = copies;
        json!({
            "site": site, "epoch": epoch, "snapshot": chain, "from": full, "revision": last, "savedAt": at_s,
            "volumes": u32::from(there(copies)) + u32::from(*standbys),
            "trouble": copies.problem().map(|problem| problem.to_string()),
            "reachable": silent_s.is_none(), "reportAgeSeconds": silent_s,
        })
    };
    json!({"federation": federation, "sites": held.iter().map(site).collect::<Vec<_>>()})
}

fn text((federation, held): &Held) -> String {
    let note = |(site, copies, silent_s): &Report| match silent_s {
        Some(age) => {
            Some(format!("  {site} is unreachable and does not count; its last report is {age} s old\n"))
        }
        None => copies.problem().map(|problem| format!("{}\n", wrap(&problem.to_string(), 2, 110))),
    };
    let notes: String = held.iter().filter_map(note).collect();
    if held.iter().all(|(_, copies, _)| copies.chain.is_none()) {
        return format!("{federation}\n  no backups{}\n{notes}", if notes.is_empty() { " yet" } else { "" });
    }
    let row = |(site, copies, silent_s): &Report| {
        let cell = |text: String| if there(copies) { text } else { String::new() };
        vec![
            if silent_s.is_some() { format!("{site} (unreachable)") } else { site.to_string() },
            cell(copies.last.to_string()),
            cell(time(copies.at_s)),
            cell(copies.full.to_string()),
            cell(copies.epoch.to_string()),
            cell((1 + u32::from(copies.standbys)).to_string()),
        ]
    };
    let headings = ["SITE", "REVISION", "SAVED", "FULL SNAPSHOT AT", "EPOCH", "VOLUMES"];
    format!("{federation}\n{}{notes}", table(2, &headings, held.iter().map(row).collect()))
}

/// Fails if a request for a backup would never be served.
pub(super) fn require_backups(status: &Status) -> Result<(), Failure> {
    if status.conditions.iter().any(|condition| condition.reason == Code::NoBackup.name()) {
        let failure =
            Failure::message(Exit::Usage, format!("the agent keeps no backups of {}", full_name(status)));
        return Err(
            failure.hint("remove spec.backup.localCopies: None at every site; during an adoption, wait for the first new voter")
        );
    }
    Ok(())
}

/// Requests a backup of everything, and waits until enough sites hold it.
async fn saved(client: &Client, status: &Status, timeout: Duration) -> Result<(), Failure> {
    let name = full_name(status);
    let none = || Failure::message(Exit::Usage, format!("the agent keeps no backups of {name}"));
    require_backups(status)?;
    let SaveReport { revision: wanted, request } =
        client.save(&status.namespace, &status.name).await?.ok_or_else(none)?;
    let sealed = status.hibernated.as_ref().and_then(|stopped| stopped.revision?.try_into().ok());
    let wanted = sealed.map_or(wanted, Revision);
    let (clock, mut spinner) =
        (Clock::start(), Spinner::start(&format!("{name}: backing up to revision {wanted}")));
    loop {
        let ask = async || client.view(&status.namespace, &status.name).await;
        let report = answered(&clock, timeout, &mut spinner, ask).await?.ok_or_else(none)?;
        let (now, view) = (&report.status, report.view.as_ref());
        if status.uid.is_some() && (now.uid, now.epoch) != (status.uid, status.epoch) {
            return Err(Failure::message(
                Exit::Unsafe,
                format!("not backed up: {name} was replaced by another etcd meanwhile"),
            ));
        }
        if now.hibernated.as_ref().is_some_and(|stopped| !stopped.sealed) {
            let text =
                format!("not backed up: {name} hibernates, and no backup is proven to have all its writes");
            return Err(
                Failure::message(Exit::Unsafe, text).hint("wake it: remove spec.hibernate at every site")
            );
        }
        // An older agent does not number its requests.
        let fulfilled = view.is_some_and(|view| backup::fulfilled(view, request, wanted).is_some());
        if fulfilled || (request == 0 && now.backed_up(wanted)) {
            return Ok(());
        }
        let mut problems =
            view.into_iter().flat_map(backup::reachable).filter_map(|(_, copies)| copies.problem());
        let unreadable = || {
            backup::restorable(view.filter(|view| !backup::holders(view, request, wanted).is_empty())?).err()
        };
        if let Some(reason) = problems.find(|reason| reason.code == Code::BackupDiverged).or_else(unreadable)
        {
            return Err(
                Failure::message(Exit::Unsafe, format!("not backed up: {reason}")).hint(reason.code.remedy())
            );
        }
        if clock.elapsed() > timeout {
            let text = format!(
                "timed out after {} s: too few sites hold revision {wanted} of {name}",
                timeout.as_secs()
            );
            let hint = "the backup continues; condition BackupReady in `quorate status` shows what blocks it";
            return Err(Failure::message(Exit::Timeout, text).hint(hint));
        }
        spinner.set_message(&format!("{name}: copying revision {wanted} to other sites"));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
