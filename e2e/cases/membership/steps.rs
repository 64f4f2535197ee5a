//! Scenarios about the single steps: add, promote, remove.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::federation::{ELECTION, TestFederation};
use quorate_harness::mesh::NAMESPACE;
use quorate_harness::net::Traffic;
use quorate_harness::process::{Kind, Process};
use quorate_harness::sites::{FEDERATION, FOUR, QUIET, THREE, WAIT_TIMEOUT, on_sites};
use quorate_harness::socket;
use quorate_harness::watch::member_ids;
use quorate_link::clock::Clock;
use quorate_link::etcd::{Refused, Unknown};
use rustix::process::Signal;

use crate::support::plain_cluster::{PlainCluster, on_plain_etcds, refused, unknown};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Scenarios],
    &[
        Case::new("s09_member_count_is_unequal", s09),
        Case::new("s10_name_of_a_peer_unknown", s10),
        Case::new("s15_voter_added_to_one_member", s15),
        Case::new("s16_unstarted_voter_counts", s16),
        Case::new("s17_dead_learner_promoted", s17),
        Case::new("s19_learner_never_becomes_ready", s19),
        Case::new("s22_healthy_voter_removed_while_another_is_down", s22),
        Case::new("s23_remove_without_quorum", s23),
        Case::new("s25_leader_removed", s25).gate(&[Minor::V3_6]),
        Case::new("s26_move_leader_misused", s26),
        Case::new("s27_add_directly_after_a_start", s27),
        Case::new("s28_add_while_one_of_three_is_down", s28),
        Case::new("s29_live_member_replaced", s29),
        Case::new("s30_stuck_in_an_even_state", s30),
        Case::new("s32_peer_url_changes", s32),
        Case::new("s37_more_than_one_learner", s37),
    ],
);

/// Three of four sites, after south has replaced west.
const SWAPPED: [&str; 3] = ["east", "north", "south"];

/// S09: an etcd that is started before the others list it exits. quorate starts none before every voter lists it.
fn s09(minor: Minor) -> Result<Outcome> {
    const WORDS: &str = "member count is unequal";
    on_plain_etcds(minor, |plain| async move {
        plain.cluster(3).await?;
        plain.start(4, "existing", "raw", &[1, 2, 3, 4])?;
        plain.ended(4, WORDS).await
    })?;
    on_sites(minor, &["east", "west", "north", "south", "middle"], |sites| async move {
        let one = sites.spec(&["east"], &["members: 1", "allowSingleVoter: true"]);
        let federation = TestFederation::with_spec(sites, &one, &["east"]).await?;
        let five = ["east", "west", "north", "south", "middle"];
        federation.apply_voters(&five)?;
        federation.settled(&five).await?;
        ensure!(!federation.observer.etcd_logged(WORDS), "an etcd was started too early");
        let starts = federation.observer.starts()?;
        for start in &starts {
            let own = start.process.flag("name").unwrap_or_default();
            let list = start.process.flag("initial-cluster").unwrap_or_default();
            ensure!(list.contains(own), "{own} was started with {list}");
        }
        federation.end(&five, 0..).await
    })
}

/// S10: the new member cannot resolve the name of another one, and joins by the address that its site has published.
/// `compat::mixed_versions` has the case of a site that publishes none.
fn s10(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [leader, other, _] = federation.leader_and_followers().await?;
        federation.forget_name("south", &leader)?;
        federation.watch.from_now();
        let desired = [leader.as_str(), other.as_str(), "south"];
        federation.apply_voters(&desired)?;
        federation.settled(&desired).await?;
        ensure!(!federation.watch.has_reported(&["PeerDNSUnresolved"]), "the join has waited for the name");
        ensure!(!federation.observer.etcd_logged("failed to resolve"), "etcd has waited for the name");
        federation.end(&desired, 0..).await
    })
}

/// S15: a voter added to a cluster of one costs it the quorum at once, and cannot be removed. quorate adds learners.
fn s15(minor: Minor) -> Result<Outcome> {
    on_plain_etcds(minor, |plain| async move {
        plain.cluster(1).await?;
        let client = plain.client(1).await?;
        client.put("a", "1").await?;
        plain.add_voter(1, 2).await?;
        unknown(client.put("a", "2").await, &[Unknown::ServerTimeout, Unknown::Leader])?;
        let list = client.member_list(false).await?;
        let voter =
            list.members.iter().find(|m| m.peer_urls == [PlainCluster::url(2)]).context("not added")?;
        ensure!(!voter.is_learner, "etcdctl added a learner");
        let hasty = client.with_deadline(Duration::from_secs(3));
        unknown(hasty.member_remove(voter.id).await, &[Unknown::Deadline, Unknown::ServerTimeout])
    })?;
    on_sites(minor, &THREE, |sites| async move {
        let one = sites.spec(&["east"], &["members: 1", "allowSingleVoter: true"]);
        let federation = TestFederation::with_spec(sites, &one, &["east"]).await?;
        federation.apply_voters(&THREE)?;
        federation.settled(&THREE).await?;
        federation.observer.passed(&[(1, 0), (1, 1), (2, 0), (2, 1), (3, 0)])?;
        let calls = federation.observer.calls().await;
        ensure!(calls.answered("MemberAdd", "OK") == 2, "{calls:?}");
        // `end` checks in etcd's own logs that both were learners.
        federation.end(&THREE, 0..).await
    })
}

/// S16: an unstarted voter counts in the quorum: with it one failure stops writes. A learner that is down costs none.
fn s16(minor: Minor) -> Result<Outcome> {
    on_plain_etcds(minor, |plain| async move {
        plain.cluster(3).await?;
        let leader = plain.healthy(&[1, 2, 3]).await?;
        plain.add_voter(leader, 4).await?;
        let client = plain.client(leader).await?;
        client.put("a", "1").await?;
        plain.kill(if leader == 2 { 3 } else { 2 }).await?;
        unknown(client.put("a", "2").await, &[Unknown::ServerTimeout, Unknown::Leader, Unknown::Deadline])
    })?;
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [leader, down, _] = federation.leader_and_followers().await?;
        let old = federation.member(&down)?;
        federation.observer.forget();
        // South is to replace a voter; its learner is listed but never runs.
        federation.net()?.isolate("south", Traffic::Peer)?;
        let kept: Vec<&str> = THREE.into_iter().filter(|site| *site == leader || *site == down).collect();
        let desired = [kept.as_slice(), &["south"]].concat();
        federation.apply_voters(&desired)?;
        federation
            .until_executor("a learner", |status| status.members.iter().any(|m| m.role == "learner"))
            .await?;
        federation.kill_site(&down).await?;
        federation.writes().await?;
        federation.observer.never(4)?;
        federation.start(&down).await?;
        federation.net()?.heal()?;
        federation.settled(&desired).await?;
        ensure!(federation.member(&down)? == old, "the voter that was down was replaced");
        federation.end(&desired, 0..).await
    })
}

/// S17: etcd promotes a dead learner, and loses its quorum by that. quorate does not.
fn s17(minor: Minor) -> Result<Outcome> {
    on_plain_etcds(minor, |plain| async move {
        plain.cluster(1).await?;
        let client = plain.client(1).await?;
        client.put("a", "1").await?;
        let (id, _) = client.member_add_learner(&PlainCluster::url(2)).await?;
        plain.start(2, "existing", "raw", &[1, 2])?;
        let (learner, clock) = (plain.client(2).await?, Clock::start());
        while !learner.get("a", false).await.is_ok_and(|found| found.is_some()) {
            ensure!(clock.elapsed() < Duration::from_mins(1), "the learner gets no data");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        plain.kill(2).await?;
        client.member_promote(id).await.context("etcd refuses to promote a dead learner")?;
        unknown(client.put("a", "2").await, &[Unknown::ServerTimeout, Unknown::Leader])
    })?;
    on_sites(minor, &THREE, |sites| async move {
        let one = sites.spec(&["east"], &["members: 1", "allowSingleVoter: true"]);
        let federation = TestFederation::with_spec(sites, &one, &["east"]).await?;
        // North is not ready, so west's learner has to wait although it is in sync with the leader (I12).
        federation.kill("north", Kind::Agent).await?;
        federation.apply_voters(&THREE)?;
        federation.reported(&["EvenStateUnprepared", "north"]).await?;
        let learner = federation.member("west")?;
        let before = federation.observer.calls().await;
        federation.kill_site("west").await?;
        federation
            .until_executor("the learner not to be alive", |status| {
                status.members.iter().any(|m| m.id == learner && m.state == "unknown")
            })
            .await?;
        federation.watch.from_now();
        federation.start("north").await?;
        federation.reported(&["I9 LearnerNotAlive", &learner, "west"]).await?;
        federation.writes().await?;
        let calls = federation.observer.calls().await.since(&before);
        ensure!(calls.received("MemberPromote") == 0, "a dead learner was promoted: {calls:?}");
        federation.start("west").await?;
        federation.settled(&THREE).await?;
        federation.end(&THREE, 0..).await
    })
}

/// S19: a learner that makes no progress blocks every other join, and is removed after five minutes.
fn s19(minor: Minor) -> Result<Outcome> {
    on_plain_etcds(minor, |plain| async move {
        plain.cluster(1).await?;
        let client = plain.client(1).await?;
        client.member_add_learner(&PlainCluster::url(2)).await?;
        refused(client.member_add_learner(&PlainCluster::url(3)).await, Refused::TooManyLearners)
    })?;
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        federation.watch.from_now();
        federation.apply_voters(&SWAPPED)?;
        let south = federation.client("south").await?.with_deadline(Duration::from_secs(1));
        let clock = Clock::start();
        while !south.status().await.is_ok_and(|status| status.is_learner) {
            ensure!(clock.elapsed() < WAIT_TIMEOUT, "no learner runs at south");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        federation.net()?.isolate("south", Traffic::Peer)?;
        let stuck = federation.member("south")?;
        federation.reported(&["I9 LearnerUnreachable", &stuck, "south"]).await?;
        // Nothing but time helps: five minutes on the executor's own clock.
        let removed =
            || -> Result<bool> { Ok(federation.observer.removed()?.iter().any(|(id, _)| *id == stuck)) };
        let rest = Clock::start();
        while !removed()? {
            ensure!(
                rest.elapsed() < Duration::from_mins(7),
                "the stuck learner stays:\n{}",
                federation.watch.describe()
            );
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        ensure!(clock.elapsed() > Duration::from_mins(5), "removed too early: {:?}", clock.elapsed());
        federation
            .wait_for("the archive of the dropped learner", || {
                Ok(federation.archive("south")?.iter().any(|name| name.contains(&stuck)).then_some(()))
            })
            .await?;
        federation.net()?.heal()?;
        federation.settled(&SWAPPED).await?;
        ensure!(federation.member("south")? != stuck, "the id {stuck} came back");
        federation.end(&SWAPPED, 0..).await
    })
}

/// S22: etcd removes a healthy voter while another one is down. quorate refuses, and reports the missing one.
fn s22(minor: Minor) -> Result<Outcome> {
    on_plain_etcds(minor, |plain| async move {
        plain.cluster(5).await?;
        let leader = plain.healthy(&[1, 2, 3, 4, 5]).await?;
        let others: Vec<u8> = (1..=5).filter(|number| *number != leader).collect();
        let [down, healthy, ..] = others.as_slice() else { anyhow::bail!("five members") };
        let healthy = plain.id(*healthy).await?;
        plain.kill(*down).await?;
        plain
            .client(leader)
            .await?
            .member_remove(healthy)
            .await
            .context("etcd refuses what it should not allow")?;
        Ok(())
    })?;
    let all = ["a", "b", "c", "d", "e"];
    on_sites(minor, &all, |sites| async move {
        let spec = sites.one_voter_each(&all);
        let federation = TestFederation::with_spec(sites, &spec, &all).await?;
        let leader = federation.leader().await?;
        // Not the leader, so that only the voter is missing.
        let down = federation.other_than(&[&leader])?;
        let missing = federation.member(&down)?;
        federation.kill_site(&down).await?;
        federation
            .until_executor("the missing voter", |status| {
                (status.arithmetic.voters, status.arithmetic.alive) == (5, 4)
            })
            .await?;
        let before = federation.observer.calls().await;
        federation.watch.from_now();
        // Scales down to three; the missing member is to stay.
        let mut kept = vec![leader.as_str(), down.as_str()];
        kept.extend(all.into_iter().find(|site| *site != leader && *site != down));
        federation.apply_voters(&kept)?;
        federation
            .reported(&["I3 RemovalWhileDegraded", &missing, &format!("at site {down} is missing")])
            .await?;
        federation.writes().await?;
        federation.observer.untouched_since(&before).await?;
        federation.observer.margin_was(1)?;
        federation.start(&down).await?;
        federation.settled(&kept).await?;
        ensure!(federation.member(&down)? == missing, "the missing voter was replaced");
        federation.end(&kept, 0..).await
    })
}

/// S23: in a cluster of two with one dead nothing can be removed: the call hangs. quorate sends none.
fn s23(minor: Minor) -> Result<Outcome> {
    on_plain_etcds(minor, |plain| async move {
        plain.cluster(2).await?;
        let (client, dead) = (plain.client(1).await?, plain.id(2).await?);
        plain.kill(2).await?;
        let hasty = client.with_deadline(Duration::from_secs(4));
        unknown(hasty.member_remove(dead).await, &[Unknown::Deadline])?;
        ensure!(client.member_list(false).await?.members.len() == 2, "it was removed");
        Ok(())
    })?;
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [leader, lost, other] = federation.leader_and_followers().await?;
        // One member is dead and was removed; its successor cannot join.
        let old = federation.member(&lost)?;
        federation.net()?.isolate(&lost, Traffic::Peer)?;
        federation.wipe(&lost)?;
        federation
            .until_executor("two voters", |status| {
                status.arithmetic.voters == 2 && !status.members.iter().any(|m| m.id == old)
            })
            .await?;
        let id = federation.member(&other)?;
        federation.kill_site(&other).await?;
        federation.watch.from_now();
        federation.reported(&[&format!("{leader}: Quorate=False QuorumLost"), "/2 alive, quorum 2"]).await?;
        // A spec without the dead member changes nothing.
        let before = federation.observer.calls().await;
        let more = format!("{leader}, lostMembers: [\"{id}\"]");
        let spec = federation.spec(&[&more, &lost], &["members: 1", "allowSingleVoter: true"]);
        federation.apply(&spec)?;
        federation.reported(&[&leader, "I11 QuorumLost"]).await?;
        federation.observer.stays_untouched(&before, QUIET).await?;
        federation.apply_voters(&THREE)?;
        federation.net()?.heal()?;
        federation.start(&other).await?;
        federation.settled(&THREE).await?;
        ensure!(federation.member(&other)? == id, "the voter that was down was replaced");
        federation.end(&THREE, -1..).await
    })
}

/// S25: the leader is removed. Leadership moves first, so writes do not wait for an election.
fn s25(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [leader, second, third] = federation.leader_and_followers().await?;
        let old = federation.member(&leader)?;
        let (before, begun) = (federation.observer.calls().await, federation.clock.elapsed());
        federation.watch.from_now();
        let desired = [second.as_str(), third.as_str(), "south"];
        federation.apply_voters(&desired)?;
        federation.settled(&desired).await?;
        let calls = federation.observer.calls().await.since(&before);
        ensure!(calls.answered("MoveLeader", "OK") >= 1, "leadership was not moved: {calls:?}");
        // The leader's agent removes members, so another site's agent must have removed this one.
        ensure!(
            !reports(&federation, &leader, "VoterRemoved", &old).await?,
            "{leader} removed its own member while it led"
        );
        ensure!(
            reports(&federation, &leader, "LeaderMoved", "").await?,
            "the leader's agent did not move leadership"
        );
        // An election takes at least the election timeout of one second.
        let gap = federation.check_gap("leader_removal_gap_ms", begun)?;
        let mut outcome = federation.end(&desired, 0..).await?;
        outcome.planned_gap_ms = Some(gap.ms());
        Ok(outcome)
    })
}

/// Whether the agent of a site reports a transition of this kind with this word.
async fn reports(federation: &TestFederation, site: &str, kind: &str, word: &str) -> Result<bool> {
    let socket = federation.site(site)?.socket();
    let events = socket::events(&socket, NAMESPACE, FEDERATION).await?;
    Ok(events.iter().any(|event| event.kind == kind && event.text.contains(word)))
}

/// The same of any of three sites.
async fn reported(federation: &TestFederation, kind: &str, word: &str) -> Result<bool> {
    for site in THREE {
        if reports(federation, site, kind, word).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// S26: how etcd answers an invalid transfer of leadership; quorate sends it only to the leader, for a voter.
fn s26(minor: Minor) -> Result<Outcome> {
    on_plain_etcds(minor, |plain| async move {
        plain.cluster(3).await?;
        let leader = plain.healthy(&[1, 2, 3]).await?;
        let client = plain.client(leader).await?;
        let (follower, dead) = if leader == 1 { (2, 3) } else { (1, if leader == 2 { 3 } else { 2 }) };
        let (leader_id, dead_id) = (plain.id(leader).await?, plain.id(dead).await?);
        let (learner, _) = client.member_add_learner(&PlainCluster::url(4)).await?;
        refused(client.move_leader(4711).await, Refused::BadTransferee)?;
        refused(client.move_leader(learner).await, Refused::BadTransferee)?;
        refused(plain.client(follower).await?.move_leader(leader_id).await, Refused::NotLeader)?;
        // The target dies in between: the outcome is unknown until the status is read.
        plain.kill(dead).await?;
        unknown(client.move_leader(dead_id).await, &[Unknown::ServerTimeout, Unknown::Deadline])?;
        ensure!(
            plain.id(leader).await? == leader_id && client.status().await?.leader == leader_id,
            "it moved"
        );
        client.put("a", "1").await?;
        Ok(())
    })?;
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let before = federation.observer.calls().await;
        // Twice, so that each time the leader is the one to be removed.
        let mut desired: Vec<String> = federation.in_spec(&federation.spec(&THREE, &[]));
        for _ in 0..2 {
            let leader = federation.leader().await?;
            let new = federation.other_than(&desired.iter().map(String::as_str).collect::<Vec<_>>())?;
            desired.retain(|site| *site != leader);
            desired.push(new);
            let names: Vec<&str> = desired.iter().map(String::as_str).collect();
            federation.apply_voters(&names)?;
            federation.settled(&names).await?;
        }
        let calls = federation.observer.calls().await.since(&before);
        ensure!(calls.answered("MoveLeader", "OK") >= 2, "leadership was not moved: {calls:?}");
        ensure!(
            calls.answered("MoveLeader", "FailedPrecondition") == 0,
            "an invalid transfer was requested: {calls:?}"
        );
        federation.end(&desired.iter().map(String::as_str).collect::<Vec<_>>(), 0..).await
    })
}

/// S27: directly after a start etcd refuses additions for five seconds. That is a definite refusal, not a failure.
fn s27(minor: Minor) -> Result<Outcome> {
    on_plain_etcds(minor, |plain| async move {
        plain.cluster(3).await?;
        let leader = plain.healthy(&[1, 2, 3]).await?;
        let client = plain.client(leader).await?;
        let other = if leader == 2 { 3 } else { 2 };
        plain.kill(other).await?;
        plain.start(other, "existing", "raw", &[1, 2, 3])?;
        plain.healthy(&[1, 2, 3]).await?;
        let clock = Clock::start();
        let mut refusals = 0;
        loop {
            let answer = client.member_add_learner(&PlainCluster::url(4)).await;
            if answer.is_ok() {
                break;
            }
            refused(answer, Refused::UnhealthyCluster)?;
            refusals += 1;
            ensure!(clock.elapsed() < Duration::from_mins(1), "still refused after a minute");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        ensure!(refusals > 0, "an addition directly after a start was not refused");
        Ok(())
    })?;
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [leader, ..] = federation.leader_and_followers().await?;
        let before = federation.observer.calls().await;
        // A new leader, a member that has just been restarted, and immediately a change of the spec.
        let desired: Vec<&str> = THREE.into_iter().filter(|site| *site != leader).chain(["south"]).collect();
        federation.kill(&leader, Kind::Etcd).await?;
        federation.apply_voters(&desired)?;
        federation.settled(&desired).await?;
        let calls = federation.observer.calls().await.since(&before);
        ensure!(calls.answered("MemberAdd", "OK") == 1, "{calls:?}");
        ensure!(calls.received("MemberRemove") == 1 && calls.received("MemberPromote") >= 1, "{calls:?}");
        federation.end_after_outage(&desired, 0, ELECTION..).await
    })
}

/// S28: with one of three down etcd refuses every addition, so a dead member is removed first, on proof, and only then
/// replaced.
fn s28(minor: Minor) -> Result<Outcome> {
    on_plain_etcds(minor, |plain| async move {
        plain.cluster(5).await?;
        let leader = plain.healthy(&[1, 2, 3, 4, 5]).await?;
        let client = plain.client(leader).await?;
        let others: Vec<u8> = (1..=5).filter(|number| *number != leader).collect();
        let [first, second, ..] = others.as_slice() else { anyhow::bail!("five members") };
        let (first_id, second_id) = (plain.id(*first).await?, plain.id(*second).await?);
        plain.kill(*first).await?;
        let (learner, _) =
            client.member_add_learner(&PlainCluster::url(6)).await.context("5 voters, 1 down")?;
        client.member_remove(learner).await?;
        // etcd notices the end of a peer a moment later.
        let lose = async |number: u8| {
            let id = plain.id(number).await?;
            plain.kill(number).await?;
            plain.reports(leader, &format!(r#"(message send to peer failed)","peer-id":"{id:x}""#)).await
        };
        lose(*second).await?;
        refused(client.member_add_learner(&PlainCluster::url(6)).await, Refused::UnhealthyCluster)?;
        // Scales down to three, of which one is down then.
        client.member_remove(first_id).await?;
        client.member_remove(second_id).await?;
        let third = others.get(2).context("five members")?;
        lose(*third).await?;
        refused(client.member_add_learner(&PlainCluster::url(6)).await, Refused::UnhealthyCluster)
    })?;
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [one, dead, other] = federation.leader_and_followers().await?;
        let id = federation.member(&dead)?;
        federation.kill_site(&dead).await?;
        federation.watch.from_now();
        federation.observer.forget();
        let before = federation.observer.calls().await;
        federation.apply_voters(&[&one, &other, "south"])?;
        federation
            .reported(&["I3 LostMemberUnconfirmed", &id, &format!("site {dead} is unreachable")])
            .await?;
        federation.writes().await?;
        federation.observer.untouched_since(&before).await?;
        // The operator declares it permanently lost.
        let lost = format!("{one}, lostMembers: [\"{id}\"]");
        federation.apply(&federation.spec(&[&lost, &other, "south"], &["members: 3"]))?;
        let desired = [one.as_str(), other.as_str(), "south"];
        federation.settled(&desired).await?;
        federation.observer.passed(&[(3, 0), (2, 0), (2, 1), (3, 0)])?;
        federation.observer.never(4)?;
        ensure!(!federation.members().contains(&id), "{id} is still listed");
        federation.end(&desired, 0..).await
    })
}

/// S29: a live member is replaced: added first, so that no single loss stops writes at any time.
fn s29(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        federation.watch.from_now();
        federation.observer.forget();
        let begun = federation.clock.elapsed();
        federation.apply_voters(&SWAPPED)?;
        federation.settled(&SWAPPED).await?;
        let gap = federation.writer.longest_gap(begun, federation.clock.elapsed());
        federation.observer.passed(&[(3, 0), (3, 1), (4, 0), (3, 0)])?;
        federation.observer.never(2)?;
        let mut outcome = federation.end(&SWAPPED, 1..).await?;
        outcome.planned_gap_ms = Some(gap.ms());
        Ok(outcome)
    })
}

/// S30: the new voter is lost while there are four. The even state is rolled back: the new voter is removed, and added
/// again when its site is back.
fn s30(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        federation.observer.forget();
        federation.apply_voters(&SWAPPED)?;
        federation.until_executor("four voters", |status| status.arithmetic.voters == 4).await?;
        let clock = Clock::start();
        // The agent that would continue is stopped while the new voter's site dies.
        let leader = federation.leader().await?;
        let agents = federation.mesh.run.of(&leader, Kind::Agent);
        for agent in &agents {
            agent.signal(Signal::STOP);
        }
        let new = federation.member("south")?;
        federation.kill_site("south").await?;
        for agent in &agents {
            agent.signal(Signal::CONT);
        }
        federation.watch.from_now();
        federation
            .until_executor("three voters without the new one", |status| {
                status.arithmetic.voters == 3 && !status.members.iter().any(|m| m.id == new)
            })
            .await?;
        ensure!(clock.elapsed() > Duration::from_secs(55), "rolled back after {:?} only", clock.elapsed());
        let west = member_ids(&federation.watch.statuses(), "west");
        ensure!(west.len() == 1, "the old voter was removed although the new one was lost");
        // The event is published once all agents know the outcome, a moment after the list shows it.
        let (rolled_back, since) = (format!("RollBack/{new}"), Clock::start());
        while !reported(&federation, "VoterRemoved", &rolled_back).await? {
            ensure!(since.elapsed() < WAIT_TIMEOUT, "the new voter was not removed to leave the even state");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        federation.writes().await?;
        federation.start("south").await?;
        federation.settled(&SWAPPED).await?;
        federation.observer.passed(&[(4, 0), (3, 0), (3, 1), (4, 0), (3, 0)])?;
        federation.observer.never(2)?;
        ensure!(federation.member("south")? != new, "the id {new} was used again");
        let archive = federation.archive("south")?;
        ensure!(archive.iter().any(|name| name.starts_with(&format!("removed-{new}"))), "{archive:?}");
        federation.end(&SWAPPED, 0..).await
    })
}

/// S32: etcd keeps the old URL of a member that moved, and cannot reach it. quorate serves both, and does not list a
/// URL that one voter cannot reach.
fn s32(minor: Minor) -> Result<Outcome> {
    const DOMAIN: &str = "new.quorate.test";
    const PORT: u16 = 2680;
    on_plain_etcds(minor, |plain| async move {
        plain.cluster(3).await?;
        let (id, url) = (plain.id(3).await?, PlainCluster::url(3).replace("2380", &PORT.to_string()));
        plain.kill(3).await?;
        let moved = ["listen-peer-urls", "initial-advertise-peer-urls"].map(|flag| format!("--{flag}={url}"));
        plain.start_with(3, "existing", "raw", &[1, 2, 3], &moved.each_ref().map(String::as_str))?;
        plain.healthy(&[1, 2, 3]).await?;
        let listed = async || -> Result<Vec<String>> {
            let list = plain.client(1).await?.member_list(true).await?.members;
            Ok(list.into_iter().find(|member| member.id == id).context("m3 is not listed")?.peer_urls)
        };
        ensure!(listed().await? == [PlainCluster::url(3)], "etcd lists the new URL by itself");
        let unreached =
            format!("dial tcp {}: connect: connection refused", PlainCluster::url(3).replace("https://", ""));
        plain.reports(1, &unreached).await?;
        plain.client(1).await?.member_update(id, &url).await?;
        ensure!(listed().await? == [url], "the update is not listed");
        Ok(())
    })?;
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [leader, moved, third] = federation.leader_and_followers().await?;
        let (members, before) = (federation.members(), federation.observer.calls().await);
        let id = federation.member(&moved)?;
        federation.net()?.cut_one_way(&third, &moved, Traffic::Port(PORT))?;
        federation.kill(&moved, Kind::Agent).await?;
        federation.readdress(&moved, DOMAIN, PORT)?;
        federation.watch.from_now();
        federation.start(&moved).await?;
        federation.reported(&["I16 UpdateUnproven", &id, &moved]).await?;
        let both = format!("https://{}:{PORT}", federation.site(&moved)?.address);
        let serves = |etcd: &Process| etcd.flag("listen-peer-urls").unwrap_or_default().to_owned();
        let now = serves(&federation.etcd_at(&moved).await?);
        ensure!(now.contains(":2380") && now.contains(&both), "it serves {now}");
        federation.writes().await?;
        federation.observer.stays_untouched(&before, QUIET).await?;
        federation.net()?.heal()?;
        federation
            .wait_for("etcd on the new port alone", || {
                Ok(federation.etcds_at(&moved).first().is_some_and(|etcd| serves(etcd) == both).then_some(()))
            })
            .await?;
        federation.settled(&THREE).await?;
        ensure!(federation.members() == members, "members were replaced");
        let calls = federation.observer.calls().await.since(&before);
        ensure!(calls.answered("MemberUpdate", "OK") == 1, "{calls:?}");
        let list = federation.client(&leader).await?.member_list(true).await?.members;
        let url = format!("https://{FEDERATION}-{moved}-0.{DOMAIN}:{PORT}");
        let listed = list.iter().find(|member| format!("{:x}", member.id) == id).context("not listed")?;
        ensure!(listed.peer_urls == [url], "it is listed at {:?}", listed.peer_urls);
        federation.end(&THREE, 0..).await
    })
}

/// S37: from 3.6 on etcd can be configured to accept more learners. quorate leaves the default and relies on one.
fn s37(minor: Minor) -> Result<Outcome> {
    on_plain_etcds(minor, |plain| async move {
        if minor == Minor::V3_5 {
            return Ok(());
        }
        plain.start_with(1, "new", "raw", &[1], &["--max-learners=2"])?;
        plain.healthy(&[1]).await?;
        let client = plain.client(1).await?;
        client.member_add_learner(&PlainCluster::url(2)).await?;
        client.member_add_learner(&PlainCluster::url(3)).await?;
        refused(client.member_add_learner(&PlainCluster::url(4)).await, Refused::TooManyLearners)?;
        Ok(())
    })?;
    let all = ["a", "b", "c", "d", "e"];
    on_sites(minor, &all, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        federation.apply_voters(&all)?;
        federation.settled(&all).await?;
        federation.observer.passed(&[(3, 0), (3, 1), (4, 0), (4, 1), (5, 0)])?;
        // `end` checks every command line for the flag, and the number of learners at any time.
        federation.end(&all, 0..).await
    })
}
