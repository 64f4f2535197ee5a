//! `quorate recover`: disaster recovery after permanent loss of quorum.

mod document;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::process::ExitCode;

use quorate_core::backup::Earlier;
use quorate_core::condition::Status;
use quorate_core::federation::spec::{RestoreMode, RestoreSpec};
use quorate_core::id::{SiteName, Uid};
use quorate_core::recovery::loss::{Loss, Refusal, usable};
use quorate_link::clock::Clock;
use serde_json::{Value, json};

use super::Outcome;
use super::apply::{self, Done, Preview, Restore, WaitArgs};
use super::snapshots::time;
use super::target::{Target, federation, full_name};
use crate::failure::{Exit, Failure};
use crate::output::table::wrap;
use crate::output::{Plain, json, print};

/// Disaster recovery after permanent loss of quorum. Shows the data loss first and asks for confirmation.
///
/// It writes `spec.restore` into the FederatedEtcd of this site, or of every cluster that --context names. All sites need the same
/// lines. Then the old members stop permanently, their data go to the archive, and one new member starts with the recovered data.
/// Where a majority of the members still has its data, it refuses: start those members instead.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate recover etcd/main --dry-run                                         # show the data loss
  $ quorate recover etcd/main --context east --context west --context north     # in all of these Kubernetes clusters
  $ quorate recover etcd/main --yes --wait=false                                # on machines: at all sites but the last one
  $ quorate recover etcd/main --lost-site north                                 # north is completely lost")]
pub(super) struct Args {
    /// NAMESPACE/NAME, or NAME if it is the only one
    federation: Option<String>,
    /// The data to start with. Default: the most recent data of a surviving member or the newest backup, whichever is newer
    #[arg(long, value_enum)]
    from: Option<Origin>,
    /// A site that is permanently lost, or that is unreachable and serves no clients; repeat it for several
    #[arg(long = "lost-site", value_name = "SITE")]
    lost_sites: Vec<SiteName>,
    /// The etcd whose backups are restored, if no site has a record. Default: the latest one of this name
    #[arg(long)]
    uid: Option<Uid>,
    /// Show the data loss only
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    waiting: WaitArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
    #[command(flatten)]
    target: Target,
}

/// The data that a recovered federation starts with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Origin {
    /// The most recent data of the surviving members
    Survivors,
    /// The newest backup
    Snapshot,
    /// An empty etcd: all data are lost
    Nothing,
}

impl From<Origin> for RestoreMode {
    fn from(origin: Origin) -> Self {
        match origin {
            Origin::Survivors => Self::Survivors,
            Origin::Snapshot => Self::Snapshot,
            Origin::Nothing => Self::Empty,
        }
    }
}

pub(super) async fn run(args: Args) -> Outcome {
    let clients = args.target.clients()?;
    let Some(client) = clients.first() else { return Ok(ExitCode::SUCCESS) };
    let status = &federation(client, args.federation.as_deref()).await?;
    let report = client.view(&status.namespace, &status.name).await?;
    let report = report.ok_or_else(|| {
        Failure::message(Exit::Bug, "the federation has just been removed from the agent: try again")
    })?;
    let sites: Vec<_> = report
        .view
        .iter()
        .flat_map(|view| &view.sites)
        .filter_map(|site| usable(site, &args.lost_sites))
        .collect();
    let loss = Loss::of(
        &report.status,
        &sites.iter().collect::<Vec<_>>(),
        &candidates(&report.status, &report.earlier, args.uid)?,
        args.from.map(RestoreMode::from),
    )
    .map_err(|Refusal { text, hint }| Failure::message(Exit::Unsafe, text).hint(hint))?;
    let restore = RestoreSpec {
        mode: loss.mode,
        confirm: loss.confirm,
        lost_sites: (!args.lost_sites.is_empty()).then(|| args.lost_sites.clone()),
    };
    let text = document::with(&report, &clients, &restore)?;
    let mut previews = apply::for_all(&clients, apply::previews(client, "the FederatedEtcd", &text).await?);
    for preview in &mut previews {
        preview.restore = Restore::Only(restore.clone());
    }
    if args.output == Plain::Table {
        let places = previews.iter().map(|preview| preview.places(args.dry_run)).collect::<String>();
        print(&format!("{}\n{}{places}", describe(&loss, &full_name(status)), document::indented(&restore)));
    }
    let done = if args.dry_run {
        Done::default()
    } else {
        apply::put(client, &previews, args.yes, args.output, args.waiting).await?
    };
    let value = || value(status, &loss, &previews, &done);
    print(&match args.output {
        Plain::Json => json::json(&value())?,
        Plain::Yaml => json::yaml(&value())?,
        Plain::Table => done.text(),
    });
    Ok(ExitCode::SUCCESS)
}

/// The backups that may be restored: those of the record's uid, of the chosen one, or else of this name.
fn candidates(status: &Status, earlier: &[Earlier], chosen: Option<Uid>) -> Result<Vec<Earlier>, Failure> {
    let name = full_name(status);
    if let Some((uid, chosen)) = status.uid.zip(chosen).filter(|(uid, chosen)| uid != chosen) {
        let failure =
            Failure::message(Exit::Usage, format!("{name} has the uid {uid} at this site, not {chosen}"));
        return Err(failure.hint("leave --uid out"));
    }
    let uid = status.uid.or(chosen);
    let meant = |found: &&Earlier| match uid {
        Some(uid) => found.uid == uid,
        None => {
            earlier.iter().any(|other| other.uid == found.uid && !other.unnamed && other.deleted_at.is_none())
        }
    };
    let meant: Vec<Earlier> = earlier.iter().filter(meant).cloned().collect();
    if status.uid.is_some() || earlier.is_empty() || !meant.is_empty() {
        return Ok(meant);
    }
    let line = |found: &Earlier| {
        format!(
            "\n  {}: revision {} of {}, in {}",
            found.uid,
            found.revision,
            time(found.saved_at),
            found.place
        )
    };
    let lines: BTreeSet<String> = earlier.iter().map(line).collect();
    let text = format!(
        "not recovered: it is not known which of these backups {name} should continue:{}",
        String::from_iter(lines)
    );
    let hint = "look at them with `quorate snapshot inspect --of UID`, and name the right one with --uid";
    Err(Failure::message(Exit::Unsafe, text).hint(hint))
}

fn value(status: &Status, loss: &Loss, previews: &[Preview], done: &Done) -> Value {
    json!({
        "federation": full_name(status), "mode": loss.mode, "confirm": loss.confirm,
        "savedRevision": loss.saved.map(|(revision, _)| revision), "seenRevision": loss.seen,
        "lossRevisions": loss.revisions(), "lossSeconds": seconds(loss),
        "digest": previews.first().map(|preview| preview.digest), "written": done.written, "done": done.lines.is_some(),
    })
}

/// The age of the backup, s: everything written after it is lost.
fn seconds(loss: &Loss) -> Option<u64> {
    let (_, at) = loss.saved.filter(|_| loss.mode == RestoreMode::Snapshot)?;
    Some(Clock::unix_seconds().saturating_sub(at))
}

fn describe(loss: &Loss, name: &str) -> String {
    let what = match (loss.mode, loss.saved) {
        (RestoreMode::Survivors, _) => format!(
            "will be recovered from the most recent data of a surviving member: revision {} and everything after it in its log. Only \
                 writes that reached none but the lost members are lost; there are none if this member was up to date.",
            loss.seen
        ),
        (RestoreMode::Snapshot, Some((revision, at))) => format!(
            "will be restored from the newest backup, revision {revision}, made {} ({} s ago). EVERYTHING WRITTEN AFTER THAT IS LOST: {} \
                 revisions known here, and any that no reachable site has seen.",
            time(at),
            seconds(loss).unwrap_or_default(),
            loss.revisions().unwrap_or_default()
        ),
        (RestoreMode::Snapshot, None) | (RestoreMode::Empty, _) => {
            "will start empty. ALL DATA ARE LOST.".to_owned()
        }
    };
    let mut text = wrap(&format!("{name} {what}"), 0, 110);
    let kept = "The old members never run again; their data stay in the archive of their volumes. Clients see higher revisions and list all \
                    keys again.";
    let _ = write!(text, "\n\n{}\n", wrap(kept, 0, 110));
    text
}
