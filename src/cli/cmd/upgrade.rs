//! `quorate upgrade --check`: the checks of a change of etcd's version, without the change.

use std::process::ExitCode;
use std::time::Duration;

use quorate_api::crd::plain_version;
use quorate_core::condition::PlanLine;
use quorate_core::federation::layout;
use quorate_core::federation::view::{Desired, View};
use quorate_core::id::{FederationKey, ObjectName};
use quorate_core::membership::preview;
use quorate_core::progress;
use quorate_core::reason::{Code, Reason};
use quorate_core::restart::upgrade;
use quorate_link::clock::Clock;
use serde_json::json;

use super::Outcome;
use super::plan::{remedy, steps};
use super::target::{Target, federations, full_name};
use crate::client::Client;
use crate::failure::{Exit, Failure};
use crate::output::progress::Spinner;
use crate::output::table::{table, wrap};
use crate::output::{Plain, json, print};

/// Poll interval; the agent answers from memory.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A refusal counts only after this: until then a site may still report what it found before its last repair.
const REFUSAL_GRACE: Duration = Duration::from_secs(10);
/// The same while a site has not run the program: on Kubernetes its image is pulled first.
const IMAGE_PULL_GRACE: Duration = Duration::from_mins(1);

/// Check whether etcd could change to another version; changes nothing
///
/// Every site runs its program of that version. The change itself begins when `spec.version` is changed at every site.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate upgrade etcd/main --check 3.7
  $ quorate upgrade etcd/main --check 3.6.17 -o json")]
pub(super) struct Args {
    /// NAMESPACE/NAME, or NAME if it is the only one
    federation: String,
    /// The version to check: a minor or an exact version
    #[arg(long, value_name = "VERSION", value_parser = |text: &str| layout::supported(&plain_version(text)).map(|()| plain_version(text)))]
    check: String,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
    #[command(flatten)]
    target: Target,
}

pub(super) async fn run(args: Args) -> Outcome {
    let Args { federation, check: version, output, target } = args;
    let client = target.client()?;
    let found = federations(&client, Some(&federation)).await?.pop();
    let status = found.ok_or_else(|| Failure::message(Exit::Usage, format!("no federation {federation}")))?;
    let name = full_name(&status);
    if let Some(other) =
        status.update().and_then(|update| update.version.as_ref()).filter(|other| **other != version)
    {
        let message = format!("{name} is still changing to etcd {other}");
        return Err(
            Failure::message(Exit::Unsafe, message).hint("`quorate status` shows what that waits for")
        );
    }
    let object = |name: &str| ObjectName::new(name).map_err(|error| Failure::new(Exit::Bug, error));
    let key = FederationKey { namespace: object(&status.namespace)?, name: object(&status.name)? };
    let (view, desired, refusal) = checked(&client, &key, &version).await?;
    let (sites, plan) = (programs(&view, &version), progress::plan(&key, &view, &desired));
    let site = |(site, found): &(String, String)| json!({"site": site, "found": found});
    let verdict = json!({
        "federation": name, "version": version, "possible": refusal.is_none(), "reason": refusal,
        "message": refusal.as_ref().map(ToString::to_string), "sites": sites.iter().map(site).collect::<Vec<_>>(), "plan": plan,
    });
    print(&match output {
        Plain::Json => json::json(&verdict)?,
        Plain::Yaml => json::yaml(&verdict)?,
        Plain::Table => text(&format!("{name} to etcd {version}"), sites, &plan, refusal.as_ref()),
    });
    Ok(if refusal.is_some() { ExitCode::from(Exit::Unsafe as u8) } else { ExitCode::SUCCESS })
}

/// Has all sites check the version, and waits for the verdict.
async fn checked(
    client: &Client,
    key: &FederationKey,
    version: &str,
) -> Result<(View, Desired, Option<Reason>), Failure> {
    let (namespace, name) = (key.namespace.as_str(), key.name.as_str());
    let (clock, _spinner) =
        (Clock::start(), Spinner::start(&format!("{key}: the sites check etcd {version}")));
    let mut ask_at = Duration::ZERO;
    loop {
        // The sites soon forget the request.
        if clock.elapsed() >= ask_at {
            client.check(namespace, name, version).await?;
            ask_at += REFUSAL_GRACE;
        }
        let known = client.view(namespace, name).await?.and_then(|report| report.view.zip(report.desired));
        let Some((view, desired)) = known.filter(|(view, _)| view.leader.is_some()) else {
            let failure = Failure::message(Exit::Unsafe, format!("{key} has no running etcd with a leader"));
            return Err(failure.hint("`quorate status` shows why"));
        };
        let desired = preview::with_version(&desired, version);
        let refusal = upgrade::next(&view, &desired).and_then(Result::err);
        let grace = |reason: &Reason| {
            if reason.code == Code::VersionUnchecked { IMAGE_PULL_GRACE } else { REFUSAL_GRACE }
        };
        if refusal.as_ref().is_none_or(|reason| clock.elapsed() > grace(reason)) {
            return Ok((view, desired, refusal));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// What each site has found, if it has reported.
fn programs(view: &View, version: &str) -> Vec<(String, String)> {
    let reported = view
        .sites
        .iter()
        .filter_map(|site| Some((&site.name, view.reachable(&site.name)?.installed.as_ref()?)));
    let found = reported.filter(|(_, installed)| installed.version == version).map(|(site, installed)| {
        (
            site.to_string(),
            installed.found.as_ref().map_or_else(|reason| reason.code.name().to_owned(), ToString::to_string),
        )
    });
    found.collect()
}

fn text(what: &str, sites: Vec<(String, String)>, plan: &[PlanLine], refusal: Option<&Reason>) -> String {
    let found =
        table(2, &["SITE", "PROGRAM"], sites.into_iter().map(|(site, found)| vec![site, found]).collect());
    match refusal {
        Some(reason) => {
            format!(
                "{what}: not possible now\n\n{found}\n{}\n{}",
                wrap(&reason.to_string(), 2, 110),
                remedy(reason)
            )
        }
        None if plan.is_empty() => format!("{what}: all voters run it already\n"),
        None => format!("{what}: possible; set spec.version at every site\n\n{found}{}", steps(plan)),
    }
}
