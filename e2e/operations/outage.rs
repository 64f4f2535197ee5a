//! Sites and agents are down for a while: nothing is lost, and etcd runs on without agents.

use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_core::condition::{ConditionStatus, ConditionType, Status};
use quorate_demo::watch::Statuses;
use quorate_e2e::suite::{Case, Minor, Outcome, on_sites};

use crate::course::{Course, PATIENCE, case};

pub(crate) const CASES: &[Case] = &[
    case("outage::a_site_is_lost_and_returns", site),
    Case { short: Some(Minor::V3_5), ..case("outage::two_agents_and_then_all", agents) },
    case("outage::the_larger_of_two_sites", two_sites),
    Case { short: Some(Minor::V3_6), ..case("outage::a_host_is_put_back_to_what_it_was", put_back) },
];

const SITES: [&str; 3] = ["east", "north", "west"];
const SLOTS: [&str; 3] = ["east-0", "north-0", "west-0"];

/// First a follower's site, then the leader's: the others continue to write, wait for it, and it returns unchanged.
fn site(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let spec = field.spec(&SITES, &[]);
        let mut course = Course::begin(field, &spec, &SLOTS).await?;
        let members = course.field.members();
        for leader in [false, true] {
            let leading = course.field.leader().await?;
            let site = if leader { leading } else { course.field.other_than(&[&leading])? };
            let id = course.id(&format!("{site}-0"))?;
            course.field.watch.from_now();
            course.mark();
            course.kill_site(&site).await?;
            // An unreachable site does not prove a dead member: the executor reports that, and what it would need.
            course.said(&["PeersReachable=False", &site]).await?;
            course.said(&["LostMemberUnconfirmed", &id]).await?;
            course
                .executing("two of three voters, and no other site that may be lost", |status| {
                    let now = &status.arithmetic;
                    (now.voters, now.alive, now.margin) == (3, 2, 0)
                        && now.can_lose_clusters == [site.as_str()]
                })
                .await?;
            course.writes().await?;
            course.start(&site).await?;
            course.settled(&course.field.sites, &SLOTS).await?;
            ensure!(course.steps().is_empty(), "members were changed: {:?}", course.steps());
            ensure!(course.field.members() == members, "a member was replaced");
        }
        course.end(&SITES, &SLOTS, 0).await
    })
}

/// A machine is restored from an old copy: record, marks and directory are equally old, and its etcd would have lost
/// writes that it acknowledged. The other agents have seen a newer state; it is not started, but replaced (rule I5).
fn put_back(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let spec = field.spec(&SITES, &[]);
        let course = Course::begin(field, &spec, &SLOTS).await?;
        // A follower, so that the term does not change: a new term would be recorded at once, an index is not.
        let leader = course.field.leader().await?;
        let site = course.field.other_than(&[&leader])?;
        let slot = format!("{site}-0");
        let old = course.id(&slot)?;
        let state = course.field.site(&site)?.state();
        let (copy, newer) = (course.field.folder().join("copy"), course.field.folder().join("newer"));
        course.kill_site(&site).await?;
        let copied = std::process::Command::new("cp").arg("-a").arg(&state).arg(&copy).status()?;
        ensure!(copied.success(), "cp -a {} {} failed", state.display(), copy.display());
        course.start(&site).await?;
        course.settled(&course.field.sites, &SLOTS).await?;
        for _ in 0..50 {
            course.writes().await?;
        }
        course.kill_site(&site).await?;
        std::fs::rename(&state, &newer)?;
        std::fs::rename(&copy, &state)?;
        course.field.watch.from_now();
        course.start(&site).await?;
        course.said(&["DataLost", &old]).await?;
        let replaced = |course: &Course| Ok(course.id(&slot).is_ok_and(|id| id != old).then_some(()));
        course.for_a("another member in its place", replaced).await?;
        course.settled(&course.field.sites, &SLOTS).await?;
        course.end(&SITES, &SLOTS, 0).await
    })
}

/// Agents die, their members do not: no etcd is restarted, writes continue, and new agents find the running members.
fn agents(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let spec = field.spec(&SITES, &[]);
        let mut course = Course::begin(field, &spec, &SLOTS).await?;
        let (members, etcds) = (course.field.members(), course.field.etcds());
        let begun = course.now();
        course.mark();
        // The executor, and another one.
        let leader = course.field.leader().await?;
        let other = course.field.other_than(&[&leader])?;
        let left = course.field.other_than(&[&leader, &other])?;
        course.kill_agents(&[&leader, &other]).await?;
        course.said(&[&format!("{left}: PeersReachable=False")]).await?;
        course
            .until("the last agent to report the others as unreachable", |now| {
                let reachable = |status: &Status| status.sites.iter().filter(|site| site.reachable).count();
                now.len() == 1 && now.get(&left).is_some_and(|status| reachable(status) == 1)
            })
            .await?;
        course.writes().await?;
        course.start(&leader).await?;
        course.start(&other).await?;
        course.settled(&course.field.sites, &SLOTS).await?;

        course.kill_agents(&SITES).await?;
        course.until("no agent to answer", Statuses::is_empty).await?;
        course.writes().await?;
        ensure!(course.field.etcds() == etcds, "an etcd was restarted or ended");
        for site in SITES {
            course.start(site).await?;
        }
        course.settled(&course.field.sites, &SLOTS).await?;

        ensure!(course.field.etcds() == etcds, "an etcd was restarted");
        ensure!(course.field.members() == members, "a member was replaced");
        ensure!(course.steps().is_empty(), "members were changed: {:?}", course.steps());
        course.planned_since(begun);
        course.end(&SITES, &SLOTS, 1).await
    })
}

/// Two sites work, and the status reports which of them must not be lost. After its loss no agent changes anything.
fn two_sites(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &["large", "small"], &[], |field| async move {
        let slots = ["large-0", "large-1", "small-0"];
        let spec = field.spec(&["large, members: 2", "small, members: 1"], &[]);
        let mut course = Course::begin(field, &spec, &slots).await?;
        let members = course.field.members();
        course.said(&["QuorumAtRisk=True", "large"]).await?;
        course.mark();

        course.kill_site("small").await?;
        course.said(&["PeersReachable=False", "small"]).await?;
        course.writes().await?;
        course.start("small").await?;
        course.settled(&course.field.sites, &slots).await?;

        course.kill_site("large").await?;
        let lost = |status: &Status| {
            let quorate = status.conditions.iter().find(|c| c.kind == ConditionType::Quorate);
            quorate.is_some_and(|c| c.status == ConditionStatus::False && c.reason == "QuorumLost")
        };
        course.until("the loss of quorum to be reported", |now| now.get("small").is_some_and(lost)).await?;
        // A put that was in flight may have succeeded; after that there are no more.
        let (acknowledged, since) = (course.writer.acknowledged(), course.now());
        course
            .for_a("a while without a leader", |course| Ok((course.now() > since + QUIET).then_some(())))
            .await?;
        ensure!(course.writer.acknowledged() == acknowledged, "a minority acknowledged a write");
        course.start("large").await?;
        course.settled(&course.field.sites, &slots).await?;
        course.writes().await?;

        ensure!(course.steps().is_empty(), "members were changed: {:?}", course.steps());
        ensure!(course.field.members() == members, "a member was replaced");
        course.end(&["large", "small"], &slots, -1).await
    })
}

/// Longer than an election and than all deadlines of the writer.
const QUIET: Duration = Duration::from_secs(5);
const _: () = assert!(QUIET.as_secs() < PATIENCE.as_secs());
