//! Bootstrap: one ballot, one seed, and growth to the desired layout, with 1, 3 and 5 voters over sites and zones.

use anyhow::{Result, ensure};
use quorate_core::condition::{ConditionStatus, ConditionType, Status};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::sites::{in_zones, on_sites};

use quorate_harness::federation::TestFederation;

const SITES: [&str; 5] = ["a", "b", "c", "d", "e"];
const ZONES: [&str; 3] = ["x", "y", "z"];

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[
        Case::new("one_voter_at_one_site", |minor| over(minor, 1, 1)).gate(&[Minor::V3_7]),
        Case::new("one_voter_over_two_sites", |minor| over(minor, 2, 1)),
        Case::new("one_voter_over_three_sites", |minor| over(minor, 3, 1)),
        Case::new("one_voter_over_five_sites", |minor| over(minor, 5, 1)),
        Case::new("three_voters_at_one_site", |minor| over(minor, 1, 3)),
        Case::new("three_voters_over_two_sites", |minor| over(minor, 2, 3)),
        Case::new("three_voters_over_three_sites", |minor| over(minor, 3, 3)),
        Case::new("three_voters_over_five_sites", |minor| over(minor, 5, 3)),
        Case::new("five_voters_at_one_site", |minor| over(minor, 1, 5)),
        Case::new("five_voters_over_two_sites", |minor| over(minor, 2, 5)),
        Case::new("five_voters_over_three_sites", |minor| over(minor, 3, 5)),
        Case::new("five_voters_over_five_sites", |minor| over(minor, 5, 5)),
        Case::new("three_voters_over_three_zones", |minor| over_zones(minor, 3)),
        Case::new("five_voters_over_three_zones", |minor| over_zones(minor, 5)),
    ],
);

/// The slots of `voters` that are distributed over these sites in turn.
fn dealt(names: &[&str], voters: usize) -> Vec<String> {
    let mut slots: Vec<String> =
        (0..voters).map(|n| format!("{}-{}", names[n % names.len()], n / names.len())).collect();
    slots.sort();
    slots
}

fn over(minor: Minor, sites: usize, voters: usize) -> Result<Outcome> {
    let names = &SITES[..sites];
    on_sites(minor, names, |sites| async move {
        let members = format!("members: {voters}");
        let single: &[&str] = if voters == 1 { &["allowSingleVoter: true"] } else { &[] };
        let spec = sites.spec(names, &[&[members.as_str()], single].concat());
        let slots = dealt(names, voters);
        let slots: Vec<&str> = slots.iter().map(String::as_str).collect();
        let federation = TestFederation::bootstrapped(sites, &spec, &slots).await?;
        grown(&federation, voters).await?;
        // A site whose loss leaves fewer than a majority is at risk, and the status reports it.
        let weight = |site: &&str| slots.iter().filter(|slot| slot.starts_with(site)).count();
        let quorum = voters / 2 + 1;
        let fatal: Vec<&str> = names.iter().copied().filter(|site| voters - weight(site) < quorum).collect();
        let harmless: Vec<&str> =
            names.iter().copied().filter(|site| weight(site) > 0 && !fatal.contains(site)).collect();
        federation
            .until_executor(
                &format!("the loss of {fatal:?} to be reported as fatal, that of {harmless:?} not"),
                |status| {
                    status.arithmetic.can_lose_clusters == harmless
                        && status.arithmetic.can_lose_members == voters - quorum
                        && at_risk(status, if voters == 1 { &[] } else { &fatal })
                },
            )
            .await?;
        federation.settled_at(&federation.names, &slots).await?;
        federation.end(&slots, 0..=0).await
    })
}

/// Whether `QuorumAtRisk` names these sites; none of them is the state without risk.
fn at_risk(status: &Status, names: &[&str]) -> bool {
    let risk = status.conditions.iter().find(|c| c.kind == ConditionType::QuorumAtRisk);
    risk.is_some_and(|risk| match names {
        [] => risk.status == ConditionStatus::False,
        names => {
            let ending = format!("(sites at risk: {})", names.join(", "));
            risk.status == ConditionStatus::True && risk.message.ends_with(&ending)
        }
    })
}

fn over_zones(minor: Minor, voters: usize) -> Result<Outcome> {
    in_zones(minor, &["a"], &ZONES, |sites| async move {
        let members = format!("members: {voters}");
        let spec = sites.spec(&["a, zones: [x, y, z]"], &[&members]);
        let slots: Vec<String> = (0..voters).map(|n| format!("a-{n}")).collect();
        let slots: Vec<&str> = slots.iter().map(String::as_str).collect();
        let federation = TestFederation::bootstrapped(sites, &spec, &slots).await?;
        grown(&federation, voters).await?;
        let spread: Vec<&str> = (0..voters).map(|n| ZONES[n % ZONES.len()]).collect();
        federation
            .until_executor(
                "the voters to be spread over the zones, and each zone to be one that can be lost",
                |status| {
                    let mut members: Vec<_> = status.members.iter().collect();
                    members.sort_by(|a, b| a.name.cmp(&b.name));
                    let zones: Vec<&str> = members.iter().map(|member| member.zone.as_str()).collect();
                    zones == spread
                        && status.arithmetic.can_lose_zones == ["a/x", "a/y", "a/z"]
                        && at_risk(status, &["a"])
                },
            )
            .await?;
        federation.end(&slots, 0..=0).await
    })
}

/// One ballot chose one seed, and every other member joined as a learner, one after the other.
async fn grown(federation: &TestFederation, voters: usize) -> Result<()> {
    let count = |event| federation.count(event);
    ensure!(count("BallotMinted") == 1, "{} ballots were minted", count("BallotMinted"));
    ensure!(count("Seeding") == 1, "{} seeds were started", count("Seeding"));
    let each = ["LearnerAdded", "LearnerPromoted"];
    let expected: Vec<&str> = each.iter().copied().cycle().take(2 * (voters - 1)).collect();
    federation.took(&expected).await
}
