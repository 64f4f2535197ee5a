//! Sites and agents are down for a while: nothing is lost, and etcd runs on without agents.

use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_core::condition::{ConditionStatus, ConditionType, Status};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::sites::{THREE, on_sites};
use quorate_harness::watch::Statuses;

use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[
        Case::new("a_site_is_lost_and_returns", site),
        Case::new("two_agents_and_then_all", agents).gate(&[Minor::V3_5]),
        Case::new("the_larger_of_two_sites", two_sites),
        Case::new("a_host_is_put_back_to_what_it_was", put_back).gate(&[Minor::V3_6]),
    ],
);

/// First a follower's site, then the leader's: the others continue to write, wait for it, and it returns unchanged.
fn site(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let members = federation.members();
        for leader in [false, true] {
            let leading = federation.leader().await?;
            let site = if leader { leading } else { federation.other_than(&[&leading])? };
            let id = federation.id(&format!("{site}-0"))?;
            federation.watch.from_now();
            federation.mark();
            federation.kill_site(&site).await?;
            // An unreachable site does not prove a dead member: the executor reports that, and what it would need.
            federation.reported(&["PeersReachable=False", &site]).await?;
            federation.reported(&["LostMemberUnconfirmed", &id]).await?;
            federation
                .until_executor("two of three voters, and no site that may be lost", |status| {
                    let now = &status.arithmetic;
                    (now.voters, now.alive, now.margin) == (3, 2, 0) && now.can_lose_clusters.is_empty()
                })
                .await?;
            federation.writes().await?;
            federation.start(&site).await?;
            federation.settled(&THREE).await?;
            ensure!(federation.steps().is_empty(), "members were changed: {:?}", federation.steps());
            ensure!(federation.members() == members, "a member was replaced");
        }
        federation.end(&THREE, 0..=0).await
    })
}

/// A machine is restored from an old copy: record, marks and directory are equally old, and its etcd would have lost
/// writes that it acknowledged. The other agents have seen a newer state; it is not started, but replaced (rule I5).
fn put_back(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        // A follower, so that the term does not change: a new term would be recorded at once, an index is not.
        let leader = federation.leader().await?;
        let site = federation.other_than(&[&leader])?;
        let slot = format!("{site}-0");
        let old = federation.id(&slot)?;
        let state = federation.site(&site)?.state();
        let (copy, newer) = (federation.folder().join("copy"), federation.folder().join("newer"));
        federation.kill_site(&site).await?;
        let copied = std::process::Command::new("cp").arg("-a").arg(&state).arg(&copy).status()?;
        ensure!(copied.success(), "cp -a {} {} failed", state.display(), copy.display());
        federation.start(&site).await?;
        federation.settled(&THREE).await?;
        for _ in 0..50 {
            federation.writes().await?;
        }
        federation.kill_site(&site).await?;
        std::fs::rename(&state, &newer)?;
        std::fs::rename(&copy, &state)?;
        federation.watch.from_now();
        federation.start(&site).await?;
        federation.reported(&["DataLost", &old]).await?;
        let replaced = || Ok(federation.id(&slot).is_ok_and(|id| id != old).then_some(()));
        federation.wait_for("another member in its place", replaced).await?;
        federation.settled(&THREE).await?;
        federation.end(&THREE, 0..=0).await
    })
}

/// Agents die, their members do not: no etcd is restarted, writes continue, and new agents find the running members.
fn agents(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let (members, etcds) = (federation.members(), federation.etcds());
        let begun = federation.now();
        federation.mark();
        // The executor, and another one.
        let leader = federation.leader().await?;
        let other = federation.other_than(&[&leader])?;
        let left = federation.other_than(&[&leader, &other])?;
        federation.kill_agents(&[&leader, &other]).await?;
        federation.reported(&[&format!("{left}: PeersReachable=False")]).await?;
        federation
            .until("the last agent to report the others as unreachable", |now| {
                let reachable = |status: &Status| status.sites.iter().filter(|site| site.reachable).count();
                now.len() == 1 && now.get(&left).is_some_and(|status| reachable(status) == 1)
            })
            .await?;
        federation.writes().await?;
        federation.start(&leader).await?;
        federation.start(&other).await?;
        federation.settled(&THREE).await?;

        federation.kill_agents(&THREE).await?;
        federation.until("no agent to answer", Statuses::is_empty).await?;
        federation.writes().await?;
        ensure!(federation.etcds() == etcds, "an etcd was restarted or ended");
        for site in THREE {
            federation.start(site).await?;
        }
        federation.settled(&THREE).await?;

        ensure!(federation.etcds() == etcds, "an etcd was restarted");
        ensure!(federation.members() == members, "a member was replaced");
        ensure!(federation.steps().is_empty(), "members were changed: {:?}", federation.steps());
        federation.planned_since(begun);
        federation.end(&THREE, 1..=1).await
    })
}

/// Two sites work, and the status reports which of them must not be lost. After its loss no agent changes anything.
fn two_sites(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &["large", "small"], |sites| async move {
        let slots = ["large-0", "large-1", "small-0"];
        let spec = sites.spec(&["large, members: 2", "small, members: 1"], &[]);
        let federation = TestFederation::with_spec(sites, &spec, &slots).await?;
        let members = federation.members();
        federation.reported(&["QuorumAtRisk=True", "large"]).await?;
        federation.mark();

        federation.kill_site("small").await?;
        federation.reported(&["PeersReachable=False", "small"]).await?;
        federation.writes().await?;
        federation.start("small").await?;
        federation.settled(&slots).await?;

        federation.kill_site("large").await?;
        let lost = |status: &Status| {
            let quorate = status.conditions.iter().find(|c| c.kind == ConditionType::Quorate);
            quorate.is_some_and(|c| c.status == ConditionStatus::False && c.reason == "QuorumLost")
        };
        federation
            .until("the loss of quorum to be reported", |now| now.get("small").is_some_and(lost))
            .await?;
        // A put that was in flight may have succeeded; after that there are no more.
        let (acknowledged, since) = (federation.writer.acknowledged(), federation.now());
        federation
            .wait_for("a while without a leader", || Ok((federation.now() > since + NO_LEADER).then_some(())))
            .await?;
        ensure!(federation.writer.acknowledged() == acknowledged, "a minority acknowledged a write");
        federation.start("large").await?;
        federation.settled(&slots).await?;
        federation.writes().await?;

        ensure!(federation.steps().is_empty(), "members were changed: {:?}", federation.steps());
        ensure!(federation.members() == members, "a member was replaced");
        federation.end(&slots, -1..=-1).await
    })
}

/// Longer than an election and than all deadlines of the writer.
const NO_LEADER: Duration = Duration::from_secs(5);
