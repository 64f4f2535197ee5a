//! Sites that do not hold the same spec.

use anyhow::{Result, ensure};
use quorate_core::condition::{ConditionStatus, ConditionType, Status};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::sites::{FEDERATION, THREE, on_sites};
use quorate_harness::watch::Statuses;

use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[
        Case::new("a_spec_that_differs_in_one_site", one_site),
        Case::new("one_site_pauses_the_federation", pause),
        Case::new(
            "a_spec_that_differs_in_one_site_is_named_and_an_equal_one_is_activated",
            a_spec_that_differs_in_one_site_is_named_and_an_equal_one_is_activated,
        )
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6]),
    ],
);

/// One site has another spec: each status names it, writes continue, and no member is changed until all agree, not even
/// one whose data are lost.
fn one_site(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        // The same layout, stated explicitly: another digest.
        let other = sites.spec(&THREE, &["members: 3"]);
        let federation = TestFederation::three(sites).await?;
        let leader = federation.leader().await?;
        let odd = federation.other_than(&[&leader])?;
        let lost = federation.other_than(&[&leader, &odd])?;
        let old = federation.id(&format!("{lost}-0"))?;
        federation.mark();
        federation.site(&odd)?.apply(FEDERATION, &other)?;
        let drifted = |status: &Status| {
            let agreed = status.conditions.iter().find(|c| c.kind == ConditionType::SpecAgreed);
            agreed.is_some_and(|c| c.status == ConditionStatus::False && c.message.contains(&odd))
        };
        federation
            .until(&format!("each status to name {odd}"), |now| now.len() == 3 && now.values().all(drifted))
            .await?;
        federation.writes().await?;

        federation.wipe(&lost)?;
        federation.reported(&["DataLost=True", &old]).await?;
        federation.reported(&["Frozen=True", "SpecDrift", &odd]).await?;
        federation.writes().await?;
        ensure!(federation.steps().is_empty(), "something was changed: {:?}", federation.steps());
        ensure!(federation.members().contains(&old), "{old} was removed under a drift");

        let before = federation.generation();
        federation.apply(&other)?;
        federation.effective(&federation.names, before).await?;
        federation
            .until("another member in place of the lost one", |_| {
                federation.id(&format!("{lost}-0")).is_ok_and(|id| id != old)
            })
            .await?;
        federation.settled(&THREE).await?;
        federation.took(&["SpecActivated", "VoterRemoved", "LearnerAdded", "LearnerPromoted"]).await?;
        federation.end(&THREE, 0..=0).await
    })
}

/// One site pauses the federation: lost data are not replaced and a new spec waits, until the pause ends.
fn pause(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let spec = sites.spec(&THREE, &[]);
        let text = spec.replacen("metadata: {", "metadata: {annotations: {quorate.dev/pause: \"true\"}, ", 1);
        ensure!(text != spec, "no metadata in {spec}");
        let federation = TestFederation::three(sites).await?;
        let leader = federation.leader().await?;
        let pauses = federation.other_than(&[&leader])?;
        let lost = federation.other_than(&[&leader, &pauses])?;
        let old = federation.id(&format!("{lost}-0"))?;
        federation.mark();
        federation.site(&pauses)?.apply(FEDERATION, &text)?;
        federation.reported(&["Frozen=True", "Paused", &pauses]).await?;
        federation.wipe(&lost)?;
        federation.reported(&["DataLost=True", &old]).await?;
        federation.writes().await?;
        ensure!(federation.steps().is_empty(), "something was changed: {:?}", federation.steps());

        federation.site(&pauses)?.apply(FEDERATION, &spec)?;
        federation
            .until("another member in place of the lost one", |_| {
                federation.id(&format!("{lost}-0")).is_ok_and(|id| id != old)
            })
            .await?;
        federation.took(&["VoterRemoved", "LearnerAdded", "LearnerPromoted"]).await?;
        federation.end(&THREE, 0..=0).await
    })
}

fn a_spec_that_differs_in_one_site_is_named_and_an_equal_one_is_activated(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let before = federation.watch.statuses();
        let generation = before["east"].generation;
        let etcds = federation.etcds();

        // The same layout, stated explicitly: another digest.
        let other = federation.spec(&THREE, &["members: 3"]);
        federation.site("north")?.apply(FEDERATION, &other)?;
        let drifted = federation
            .until("SpecAgreed=False with the name of the site, in each site", |now| {
                now.len() == 3
                    && now.values().all(|status| {
                        status.conditions.iter().any(|c| {
                            c.kind == ConditionType::SpecAgreed
                                && c.status == ConditionStatus::False
                                && c.message.contains("north")
                        })
                    })
            })
            .await?;
        let ids = |now: &Statuses| now["east"].members.iter().map(|m| m.id.clone()).collect::<Vec<_>>();
        assert!(drifted.values().all(|status| status.generation == generation));
        assert_eq!(ids(&drifted), ids(&before));
        assert_eq!(federation.etcds(), etcds);
        federation.writes().await?;

        federation.apply(&other)?;
        let after = federation
            .until("the new spec to be effective in each site", |now| {
                now.len() == 3
                    && now.values().all(|status| {
                        let agreed = status.conditions.iter().find(|c| c.kind == ConditionType::SpecAgreed);
                        status.generation > generation
                            && agreed.is_some_and(|c| c.status == ConditionStatus::True)
                    })
            })
            .await?;
        assert_eq!(ids(&after), ids(&before));
        federation.settled(&THREE).await?;
        assert_eq!(federation.etcds(), etcds);
        federation.end(&THREE, 1..=1).await
    })
}
