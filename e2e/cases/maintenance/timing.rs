//! Timers of running members change: planned restarts, one voter at a time, the leader last and after a hand-over.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::{ConditionStatus, ConditionType, Status};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::process::Kind;
use quorate_harness::sites::{THREE, on_sites};

use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[
        Case::new("longer_and_shorter_timers_as_written", written),
        Case::new("longer_timers_for_a_longer_round_trip", measured),
        Case::new("every_agent_dies_in_the_middle", agents),
        Case::new("a_single_voter_pauses", single).gate(&[Minor::V3_6]),
    ],
);

/// Heartbeat and election timeout of a running etcd, ms.
type Timers = (u32, u32);

/// The timers of all running etcds, from their command lines.
fn running(federation: &TestFederation) -> Result<Vec<Timers>> {
    let etcds = federation.mesh.run.processes().into_iter().filter(|process| process.kind == Kind::Etcd);
    let timers = etcds.map(|etcd| {
        let flag = |name: &str| {
            etcd.flag(name)
                .with_context(|| format!("etcd without --{name}"))?
                .parse()
                .context(name.to_owned())
        };
        Ok((flag("heartbeat-interval")?, flag("election-timeout")?))
    });
    timers.collect()
}

/// Waits until all etcds run with these timers. Meanwhile at most one is down, and any leader sends at least five
/// heartbeats in the election timeout of each follower.
async fn reach(federation: &TestFederation, goal: Timers) -> Result<()> {
    let all = federation.etcds().len();
    let mut seen = BTreeSet::new();
    let settled = || {
        let now = running(federation)?;
        ensure!(now.len() + 1 >= all, "{} of {all} etcds run", now.len());
        let slowest = now.iter().map(|(heartbeat, _)| *heartbeat).max().unwrap_or(0);
        let least = now.iter().map(|(_, election)| *election).min().unwrap_or(u32::MAX);
        ensure!(5 * slowest <= least, "these run side by side: {now:?}");
        seen.extend(now.clone());
        let updated = |status: &Status| {
            let updated = status.conditions.iter().find(|c| c.kind == ConditionType::AllMembersUpdated);
            updated.is_some_and(|c| c.status == ConditionStatus::True)
        };
        let reported = federation.watch.statuses().values().all(updated);
        Ok((reported && now.len() == all && now.iter().all(|timers| *timers == goal)).then_some(()))
    };
    federation.wait_for(&format!("all etcds with {goal:?}"), settled).await?;
    println!("seen on the way to {goal:?}: {seen:?}");
    Ok(())
}

/// The numbers of restarts and of transfers of leadership since the mark.
fn restarts(federation: &TestFederation) -> (usize, usize) {
    (federation.count("Restarting"), federation.count("LeaderMoved"))
}

/// An operator changes the timers in the spec: longer ones, and then the old ones.
fn written(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let near = sites.spec(&THREE, &["etcd: {heartbeatMs: 100, electionMs: 1000}"]);
        let far = sites.spec(&THREE, &["etcd: {heartbeatMs: 300, electionMs: 3000}"]);
        let federation = TestFederation::with_spec(sites, &near, &THREE).await?;
        ensure!(running(&federation)? == [(100, 1_000); 3], "{:?}", running(&federation)?);
        let members = federation.members();
        for (spec, goal) in [(&far, (300, 3_000)), (&near, (100, 1_000))] {
            let begun = federation.now();
            federation.watch.from_now();
            federation.change(spec, &THREE).await?;
            reach(&federation, goal).await?;
            federation.settled(&THREE).await?;
            federation.planned_since(begun);
            // Both followers in the first half; all three in the second.
            let (restarted, moved) = restarts(&federation);
            ensure!(restarted == 5 && moved >= 1, "{restarted} restarts, {moved} moves of leadership");
            federation.took(&["SpecActivated"]).await?;
            ensure!(federation.members() == members, "a member was replaced");
        }
        federation.reported(&["AllMembersUpdated=False", "RestartPending"]).await?;
        federation.end(&THREE, 0..=1).await
    })
}

/// The latency between the sites grows: the agents measure it, activate other timers, and restart the members.
fn measured(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let wan = sites.stretch()?;
        for site in &sites.mesh.sites {
            let config = std::fs::read_to_string(site.config())?;
            std::fs::write(site.config(), format!("{config}placementAfter: 20s\n"))?;
        }
        let spec = sites.one_voter_each(&THREE);
        let federation = TestFederation::with_spec(sites, &spec, &THREE).await?;
        // Load on this machine adds latency, so the first timers are those that were measured.
        let first = as_reported(&federation, 0).await?;
        let (members, begun) = (federation.members(), federation.now());
        federation.mark();
        let way = Duration::from_millis(250);
        for (one, other) in [("east", "north"), ("north", "west"), ("west", "east")] {
            wan.set_rtt(one, other, way);
        }
        let then = as_reported(&federation, 250).await?;
        ensure!(then.0 > first.0 && then.1 > first.1, "{first:?} became {then:?}");
        federation.settled(&THREE).await?;
        ensure!(federation.steps().iter().all(|step| step == "SpecActivated"), "{:?}", federation.steps());
        ensure!(restarts(&federation).0 >= 5, "{:?}", restarts(&federation));
        ensure!(federation.members() == members, "a member was replaced");
        federation.planned_since(begun);
        federation.end(&THREE, 0..=1).await
    })
}

/// Waits until all etcds run with the timers of the effective generation, for at least this round-trip time.
async fn as_reported(federation: &TestFederation, rtt_ms: u32) -> Result<Timers> {
    // The agents accept a longer distance only when the last short sample is gone, which takes two minutes. The
    // restarts begin after that, and have a deadline of their own.
    let activated = || {
        let far = |status: &Status| status.timing.as_ref().is_some_and(|t| t.rtt_ms.unwrap_or(0) >= rtt_ms);
        Ok(federation.watch.statuses().values().any(far).then_some(()))
    };
    federation.wait_for(&format!("a generation for a round trip of {rtt_ms} ms or more"), activated).await?;
    let agreed = || {
        let statuses = federation.watch.statuses();
        let mut reported = statuses.values().filter_map(|status| status.timing.as_ref());
        let Some(timing) = reported.next().filter(|timing| timing.rtt_ms.unwrap_or(0) >= rtt_ms) else {
            return Ok(None);
        };
        let goal = (timing.heartbeat_ms, timing.election_ms);
        let now = running(federation)?;
        let all = now.len() == THREE.len() && now.iter().all(|timers| *timers == goal);
        Ok((all && reported.all(|other| other == timing)).then_some(goal))
    };
    federation.wait_for(&format!("the timers for a round trip of {rtt_ms} ms or more"), agreed).await
}

/// All agents die after the first voter was restarted: the new ones need only the timers that the members run with.
fn agents(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let near = sites.spec(&THREE, &["etcd: {heartbeatMs: 100, electionMs: 1000}"]);
        let far = sites.spec(&THREE, &["etcd: {heartbeatMs: 300, electionMs: 3000}"]);
        let federation = TestFederation::with_spec(sites, &near, &THREE).await?;
        let begun = federation.now();
        federation.mark();
        federation.apply(&far)?;
        let one = || Ok(running(&federation)?.contains(&(100, 3_000)).then_some(()));
        federation.wait_for("a first restarted etcd", one).await?;
        federation.kill_agents(&THREE).await?;
        for site in THREE {
            federation.start(site).await?;
        }
        reach(&federation, (300, 3_000)).await?;
        federation.settled(&THREE).await?;
        federation.planned_since(begun);
        federation.end(&THREE, 0..=1).await
    })
}

/// One voter alone: the pause is announced, and short.
fn single(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &["east"], |sites| async move {
        let lines = ["members: 1", "allowSingleVoter: true"];
        let near = sites.spec(&["east"], &lines);
        let far =
            sites.spec(&["east"], &[&lines[..], &["etcd: {heartbeatMs: 300, electionMs: 3000}"]].concat());
        let federation = TestFederation::with_spec(sites, &near, &["east-0"]).await?;
        federation.mark();
        federation.apply(&far)?;
        let changed = || Ok((running(&federation)? == [(300, 3_000)]).then_some(()));
        federation.wait_for("the other timers", changed).await?;
        federation.settled(&["east-0"]).await?;
        let events = federation.events();
        let reported =
            events.iter().find(|logged| logged.event == "Restarting").context("no restart was reported")?;
        ensure!(reported.message.contains("writes pause"), "{reported:?}");
        federation.writes().await?;
        federation.end(&["east-0"], -1..=0).await
    })
}
