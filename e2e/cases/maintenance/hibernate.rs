//! All members stop while a client writes, and start again.

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::Status;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::process::Kind;
use quorate_harness::sites::{THREE, WAIT_TIMEOUT, on_sites};
use quorate_harness::writer::key;
use quorate_snapshot::manifest;

use crate::support::planned::{apply, begin, common_hash, run};
use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Day2],
    &[
        Case::new("and_wake_without_one_site", absent)
            .gate(&[Minor::V3_7])
            .measures(&["lease_gap_ms", "wake_s"]),
        Case::new("wake_and_hibernate_again_at_once", back_and_forth)
            .on(&[Minor::V3_6])
            .measures(&["lease_gap_ms"]),
    ],
);

const HIBERNATE: &str = "hibernate: true";

/// Waits until no member is left; returns the revision of the sealed backup, if there is one.
async fn stopped(federation: &TestFederation) -> Result<Option<u64>> {
    let now = federation.until("stopped members", |now| now.values().all(|s| s.hibernated.is_some())).await?;
    for site in THREE {
        federation.gone(site, &[Kind::Member, Kind::Etcd], WAIT_TIMEOUT).await?;
    }
    Ok(now.values().find_map(|status| status.hibernated.as_ref()?.revision))
}

async fn awake(federation: &TestFederation) -> Result<()> {
    federation.writes().await?;
    federation.settled(&THREE).await?;
    federation.observer.forget();
    Ok(())
}

fn absent(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = begin(sites, &[]).await?;
        let (members, before) = (federation.members(), common_hash(&federation, None).await?);
        apply(&federation, &[HIBERNATE])?;
        let sealed = |status: &Status| status.hibernated.as_ref().is_some_and(|stopped| stopped.sealed);
        federation.until("a sealed backup", |now| now.values().all(sealed)).await?;
        let revision = stopped(&federation).await?.context("no revision")?;
        let last = key(federation.writer.acknowledged() - 1);
        run(&federation, ("operate/hibernate.md", 0), 0, &["ibernated", &revision.to_string()]).await?;
        let mut holders = 0;
        for site in THREE {
            let journal = federation.backups(site).await?;
            holders +=
                usize::from(manifest::live(&journal.entries).iter().any(|(_, s)| s.last_rev >= revision));
        }
        ensure!(holders >= 2, "{holders} sites hold revision {revision}");
        let text = federation.watch.messages();
        ensure!(!text.iter().any(|line| line.contains("QuorumLost")), "{text:#?}");

        federation.kill_agents(&["west"]).await?;
        federation.forget_lease_gaps()?;
        let begun = federation.now();
        apply(&federation, &[])?;
        federation.writes().await?;
        let wake_s = Some(federation.now().saturating_sub(begun).as_secs());
        federation.start("west").await?;
        awake(&federation).await?;
        let written = federation.site("east")?.client().await?.get(&last, true).await?.context("lost")?;
        ensure!(written.mod_revision.cast_unsigned() <= revision, "{written:?} is not in {revision}");
        ensure!(federation.members() == members, "a member was replaced");
        ensure!(common_hash(&federation, Some(before.0)).await? == before, "HashKV has changed");
        Ok(Outcome { wake_s, ..federation.end(&THREE, 1..=1).await? })
    })
}

fn back_and_forth(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = begin(sites, &[]).await?;
        let members = federation.members();
        apply(&federation, &[HIBERNATE])?;
        federation.wait_for("a stopped etcd", || Ok((federation.etcds().len() < 3).then_some(()))).await?;
        apply(&federation, &[])?;
        federation
            .until("the wake", |now| now.values().all(|s| s.arithmetic.alive == 3 && s.hibernated.is_none()))
            .await?;
        apply(&federation, &[HIBERNATE])?;
        stopped(&federation).await?;
        // An agent that starts finds its members stopped, and leaves them so.
        federation.kill_agents(&["north"]).await?;
        federation.start("north").await?;
        stopped(&federation).await?;
        federation.forget_lease_gaps()?;
        apply(&federation, &[])?;
        awake(&federation).await?;
        ensure!(federation.members() == members, "a member was replaced");
        federation.end(&THREE, 1..=1).await
    })
}
