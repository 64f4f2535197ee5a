//! Reads remedies from the output of `quorate status`, and follows them.

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::Status;
use quorate_core::remedy::{Action, Remedy};
use quorate_harness::sites::{FEDERATION, Sites};

use super::operator::{eventually, quorate};

/// `quorate status -o json` at a site.
pub(crate) async fn printed(sites: &Sites, site: &str) -> Result<Status> {
    let output = quorate(sites, site, &["status", &format!("demo/{FEDERATION}"), "-o", "json"]).await?;
    serde_json::from_slice(&output.stdout)
        .with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())
}

/// Waits until a site prints this reason, and returns its remedies of one kind. There is at least one.
pub(crate) async fn remedies(sites: &Sites, site: &str, reason: &str, action: Action) -> Result<Vec<Remedy>> {
    remedies_of_any(sites, site, &[reason], action).await
}

/// The same for whichever of these reasons is printed first.
pub(crate) async fn remedies_of_any(
    sites: &Sites,
    site: &str,
    reasons: &[&str],
    action: Action,
) -> Result<Vec<Remedy>> {
    let reason = reasons.join(" or ");
    let status = eventually(async || {
        let status = printed(sites, site).await?;
        let found = status.reason.as_ref().map(|reason| reason.code.name());
        ensure!(
            found.is_some_and(|found| reasons.contains(&found)),
            "{site} does not report {reason}: {}",
            status.decision
        );
        Ok(status)
    });
    let mut all = status.await?.remedies;
    all.retain(|remedy| remedy.action == action);
    ensure!(!all.is_empty(), "{reason} has no remedy of the kind {action:?}");
    Ok(all)
}

/// Runs the first command that is printed for a reason, with further arguments. It has to succeed.
pub(crate) async fn run_command(sites: &Sites, site: &str, reason: &str, more: &[&str]) -> Result<()> {
    let remedy = remedies(sites, site, reason, Action::Command).await?.remove(0);
    let command = remedy.command.context("no command")?;
    let args: Vec<&str> = command.split(' ').skip(1).chain(more.iter().copied()).collect();
    let output = quorate(sites, site, &args).await?;
    let text = [output.stdout, output.stderr].concat();
    ensure!(output.status.success(), "{command} at {site}: {}", String::from_utf8_lossy(&text));
    Ok(())
}

/// Checks that the remedy of a reason is to change this field of the spec.
pub(crate) async fn asks_to_change(sites: &Sites, site: &str, reason: &str, field: &str) -> Result<()> {
    let all = remedies(sites, site, reason, Action::ChangeSpec).await?;
    ensure!(all.iter().any(|remedy| remedy.field.as_deref() == Some(field)), "not {field}: {all:?}");
    Ok(())
}
