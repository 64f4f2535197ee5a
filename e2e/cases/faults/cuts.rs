//! Links are cut and healed: no member is removed for being unreachable, and nothing changes without the needed sites.

use anyhow::{Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::net::Traffic;
use quorate_harness::sites::{FOUR, THREE, on_sites};

use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[
        Case::new("the_mesh_is_cut_while_etcd_is_fine", mesh),
        Case::new("etcd_is_cut_while_the_mesh_is_fine", etcd),
        Case::new("one_way", one_way),
        Case::new("single_links", single),
    ],
);

/// No agent reaches another one while a fourth site is to replace one of three. Writes continue, nothing is changed,
/// each agent reports its unreachable peers; when the mesh is back, the change completes.
fn mesh(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let after = sites.spec(&["east", "north", "south"], &[]);
        let federation = TestFederation::three(sites).await?;
        let (members, etcds, begun) = (federation.members(), federation.etcds(), federation.now());
        federation.watch.from_now();
        federation.mark();
        let net = federation.net()?;
        for site in ["east", "north", "west"] {
            net.isolate(site, Traffic::Mesh)?;
        }
        for site in THREE {
            federation.reported(&[&format!("{site}: PeersReachable=False")]).await?;
        }
        // An agent that reaches no peer changes nothing. Its own member proves the quorum.
        federation.watch.from_now();
        federation.apply(&after)?;
        for site in THREE {
            federation.reported(&[&format!("{site}: SpecAgreed=False"), "ActivationPending"]).await?;
            federation.reported(&[&format!("{site}: Quorate=True")]).await?;
        }
        federation.writes().await?;
        ensure!(!federation.watch.has_reported(&["QuorumLost"]), "{:?}", federation.watch.messages());
        ensure!(
            federation.steps().is_empty(),
            "members were changed without the others: {:?}",
            federation.steps()
        );
        ensure!(federation.members() == members, "{:?}", federation.members());
        ensure!(federation.etcds() == etcds, "an etcd was restarted");
        let generation = federation.generation();
        net.heal()?;
        federation.effective(&federation.in_spec(&after), generation).await?;
        federation.settled_at(&federation.in_spec(&after), &["east-0", "north-0", "south-0"]).await?;
        federation.took(&["SpecActivated", "LearnerAdded", "LearnerPromoted", "VoterRemoved"]).await?;
        federation.planned_since(begun);
        federation.end(&["east-0", "north-0", "south-0"], 1..=1).await
    })
}

/// The agents reach each other, but the etcd of one site reaches no other one: first a follower's, then the leader's.
fn etcd(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let (members, etcds) = (federation.members(), federation.etcds());
        federation.mark();
        for leader in [false, true] {
            let leading = federation.leader().await?;
            let site = if leader { leading } else { federation.other_than(&[&leading])? };
            let id = federation.id(&format!("{site}-0"))?;
            federation.watch.from_now();
            federation.net()?.isolate(&site, Traffic::Peer)?;
            // Its agent is reachable and reports a running etcd, but the member does not count as alive.
            federation
                .until_executor(
                    &format!("member {id} not to count while all agents are reachable"),
                    |status| {
                        let state =
                            status.members.iter().find(|member| member.id == id).map(|m| m.state.as_str());
                        let reachable = status.sites.iter().all(|site| site.reachable);
                        state == Some("unknown") && reachable && status.arithmetic.margin == 0
                    },
                )
                .await?;
            federation.reported(&["AllMembersReady=False", &id]).await?;
            federation.writes().await?;
            ensure!(federation.net()?.dropped(&site)? > 0, "nothing was dropped at {site}");
            federation.net()?.heal()?;
            federation.settled(&THREE).await?;
        }
        unchanged(&federation, &members, &etcds)?;
        federation.end(&THREE, 0..=0).await
    })
}

fn unchanged(
    federation: &TestFederation,
    members: &std::collections::BTreeSet<String>,
    etcds: &[(String, i32)],
) -> Result<()> {
    ensure!(federation.steps().is_empty(), "members were changed: {:?}", federation.steps());
    ensure!(federation.members() == *members, "a member was replaced: {:?}", federation.members());
    ensure!(federation.etcds() == etcds, "an etcd was restarted");
    Ok(())
}

/// The leader sends but receives nothing, and then another leader receives but cannot send: each time another one takes
/// over, writes continue, and the old one returns unchanged.
fn one_way(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let (members, etcds) = (federation.members(), federation.etcds());
        federation.mark();
        for deaf in [true, false] {
            let leader = federation.leader().await?;
            let net = federation.net()?;
            federation.watch.from_now();
            if deaf {
                net.deafen(&leader)?;
            } else {
                for other in THREE.iter().filter(|site| **site != leader) {
                    net.cut_one_way(&leader, other, Traffic::All)?;
                }
            }
            federation
                .until_executor("another executor that reports the old one as unreachable", |status| {
                    let misses =
                        |name: &str| status.sites.iter().any(|site| site.name == name && !site.reachable);
                    status.observed_from != leader && misses(&leader) && status.arithmetic.margin == 0
                })
                .await?;
            federation.writes().await?;
            federation.net()?.heal()?;
            federation.settled(&THREE).await?;
        }
        unchanged(&federation, &members, &etcds)?;
        federation.end(&THREE, 0..=0).await
    })
}

/// One link at a time: between two followers, which costs nothing, and between the leader and a follower.
fn single(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let (members, etcds) = (federation.members(), federation.etcds());
        federation.mark();
        let leader = federation.leader().await?;
        let follower = federation.other_than(&[&leader])?;
        let third = federation.other_than(&[&leader, &follower])?;
        for one in [&third, &leader] {
            federation.watch.from_now();
            federation.net()?.cut(one, &follower, Traffic::All)?;
            // Each of the two reports the other one as unreachable; the third reaches both.
            federation.reported(&[&format!("{follower}: PeersReachable=False"), one]).await?;
            federation.reported(&[&format!("{one}: PeersReachable=False"), &follower]).await?;
            federation.writes().await?;
            federation.net()?.heal()?;
            federation.settled(&THREE).await?;
        }
        unchanged(&federation, &members, &etcds)?;
        federation.end(&THREE, 0..=0).await
    })
}
