//! One site runs the program of the released commit, the others today's: `make compat`. East coordinates the bootstrap
//! and leads at first, so each case runs once with the old program there and once with it at a follower.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use quorate_demo::watch::Statuses;
use quorate_e2e::field::{Field, backup_folder};
use quorate_e2e::suite::{Case, Minor, Outcome, on_sites};

use crate::course::Course;

/// The variable with the path of that program. If it is set, these are the only cases.
pub(crate) const RELEASED: &str = "QUORATE_RELEASED";

const fn case(name: &'static str, run: fn(Minor) -> Result<Outcome>) -> Case {
    Case { name, minors: &[Minor::V3_6], short: None, run }
}

pub(crate) const CASES: &[Case] = &[
    case("old_leads::bootstrap_and_replacement", |minor| beside(minor, "east", replacement)),
    case("old_follows::bootstrap_and_replacement", |minor| beside(minor, "north", replacement)),
    case("old_leads::move", |minor| beside(minor, "east", swap)),
    case("old_follows::move", |minor| beside(minor, "north", swap)),
    case("old_leaves_and_returns::move", |minor| beside(minor, "west", swap)),
    case("old_leads::backup", |minor| beside(minor, "east", backup)),
    case("old_follows::backup", |minor| beside(minor, "north", backup)),
    case("old_leads::records", |minor| beside(minor, "east", records)),
];

const SITES: [&str; 3] = ["east", "north", "west"];
const SLOTS: [&str; 3] = ["east-0", "north-0", "west-0"];

/// From its next start on the agent of this site, and of no other, is the old program.
fn old_at(field: &Field, old: &str) -> Result<()> {
    for site in field.mesh.sites.iter().filter(|site| site.program().exists()) {
        std::fs::remove_file(site.program())?;
    }
    let released = std::env::var_os(RELEASED).context(RELEASED)?;
    Ok(std::os::unix::fs::symlink(released, field.site(old)?.program())?)
}

/// Checks that the running agent of exactly this site is the old program.
fn runs_old(field: &Field, old: &str) -> Result<()> {
    let released = Path::new(&std::env::var_os(RELEASED).context(RELEASED)?).canonicalize()?;
    for name in SITES {
        let agents = field.mesh.run.of(name, quorate_demo::process::Kind::Agent);
        let program = std::fs::read_link(format!("/proc/{}/exe", agents.first().context("no agent")?.pid))?;
        ensure!((program == released) == (name == old), "{name} runs {}", program.display());
    }
    Ok(())
}

fn beside(
    minor: Minor,
    old: &str,
    case: impl AsyncFnOnce(&mut Course) -> Result<()> + Send,
) -> Result<Outcome> {
    on_sites(minor, &["east", "north", "south", "west"], &[], |field| async move {
        old_at(&field, old)?;
        let mut course = Course::begin(Arc::clone(&field), &field.spec(&SITES, &[]), &SLOTS).await?;
        runs_old(&field, old)?;
        case(&mut course).await?;
        // During an election fewer than a majority may agree on a leader.
        course.end_between(&SITES, &SLOTS, -1, 1).await
    })
}

async fn replace(course: &Course, site: &str) -> Result<()> {
    let slot = format!("{site}-0");
    let old = course.id(&slot)?;
    course.wipe(site)?;
    course.until("another member there", |_| course.id(&slot).is_ok_and(|id| id != old)).await?;
    course.settled(&SITES.map(str::to_owned), &SLOTS).await.map(drop)
}

/// The data of a follower are lost, then those of the leader.
async fn replacement(course: &mut Course) -> Result<()> {
    replace(course, "north").await?;
    replace(course, "east").await
}

async fn swap(course: &mut Course) -> Result<()> {
    let (there, back) = (course.field.spec(&["east", "north", "south"], &[]), course.field.spec(&SITES, &[]));
    course.change(&there, &["east-0", "north-0", "south-0"]).await?;
    course.change(&back, &SLOTS).await
}

/// Every site gets the backup of writes made after the bootstrap, and both programs verify every copy.
async fn backup(course: &mut Course) -> Result<()> {
    let reached = course.field.site("east")?.client().await?.status().await?.header.revision.cast_unsigned();
    let saved = |now: &Statuses| {
        let backups = SITES.iter().filter_map(|site| Some(&now.get(*site)?.backup));
        backups.filter(|backup| backup.sites.len() == 3 && backup.revision > Some(reached)).count() == 3
    };
    course.until("a later backup at all sites", saved).await?;
    for (reader, holder) in
        ["east", "north"].into_iter().flat_map(|reader| SITES.map(|holder| (reader, holder)))
    {
        let mut verify = course.field.mesh.command(course.field.site(reader)?);
        let output = verify
            .stderr(std::process::Stdio::piped())
            .args(["snapshot", "verify"])
            .arg(backup_folder(course.field.site(holder)?))
            .output()?;
        ensure!(
            output.status.success(),
            "{reader} reads {holder}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    Ok(())
}

/// Two sites exchange their programs: each opens the record that the other has written, and acts on it.
async fn records(course: &mut Course) -> Result<()> {
    let ids = course.field.members();
    course.kill_agents(&["east", "north"]).await?;
    old_at(&course.field, "north")?;
    for site in ["east", "north"] {
        course.start(site).await?;
    }
    runs_old(&course.field, "north")?;
    replace(course, "west").await?;
    ensure!(course.field.members().intersection(&ids).count() == 2, "an intact member was replaced");
    let rebuilt = course.field.history().into_iter().find(|told| told.event == "RecordRecovered");
    ensure!(rebuilt.is_none(), "a record was not read: {rebuilt:?}");
    Ok(())
}
