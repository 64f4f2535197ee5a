//! All members stop while a client writes, and start again.

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::Status;
use quorate_demo::process::Kind;
use quorate_demo::writer::key;
use quorate_e2e::suite::{ALL, Case, Minor, Outcome, on_sites};
use quorate_snapshot::manifest;

use crate::course::{Course, PATIENCE};
use crate::planned::{SITES, SLOTS, apply, begin, common_hash, on, run};

pub(crate) const CASES: &[Case] = &[
    Case { short: Some(Minor::V3_7), ..on(ALL, "hibernate::and_wake_without_one_site", absent) },
    on(&[Minor::V3_6], "hibernate::wake_and_hibernate_again_at_once", back_and_forth),
];

const HIBERNATE: &str = "hibernate: true";

/// Waits until no member is left; returns the revision of the sealed backup, if there is one.
async fn stopped(course: &Course) -> Result<Option<u64>> {
    let now = course.until("stopped members", |now| now.values().all(|s| s.hibernated.is_some())).await?;
    for site in SITES {
        course.field.gone(site, &[Kind::Member, Kind::Etcd], PATIENCE).await?;
    }
    Ok(now.values().find_map(|status| status.hibernated.as_ref()?.revision))
}

async fn awake(course: &Course) -> Result<()> {
    course.writes().await?;
    course.settled(&course.field.sites, &SLOTS).await?;
    course.forget_margin();
    Ok(())
}

fn absent(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let course = begin(field, &[]).await?;
        let (members, before) = (course.field.members(), common_hash(&course, None).await?);
        apply(&course, &[HIBERNATE])?;
        let sealed = |status: &Status| status.hibernated.as_ref().is_some_and(|stopped| stopped.sealed);
        course.until("a sealed backup", |now| now.values().all(sealed)).await?;
        let revision = stopped(&course).await?.context("no revision")?;
        let last = key(course.writer.acknowledged() - 1);
        run(&course, ("hibernate.md", 0), 0, &["ibernated", &revision.to_string()]).await?;
        let mut holders = 0;
        for site in SITES {
            let journal = course.field.backups(site).await?;
            holders +=
                usize::from(manifest::live(&journal.entries).iter().any(|(_, s)| s.last_rev >= revision));
        }
        ensure!(holders >= 2, "{holders} sites hold revision {revision}");
        let said = course.field.watch.said();
        ensure!(!said.iter().any(|line| line.contains("QuorumLost")), "{said:#?}");

        course.kill_agents(&["west"]).await?;
        course.holder.as_ref().context("no lease")?.forget();
        let begun = course.now();
        apply(&course, &[])?;
        course.writes().await?;
        let wake_s = Some(course.now().saturating_sub(begun).as_secs());
        course.start("west").await?;
        awake(&course).await?;
        let written = course.field.site("east")?.client().await?.get(&last, true).await?.context("lost")?;
        ensure!(written.mod_revision.cast_unsigned() <= revision, "{written:?} is not in {revision}");
        ensure!(course.field.members() == members, "a member was replaced");
        ensure!(common_hash(&course, Some(before.0)).await? == before, "HashKV has changed");
        Ok(Outcome { wake_s, ..course.end(&SITES, &SLOTS, 1).await? })
    })
}

fn back_and_forth(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let course = begin(field, &[]).await?;
        let members = course.field.members();
        apply(&course, &[HIBERNATE])?;
        course.for_a("a stopped etcd", |course| Ok((course.field.etcds().len() < 3).then_some(()))).await?;
        apply(&course, &[])?;
        course
            .until("the wake", |now| now.values().all(|s| s.arithmetic.alive == 3 && s.hibernated.is_none()))
            .await?;
        apply(&course, &[HIBERNATE])?;
        stopped(&course).await?;
        // An agent that starts finds its members stopped, and leaves them so.
        course.kill_agents(&["north"]).await?;
        course.start("north").await?;
        stopped(&course).await?;
        course.holder.as_ref().context("no lease")?.forget();
        apply(&course, &[])?;
        awake(&course).await?;
        ensure!(course.field.members() == members, "a member was replaced");
        course.end(&SITES, &SLOTS, 1).await
    })
}
