//! A member is replaced by another one.

use anyhow::{Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::sites::{THREE, in_zones, on_sites};

use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[
        Case::new("replace_lost::a_follower_and_then_the_leader", lost),
        Case::new("replace_live::in_another_zone", another_zone),
        Case::new(
            "a_wiped_follower_is_replaced_and_no_write_is_lost",
            a_wiped_follower_is_replaced_and_no_write_is_lost,
        )
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6]),
    ],
);

/// A zone of a site is exchanged for another one, and back: the voter there is replaced while it is alive.
fn another_zone(minor: Minor) -> Result<Outcome> {
    in_zones(minor, &["a"], &["w", "x", "y", "z"], |sites| async move {
        let zones = |third: &str| sites.spec(&[&format!("a, zones: [x, y, {third}]")], &["members: 3"]);
        let (before, after) = (zones("z"), zones("w"));
        let slots = ["a-0", "a-1", "a-2"];
        let federation = TestFederation::with_spec(std::sync::Arc::clone(&sites), &before, &slots).await?;
        let kept = [federation.id("a-0")?, federation.id("a-1")?];
        let steps = ["SpecActivated", "LearnerAdded", "LearnerPromoted", "VoterRemoved"];

        // A member keeps its address for its lifetime: the new one gets the next ordinal, and the old one becomes free.
        for (spec, slot, zone) in [(&after, "a-3", "w"), (&before, "a-2", "z")] {
            federation.change(spec, &["a-0", "a-1", slot]).await?;
            federation.took(&steps).await?;
            ensure!(
                federation.in_slot(slot)?.zone == zone,
                "{slot} is in zone {}",
                federation.in_slot(slot)?.zone
            );
            ensure!(
                [federation.id("a-0")?, federation.id("a-1")?] == kept,
                "a voter that stays was replaced"
            );
        }
        federation.end(&slots, 1..=1).await
    })
}

/// The data of a member are lost, first those of a follower, then those of the leader.
fn lost(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        for leader in [false, true] {
            let leading = federation.leader().await?;
            let site = if leader { leading } else { federation.other_than(&[&leading])? };
            let slot = format!("{site}-0");
            let (old, begun) = (federation.id(&slot)?, federation.now());
            federation.mark();
            federation.wipe(&site)?;
            federation.reported(&["DataLost=True", &old, &site]).await?;
            federation
                .until("another member there", |_| federation.id(&slot).is_ok_and(|id| id != old))
                .await?;
            federation.settled(&THREE).await?;
            // A dead member is removed first: etcd accepts no addition while one of three is missing.
            federation.took(&["VoterRemoved", "LearnerAdded", "LearnerPromoted"]).await?;
            ensure!(!federation.members().contains(&old), "{old} is still listed");
            // The gap after the death of a leader is not a planned one.
            if !leader {
                federation.planned_since(begun);
            }
        }
        // During an election fewer than a majority may agree on a leader.
        federation.end(&THREE, -1..=0).await
    })
}

fn a_wiped_follower_is_replaced_and_no_write_is_lost(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [_, follower, _] = federation.leader_and_followers().await?;
        let old = federation.member(&follower)?;
        federation.wipe(&follower)?;
        federation
            .until("two voters and no member at the site", |now| {
                now.values().any(|status| {
                    status.arithmetic.voters == 2 && !status.members.iter().any(|m| m.id == old)
                })
            })
            .await?;
        federation.replaced(&follower, &old, &THREE).await?;
        federation.end(&THREE, 0..=0).await
    })
}
