//! Waits until the members match a file, and shows the progress.

use std::time::Duration;

use quorate_core::condition::{ConditionType, Status};
use quorate_core::id::Digest;
use quorate_core::reason::Code;
use quorate_link::clock::Clock;

use super::preview::{Preview, Restore};
use crate::client::Client;
use crate::failure::{Exit, Failure};
use crate::output::progress::Spinner;
use crate::output::table::count;
use crate::polling::answered;

/// The status is polled this often; the agent answers from memory.
const POLL: Duration = Duration::from_millis(500);

/// By then the status is about the new lines of a promotion, not about earlier ones.
const LINES_READ: Duration = Duration::from_secs(5);

/// The progress of one federation.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// Up to date.
    Done(String),
    /// In progress, with a description.
    Underway(String),
}

/// The progress of a federation towards the spec with this digest.
pub(super) fn progress(status: Option<&Status>, digest: Digest) -> Progress {
    let Some(status) = status else {
        return Progress::Underway("the agent has not read the file yet".to_owned());
    };
    let text = digest.to_string();
    let effective = status.digest == Some(digest);
    let now = &status.arithmetic;
    let voters = format!("{} of {} alive", now.alive, count(now.voters, "voter"));
    if effective && status.decision == "Done" && status.holds(ConditionType::Ready) {
        return Progress::Done(format!("generation {} is effective, {voters}", status.generation));
    }
    if effective && status.hibernated.is_some() {
        return Progress::Done(format!(
            "generation {} is effective, the members here are stopped",
            status.generation
        ));
    }
    if let Some(restore) = status.restore.as_ref().filter(|restore| restore.epoch > status.epoch.0) {
        return Progress::Underway(restore.message.clone());
    }
    let waits = status.reason.as_ref().map(ToString::to_string);
    if status.members.is_empty() {
        return Progress::Underway(waits.unwrap_or_else(|| "the first member is being started".to_owned()));
    }
    if !effective {
        let lacking = status.sites.iter().filter(|site| site.spec_digest.as_deref() != Some(text.as_str()));
        let names: Vec<&str> = lacking.map(|site| site.name.as_str()).collect();
        let names = if names.is_empty() {
            String::new()
        } else {
            format!("; without this file: {}", names.join(", "))
        };
        return Progress::Underway(format!("generation {} is still effective{names}", status.generation));
    }
    let next = match (waits, status.plan.first()) {
        (Some(reason), _) => format!("waits: {reason}"),
        (None, Some(line)) => format!("{} ({} of them left)", line.step, count(status.plan.len(), "step")),
        (None, None) => status.decision.clone(),
    };
    Progress::Underway(format!("{voters}; {next}"))
}

/// Why a promotion does not happen until it is requested again, with the message.
pub(in crate::cmd) fn stopped_promotion(status: &Status) -> Option<(Code, &str)> {
    let ready = status.conditions.iter().find(|found| found.kind == ConditionType::StandbyReady)?;
    let code =
        Code::find(&ready.reason).filter(|code| matches!(code, Code::OldSiteWrites | Code::PromotionLapsed));
    Some((code?, &ready.message))
}

/// What the operator has to do at a machine that lacks the file, unless that is down.
fn awaited_machine(status: &Status, preview: &Preview) -> Option<String> {
    let digest = Some(preview.digest.to_string());
    let has_it = |name: &str| status.sites.iter().any(|site| site.name == name && site.spec_digest == digest);
    // Before a site takes part, the status does not list it as reachable.
    let is_away = |name: &str| {
        status.members.iter().any(|member| member.site == name)
            && status.sites.iter().any(|site| site.name == name && !site.reachable)
    };
    let machine = preview.machines().find(|name| !has_it(name) && !is_away(name))?;
    Some(format!("waiting for the machine {machine}; run there: {}", preview.command))
}

/// Waits for all; gives one line for each.
pub(super) async fn all(
    client: &Client,
    previews: &[Preview],
    timeout: Duration,
) -> Result<Vec<String>, Failure> {
    let clock = Clock::start();
    let mut spinner = Spinner::start("the file is written; waiting for the agents");
    let mut lines = Vec::new();
    for preview in previews {
        let (namespace, name) = (preview.key.namespace.as_str(), preview.key.name.as_str());
        loop {
            let ask = async || client.one(namespace, name).await;
            let status = match answered(&clock, timeout, &mut spinner, ask).await {
                Ok(status) => status,
                // The wait continues while the agent restarts.
                Err(failure) if clock.elapsed() < timeout && failure.exit == Exit::Unreachable => None,
                Err(failure) => return Err(failure),
            };
            let is_promotion = matches!(&preview.restore, Restore::Promotion(_, Some(lines)) if status.as_ref().is_some_and(|status| lines.confirm.epoch > status.epoch));
            if let Some((code, message)) = status
                .as_ref()
                .and_then(stopped_promotion)
                .filter(|_| is_promotion && clock.elapsed() > LINES_READ)
            {
                return Err(Failure::message(Exit::Unsafe, message.to_owned()).hint(code.remedy()));
            }
            let at_machine = status.as_ref().and_then(|status| awaited_machine(status, preview));
            match at_machine.map_or_else(|| progress(status.as_ref(), preview.digest), Progress::Underway) {
                Progress::Done(how) => {
                    lines.push(format!("{}: {how}", preview.key));
                    break;
                }
                Progress::Underway(what) if clock.elapsed() >= timeout => {
                    let message = format!(
                        "timed out after {} s: {} has not reached the desired state: {what}",
                        timeout.as_secs(),
                        preview.key
                    );
                    let hint = "the agents continue without this command; `quorate plan` shows what blocks them, `quorate apply` waits again";
                    return Err(Failure::message(Exit::Timeout, message).hint(hint));
                }
                Progress::Underway(what) => spinner.set_message(&format!("{}: {what}", preview.key)),
            }
            tokio::time::sleep(POLL).await;
        }
    }
    Ok(lines)
}
