//! `quorate recover`: disaster recovery after permanent loss of quorum, and the rollback to an earlier state.

mod document;
mod preflight;
pub(super) mod promote;
mod rollback;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use quorate_core::backup::Earlier;
use quorate_core::condition::{ConditionType, Status};
use quorate_core::federation::spec::{RestoreMode, RestoreSpec};
use quorate_core::id::{Confirmed, Epoch, SiteName, Uid};
use quorate_core::recovery::loss::{Loss, Refusal, awaited, surviving_majority, usable};
use quorate_core::report::FederationReport;
use quorate_link::clock::Clock;
use serde_json::{Value, json};

use self::document::Change;
use self::rollback::Rollback;
use super::Outcome;
use super::apply::{self, Done, Restore, WaitArgs};
use super::snapshot::when::When;
use super::snapshots::time;
use super::target::{Target, federation, full_name};
use crate::client::Client;
use crate::failure::{Exit, Failure};
use crate::output::table::wrap;
use crate::output::{Plain, json, print};

/// Within this time an agent notices that a supervisor is gone.
const LOSS_NOTICED: Duration = Duration::from_secs(10);

/// Recover after permanent loss of quorum, or roll back to an earlier state. Shows the data loss first and asks for confirmation.
///
/// It writes `spec.restore` into the FederatedEtcd of this site, or of every cluster that --context names. All sites need the same
/// lines. Then the old members stop permanently, their data go to the archive, and one new member starts with the recovered data.
/// Where a majority of the members still has its data, it refuses, unless --at, --revision or --epoch names an earlier state.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate recover etcd/main --dry-run                                         # show the data loss
  $ quorate recover etcd/main --context east --context west --context north     # in all of these Kubernetes clusters
  $ quorate recover etcd/main --yes --wait=false                                # on machines: at all sites but the last one
  $ quorate recover etcd/main --lost-site north                                 # north is completely lost
  $ quorate recover etcd/main --at 8:00                                         # roll back, also with quorum")]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(super) struct Args {
    /// NAMESPACE/NAME, or NAME if it is the only one
    federation: Option<String>,
    /// The data to start with. Default: the most recent data of a surviving member or the newest backup, whichever is newer
    #[arg(long, value_enum, conflicts_with = "When")]
    from: Option<Origin>,
    /// A site that is permanently lost, or that is unreachable and serves no clients; repeat it for several
    #[arg(long = "lost-site", value_name = "SITE")]
    lost_sites: Vec<SiteName>,
    /// The etcd whose backups are restored, if no site has a record. Default: the latest one of this name
    #[arg(long, conflicts_with = "When")]
    uid: Option<Uid>,
    #[command(flatten)]
    when: When,
    /// Only print that state as JSON, for the same command outside the pod
    #[arg(long, hide = true, requires = "When")]
    describe: bool,
    /// Also take users and roles back: deleted users and replaced passwords are valid again
    #[arg(long, requires = "When")]
    earlier_users: bool,
    /// Show the data loss and the checks only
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
    let report = settled_report(client, status, args.when.flags().is_empty()).await?;
    let (restore, description, mut value, needs) = if args.when.flags().is_empty() {
        let unfinished =
            |restore: &&RestoreSpec| status.cluster_id.is_none() || restore.confirm.epoch > status.epoch;
        let before = report.own.as_ref().and_then(|own| own.restore.as_ref()).filter(unfinished);
        if let Some(revision) = before.and_then(|restore| restore.revision) {
            eprintln!(
                "warning: this replaces the rollback in the spec; to go on with that, add --revision {revision}"
            );
        }
        let (restore, description, value) = after_disaster(&args, &report)?;
        let needs = if restore.mode == RestoreMode::Snapshot {
            preflight::of_newest(client, status).await
        } else {
            None
        };
        (restore, description, value, needs)
    } else {
        let Some(uid) = status.uid else {
            let failure =
                Failure::message(Exit::Unsafe, format!("this site has no record of {}", full_name(status)));
            return Err(failure.hint("spec.bootstrap.from starts a new etcd with the state of any time"));
        };
        let rollback = Rollback::find(client, status, &args.when).await?;
        if args.describe {
            print(&json::json(&rollback)?);
            return Ok(ExitCode::SUCCESS);
        }
        let is_lost = |name: &str| args.lost_sites.iter().any(|lost| lost.as_str() == name);
        for site in status.sites.iter().filter(|site| !site.reachable && !is_lost(&site.name)) {
            eprintln!(
                "warning: the agent of {} does not answer. The rollback waits until it does, or is named with --lost-site.",
                site.name
            );
        }
        let confirm = Confirmed { uid, epoch: status.epoch.max(Epoch(rollback.present_epoch)).next() };
        let restore = RestoreSpec {
            revision: Some(rollback.revision),
            revision_epoch: Some(rollback.epoch),
            earlier_users: args.earlier_users.then_some(true),
            ..RestoreSpec::new(RestoreMode::Snapshot, confirm, &args.lost_sites)
        };
        let text = rollback.text(status, &args.when, &restore, client.pod().is_none());
        (restore, text, json!({"rollback": rollback}), rollback.needs)
    };
    let change = Change::of(&report, &restore)?;
    let checks = preflight::run(client, &report, &change.spec, needs).await?;
    let text = change.document(&report, &clients)?;
    let mut previews = apply::for_all(&clients, apply::previews(client, "the FederatedEtcd", &text).await?);
    for preview in &mut previews {
        preview.restore = Restore::Only(restore.clone());
        preview.command = command(status, &restore);
    }
    if args.output == Plain::Table {
        let places = previews.iter().map(|preview| preview.places(args.dry_run)).collect::<String>();
        print(&format!("{description}\n{}{}{places}", preflight::text(&checks), change.lines()));
    }
    let done = if args.dry_run {
        Done::default()
    } else {
        apply::put(client, &previews, args.yes, args.output, args.waiting).await?
    };
    (value["federation"], value["mode"], value["confirm"]) =
        (json!(full_name(status)), json!(restore.mode), json!(restore.confirm));
    value["checks"] = json!(checks);
    value["digest"] = json!(previews.first().map(|preview| preview.digest));
    (value["written"], value["done"]) = (json!(done.written), json!(done.lines.is_some()));
    print(&match args.output {
        Plain::Json => json::json(&value)?,
        Plain::Yaml => json::yaml(&value)?,
        Plain::Table => done.text(),
    });
    Ok(ExitCode::SUCCESS)
}

/// The command that writes the same restore at another site.
fn command(status: &Status, restore: &RestoreSpec) -> String {
    let mut line = format!("quorate recover {}", full_name(status));
    let _ = match (restore.revision.zip(restore.revision_epoch), restore.mode) {
        (Some((revision, epoch)), _) => write!(line, " --revision {revision} --epoch {epoch}"),
        (None, RestoreMode::Survivors) => write!(line, " --from survivors"),
        (None, RestoreMode::Snapshot) => write!(line, " --from snapshot --uid {}", restore.confirm.uid),
        (None, RestoreMode::Empty) => write!(line, " --from nothing"),
    };
    line.extend(restore.earlier_users.map(|_| " --earlier-users"));
    line.extend(restore.lost_sites.iter().flatten().flat_map(|site| [" --lost-site ", site.as_str()]));
    line
}

/// The report of the agent. With `after_loss` it waits a moment while a majority seems to have its data: the quorum is
/// missed before the volumes are.
async fn settled_report(
    client: &Client,
    status: &Status,
    after_loss: bool,
) -> Result<FederationReport, Failure> {
    let clock = Clock::start();
    loop {
        let report = client.view(&status.namespace, &status.name).await?.ok_or_else(|| {
            Failure::message(Exit::Bug, "the federation has just been removed from the agent: try again")
        })?;
        let sites = report.view.iter().flat_map(|view| &view.sites);
        let sites: Vec<_> = sites.filter_map(|site| site.observation.as_deref()).collect();
        let is_open = !report.status.holds(ConditionType::Quorate)
            && surviving_majority(&report.status, &sites).is_some();
        // An agent that has just started has not read its files yet.
        if !(after_loss && is_open || report.status.conditions.is_empty()) || clock.elapsed() > LOSS_NOTICED {
            return Ok(report);
        }
        tokio::time::sleep(LOSS_NOTICED / 20).await;
    }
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

/// The restore of the most recent data, with the loss as text and as JSON.
fn after_disaster(args: &Args, report: &FederationReport) -> Result<(RestoreSpec, String, Value), Failure> {
    let sites = report.view.iter().flat_map(|view| &view.sites);
    let sites: Vec<_> = sites.filter_map(|site| usable(site, &args.lost_sites)).collect();
    let loss = Loss::of(
        &report.status,
        &sites.iter().collect::<Vec<_>>(),
        &candidates(&report.status, &report.earlier, args.uid)?,
        args.from.map(RestoreMode::from),
    )
    .map_err(|Refusal { text, hint }| Failure::message(Exit::Unsafe, text).hint(hint))?;
    if let Some(silent) = awaited(&report.status, &sites) {
        eprintln!(
            "warning: a majority may still have its data, and no agent answers at {silent}. Start it there first, which loses nothing (rule I28). The recovery waits until that site answers, or is named with --lost-site."
        );
    }
    let value = json!({
        "savedRevision": loss.saved.map(|(revision, _)| revision), "seenRevision": loss.seen,
        "lossRevisions": loss.revisions(), "lossSeconds": seconds(&loss),
    });
    Ok((
        RestoreSpec::new(loss.mode, loss.confirm, &args.lost_sites),
        describe(&loss, &full_name(&report.status)),
        value,
    ))
}

/// The age of the backup, s: everything written after it is lost.
fn seconds(loss: &Loss) -> Option<u64> {
    let (_, at) = loss.saved.filter(|_| loss.mode == RestoreMode::Snapshot)?;
    Some(Clock::unix_seconds().saturating_sub(at))
}

fn describe(loss: &Loss, name: &str) -> String {
    let what = match (loss.mode, loss.saved) {
        (RestoreMode::Survivors, _) if loss.is_complete => {
            "will be recovered from the most recent data of its members. A majority has its data, so no acknowledged write is lost.".to_owned()
        }
        (RestoreMode::Survivors, _) => format!(
            "will be recovered from the most recent data of a surviving member{}. Only writes that reached none but the lost \
                 members are lost; there are none if this member was up to date.",
            loss.seen.map_or_default(|seen| format!(": revision {seen} and everything after it in its log"))
        ),
        (RestoreMode::Snapshot, Some((revision, at))) => format!(
            "will be restored from the newest backup, revision {revision}, made {} ({} s ago). EVERYTHING WRITTEN AFTER THAT IS LOST: {}.",
            time(at),
            seconds(loss).unwrap_or_default(),
            loss.revisions().map_or_else(
                || "the number of revisions is unknown".to_owned(),
                |known| format!("{known} revisions known here, and any that no reachable site has seen")
            )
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
