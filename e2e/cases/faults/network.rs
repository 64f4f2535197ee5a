//! Scenarios with partitions and long links.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_core::membership::quorum::Arithmetic;
use quorate_core::timing::Timing;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::federation::{ELECTION, TestFederation};
use quorate_harness::net::Traffic;
use quorate_harness::proxy;
use quorate_harness::sites::{FOUR, QUIET, THREE, on_sites};
use quorate_harness::wan::Quality;

use crate::support::operator::eventually;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Scenarios],
    &[
        Case::new("s38_two_sites", s38).gate(&[Minor::V3_5]),
        Case::new("s39_a_domain_and_one_more_member", s39),
        Case::new("s40_leader_receives_nothing", s40),
        Case::new("s41_one_link_blackholed", s41).gate(&[Minor::V3_6]),
        Case::new("s42_timers_for_long_links", s42),
        Case::new("s46_large_database_over_a_slow_link", s46).on(SNAPSHOTS),
        Case::new("a_firewall_forgets_all_connections", forgotten).gate(&[Minor::V3_6]),
        Case::new("the_first_member_compares_its_data_without_a_stored_list", unlisted),
        Case::new("the_proxy_follows_the_member_list_without_an_agent", proxied).gate(&[Minor::V3_7]),
    ],
);

/// etcd 3.5 keeps 100 000 entries before it makes a snapshot: a joiner of such a small cluster never needs one.
const SNAPSHOTS: &[Minor] = &[Minor::V3_6, Minor::V3_7];

/// S38: two sites. The loss of the larger one stops writes; the status warns of it, and nothing is changed afterwards.
fn s38(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &["east", "west"], |sites| async move {
        let spec = sites.spec(&["east", "west"], &["members: 3"]);
        let layout = ["east", "east", "west"];
        let federation = TestFederation::with_spec(sites, &spec, &layout).await?;
        federation
            .reported(&[
                "east: QuorumAtRisk=True",
                "the loss of site east would stop writes",
                "(sites at risk: east)",
            ])
            .await?;
        let (members, before) = (federation.members(), federation.observer.calls().await);
        federation.kill_site("east").await?;
        federation.watch.from_now();
        federation.reported(&["west: Quorate=False QuorumLost"]).await?;
        federation.reported(&["west:", "I11 QuorumLost"]).await?;
        federation.observer.stays_untouched(&before, QUIET).await?;
        ensure!(federation.etcds_at("west").len() == 1, "the survivor does not run as before");
        federation.start("east").await?;
        federation.settled(&layout).await?;
        ensure!(federation.members() == members, "members were replaced");
        federation.observer.untouched_since(&before).await?;
        federation.end(&layout, -1..).await
    })
}

/// Voters by domain, and the margin that is left after the loss of the largest one (docs/internals/rules.md): one more
/// member may be lost where it is above zero.
const LAYOUTS: [(&[usize], i64); 9] = [
    (&[1, 1, 1], 0),
    (&[2, 2, 1], 0),
    (&[1, 1, 1, 1, 1], 1),
    (&[3, 2, 2], 0),
    (&[2, 2, 2, 1], 1),
    (&[3, 3, 3], 1),
    (&[2, 1], -1),
    (&[3, 2], -1),
    (&[1, 1], -1),
];

/// S39: five voters in three sites survive the loss of a site, and nothing more. The status never promises more.
fn s39(minor: Minor) -> Result<Outcome> {
    for (split, margin) in LAYOUTS {
        let (n, heaviest) = (split.iter().sum::<usize>(), split.iter().max().copied().unwrap_or(0));
        let left = Arithmetic::new(n, n - heaviest).margin();
        ensure!(left == margin, "{split:?}: {left} is left, not {margin}");
    }
    on_sites(minor, &THREE, |sites| async move {
        let clusters = ["east, members: 2", "west, members: 2", "north, members: 1"];
        let spec = sites.spec(&clusters, &[]);
        let layout = ["east", "east", "west", "west", "north"];
        let federation = TestFederation::with_spec(sites, &spec, &layout).await?;
        let (members, before) = (federation.members(), federation.observer.calls().await);
        federation
            .until_executor("a fault tolerance of two members or any one site", |status| {
                let now = &status.arithmetic;
                (now.can_lose_members, now.can_lose_clusters.len()) == (2, 3)
            })
            .await?;
        federation.kill_site("west").await?;
        federation
            .until_executor("no fault tolerance", |status| {
                let now = &status.arithmetic;
                // The site that is already lost may be listed: its loss costs nothing more.
                let spare = now.can_lose_clusters.iter().all(|site| site == "west");
                (now.alive, now.margin, now.can_lose_members) == (3, 0, 0) && spare
            })
            .await?;
        federation.reported(&["QuorumAtRisk=True", "would stop writes"]).await?;
        federation.writes().await?;
        federation.start("west").await?;
        federation.settled(&layout).await?;
        ensure!(federation.members() == members, "members were replaced");
        federation.observer.untouched_since(&before).await?;
        federation.end(&layout, 0..).await
    })
}

/// S40: the leader can send and receives nothing. etcd elects another leader, and no agent reports the old one as dead.
fn s40(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [leader, _, other] = federation.leader_and_followers().await?;
        let (members, deaf) = (federation.members(), federation.member(&leader)?);
        let before = federation.observer.calls().await;
        federation.watch.from_now();
        federation.net()?.deafen(&leader)?;
        federation
            .until_executor("another leader that reports the old one as unknown", |status| {
                status.observed_from != leader
                    && status.members.iter().any(|m| m.id == deaf && m.state == "unknown")
            })
            .await?;
        federation.reported(&[&format!("{other}: PeersReachable=False"), &leader]).await?;
        federation.writes().await?;
        ensure!(federation.net()?.dropped(&leader)? > 0, "nothing was dropped");
        federation.net()?.heal()?;
        federation.settled(&THREE).await?;
        ensure!(federation.members() == members, "a member was replaced");
        federation.observer.untouched_since(&before).await?;
        federation.end_after_outage(&THREE, 0, ELECTION..).await
    })
}

/// S41: the leader and one follower do not reach each other, the third member reaches both. That one takes over, so
/// that all sites write, and the status says that its site must not be lost.
fn s41(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [leader, follower, third] = federation.leader_and_followers().await?;
        let (etcds, before) = (federation.etcds(), federation.observer.calls().await);
        let client = federation.client(&follower).await?.with_deadline(Duration::from_secs(1));
        federation.watch.from_now();
        federation.net()?.cut(&leader, &follower, Traffic::All)?;
        let begun = federation.now();
        federation
            .reported(&[&format!("{leader}: PeersReachable=False NonTransitivePartition"), &follower])
            .await?;
        eventually(async || Ok(client.put("through the third", "").await?)).await?;
        eprintln!("all sites write after {:?}", federation.now().saturating_sub(begun));
        federation
            .until_executor("the third site to lead, and to be indispensable", |status| {
                let (now, changes) =
                    (&status.arithmetic, status.leadership.iter().filter_map(|one| one.changes.last()));
                (status.observed_from == third && (now.alive, now.can_lose_members) == (3, 0))
                    && !now.can_lose_clusters.contains(&third)
                    && changes.into_iter().any(|change| change.reason == "Reach")
            })
            .await?;
        federation.observer.untouched_since(&before).await?;
        ensure!(federation.etcds() == etcds, "an etcd was restarted");
        let desired = [leader.as_str(), third.as_str(), "south"];
        federation.apply_voters(&desired)?;
        federation.writes().await?;
        federation.net()?.heal()?;
        federation.end(&desired, 0..).await
    })
}

/// Round-trip time, heartbeat and election timeout, ms (docs/concepts/distance.md).
const TIMERS: [(u32, u32, u32); 5] =
    [(10, 100, 1_000), (50, 100, 1_000), (100, 150, 2_000), (250, 300, 5_000), (400, 500, 8_000)];

/// S42: long links. Every member is started with timers for the measured round-trip time, and a site that is too far
/// away for elections gets no voter.
fn s42(minor: Minor) -> Result<Outcome> {
    const LONG: Duration = Duration::from_millis(110);
    const TOO_LONG: Duration = Duration::from_millis(600);
    for (rtt, heartbeat, election) in TIMERS {
        let timing = Timing::from_rtt_us(rtt * 1_000);
        let found = (timing.heartbeat_ms, timing.election_ms);
        ensure!(found == (heartbeat, election), "{rtt} ms: {found:?}");
    }
    on_sites(minor, &FOUR, |sites| async move {
        let wan = sites.stretch()?;
        for (at, one) in FOUR.iter().enumerate() {
            for other in &FOUR[at + 1..] {
                wan.set_rtt(one, other, if *other == "south" { TOO_LONG } else { LONG });
            }
        }
        let spec = sites.one_voter_each(&THREE);
        let federation = TestFederation::with_spec(sites, &spec, &THREE).await?;
        let statuses = federation.watch.statuses();
        let reported =
            statuses.values().find_map(|status| status.timing.clone()).context("no timing in a status")?;
        let measured = reported.rtt_ms.context("no distance in a status")?;
        // Load on this machine adds to it.
        ensure!((110..=300).contains(&measured), "{LONG:?} were measured as {measured} ms");
        let due = Timing::from_rtt_us(measured * 1_000);
        ensure!(
            (reported.heartbeat_ms, reported.election_ms) == (due.heartbeat_ms, due.election_ms),
            "{reported:?}, not {due:?}"
        );
        let rendered = |flag: &str, due: u32| -> Result<()> {
            for start in federation.observer.starts()? {
                let found = start.process.flag(flag);
                ensure!(found == Some(due.to_string().as_str()), "--{flag} is {found:?}, not {due}");
            }
            Ok(())
        };
        rendered("heartbeat-interval", due.heartbeat_ms)?;
        rendered("election-timeout", due.election_ms)?;
        let (term, before) = (federation.term().await?, federation.observer.calls().await);
        federation.watch.from_now();
        let desired = ["east", "north", "south"];
        federation.apply_voters(&desired)?;
        federation.reported(&["TooFar", "south"]).await?;
        federation.writes().await?;
        let promoted = federation.observer.calls().await.since(&before).answered("MemberPromote", "OK");
        ensure!(promoted == 0, "a voter was added where no election can complete");
        for site in THREE {
            wan.set_rtt(site, "south", LONG);
        }
        federation.settled(&desired).await?;
        let moved = federation.observer.calls().await.since(&before).answered("MoveLeader", "OK");
        let now = federation.term().await?;
        ensure!(now <= term + moved, "there were elections: term {term} became {now} by {moved} moves");
        federation.end(&desired, 0..).await
    })
}

/// S46: a new member that needs the whole database over a slow link. It is promoted once it has the data, and the
/// leader is not disturbed meanwhile.
fn s46(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let wan = sites.stretch()?;
        let spec = sites.one_voter_each(&THREE);
        let federation = TestFederation::with_spec(sites, &spec, &THREE).await?;
        let leader = federation.leader().await?;
        let client = federation.client(&leader).await?;
        // More than etcd's 10 000 entries between snapshots, so that the log alone does not suffice.
        let puts = |lane: usize| {
            let client = client.clone();
            async move {
                for number in 0..400 {
                    client.put(&format!("big/{lane}/{number}"), vec![b'x'; 3_000]).await?;
                }
                anyhow::Ok(())
            }
        };
        futures::future::try_join_all((0..32).map(puts)).await?;
        let size = client.status().await?.db_size;
        ensure!(size > 30_000_000, "the database has only {size} bytes");
        let slow =
            Quality { delay: Duration::from_millis(20), bandwidth: Some(1_500_000), ..Quality::default() };
        for site in THREE {
            wan.set(site, "south", slow);
        }
        let (term, before) = (federation.term().await?, federation.observer.calls().await);
        federation.watch.from_now();
        let desired: Vec<&str> = THREE
            .into_iter()
            .filter(|site| *site != leader)
            .take(1)
            .chain([leader.as_str(), "south"])
            .collect();
        federation.apply_voters(&desired)?;
        federation.reported(&["I9 Learner", "south"]).await?;
        federation.settled(&desired).await?;
        ensure!(
            federation.observer.etcd_logged("applied snapshot")
                || federation.observer.etcd_logged("received and saved database snapshot"),
            "no snapshot was sent"
        );
        ensure!(federation.count("Restarting") == 0, "a member was taken for a stuck one");
        let calls = federation.observer.calls().await.since(&before);
        ensure!(calls.answered("MemberAdd", "OK") == 1, "more than one attempt: {calls:?}");
        let moved = calls.answered("MoveLeader", "OK");
        ensure!(
            federation.term().await? <= term + moved,
            "there was an election: term {term} became {}",
            federation.term().await?
        );
        federation.end(&desired, 0..).await
    })
}

/// Raft connects again by itself. Without the supervisor's limit the kernel would end its streams after 165 s.
fn forgotten(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let etcds = federation.etcds();
        federation.watch.from_now();
        federation.net()?.forget()?;
        let resumed = tokio::time::timeout(Duration::from_mins(1), federation.writes()).await;
        resumed.context("no write for a minute")??;
        ensure!(federation.net()?.dropped("east")? > 0, "nothing was dropped");
        federation.settled(&THREE).await?;
        ensure!(federation.etcds() == etcds, "an etcd was restarted");
        federation.end_after_outage(&THREE, 0, ELECTION..).await
    })
}

/// The first member was started with a list of one, and the volume of an earlier version has no other one.
fn unlisted(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let volume = federation.volume("east")?;
        federation.kill_site("east").await?;
        std::fs::remove_file(volume.join("peers.json"))?;
        let before = std::fs::read_to_string(volume.join("etcd.log"))?.len();
        federation.start("east").await?;
        federation.settled(&THREE).await?;
        let log = std::fs::read_to_string(volume.join("etcd.log"))?.split_off(before);
        ensure!(log.contains("initial corruption checking passed"), "no comparison was made");
        ensure!(!log.contains("failed hash kv request"), "the other members were not asked");
        federation.end(&THREE, 0..).await
    })
}

/// The proxy leads to a member from when etcd lists it until it is removed, and to no other port of its machine.
fn proxied(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let (etcd, client) = (federation.etcd_at("east").await?, federation.client("east").await?);
        let west = federation.etcd_at("west").await?;
        let west = west.flag("initial-advertise-peer-urls").context("no peer URL")?.replace("https://", "");
        let other = format!("{}:2381", federation.net()?.address("west")?);
        let connect = |target: &str| proxy::status(etcd.pid, &format!("CONNECT {target}"));
        federation.kill_agents(&THREE).await?;
        ensure!(connect(&west)? == 200, "{west} is not reached");
        for target in [&west.replace(":2380", ":2379"), &format!("{west}/"), &format!("x@{west}"), &other] {
            ensure!(connect(target)? == 403, "{target} is not refused");
        }
        ensure!(
            proxy::status(etcd.pid, &format!("GET https://{west}/members"))? == 400,
            "a GET is not refused"
        );
        let add = ["member", "add", "new", "--learner", "--peer-urls", &format!("https://{other}")];
        // etcd refuses until all members have been connected for five seconds.
        let adding = async {
            loop {
                match federation.ctl("east", &add).await {
                    Ok(output) => break output,
                    Err(_) => tokio::time::sleep(Duration::from_secs(1)).await,
                }
            }
        };
        let added =
            tokio::time::timeout(Duration::from_mins(1), adding).await.context("etcd adds no learner")?;
        ensure!(connect(&other)? == 200, "the new member is not reached");
        let id = added.split_whitespace().nth(1).context("no id")?;
        federation.ctl("east", &["member", "remove", id]).await?;
        federation.wait_for("a refusal", || Ok((connect(&other)? == 403).then_some(()))).await?;
        client.put("after", "that").await?;
        federation.start_all().await?;
        federation.end(&THREE, 0..).await
    })
}
