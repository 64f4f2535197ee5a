//! Scenarios about the identity of a member: empty, old and other data directories, and names that are used twice.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::federation::{ELECTION, TestFederation};
use quorate_harness::net::Traffic;
use quorate_harness::observer::{EXTERNAL_TOKEN, is_new};
use quorate_harness::process::Kind;
use quorate_harness::sites::{FOUR, THREE, WAIT_TIMEOUT, on_sites};
use quorate_link::clock::Clock;
use quorate_link::etcd::Refused;

use crate::support::plain_cluster::{PlainCluster, on_plain_etcds, refused};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Scenarios],
    &[
        Case::new("s01_empty_dir_while_peers_answer", s01).gate(&[Minor::V3_7]),
        Case::new("s02_empty_dir_while_no_peer_answers", s02),
        Case::new("s03_empty_dir_without_an_agent", s03),
        Case::new("s05_removed_member_returns_with_its_dir", s05),
        Case::new("s06_member_removed_while_partitioned", s06),
        Case::new("s07_cluster_id_mismatch", s07),
        Case::new("s08_each_site_alone", s08).gate(&[Minor::V3_5]),
        Case::new("s11_peer_url_listed_twice", s11),
        Case::new("s12_two_members_with_one_name", s12),
        Case::new("s14_state_new_left_behind", s14),
    ],
);

/// S01: the directory is gone, the peers answer. Plain etcd ends in a crash loop; quorate does not start it again,
/// removes the id, and joins under a new one.
fn s01(minor: Minor) -> Result<Outcome> {
    on_plain_etcds(minor, |plain| async move {
        plain.cluster(3).await?;
        let leader = plain.healthy(&[1, 2, 3]).await?;
        let victim = if leader == 2 { 3 } else { 2 };
        plain.kill(victim).await?;
        plain.wipe(victim)?;
        plain.start(victim, "new", "raw", &[1, 2, 3])?;
        plain.ended(victim, "has already been bootstrapped").await
    })?;
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [_, site, _] = federation.leader_and_followers().await?;
        let old = federation.member(&site)?;
        let before = federation.observer.starts()?.len();
        federation.watch.from_now();
        federation.observer.forget();
        federation.wipe(&site)?;
        federation.reported(&["DataLost=True", "I5 DataLost", &old, &site]).await?;
        federation.replaced(&site, &old, &THREE).await?;
        // Removed first: etcd refuses an addition while one of three is down.
        federation.observer.passed(&[(2, 0), (2, 1), (3, 0)])?;
        federation.observer.never(4)?;
        let later = federation.observer.starts()?.split_off(before);
        ensure!(!later.is_empty(), "no etcd was started");
        ensure!(!later.iter().any(|start| is_new(&start.process)), "started with state new: {later:?}");
        federation.end(&THREE, 0..).await
    })
}

/// S02: the directory is gone and no peer that knows the member answers. Plain etcd starts afresh under the same ids
/// and an acknowledged write is lost; quorate starts nothing.
fn s02(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [last, wiped, other] = federation.leader_and_followers().await?;
        let old = federation.member(&wiped)?;
        // Only two of three members have the following writes.
        federation.kill_site(&other).await?;
        federation.writes().await?;
        federation.kill_site(&last).await?;
        federation.kill_site(&wiped).await?;
        std::fs::remove_dir_all(federation.volume(&wiped)?.join("data"))?;
        federation.watch.from_now();
        federation.start(&wiped).await?;
        federation.start(&other).await?;
        federation.etcd_at(&other).await?;
        federation.reported(&[&wiped, "DataLost=True", "I5 DataLost", &old]).await?;
        federation.reported(&[&other, "Quorate=False", "QuorumLost"]).await?;
        ensure!(federation.etcds_at(&wiped).is_empty(), "etcd was started on an empty directory");
        // With the third one there is a quorum again, and it has all writes.
        federation.start(&last).await?;
        federation.replaced(&wiped, &old, &THREE).await?;
        federation.end_after_outage(&THREE, 0, -2..).await
    })
}

/// S03: the same with state existing, and without an agent beside the supervisor. Plain etcd panics or votes with an
/// empty log.
fn s03(minor: Minor) -> Result<Outcome> {
    on_plain_etcds(minor, |plain| async move {
        plain.cluster(3).await?;
        let leader = plain.healthy(&[1, 2, 3]).await?;
        plain.client(leader).await?.put("a", "1").await?;
        let victim = if leader == 2 { 3 } else { 2 };
        plain.kill(victim).await?;
        plain.wipe(victim)?;
        plain.start(victim, "existing", "raw", &[1, 2, 3])?;
        plain.ended(victim, "tocommit").await
    })?;
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [_, site, _] = federation.leader_and_followers().await?;
        let old = federation.member(&site)?;
        federation.kill(&site, Kind::Agent).await?;
        let log = federation.volume(&site)?.join("supervisor.log");
        let refusals =
            || std::fs::read_to_string(&log).map(|log| log.matches("the start was refused").count());
        let before = refusals()?;
        federation.wipe(&site)?;
        federation
            .wait_for("the refusal of the supervisor", || Ok((refusals()? > before).then_some(())))
            .await?;
        federation.writes().await?;
        ensure!(federation.etcds_at(&site).is_empty(), "etcd was started on an empty directory");
        federation.start(&site).await?;
        federation.reported(&["DataLost=True", "I5 DataLost", &old, &site]).await?;
        federation.replaced(&site, &old, &THREE).await?;
        ensure!(
            !federation.observer.etcd_logged("tocommit"),
            "an etcd ran with an empty log under an old id"
        );
        federation.end(&THREE, 0..).await
    })
}

/// S05: a member that was removed while it was down returns with its old directory. That is archived; a learner joins.
fn s05(minor: Minor) -> Result<Outcome> {
    on_plain_etcds(minor, |plain| async move {
        plain.cluster(3).await?;
        let leader = plain.healthy(&[1, 2, 3]).await?;
        let gone = if leader == 2 { 3 } else { 2 };
        let id = plain.id(gone).await?;
        plain.kill(gone).await?;
        plain.client(leader).await?.member_remove(id).await?;
        plain.start(gone, "existing", "raw", &[1, 2, 3])?;
        plain.ended(gone, "the member has been permanently removed from the cluster").await
    })?;
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [leader, site, _] = federation.leader_and_followers().await?;
        let old = federation.member(&site)?;
        federation.kill_site(&site).await?;
        remove_by_hand(&federation, &leader, &old).await?;
        federation.writes().await?;
        federation.watch.from_now();
        federation.start(&site).await?;
        let archived = format!("removed-{old}");
        // The order matters: the old directory is archived before the successor is listed.
        federation
            .until("a new member at the site", |now| {
                let ids = quorate_harness::watch::member_ids(now, &site);
                !ids.is_empty() && !ids.contains(&old)
            })
            .await?;
        let archive = federation.archive(&site)?;
        ensure!(archive.iter().any(|name| name.starts_with(&archived)), "no {archived} in {archive:?}");
        federation.replaced(&site, &old, &THREE).await?;
        federation.end(&THREE, 0..).await
    })
}

/// Removes a member as an operator would, without quorate.
async fn remove_by_hand(federation: &TestFederation, leader: &str, id: &str) -> Result<()> {
    let (id, client, clock) =
        (u64::from_str_radix(id, 16)?, federation.client(leader).await?, Clock::start());
    loop {
        match client.member_remove(id).await {
            Ok(_) => return Ok(()),
            // etcd refuses for some seconds after each change.
            Err(error)
                if error.refused() == Some(Refused::UnhealthyCluster) && clock.elapsed() < WAIT_TIMEOUT => {}
            Err(error) => return Err(error).context("removing by hand"),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// S06: a member that is removed while it is partitioned never learns of it. Its agent does, and stops it; and the term
/// has not changed when the links are back.
fn s06(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [leader, site, _] = federation.leader_and_followers().await?;
        let net = federation.net()?;
        for traffic in [Traffic::Peer, Traffic::All] {
            let old = federation.member(&site)?;
            let etcd = federation.etcd_at(&site).await?;
            federation.watch.from_now();
            net.isolate(&site, traffic)?;
            federation.reported(&[&format!("{leader}: AllMembersReady=False"), &site]).await?;
            let term = federation.term().await?;
            remove_by_hand(&federation, &leader, &old).await?;
            federation.writes().await?;
            if traffic == Traffic::All {
                // Long enough to campaign: etcd without pre-vote would come back with a higher term.
                tokio::time::sleep(Duration::from_secs(5)).await;
                ensure!(federation.etcds_at(&site).iter().any(|e| e.pid == etcd.pid), "it stopped by itself");
                net.heal()?;
            }
            federation
                .wait_for("the end of the removed etcd", || {
                    Ok((!federation.etcds_at(&site).iter().any(|e| e.pid == etcd.pid)).then_some(()))
                })
                .await?;
            net.heal()?;
            federation.replaced(&site, &old, &THREE).await?;
            let archived = federation.archive(&site)?;
            ensure!(archived.iter().any(|name| name.contains(&old)), "{old} is not in {archived:?}");
            ensure!(
                federation.term().await? == term,
                "the term moved from {term} to {}",
                federation.term().await?
            );
        }
        federation.end(&THREE, 0..).await
    })
}

/// S07: another cluster answers at the address of a member. It is never merged, and no agent counts it as a voter.
fn s07(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [leader, site, other] = federation.leader_and_followers().await?;
        let (id, ours) = (federation.member(&site)?, federation.watch.cluster_ids());
        let etcd = federation.etcd_at(&site).await?;
        federation.kill_site(&site).await?;
        // The writer uses only the two other members from now on.
        federation.writer.go_to(vec![federation.client(&leader).await?, federation.client(&other).await?]);
        federation.writes().await?;
        // An external etcd takes its place: the same address, certificates and name, another token.
        let site_ = federation.site(&site)?;
        let network = site_.network.as_ref().context("no network")?;
        let program = etcd.args.first().context("no program")?;
        let mut external = federation.mesh.run.command(std::path::Path::new("nsenter"), &site);
        external.arg(format!("--net={}", network.display())).arg(program);
        let own = format!(
            "{}={}",
            etcd.flag("name").unwrap_or_default(),
            etcd.flag("initial-advertise-peer-urls").unwrap_or_default()
        );
        let data = federation.folder().join("foreign");
        for argument in etcd.args.iter().skip(1) {
            let flag = argument.split('=').next().unwrap_or_default();
            match flag {
                "--data-dir" => external.arg(format!("{flag}={}", data.display())),
                "--initial-cluster" => external.arg(format!("{flag}={own}")),
                "--initial-cluster-state" => external.arg(format!("{flag}=new")),
                "--initial-cluster-token" => external.arg(format!("{flag}={EXTERNAL_TOKEN}")),
                _ => external.arg(argument),
            };
        }
        federation.expect_external_cluster();
        external.spawn().context("starting the external etcd")?;
        let outsider = federation.etcd_at(&site).await?;
        let before = federation.observer.calls().await;
        federation.watch.from_now();
        federation.start(&site).await?;
        // Agents detect it, also those that probe it, and do not count it as a member.
        let two = |ids: &std::collections::BTreeSet<String>| ids.len() == ours.len() + 1;
        federation
            .wait_for("the external cluster to be detected", || {
                Ok(two(&federation.watch.cluster_ids()).then_some(()))
            })
            .await?;
        let log = federation.site(&other)?.log();
        federation
            .wait_for("a log message about the other cluster", || {
                let log = std::fs::read_to_string(&log)?;
                Ok(log.contains("another cluster answers on the peer port").then_some(()))
            })
            .await?;
        federation
            .until("two of three alive in every status", |now| {
                let two =
                    |s: &quorate_core::condition::Status| (s.arithmetic.voters, s.arithmetic.alive) == (3, 2);
                now.len() == 3 && now.values().all(two)
            })
            .await?;
        federation.writes().await?;
        for status in federation.watch.statuses().values() {
            let reported = status.cluster_id.clone().unwrap_or_default();
            ensure!(ours.contains(&reported), "{} reports {reported} as its cluster", status.observed_from);
            ensure!(status.members.len() == 3, "{:?}", status.members);
        }
        federation.observer.untouched_since(&before).await?;
        quorate_harness::process::kill(outsider.pid);
        federation.settled(&THREE).await?;
        ensure!(federation.member(&site)? == id, "the member was replaced");
        federation.end(&THREE, 0..).await
    })
}

/// S08: every site has the manifest and no site reaches another. Nothing is bootstrapped before all of them agree.
fn s08(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let net = sites.net()?;
        for (one, other) in [("east", "west"), ("west", "north"), ("north", "east")] {
            net.cut(one, other, Traffic::Mesh)?;
        }
        let spec = sites.spec(&THREE, &[]);
        sites.apply(&spec)?;
        sites.start_all().await?;
        for site in THREE {
            sites.reported(&[&format!("{site}: Ready=False WaitingForClusters"), "I7"]).await?;
        }
        ensure!(sites.etcds().is_empty(), "an etcd runs: {:?}", sites.etcds());
        // Two of three are a majority, but a bootstrap needs all of them.
        net.heal()?;
        net.isolate("north", Traffic::Mesh)?;
        sites.watch.from_now();
        for site in ["east", "west"] {
            sites.reported(&[&format!("{site}: Ready=False WaitingForClusters"), "north"]).await?;
        }
        ensure!(sites.observer.starts()?.is_empty(), "an etcd was started: {:?}", sites.observer.starts()?);
        ensure!(sites.watch.cluster_ids().is_empty(), "a cluster exists: {:?}", sites.watch.cluster_ids());
        net.heal()?;
        sites.settled(&THREE).await?;
        let writer = sites.start_writer().await?;
        TestFederation::with_writer(sites, writer).end(&THREE, 0..).await
    })
}

/// S11: a peer URL that is listed already, and one that was freed a moment ago.
fn s11(minor: Minor) -> Result<Outcome> {
    on_plain_etcds(minor, |plain| async move {
        plain.cluster(1).await?;
        let client = plain.client(1).await?;
        let mut reused = false;
        for _ in 0..10 {
            let (id, _) = client.member_add_learner(&PlainCluster::url(2)).await?;
            // etcd derives the id from the URL and the second: within that second the id exists, afterwards the URL.
            let again = client.member_add_learner(&PlainCluster::url(2)).await;
            let kind = again.as_ref().err().and_then(quorate_link::etcd::Error::refused);
            ensure!(matches!(kind, Some(Refused::MemberIdExists | Refused::PeerUrlExists)), "{again:?}");
            tokio::time::sleep(Duration::from_millis(1100)).await;
            refused(client.member_add_learner(&PlainCluster::url(2)).await, Refused::PeerUrlExists)?;
            client.member_remove(id).await?;
            let (second, _) = client.member_add_learner(&PlainCluster::url(2)).await?;
            client.member_remove(second).await?;
            // Within one second etcd derives the old id again, and that one is permanently removed.
            match client.member_add_learner(&PlainCluster::url(2)).await {
                Ok((third, _)) => {
                    client.member_remove(third).await?;
                    // The next round must not derive this id.
                    tokio::time::sleep(Duration::from_millis(1100)).await;
                }
                other => {
                    refused(other, Refused::MemberNotFound)?;
                    reused = true;
                    break;
                }
            }
        }
        ensure!(reused, "ten removals and additions, and never within one second");
        Ok(())
    })?;
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let leader = federation.leader().await?;
        let client = federation.client(&leader).await?;
        let url = "https://main-south-0.south.quorate.test:2380";
        // An unexpected learner at the URL of a slot that will be needed: quorate removes it.
        let clock = Clock::start();
        let stray = loop {
            match client.member_add_learner(url).await {
                Ok((stray, _)) => break stray,
                // The last voter has not been connected for long enough.
                Err(error) if error.refused() == Some(Refused::UnhealthyCluster) => {
                    ensure!(clock.elapsed() < WAIT_TIMEOUT, "{error}");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                Err(error) => return Err(error.into()),
            }
        };
        federation
            .wait_for("the removal of the stray learner", || {
                Ok(federation
                    .observer
                    .removed()?
                    .iter()
                    .any(|(id, _)| *id == format!("{stray:x}"))
                    .then_some(()))
            })
            .await?;
        federation.apply_voters(&["east", "west", "south"])?;
        federation.settled(&["east", "west", "south"]).await?;
        let added = federation.observer.added()?;
        let mine =
            added.iter().find(|a| a.url == url && a.id != format!("{stray:x}")).context("never added")?;
        let removed = federation.observer.removed()?;
        let (_, freed) =
            removed.iter().find(|(id, _)| *id == format!("{stray:x}")).context("never removed")?;
        let unused_ms = mine.at.duration_since(*freed).as_millis();
        ensure!(unused_ms >= 1_100, "the URL was unused for only {unused_ms} ms (I6)");
        federation.end(&["east", "west", "south"], 0..).await
    })
}

/// S12: two members with one name. A spec that would lead to that is rejected, and no name is ever used twice.
fn s12(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let (before, members) = (federation.observer.calls().await, federation.members());
        let twice = federation.spec(&["east", "west", "north", "east", "west"], &["members: 5"]);
        federation.apply(&twice)?;
        for site in THREE {
            let log = federation.site(site)?.log();
            federation
                .wait_for("a refusal of the manifest", || {
                    let log = std::fs::read_to_string(&log)?;
                    let refusal =
                        |line: &str| line.contains("spec.clusters[3].name") && line.contains("named twice");
                    Ok(log.lines().any(refusal).then_some(()))
                })
                .await?;
        }
        federation.writes().await?;
        federation.observer.untouched_since(&before).await?;
        ensure!(federation.members() == members, "the members changed");
        // One slot, two incarnations: each has another name.
        federation.apply_voters(&THREE)?;
        let [_, site, _] = federation.leader_and_followers().await?;
        let (old, first) = (federation.member(&site)?, federation.etcd_at(&site).await?);
        federation.wipe(&site)?;
        federation.replaced(&site, &old, &THREE).await?;
        let second = federation.etcd_at(&site).await?;
        ensure!(
            first.flag("name") != second.flag("name"),
            "the name {:?} was used again",
            first.flag("name")
        );
        federation.end(&THREE, 0..).await
    })
}

/// S14: once a cluster is recorded no etcd is started with state new, whatever fails and whatever is lost.
fn s14(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let spec = sites.one_voter_each(&THREE);
        let federation = TestFederation::with_spec(sites, &spec, &THREE).await?;
        let starts = federation.observer.starts()?;
        let seed = starts.iter().find(|start| is_new(&start.process)).context("no cluster was created")?;
        let url = seed.process.flag("initial-advertise-peer-urls").context("no URL")?.to_owned();
        let site =
            THREE.into_iter().find(|site| url.contains(&format!("main-{site}-0"))).context("no site")?;
        let grant = federation.volume(site)?.join("desired.json");
        ensure!(std::fs::read_to_string(&grant)?.contains("Seed"), "not the seed's own grant");
        let before = starts.len();
        // Its etcd, its supervisor, its agent: each time it is started again from the grant on disk.
        for kind in [Kind::Etcd, Kind::Member, Kind::Agent] {
            let (old, started) = (federation.etcd_at(site).await?.pid, federation.observer.starts()?.len());
            federation.kill(site, kind).await?;
            if kind == Kind::Agent {
                federation.start(site).await?;
            } else {
                // An etcd ends with its supervisor.
                let other = || Ok(federation.etcds_at(site).iter().any(|etcd| etcd.pid != old).then_some(()));
                federation.wait_for("another etcd", other).await?;
                let logged = || Ok((federation.observer.starts()?.len() > started).then_some(()));
                federation.wait_for("its start in the log", logged).await?;
            }
            federation.settled(&THREE).await?;
        }
        // And with an empty directory beside the old grant to bootstrap a cluster.
        let old = federation.member(site)?;
        federation.kill_site(site).await?;
        std::fs::remove_dir_all(federation.volume(site)?.join("data"))?;
        federation.start(site).await?;
        federation.replaced(site, &old, &THREE).await?;
        let later = federation.observer.starts()?.split_off(before);
        ensure!(later.len() >= 3, "it was not started again: {later:?}");
        ensure!(!later.iter().any(|start| is_new(&start.process)), "started with state new: {later:?}");
        federation.end_after_outage(&THREE, 0, ELECTION..).await
    })
}
