//! What the cases of planned work share: three voters with a writer and a lease holder, and the checks at the end.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::Status;
use quorate_harness::case::Outcome;
use quorate_harness::page::{self, Runner};
use quorate_harness::sites::{Sites, THREE};

use quorate_harness::federation::TestFederation;

/// The figures of most such cases.
pub(crate) const GAPS: &[&str] = &["planned_gap_ms", "lease_gap_ms"];

/// Three voters under load. `more` contains further lines of the spec.
pub(crate) async fn begin(sites: Arc<Sites>, more: &[&str]) -> Result<TestFederation> {
    if more.is_empty() {
        return with_lease(TestFederation::three(sites).await?).await;
    }
    let spec = sites.spec(&THREE, more);
    with_lease(TestFederation::with_spec(sites, &spec, &THREE).await?).await
}

/// Adds the holder of a lease.
pub(crate) async fn with_lease(federation: TestFederation) -> Result<TestFederation> {
    federation.hold_lease().await.map(|()| federation)
}

/// Applies the spec with these further lines.
pub(crate) fn apply(federation: &TestFederation, more: &[&str]) -> Result<()> {
    federation.apply(&federation.spec(&THREE, more))
}

/// The HashKV that all three voters have at a revision, by default the newest.
pub(crate) async fn common_hash(federation: &TestFederation, revision: Option<i64>) -> Result<(i64, u32)> {
    ensure!(federation.voters().await?.len() == 3, "there are not three voters");
    federation.common_hash(revision).await
}

/// Waits until planned work waits for this reason.
pub(crate) async fn waits_for(federation: &TestFederation, reason: &str) -> Result<()> {
    let waits = |status: &Status| {
        status.due().iter().flat_map(|work| &work.waits_for).any(|why| why.contains(reason))
    };
    federation.until_executor(reason, waits).await.map(drop)
}

/// Runs a command of a how-to page at north, and checks its exit code and its output.
pub(crate) async fn run(
    federation: &TestFederation,
    (page, nth): (&str, usize),
    code: i32,
    words: &[&str],
) -> Result<()> {
    run_at(federation, "north", (page, nth), code, words).await
}

/// The same at any site.
pub(crate) async fn run_at(
    federation: &TestFederation,
    site: &str,
    (page, nth): (&str, usize),
    code: i32,
    words: &[&str],
) -> Result<()> {
    let (site, lines) = (federation.site(site)?, page::commands(page, Runner::Planned)?);
    let line = lines.get(nth).with_context(|| format!("{page} has no command {nth}"))?;
    let mut command = federation.mesh.command(site);
    command.args(line.command.split_whitespace().skip(1)).arg("--state-dir").arg(site.state());
    let output = tokio::process::Command::from(command).output().await?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    println!("{text}");
    let good = output.status.code() == Some(code) && words.iter().all(|word| text.contains(word));
    ensure!(good, "{}: {}, {text}", line.command, output.status);
    Ok(())
}

/// Ends a case whose gaps since then were planned, and in which one voter at most was away.
pub(crate) async fn end(federation: TestFederation, begun: Duration) -> Result<Outcome> {
    federation.planned_since(begun);
    federation.end(&THREE, 0..=1).await
}
