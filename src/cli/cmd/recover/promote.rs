//! `quorate promote`: gives all voters to the standby, by a live move or by a restore without the other sites.

use std::process::ExitCode;

use quorate_core::condition::{ConditionType, Status};
use quorate_core::federation::spec::{RestoreMode, RestoreSpec, Spec};
use quorate_core::id::{Confirmed, Epoch, FederationKey, SiteName};
use quorate_core::reason::Code;
use quorate_core::recovery::loss::{Loss, Refusal, usable};
use quorate_core::report::FederationReport;
use quorate_link::clock::Clock;
use serde_json::{Value, json};

use super::document::{Change, missing};
use super::preflight;
use crate::client::Client;
use crate::cmd::Outcome;
use crate::cmd::apply::{self, Done, Restore, WaitArgs};
use crate::cmd::target::{Target, federation, full_name};
use crate::failure::{Exit, Failure};
use crate::output::table::wrap;
use crate::output::{Plain, json, print};

/// Give all voters to the standby. Without --lost-site nothing is lost; with it, the loss is shown first
///
/// Without --lost-site the members move one by one while the etcd serves, and then the old site is the standby. Run the same
/// command at every site, or name all contexts. With --lost-site the standby starts a new etcd with the data that it has. The
/// old site stops when it learns of that, and saves its late writes. The command without --lost-site then makes it the standby.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate promote etcd/main --to west --context east --context west   # planned, in both Kubernetes clusters
  $ quorate promote etcd/main --to west --yes --wait=false              # on machines: at all sites but the last one
  $ quorate promote etcd/main --to west --lost-site east --dry-run      # at west: what would be lost
  $ quorate promote etcd/main --to west --lost-site east                # at west, when east is gone
  $ quorate promote etcd/main --to west                                 # at east, once it is back")]
pub(in crate::cmd) struct Args {
    /// NAMESPACE/NAME, or NAME if it is the only one
    federation: Option<String>,
    /// The site that gets the voters
    #[arg(long, value_name = "SITE")]
    to: SiteName,
    /// A site with voters that is gone or cannot be reached; repeat it for several
    #[arg(long = "lost-site", value_name = "SITE")]
    lost_sites: Vec<SiteName>,
    /// Show what would happen only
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

/// The kinds of promotion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
enum Kind {
    /// A live move.
    Planned,
    /// A restore.
    Emergency,
    /// A site of the old etcd follows an emergency.
    Rejoin,
}

/// What is written, and what that means.
struct Proposal {
    kind: Kind,
    change: Change,
    text: String,
    value: Value,
}

fn refused(exit: Exit, text: impl std::fmt::Display, hint: impl Into<String>) -> Failure {
    Failure::message(exit, format!("not promoted: {text}")).hint(hint.into())
}

pub(in crate::cmd) async fn run(args: Args) -> Outcome {
    let clients = args.target.clients()?;
    let Some(client) = nearest(&clients, &args.to).await? else { return Ok(ExitCode::SUCCESS) };
    let status = &federation(client, args.federation.as_deref()).await?;
    let report = super::settled_report(client, status, false).await?;
    let Proposal { kind, change, text, mut value } = propose(&args, &report)?;
    let checks = match change.spec.restore.as_ref().filter(|_| kind == Kind::Emergency) {
        Some(restore) if restore.mode == RestoreMode::Snapshot => {
            preflight::run(client, &report, &change.spec, preflight::of_newest(client, status).await).await?
        }
        Some(_) | None => Vec::new(),
    };
    let document = change.document(&report, &clients)?;
    let mut previews =
        apply::for_all(&clients, apply::previews(client, "the FederatedEtcd", &document).await?);
    let lost: String = args.lost_sites.iter().flat_map(|site| [" --lost-site ", site.as_str()]).collect();
    for preview in &mut previews {
        preview.restore = Restore::Promotion(change.spec.primary.clone(), change.spec.restore.clone());
        preview.command = format!("quorate promote {} --to {}{lost}", full_name(status), args.to);
    }
    let refusal = previews.iter().find_map(apply::Preview::refusal).filter(|_| kind == Kind::Planned);
    if let Some(reason) = refusal {
        return Err(refused(Exit::Unsafe, reason, reason.code.remedy()));
    }
    if args.output == Plain::Table {
        let checks = if checks.is_empty() { String::new() } else { preflight::text(&checks) };
        let places = previews.iter().map(|preview| preview.places(args.dry_run)).collect::<String>();
        // A command on a line of its own is not wrapped.
        let (prose, command) = text.split_at(text.find('\n').unwrap_or(text.len()));
        print(&format!("{}{command}\n\n{checks}{}{places}", wrap(prose, 0, 110), change.lines()));
    }
    let done = if args.dry_run {
        Done::default()
    } else {
        apply::put(client, &previews, args.yes, args.output, args.waiting).await?
    };
    (value["federation"], value["to"], value["kind"]) =
        (json!(full_name(status)), json!(args.to), json!(kind));
    (value["checks"], value["digest"]) =
        (json!(checks), json!(previews.first().map(|preview| preview.digest)));
    (value["written"], value["done"]) = (json!(done.written), json!(done.lines.is_some()));
    print(&match args.output {
        Plain::Json => json::json(&value)?,
        Plain::Yaml => json::yaml(&value)?,
        Plain::Table => done.text(),
    });
    Ok(ExitCode::SUCCESS)
}

/// The agent to ask: that of the promoted site knows its window best.
async fn nearest<'a>(clients: &'a [Client], to: &SiteName) -> Result<Option<&'a Client>, Failure> {
    for client in clients.iter().filter(|_| clients.len() > 1) {
        if client.site().await?.site == to.as_str() {
            return Ok(Some(client));
        }
    }
    Ok(clients.first())
}

fn propose(args: &Args, report: &FederationReport) -> Result<Proposal, Failure> {
    let (status, to) = (&report.status, &args.to);
    let (own, name) = (report.own.as_deref().ok_or_else(|| missing(report))?, full_name(status));
    let effective = report.effective.as_deref().unwrap_or(own);
    let Some(standby) = effective.standby() else {
        let hint = "give a cluster `role: Standby`, and apply that at every site; `quorate recover` restores without one";
        return Err(refused(Exit::Usage, format!("{name} has no standby"), hint));
    };
    if let Some(site) = args.lost_sites.iter().chain([to]).find(|site| !own.has_site(site)) {
        return Err(refused(
            Exit::Usage,
            format!("{site} is no site of {name}"),
            format!("its sites are {}", own.sites().map(SiteName::as_str).collect::<Vec<_>>().join(", ")),
        ));
    }
    if args.lost_sites.contains(to) {
        return Err(refused(
            Exit::Usage,
            format!("{to} is named as lost"),
            "--lost-site names the site that had the voters",
        ));
    }
    let superseded = status.reason.as_ref().filter(|reason| reason.code == Code::Superseded);
    // The lines of this very promotion are there: it is only waited for.
    let lines = own.restore.as_ref().filter(|restore| {
        let is_open = restore.confirm.epoch > status.epoch || status.cluster_id.is_none();
        own.primary.as_ref() == Some(to)
            && (is_open || standby != to)
            && restore.lost_sites.is_some()
            && apply::stopped_promotion(status).is_none()
    });
    let has_voters = effective.layout().is_ok_and(|layout| layout.slots.iter().any(|slot| slot.site == *to));
    match (superseded, lines) {
        (Some(by), _) if by.site.as_ref() == Some(to) => rejoin(report, own, to, Epoch(by.have)),
        (Some(by), _) => back(args, status, own, Epoch(by.have)),
        (None, Some(lines)) => {
            let text = format!("{to} is promoted already, or about to be.");
            let change = Change::promoting(own, to, Some(lines.clone()))?;
            Ok(Proposal { kind: Kind::Rejoin, change, text, value: json!({}) })
        }
        _ if has_voters && args.lost_sites.is_empty() => {
            let text =
                format!("{to} keeps the voters of {name}, and a promotion that has not begun is withdrawn.");
            Ok(Proposal {
                kind: Kind::Planned,
                change: Change::withdrawing(own, effective),
                text,
                value: json!({}),
            })
        }
        _ if standby != to && effective.primary.as_ref() != Some(to) => Err(refused(
            Exit::Usage,
            format!("{to} is not the standby of {name}"),
            format!("its standby is {standby}"),
        )),
        _ if args.lost_sites.is_empty() => planned(status, own, to),
        _ => emergency(args, report, own, effective),
    }
}

fn planned(status: &Status, own: &Spec, to: &SiteName) -> Result<Proposal, Failure> {
    let name = full_name(status);
    if !status.holds(ConditionType::Quorate) {
        let hint =
            "repair the link or the members; if the site with the voters is gone, name it with --lost-site";
        return Err(refused(
            Exit::Unsafe,
            format!("a move needs a quorum, and {name} has none as seen from here"),
            hint,
        ));
    }
    if let Some(conflict) = status
        .conditions
        .iter()
        .find(|found| found.kind == ConditionType::EpochConflict)
        .filter(|found| status.holds(found.kind))
    {
        return Err(refused(Exit::Unsafe, &conflict.message, "end that first; `quorate status` shows how"));
    }
    if status.sites.iter().any(|site| site.name == to.as_str() && !site.reachable) {
        return Err(refused(
            Exit::Unreachable,
            format!("{to} does not answer"),
            "repair the link or its agent",
        ));
    }
    if status.standby.as_ref().is_some_and(|standby| standby.loss_seconds.is_none()) {
        let hint = format!(
            "`quorate status` at {to} says why; after an emergency, run `quorate promote` there first"
        );
        return Err(refused(Exit::Unsafe, format!("{to} does not follow the changes of {name}"), hint));
    }
    let is_open = |restore: &RestoreSpec| restore.confirm.epoch > status.epoch;
    if own.restore.as_ref().is_some_and(is_open) && apply::stopped_promotion(status).is_none() {
        return Err(refused(
            Exit::Unsafe,
            "spec.restore requests a restore",
            "wait for it, or remove those lines",
        ));
    }
    let change = Change::promoting(own, to, None)?;
    let standby = change.spec.standby().map_or_default(ToString::to_string);
    let text = format!(
        "{name} moves to {to} while it serves, one member after the other, and then {standby} is the standby. Nothing is lost. \
         Meanwhile writes wait for the link between the sites. For a moment each site has half of the voters, and a failure \
         of that link then stops all writes."
    );
    Ok(Proposal { kind: Kind::Planned, change, text, value: json!({"lossSeconds": 0}) })
}

/// Rule I25, as far as it can be seen before the lines are written.
fn old_etcd_is_gone(args: &Args, status: &Status, effective: &Spec) -> Result<(), Failure> {
    let name = full_name(status);
    if status.holds(ConditionType::Quorate) {
        let hint = "leave --lost-site out, which loses nothing; if that site has just failed, try again in ten seconds";
        return Err(refused(Exit::Unsafe, format!("{name} answers with a quorum (rule I25)"), hint));
    }
    if let Some(found) = status.conditions.iter().find(|found| found.reason == Code::OldSiteWrites.name()) {
        return Err(Failure::message(Exit::Unsafe, found.message.clone()).hint(Code::OldSiteWrites.remedy()));
    }
    let slots = effective.layout().map_or_default(|layout| layout.slots);
    slots.iter().find(|slot| !args.lost_sites.contains(&slot.site)).map_or(Ok(()), |slot| {
        let hint = "`quorate recover` continues with its data, which are newer; if it is gone too, name it with --lost-site";
        Err(refused(Exit::Unsafe, format!("{} has voters of {name}, and is not named as lost", slot.site), hint))
    })
}

fn emergency(
    args: &Args,
    report: &FederationReport,
    own: &Spec,
    effective: &Spec,
) -> Result<Proposal, Failure> {
    let (status, to) = (&report.status, &args.to);
    old_etcd_is_gone(args, status, effective)?;
    let sites = report.view.iter().flat_map(|view| &view.sites);
    let sites: Vec<_> = sites.filter_map(|site| usable(site, &args.lost_sites)).collect();
    let lapsed = sites.iter().filter_map(|site| site.standby.as_ref()?.lapsed).max().unwrap_or_default();
    let loss =
        Loss::of(status, &sites.iter().collect::<Vec<_>>(), &report.earlier, Some(RestoreMode::Snapshot))
            .map_err(|Refusal { text, hint }| Failure::message(Exit::Unsafe, text).hint(hint))?;
    let window = status.standby.as_deref().cloned().unwrap_or_default();
    let loss_s = window.synced_at_ms.map(|at_ms| Clock::unix_millis().saturating_sub(at_ms).div_ceil(1_000));
    let synced_at =
        window.synced_at_ms.and_then(|at_ms| jiff::Timestamp::from_millisecond(at_ms.cast_signed()).ok());
    let keys = match synced_at.zip(loss_s) {
        Some((at, seconds)) => format!(
            "{to} has every write that was acknowledged before {at}, {seconds} s ago. LATER WRITES MAY BE LOST."
        ),
        None => format!(
            "HOW MUCH IS LOST IS UNKNOWN: the newest backup at {to} was made {}, and no later changes are known to be there.",
            loss.saved.map_or_default(|(_, at)| crate::cmd::snapshots::time(at))
        ),
    };
    let users = window.users_loss_seconds.map_or_else(
        || "Users and roles are those of the last full snapshot.".to_owned(),
        |seconds| format!("Changes of users and roles of the last {seconds} s may be lost."),
    );
    let text = format!(
        "{} starts again at {to}. {keys} {users} Clients see higher revisions, and leases start with their full time. If the old site still runs, \
         it accepts writes until it reaches {to} or the store; stop its applications if you can.",
        full_name(status)
    );
    let confirm = Confirmed { epoch: loss.confirm.epoch.max(lapsed.next()), ..loss.confirm };
    let min_revision = window.revision.filter(|_| synced_at.is_some());
    let lines = RestoreSpec { min_revision, ..RestoreSpec::new(loss.mode, confirm, &args.lost_sites) };
    let change = Change::promoting(own, to, Some(lines))?;
    let value = json!({
        "lossSeconds": loss_s, "syncedAt": synced_at.map(|at| at.to_string()),
        "usersLossSeconds": window.users_loss_seconds, "confirm": confirm,
    });
    Ok(Proposal { kind: Kind::Emergency, change, text, value })
}

/// At a site of the old etcd: the spec that is effective at the promoted site, which may have dropped its restore.
fn rejoin(report: &FederationReport, own: &Spec, to: &SiteName, epoch: Epoch) -> Result<Proposal, Failure> {
    let (status, name) = (&report.status, full_name(&report.status));
    let theirs = report.view.as_ref().and_then(|view| view.reachable(to));
    let Some((theirs, uid)) = theirs.zip(status.uid) else {
        return Err(refused(
            Exit::Unreachable,
            format!("{to} does not answer"),
            "repair the link, and run this again",
        ));
    };
    let key: FederationKey =
        serde_json::from_value(json!({"namespace": status.namespace, "name": status.name}))
            .map_err(anyhow::Error::from)?;
    let lines = |mode| {
        let report = theirs.standby.as_ref()?;
        let lines = RestoreSpec::new(mode, Confirmed { uid, epoch }, &report.promotion.as_ref()?.lost);
        Some(RestoreSpec { min_revision: report.min_revision, ..lines })
    };
    let lines = [RestoreMode::Snapshot, RestoreMode::Survivors].map(lines);
    let mut changes =
        lines.into_iter().chain([None]).filter_map(|lines| Change::promoting(own, to, lines).ok());
    let change = changes
        .find(|change| Some(change.spec.digest(&key)) == theirs.record.effective)
        .ok_or_else(|| {
            let hint = format!("apply the FederatedEtcd of {to} here, which has the same effect");
            refused(Exit::Usage, format!("the spec of {name} has other changes at {to}"), hint)
        })?;
    let standby = status.standby.as_deref().cloned().unwrap_or_default();
    let late = match standby.late_writes.as_ref().zip(standby.fork_revision) {
        Some((folder, fork)) => {
            format!("To list the writes that {to} lacks:\n  quorate snapshot diff {folder} --revision {fork}")
        }
        None => "That begins once its last data are saved.".to_owned(),
    };
    let text = format!("This site joins {name} at {to}, and its old data go to the archive. {late}");
    let value = json!({"lateWrites": standby.late_writes, "forkRevision": standby.fork_revision});
    Ok(Proposal { kind: Kind::Rejoin, change, text, value })
}

/// At a site of the old etcd: undoes the promotion with the data of the stopped members.
fn back(args: &Args, status: &Status, own: &Spec, epoch: Epoch) -> Result<Proposal, Failure> {
    let promoted = status.standby.as_ref().map_or_default(|standby| standby.site.clone());
    let is_named = args.lost_sites.iter().any(|site| site.as_str() == promoted);
    let Some(uid) = status.uid.filter(|_| is_named) else {
        let hint = format!(
            "run `quorate promote --to {promoted}` here first, and then move back; to give up the writes at {promoted} instead, \
             cut it off and add --lost-site {promoted}"
        );
        return Err(refused(
            Exit::Unsafe,
            format!("{promoted} was promoted, and the members here are stopped"),
            hint,
        ));
    };
    if status.sites.iter().any(|site| site.name == promoted && site.reachable) {
        let hint = format!(
            "stop its agent or cut it off, and run this again; or run `quorate promote --to {promoted}` here"
        );
        return Err(refused(Exit::Unsafe, format!("{promoted} answers (rule I25)"), hint));
    }
    let confirm = Confirmed { uid, epoch: epoch.next() };
    let change = Change::promoting(
        own,
        &args.to,
        Some(RestoreSpec::new(RestoreMode::Survivors, confirm, &args.lost_sites)),
    )?;
    let text = format!(
        "{} starts again with the data of the stopped members. IT LACKS EVERYTHING THAT WAS WRITTEN AT {promoted}. That site saves its last data when it learns of this.",
        full_name(status)
    );
    Ok(Proposal { kind: Kind::Emergency, change, text, value: json!({"confirm": confirm}) })
}
