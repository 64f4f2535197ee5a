//! What the cases of planned work share: three voters with a writer and a lease holder, and the checks at the end.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::Status;
use quorate_e2e::field::Field;
use quorate_e2e::page::{self, Runner};
use quorate_e2e::suite::{Case, Minor, Outcome};

use crate::course::Course;
use crate::lease::Holder;

pub(crate) const SITES: [&str; 3] = ["east", "north", "west"];
pub(crate) const SLOTS: [&str; 3] = ["east-0", "north-0", "west-0"];

/// A case on these minors.
pub(crate) const fn on(
    minors: &'static [Minor],
    name: &'static str,
    run: fn(Minor) -> Result<Outcome>,
) -> Case {
    Case { name, minors, short: None, run }
}

/// Three voters under load. `more` contains further lines of the spec.
pub(crate) async fn begin(field: Arc<Field>, more: &[&str]) -> Result<Course> {
    let spec = field.spec(&SITES, more);
    let mut course = Course::begin(field, &spec, &SLOTS).await?;
    course.holder = Some(Holder::start(course.field.clients().await?).await?);
    Ok(course)
}

/// Applies the spec with these further lines.
pub(crate) fn apply(course: &Course, more: &[&str]) -> Result<()> {
    course.field.apply(&course.field.spec(&SITES, more))
}

/// The HashKV that all three voters have at a revision, by default the newest.
pub(crate) async fn common_hash(course: &Course, revision: Option<i64>) -> Result<(i64, u32)> {
    let (voters, mut hashes) = (course.field.voters().await?, Vec::new());
    let revision = revision.unwrap_or(voters.first().context("no voter")?.barrier().await?);
    for voter in &voters {
        voter.barrier().await?;
        hashes.push(voter.hash_kv(revision).await?.hash);
    }
    ensure!(hashes.len() == 3 && hashes.iter().all(|hash| *hash == hashes[0]), "HashKV differs: {hashes:?}");
    Ok((revision, hashes[0]))
}

/// Waits until planned work waits for this reason.
pub(crate) async fn waits_for(course: &Course, reason: &str) -> Result<()> {
    let waits = |status: &Status| {
        status.due().iter().flat_map(|work| &work.waits_for).any(|why| why.contains(reason))
    };
    course.executing(reason, waits).await
}

/// How often an event has occurred.
pub(crate) fn count(course: &Course, event: &str) -> usize {
    course.told().iter().filter(|told| told.event == event).count()
}

/// Runs a command of a how-to page at north, and checks its exit code and its output.
pub(crate) async fn run(
    course: &Course,
    (page, nth): (&str, usize),
    code: i32,
    words: &[&str],
) -> Result<()> {
    run_at(course, "north", (page, nth), code, words).await
}

/// The same at any site.
pub(crate) async fn run_at(
    course: &Course,
    site: &str,
    (page, nth): (&str, usize),
    code: i32,
    words: &[&str],
) -> Result<()> {
    let (site, lines) = (course.field.site(site)?, page::commands(page, Runner::Planned)?);
    let line = lines.get(nth).with_context(|| format!("{page} has no command {nth}"))?;
    let mut command = course.field.mesh.command(site);
    command.args(line.command.split_whitespace().skip(1)).arg("--state-dir").arg(site.state());
    let output = tokio::process::Command::from(command).output().await?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    println!("{said}");
    let good = output.status.code() == Some(code) && words.iter().all(|word| said.contains(word));
    ensure!(good, "{}: {}, {said}", line.command, output.status);
    Ok(())
}

/// Ends a case whose gaps since then were planned, and in which one voter at most was away.
pub(crate) async fn end(mut course: Course, begun: Duration) -> Result<Outcome> {
    course.planned_since(begun);
    course.end_between(&SITES, &SLOTS, 0, 1).await
}
