//! Applies the preflight of the agents (rule I30) before anything is written, to the reports of all sites.

use std::time::Duration;

use quorate_backup::export::Seed;
use quorate_core::backup::Needs;
use quorate_core::condition::Status;
use quorate_core::federation::observed::SiteObservation;
use quorate_core::federation::spec::{RestoreMode, Spec};
use quorate_core::federation::view::View;
use quorate_core::node;
use quorate_core::reason::{Code, Reason};
use quorate_core::recovery::preflight::Offer;
use quorate_core::report::FederationReport;
use quorate_core::restart::upgrade::minor;
use quorate_link::clock::Clock;
use quorate_snapshot::outline::Outline;
use serde::Serialize;

use crate::client::Client;
use crate::cmd::past::Past;
use crate::cmd::snapshot::encryption::PrivateKeys;
use crate::cmd::snapshot::source::Source;
use crate::cmd::snapshot::stage;
use crate::cmd::snapshot::when::When;
use crate::failure::{Exit, Failure};

/// How long the sites get to run their programs. The agents wait for that in any case.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A check that has passed.
#[derive(Debug, Serialize)]
pub(super) struct Check {
    site: String,
    what: &'static str,
    found: String,
}

/// What a state needs. It is only built if its outline leaves open whether it fits the quota.
pub(super) async fn needs(source: &Source, outline: &Outline, status: &Status) -> Result<Needs, Failure> {
    let quota = status.members.iter().map(|m| m.quota).filter(|quota| *quota > 0).min();
    if quota.is_some_and(|quota| outline.size > quota / 2) {
        let (folder, seed) = (tempfile::tempdir()?, Seed { quota, ..Seed::default() });
        let built = stage::build(source.clone(), folder.path().join("seed.qseg"), None, seed).await?;
        return Ok(built.needs.unwrap_or_default());
    }
    Ok(Needs { minor: outline.storage_version.as_deref().map(minor), size: outline.size })
}

/// What the newest backup needs, if it can be read here. Its size does not count: after a disaster an etcd that is full
/// is better than none.
pub(super) async fn of_newest(client: &Client, status: &Status) -> Option<Needs> {
    let past =
        Past::open(Some(client).filter(|client| client.pod().is_none())?, status, &PrivateKeys::default())
            .await
            .ok()?;
    let (source, found) = past.find(&When::default()).await.ok()?;
    Some(Needs {
        minor: source.outline(Some(found)).await.ok()?.storage_version.as_deref().map(minor),
        size: 0,
    })
}

/// The offers of the reachable sites that could have the first member.
fn offers(view: &View, spec: &Spec) -> Vec<(String, Offer)> {
    let (wanted, slots) = (node::options(spec, None), spec.layout().map_or_default(|layout| layout.slots));
    let hosts = |site: &&SiteObservation| {
        !spec.skipped().contains(&site.site) && slots.iter().any(|slot| slot.site == site.site)
    };
    let offer = |site: &SiteObservation| {
        let starts = site.members.iter().find_map(|m| m.options.as_ref()).unwrap_or(&wanted);
        (site.site.to_string(), Offer::new(starts, &wanted, site))
    };
    view.sites.iter().filter_map(|site| view.reachable(&site.name)).filter(hosts).map(offer).collect()
}

/// The same, once the sites have run their programs. On Kubernetes that would start pods, which a dry run must not.
async fn with_programs(
    client: &Client,
    report: &FederationReport,
    spec: &Spec,
) -> Result<Vec<(String, Offer)>, Failure> {
    let Some(mut found) = report.view.as_ref().map(|view| offers(view, spec)) else { return Ok(Vec::new()) };
    let (Status { namespace, name, .. }, clock) = (&report.status, Clock::start());
    if let Some((_, first)) = found.first().filter(|_| client.pod().is_none()) {
        client.check(namespace, name, &first.starts).await?;
        while found.iter().any(|(_, offer)| offer.program.is_none()) && clock.elapsed() < PROGRAM_TIMEOUT {
            tokio::time::sleep(POLL_INTERVAL).await;
            let view = client.view(namespace, name).await?.and_then(|report| report.view);
            found = view.map_or(found, |view| offers(&view, spec));
        }
    }
    Ok(found)
}

/// Why a site cannot decrypt the backup. If it was read here, it may be one from before the site's missing key.
fn lacks_key(report: &FederationReport, spec: &Spec, site: &str, was_read: bool) -> Option<Reason> {
    let (view, name) = (report.view.as_ref()?, site.parse().ok()?);
    spec.restore.as_ref().filter(|restore| restore.mode == RestoreMode::Snapshot)?;
    let key = view.reachable(&name)?.backup.as_ref()?.missing_key.as_ref().filter(|key| key.newest)?;
    (!was_read || name != view.me)
        .then(|| Reason::new(Code::BackupKeyMissing).site(&name).detail(key.text.clone()))
}

/// The checks of the first site that passes them all. `needs` is none if the data cannot be examined here.
pub(super) async fn run(
    client: &Client,
    report: &FederationReport,
    spec: &Spec,
    needs: Option<Needs>,
) -> Result<Vec<Check>, Failure> {
    let is_known = |what: &str| match what {
        "program" => true,
        "version" => needs.is_some(),
        _ => needs.is_some_and(|needs| needs.size > 0),
    };
    let mut refusal: Option<Reason> = None;
    for (site, offer) in with_programs(client, report, spec).await? {
        if let Some(reason) = lacks_key(report, spec, &site, needs.is_some()) {
            refusal = refusal.or(Some(reason));
            continue;
        }
        let checks = offer.checks(needs.unwrap_or_default()).into_iter().filter(|(what, _)| is_known(what));
        match checks.map(|(what, found)| Ok(Check { site: site.clone(), what, found: found? })).collect() {
            Ok(passed) => return Ok(passed),
            Err(reason) => refusal = refusal.or_else(|| Some(Reason { site: site.parse().ok(), ..reason })),
        }
    }
    refusal.map_or(Ok(Vec::new()), |reason| {
        Err(Failure::message(Exit::Unsafe, format!("nothing was changed (rule I30): {reason}"))
            .hint(reason.code.remedy()))
    })
}

pub(super) fn text(checks: &[Check]) -> String {
    let lines =
        checks.iter().map(|Check { site, what, found }| format!("  ok  {what:<8} at {site}: {found}\n"));
    let open = ["version", "program", "quota", "room"].into_iter();
    let open: Vec<_> = open.filter(|what| checks.iter().all(|check| check.what != *what)).collect();
    let open = open.first().map(|_| format!("  not checked in advance: {}\n", open.join(", ")));
    lines.chain(open).chain(["\n".to_owned()]).collect()
}
