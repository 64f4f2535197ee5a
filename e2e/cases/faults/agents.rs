//! Running etcds do not depend on agents.

use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_harness::case::{Case, Cases, Minor, Outcome};
use quorate_harness::federation::TestFederation;
use quorate_harness::process::{Kind, log_file};
use quorate_harness::sites::{FEDERATION, THREE, on_sites};
use quorate_harness::watch::member_ids;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[],
    &[
        Case::new(
            "killed_agents_come_back_and_adopt_members_that_never_stopped",
            killed_agents_come_back_and_adopt_members_that_never_stopped,
        )
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6]),
        Case::new(
            "a_supervisor_without_any_agent_resumes_at_once",
            a_supervisor_without_any_agent_resumes_at_once,
        )
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6]),
    ],
);

const GONE: Duration = Duration::from_secs(20);

fn killed_agents_come_back_and_adopt_members_that_never_stopped(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let before = federation.etcds();
        assert_eq!(before.len(), 3);
        for site in &federation.names {
            assert_eq!(federation.mesh.run.kill(site, Kind::Agent).len(), 1);
            federation.gone(site, &[Kind::Agent], GONE).await?;
        }
        federation.until("no agent to answer", std::collections::BTreeMap::is_empty).await?;
        assert_eq!(federation.etcds(), before);
        federation.writes().await?;

        federation.start_all().await?;
        federation.settled(&THREE).await?;
        assert_eq!(federation.etcds(), before, "an etcd was restarted");
        federation.check_gap("agents_killed_gap_ms", Duration::ZERO)?;
        federation.end(&THREE, 1..=1).await
    })
}

fn a_supervisor_without_any_agent_resumes_at_once(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let site = federation.site("north")?;
        let members = member_ids(&federation.watch.statuses(), "north");
        // No agent anywhere, and one member gone.
        for name in &federation.names {
            federation.mesh.run.kill(name, Kind::Agent);
            federation.gone(name, &[Kind::Agent], GONE).await?;
        }
        federation.mesh.run.kill("north", Kind::Member);
        federation.gone("north", &[Kind::Member, Kind::Etcd], GONE).await?;

        let config = site.member(FEDERATION, "main-north-0").join("member.json");
        let log = log_file(&site.folder.join("member.log"))?;
        let mut supervisor = federation.mesh.command(site);
        supervisor.args(["member", "--config"]).arg(&config).stdout(log.try_clone()?).stderr(log);
        supervisor.spawn().context("starting the supervisor")?;

        let client = site.client().await?.with_deadline(Duration::from_secs(1));
        let begun = federation.clock.elapsed();
        loop {
            // Linearizable: it is back in the quorum, with its data.
            let found = client.get(&quorate_harness::writer::key(0), true).await;
            if found.is_ok_and(|found| found.is_some()) {
                break;
            }
            assert!(
                federation.clock.elapsed() < begun + Duration::from_secs(30),
                "the member did not resume:\n{}",
                std::fs::read_to_string(site.folder.join("member.log"))?
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }

        federation.start_all().await?;
        let statuses = federation.settled(&THREE).await?;
        assert_eq!(member_ids(&statuses, "north"), members);
        federation.end(&THREE, 0..).await
    })
}
