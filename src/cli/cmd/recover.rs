//! `quorate recover`: disaster recovery after permanent loss of quorum.

mod document;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::process::ExitCode;

use quorate_core::backup::{Copies, Earlier};
use quorate_core::condition::{ConditionStatus, ConditionType, Status};
use quorate_core::federation::member::IncarnationState;
use quorate_core::federation::observed::SiteObservation;
use quorate_core::federation::spec::{RestoreMode, RestoreSpec};
use quorate_core::federation::view::SiteView;
use quorate_core::id::{Confirmed, Revision, SiteName, Uid};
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
        args.from,
    )?;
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
        print(&format!("{}\n{}{places}", loss.text(&full_name(status)), document::indented(&restore)));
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

/// The last report of a site, without what a recovery cannot use of it.
fn usable(site: &SiteView, lost: &[SiteName]) -> Option<SiteObservation> {
    let mut observation = site.observation.as_deref()?.clone();
    if !site.reachable() {
        observation.backup = None;
        observation.members.retain(|_| !lost.contains(&site.name));
    }
    Some(observation)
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
        "lossRevisions": loss.revisions(), "lossSeconds": loss.seconds(),
        "digest": previews.first().map(|preview| preview.digest), "written": done.written, "done": done.lines.is_some(),
    })
}

/// The data loss of a recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Loss {
    mode: RestoreMode,
    confirm: Confirmed,
    /// The newest revision that any reachable site has seen.
    seen: Revision,
    /// Up to which revision there is a backup, and when it was made.
    saved: Option<(Revision, u64)>,
}

impl Loss {
    fn of(
        status: &Status,
        sites: &[&SiteObservation],
        earlier: &[Earlier],
        from: Option<Origin>,
    ) -> Result<Self, Failure> {
        let refused = |text: String, hint: &str| Err(Failure::message(Exit::Unsafe, text).hint(hint));
        let name = full_name(status);
        let quorate = |c: &quorate_core::condition::Condition| {
            c.kind == ConditionType::Quorate && c.status == ConditionStatus::True
        };
        let copies = || sites.iter().filter_map(|site| site.backup.as_ref());
        // An etcd that lacks the state of its own backups has lost writes, however well it runs.
        let diverged = copies().any(Copies::diverged);
        if status.conditions.iter().any(quorate) && !diverged {
            return refused(
                format!("not recovered: {name} has quorum"),
                "`quorate plan` shows what blocks it",
            );
        }
        let newest = earlier.iter().max_by_key(|found| (found.deleted_at.is_none(), found.saved_at));
        let Some(uid) = status.uid.or_else(|| Some(newest?.uid)) else {
            let hint = "ask the agent of a site that has data or backups of it: --context, or --state-dir on its machine";
            return refused(format!("this site has no record of {name}"), hint);
        };
        let members = || sites.iter().flat_map(|site| &site.members);
        let held =
            copies().filter(|copies| copies.chain.is_some() && copies.uid.is_none_or(|theirs| theirs == uid));
        let stored = earlier
            .iter()
            .filter(|found| found.uid == uid)
            .map(|found| (found.epoch, found.revision, found.saved_at));
        let best = held.map(|copies| (copies.epoch, copies.last, copies.at_s)).chain(stored).max();
        let epochs = sites.iter().map(|site| site.record.epoch).chain(best.map(|(epoch, ..)| epoch));
        let (epoch, saved) =
            (epochs.fold(status.epoch, Ord::max), best.map(|(_, revision, at)| (revision, at)));
        let left = || {
            members()
                .filter(|member| matches!(member.state, IncarnationState::Voter | IncarnationState::Started))
        };
        let most_recent = left().filter_map(|member| Some(member.status.as_ref()?.revision)).max();
        let lost = members().filter(|member| member.state == IncarnationState::Lost).count();
        let mode = match (from, most_recent, saved) {
            (Some(Origin::Nothing), ..) => RestoreMode::Empty,
            (Some(Origin::Snapshot), ..) => RestoreMode::Snapshot,
            (None, ..) if diverged => {
                return refused(
                    format!(
                        "{name} and its backups have different histories, and each may have writes that the other lacks"
                    ),
                    "choose: --from snapshot goes back to the backups, --from survivors keeps what etcd has now",
                );
            }
            (None, ..) if left().next().is_none() => RestoreMode::Snapshot,
            // A member that was unreachable for days has older data than the backups.
            (None, Some(most_recent), Some((saved, _))) if most_recent < saved => RestoreMode::Snapshot,
            (None, None, Some((saved, _))) => {
                let silent = left().map(|member| member.slot.to_string()).collect::<Vec<_>>().join(", ");
                return refused(
                    format!(
                        "{silent} of {name} has data but does not run: whether they are newer than the newest backup (revision {saved}) is unknown"
                    ),
                    "start that member and try again, or choose: --from survivors, --from snapshot",
                );
            }
            (Some(Origin::Survivors), ..)
                if lost >= status.arithmetic.voters.max(1) && left().next().is_none() =>
            {
                return refused(
                    format!("no member of {name} has its data"),
                    "mount the volume of a member, or choose --from snapshot",
                );
            }
            (Some(Origin::Survivors) | None, ..) => RestoreMode::Survivors,
        };
        if mode == RestoreMode::Snapshot && saved.is_none() {
            return refused(
                format!("no reachable site holds a backup of {name}"),
                "start the agent of a site that does, or name the bucket in spec.backup.store",
            );
        }
        let seen =
            members().filter_map(|member| Some(member.status.as_ref()?.revision)).max().unwrap_or_default();
        let confirm = Confirmed { uid, epoch: epoch.next() };
        Ok(Self { mode, confirm, seen, saved })
    }

    /// How many revisions that reachable sites have seen are lost with a backup.
    fn revisions(&self) -> Option<i64> {
        let (saved, _) = self.saved.filter(|_| self.mode == RestoreMode::Snapshot)?;
        Some((self.seen.0 - saved.0).max(0))
    }

    /// The age of the backup, s: everything written after it is lost.
    fn seconds(&self) -> Option<u64> {
        let (_, at) = self.saved.filter(|_| self.mode == RestoreMode::Snapshot)?;
        Some(Clock::unix_seconds().saturating_sub(at))
    }

    fn text(&self, name: &str) -> String {
        let what = match (self.mode, self.saved) {
            (RestoreMode::Survivors, _) => format!(
                "will be recovered from the most recent data of a surviving member: revision {} and everything after it in its log. Only \
                 writes that reached none but the lost members are lost; there are none if this member was up to date.",
                self.seen
            ),
            (RestoreMode::Snapshot, Some((revision, at))) => format!(
                "will be restored from the newest backup, revision {revision}, made {} ({} s ago). EVERYTHING WRITTEN AFTER THAT IS LOST: {} \
                 revisions known here, and any that no reachable site has seen.",
                time(at),
                self.seconds().unwrap_or_default(),
                self.revisions().unwrap_or_default()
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
}
