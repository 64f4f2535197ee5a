//! `quorate snapshots`: lists the backups of all sites, and makes a new one on demand.

use std::process::ExitCode;
use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use quorate_core::backup::{self, Copies};
use quorate_core::condition::Status;
use quorate_core::id::SiteName;
use quorate_link::clock::Clock;
use serde_json::{Value, json};

use super::Outcome;
use super::target::{Target, federations, full_name};
use crate::client::Client;
use crate::failure::{Exit, Failure};
use crate::output::progress::Spinner;
use crate::output::table::table;
use crate::output::{Plain, json, print};

/// Poll interval; the agent answers from memory.
const LOOK: Duration = Duration::from_millis(500);

/// List the backups of all sites, or back up everything now
///
/// Backups need no configuration: every change is backed up within a minute. `quorate snapshot` works on backup files
/// directly and needs no agent.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshots etcd/main
  $ quorate snapshots etcd/main --now      # before an upgrade: waits until three sites hold everything up to now")]
pub(super) struct Args {
    /// NAMESPACE/NAME, or NAME if it is the only one
    federation: Option<String>,
    /// Back up everything now, and wait until enough sites hold the backup
    #[arg(long, requires = "federation")]
    now: bool,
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
    let Args { federation, now, timeout, output, target } = args;
    let client = target.client()?;
    let mut all = federations(&client, federation.as_deref()).await?;
    if now {
        for status in &mut all {
            *status = saved(&client, status, Duration::from_secs(timeout)).await?;
        }
    }
    let mut found = Vec::new();
    for status in &all {
        let view = client.view(&status.namespace, &status.name).await?.and_then(|report| report.view);
        let held = view.iter().flat_map(backup::told);
        let held = held.map(|(site, copies)| (site.clone(), copies.clone())).collect::<Vec<_>>();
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
    at.map(|at| at.to_string()).unwrap_or_default()
}

type Held = (String, Vec<(SiteName, Copies)>);

const fn there(copies: &Copies) -> bool {
    copies.chain.is_some()
}

fn value((federation, held): &Held) -> Value {
    let site = |(site, copies): &(SiteName, Copies)| {
        let Copies { epoch, chain, full, last, at_s, keepers, trouble, .. } = copies;
        json!({
            "site": site, "epoch": epoch, "snapshot": chain, "from": full, "revision": last, "savedAt": at_s,
            "volumes": u32::from(there(copies)) + u32::from(*keepers),
            "trouble": trouble.as_ref().map(ToString::to_string),
        })
    };
    json!({"federation": federation, "sites": held.iter().map(site).collect::<Vec<_>>()})
}

fn text((federation, held): &Held) -> String {
    if held.iter().all(|(_, copies)| copies.chain.is_none()) {
        return format!("{federation}\n  no backups yet\n");
    }
    let row = |(site, copies): &(SiteName, Copies)| {
        let cell = |text: String| if there(copies) { text } else { String::new() };
        vec![
            site.to_string(),
            cell(copies.last.to_string()),
            cell(time(copies.at_s)),
            cell(copies.full.to_string()),
            cell(copies.epoch.to_string()),
            cell((1 + u32::from(copies.keepers)).to_string()),
        ]
    };
    let headings = ["SITE", "REVISION", "SAVED", "FULL SNAPSHOT AT", "EPOCH", "VOLUMES"];
    format!("{federation}\n{}", table(2, &headings, held.iter().map(row).collect()))
}

/// Requests a backup of everything, and waits until enough sites hold it.
async fn saved(client: &Client, status: &Status, timeout: Duration) -> Result<Status, Failure> {
    let name = full_name(status);
    let none = || Failure::message(Exit::Usage, format!("the agent keeps no backups of {name}"));
    let wanted = client.save(&status.namespace, &status.name).await?.ok_or_else(none)?.revision;
    let (clock, mut spinner) =
        (Clock::start(), Spinner::start(&format!("{name}: backing up to revision {wanted}")));
    loop {
        let now = client.one(&status.namespace, &status.name).await?.unwrap_or_else(|| status.clone());
        if now.backed_up(wanted) {
            return Ok(now);
        }
        if clock.elapsed() > timeout {
            let text = format!(
                "timed out after {} s: too few sites hold revision {wanted} of {name}",
                timeout.as_secs()
            );
            let hint = "the backup continues; condition BackupReady in `quorate status` shows what blocks it";
            return Err(Failure::message(Exit::Timeout, text).hint(hint));
        }
        spinner.say(&format!("{name}: copying revision {wanted} to other sites"));
        tokio::time::sleep(LOOK).await;
    }
}
