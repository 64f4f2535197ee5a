//! Scenarios with agents that die or stall in the middle of a change, and two executors at once.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_api::document::format;
use quorate_core::intent::HeldIntent;
use quorate_core::intent::record::Record;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::process::Kind;
use quorate_harness::sites::{FEDERATION, FOUR, THREE, WAIT_TIMEOUT, are_settled, on_sites, record_file};
use quorate_link::clock::Clock;
use quorate_link::durable;
use quorate_link::etcd::Error;
use rustix::process::Signal;

use crate::support::plain_cluster::on_plain_etcds;
use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Scenarios],
    &[Case::new("s20_agent_dies_in_the_middle_of_an_add", s20), Case::new("s21_two_changes_at_once", s21)],
);

/// The current record of a site on disk.
fn record(federation: &TestFederation, site: &str) -> Result<Option<Record>> {
    Ok(durable::read(&record_file(federation.site(site)?, FEDERATION), format::RECORD)?)
}

/// Applies `desired` and stops (SIGSTOP) the executor's agent between its proposal to add a learner and the mark that
/// the call is sent; it continues later. Returns its site, or `None` if the change was finished before.
async fn stop_in_add(federation: &TestFederation, desired: &[&str]) -> Result<Option<String>> {
    let highest =
        |site: &str| -> Result<u64> { Ok(record(federation, site)?.map_or(0, |record| record.seq().0)) };
    let mut before = 0;
    for site in FOUR {
        before = before.max(highest(site)?);
    }
    let proposed = |held: &HeldIntent, site: &str| {
        let own = held.intent.executors.last().is_some_and(|executor| executor.as_str() == site);
        own && held.open()
            && !held.sent_by_me
            && held.intent.kind.name() == "AddLearner"
            && held.intent.seq.0 > before
    };
    federation.apply_voters(desired)?;
    let clock = Clock::start();
    loop {
        for site in FOUR {
            let now = || -> Result<bool> {
                let held = record(federation, site)?.and_then(|record| record.intent);
                Ok(held.is_some_and(|held| proposed(&held, site)))
            };
            if !now()? {
                continue;
            }
            let agents = federation.mesh.run.of(site, Kind::Agent);
            for agent in &agents {
                agent.signal(Signal::STOP);
            }
            if now()? {
                return Ok(Some(site.to_owned()));
            }
            // It continued before it was stopped.
            for agent in &agents {
                agent.signal(Signal::CONT);
            }
        }
        if are_settled(&federation.watch.statuses(), desired) {
            return Ok(None);
        }
        ensure!(clock.elapsed() < WAIT_TIMEOUT, "no agent adds a learner:\n{}", federation.watch.describe());
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// The three sites after a follower's site was replaced by the unused one.
async fn exchanged(federation: &TestFederation, now: &[String]) -> Result<Vec<String>> {
    let leader = federation.leader().await?;
    let leaves = now.iter().find(|site| **site != leader).context("no follower")?;
    let joins = federation.other_than(&now.iter().map(String::as_str).collect::<Vec<_>>())?;
    let stays = now.iter().filter(|site| *site != leaves).cloned();
    Ok(stays.chain([joins]).collect())
}

/// The site of a voter other than the executor's. The last desired site is still joining.
fn heir<'a>(desired: &'a [String], executor: &str) -> Result<&'a str> {
    let (_, voters) = desired.split_last().context("no sites")?;
    voters.iter().map(String::as_str).find(|site| *site != executor).context("no heir")
}

/// S20: the executor's agent dies at each point of an addition, and either it returns or another site's agent takes
/// over. The pending intent is resolved; there is one learner at any time and no orphan at the end.
fn s20(minor: Minor) -> Result<Outcome> {
    // Two runs, as two hand-overs in five minutes would freeze the membership (I13). The agent dies with the intent not
    // sent, the answer not recorded, the result not published, and the answer to the promotion not recorded.
    dying(minor, ["AddLearner 5 MarkSent", "AddLearner 8 ProveRole"])?;
    dying(minor, ["AddLearner 9 ResolveLocal", "Promote 8 ProveRole"])
}

/// After the first of these moments the dead agent returns in time; after the second another one has taken over.
fn dying(minor: Minor, moments: [&'static str; 2]) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let mut names: Vec<String> = THREE.map(str::to_owned).to_vec();
        for (moment, handed_over) in moments.into_iter().zip([false, true]) {
            let before = federation.observer.calls().await;
            names = exchanged(&federation, &names).await?;
            federation.arm(moment)?;
            federation.apply_voters(&names.iter().map(String::as_str).collect::<Vec<_>>())?;
            let executor = federation.crashed_agent(moment).await?;
            if handed_over {
                // The new executor has to find out what was started.
                federation.move_leader(&executor, heir(&names, &executor)?).await?;
            }
            federation.start(&executor).await?;
            let desired: Vec<&str> = names.iter().map(String::as_str).collect();
            federation.settled(&desired).await?;
            // The member list shows the last step a moment before its result is published.
            for site in &names {
                let closed = || {
                    let held =
                        record(&federation, site)?.and_then(|record| record.intent).context("no intent")?;
                    Ok((!held.open()).then_some(()))
                };
                federation
                    .wait_for(&format!("{site} to have no pending intent after {moment}"), closed)
                    .await?;
            }
            let calls = federation.observer.calls().await.since(&before);
            ensure!(calls.answered("MemberAdd", "OK") == 1, "{moment}: {calls:?}");
        }
        federation.end(&names.iter().map(String::as_str).collect::<Vec<_>>(), 0..).await
    })
}

/// S21: raft drops the second of two concurrent changes, and its caller waits indefinitely. quorate's adapter never
/// reports that as a result; and of two agents that both consider themselves the executor one changes nothing.
fn s21(minor: Minor) -> Result<Outcome> {
    on_plain_etcds(minor, |plain| async move {
        plain.cluster(5).await?;
        let leader = plain.healthy(&[1, 2, 3, 4, 5]).await?;
        let others: Vec<u8> = (1..=5).filter(|number| *number != leader).collect();
        let mut removals = Vec::new();
        let [one, two, three, _] = others.as_slice() else { bail!("five members") };
        for (at, target) in [(leader, one), (*one, two), (*two, three)] {
            let target = plain.id(*target).await?;
            let client = plain.client(at).await?.with_deadline(Duration::from_secs(9));
            removals.push(async move { (target, client.member_remove(target).await) });
        }
        let results = futures::future::join_all(removals).await;
        let list = plain.client(leader).await?.member_list(true).await?;
        let listed = |id: u64| list.members.iter().any(|member| member.id == id);
        for (id, result) in &results {
            match result {
                Ok(_) => ensure!(!listed(*id), "{id:x} was acknowledged and is still listed"),
                Err(Error::Unknown { .. }) => {}
                Err(error) if error.is_definite() => {
                    ensure!(listed(*id), "{id:x} was refused ({error}) and is gone");
                }
                Err(error) => bail!("{error}"),
            }
        }
        ensure!(results.iter().any(|(id, _)| !listed(*id)), "nothing was removed: {results:?}");
        Ok(())
    })?;
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let mut names: Vec<String> = THREE.map(str::to_owned).to_vec();
        let mut before = federation.observer.calls().await;
        let first = loop {
            names = exchanged(&federation, &names).await?;
            let desired: Vec<&str> = names.iter().map(String::as_str).collect();
            if let Some(first) = stop_in_add(&federation, &desired).await? {
                break first;
            }
            before = federation.observer.calls().await;
        };
        // The first executor is stopped with a pending intent, and another site leads and executes meanwhile.
        let second = heir(&names, &first)?;
        federation.move_leader(&first, second).await?;
        let resolved = || -> Result<bool> {
            Ok(record(&federation, second)?.and_then(|record| record.intent).is_some_and(|held| !held.open()))
        };
        let clock = Clock::start();
        while !resolved()? {
            ensure!(
                clock.elapsed() < WAIT_TIMEOUT,
                "the second executor does not resolve the intent:\n{}",
                federation.watch.describe()
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        for agent in federation.mesh.run.of(&first, Kind::Agent) {
            agent.signal(Signal::CONT);
        }
        let desired: Vec<&str> = names.iter().map(String::as_str).collect();
        federation.settled(&desired).await?;
        let calls = federation.observer.calls().await.since(&before);
        let once =
            ["MemberAdd", "MemberPromote", "MemberRemove"].iter().all(|m| calls.answered(m, "OK") == 1);
        ensure!(once, "two executors did the same: {calls:?}");
        federation.end(&desired, 0..).await
    })
}
