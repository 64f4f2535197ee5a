//! B, continued: agents that die or stall in the middle of a change, and two executors at once.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_api::document::format;
use quorate_core::intent::HeldIntent;
use quorate_core::intent::record::Record;
use quorate_demo::process::Kind;
use quorate_e2e::field::{FEDERATION, record_file};
use quorate_e2e::suite::{ALL, Case, Minor, Outcome, on_sites};
use quorate_link::clock::Clock;
use quorate_link::durable;
use quorate_link::etcd::Error;
use rustix::process::Signal;

use crate::raw::on_raw;
use crate::stage::{FOUR, PATIENCE, Stage, THREE, are_settled};

pub(crate) const CASES: &[Case] = &[
    Case { name: "s20_agent_dies_in_the_middle_of_an_add", minors: ALL, short: None, run: s20 },
    Case { name: "s21_two_changes_at_once", minors: ALL, short: None, run: s21 },
];

/// The current record of a site on disk.
fn record(stage: &Stage, site: &str) -> Result<Option<Record>> {
    Ok(durable::read(&record_file(stage.field.site(site)?, FEDERATION), format::RECORD)?)
}

/// Applies `wished` and stops (SIGSTOP) the executor's agent between its proposal to add a learner and the mark that
/// the call is sent; it continues later. Returns its site, or `None` if the change was finished before.
async fn stop_in_add(stage: &Stage, wished: &[&str]) -> Result<Option<String>> {
    let highest = |site: &str| -> Result<u64> { Ok(record(stage, site)?.map_or(0, |record| record.seq().0)) };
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
    stage.wish(wished)?;
    let clock = Clock::start();
    loop {
        for site in FOUR {
            let now = || -> Result<bool> {
                let held = record(stage, site)?.and_then(|record| record.intent);
                Ok(held.is_some_and(|held| proposed(&held, site)))
            };
            if !now()? {
                continue;
            }
            let agents = stage.field.mesh.run.of(site, Kind::Agent);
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
        if are_settled(&stage.field.watch.statuses(), wished) {
            return Ok(None);
        }
        ensure!(clock.elapsed() < PATIENCE, "no agent adds a learner:\n{}", stage.field.watch.describe());
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// The three sites after a follower's site was replaced by the unused one.
async fn exchanged(stage: &Stage, now: &[String]) -> Result<Vec<String>> {
    let leader = stage.field.leader().await?;
    let leaves = now.iter().find(|site| **site != leader).context("no follower")?;
    let joins = stage.field.other_than(&now.iter().map(String::as_str).collect::<Vec<_>>())?;
    let stays = now.iter().filter(|site| *site != leaves).cloned();
    Ok(stays.chain([joins]).collect())
}

/// The site of a voter other than the executor's. The last desired site is still joining.
fn heir<'a>(wished: &'a [String], executor: &str) -> Result<&'a str> {
    let (_, voters) = wished.split_last().context("no sites")?;
    voters.iter().map(String::as_str).find(|site| *site != executor).context("no heir")
}

/// S20: the executor's agent dies at each point of an addition, and either it returns or another site's agent takes
/// over. The pending intent is resolved; there is one learner at any time and no orphan at the end.
fn s20(minor: Minor) -> Result<Outcome> {
    // Two runs, as two hand-overs in five minutes would freeze the membership (I13). The agent dies with the intent not
    // sent, the answer not recorded, the result not published, and the answer to the promotion not recorded.
    dying(minor, ["AddLearner 5 MarkSent", "AddLearner 8 ProveRole"])?;
    dying(minor, ["AddLearner 9 TellOwn", "Promote 8 ProveRole"])
}

/// After the first of these moments the dead agent returns in time; after the second another one has taken over.
fn dying(minor: Minor, moments: [&'static str; 2]) -> Result<Outcome> {
    on_sites(minor, &FOUR, &[], |field| async move {
        let stage = Stage::raise(field, &THREE).await?;
        let mut sites: Vec<String> = THREE.map(str::to_owned).to_vec();
        for (moment, handed_over) in moments.into_iter().zip([false, true]) {
            let before = stage.witness.calls().await;
            sites = exchanged(&stage, &sites).await?;
            stage.field.arm(moment)?;
            stage.wish(&sites.iter().map(String::as_str).collect::<Vec<_>>())?;
            let executor = stage.field.dead_agent(PATIENCE).await.context(moment)?;
            if handed_over {
                // The new executor has to find out what was started.
                stage.lead(&executor, heir(&sites, &executor)?).await?;
            }
            stage.start(&executor).await?;
            let wished: Vec<&str> = sites.iter().map(String::as_str).collect();
            stage.settled(&wished).await?;
            // The member list shows the last step a moment before its result is published.
            for site in &sites {
                let closed = || {
                    let held = record(&stage, site)?.and_then(|record| record.intent).context("no intent")?;
                    Ok((!held.open()).then_some(()))
                };
                stage.for_a(&format!("{site} to have no pending intent after {moment}"), closed).await?;
            }
            let calls = stage.witness.calls().await.since(&before);
            ensure!(calls.answered("MemberAdd", "OK") == 1, "{moment}: {calls:?}");
        }
        stage.end(&sites.iter().map(String::as_str).collect::<Vec<_>>(), 0).await
    })
}

/// S21: raft drops the second of two concurrent changes, and its caller waits indefinitely. quorate's adapter never
/// reports that as a result; and of two agents that both consider themselves the executor one changes nothing.
fn s21(minor: Minor) -> Result<Outcome> {
    on_raw(minor, |raw| async move {
        raw.cluster(5).await?;
        let leader = raw.healthy(&[1, 2, 3, 4, 5]).await?;
        let others: Vec<u8> = (1..=5).filter(|number| *number != leader).collect();
        let mut removals = Vec::new();
        let [one, two, three, _] = others.as_slice() else { bail!("five members") };
        for (at, target) in [(leader, one), (*one, two), (*two, three)] {
            let target = raw.id(*target).await?;
            let client = raw.client(at).await?.with_deadline(Duration::from_secs(9));
            removals.push(async move { (target, client.member_remove(target).await) });
        }
        let results = futures::future::join_all(removals).await;
        let list = raw.client(leader).await?.member_list(true).await?;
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
    on_sites(minor, &FOUR, &[], |field| async move {
        let stage = Stage::raise(field, &THREE).await?;
        let mut sites: Vec<String> = THREE.map(str::to_owned).to_vec();
        let mut before = stage.witness.calls().await;
        let first = loop {
            sites = exchanged(&stage, &sites).await?;
            let wished: Vec<&str> = sites.iter().map(String::as_str).collect();
            if let Some(first) = stop_in_add(&stage, &wished).await? {
                break first;
            }
            before = stage.witness.calls().await;
        };
        // The first executor is stopped with a pending intent, and another site leads and executes meanwhile.
        let second = heir(&sites, &first)?;
        stage.lead(&first, second).await?;
        let resolved = || -> Result<bool> {
            Ok(record(&stage, second)?.and_then(|record| record.intent).is_some_and(|held| !held.open()))
        };
        let clock = Clock::start();
        while !resolved()? {
            ensure!(
                clock.elapsed() < PATIENCE,
                "the second executor does not resolve the intent:\n{}",
                stage.field.watch.describe()
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        for agent in stage.field.mesh.run.of(&first, Kind::Agent) {
            agent.signal(Signal::CONT);
        }
        let wished: Vec<&str> = sites.iter().map(String::as_str).collect();
        stage.settled(&wished).await?;
        let calls = stage.witness.calls().await.since(&before);
        let once =
            ["MemberAdd", "MemberPromote", "MemberRemove"].iter().all(|m| calls.answered(m, "OK") == 1);
        ensure!(once, "two executors did the same: {calls:?}");
        stage.end(&wished, 0).await
    })
}
