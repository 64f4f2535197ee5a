//! Planned work that meets a change of the members, or the traces of an earlier one.

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::Status;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::federation::TestFederation;
use quorate_harness::impostor::handshake;
use quorate_harness::mesh::TRUST_DOMAIN;

use quorate_harness::programs::etcd;
use quorate_harness::sites::{FEDERATION, FOUR, QUIET, THREE, on_sites};
use quorate_link::pki::{Leaf, Pair, Root, SitePki};
use rustix::process::Signal;

use crate::support::operator::{eventually, quorate};
use crate::support::planned::{self, apply};
use crate::support::versions::{begin, install, reach, running, want};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Scenarios],
    &[
        Case::new("s34_zombie_members", s34).on(&[Minor::V3_5]),
        Case::new("s47_defragmentation_during_a_snapshot", s47),
        Case::new("s50_ca_rotation", s50).on(&[Minor::V3_6]),
        Case::new("s57_upgrade_in_flight", s57).on(&[Minor::V3_5]),
    ],
);

/// S34: members that were removed from a 3.5 do not come back with 3.6, which reads them from another place.
fn s34(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = begin(sites, minor).await?;
        let [_, first, second] = federation.leader_and_followers().await?;
        for site in [first, second] {
            let old = federation.member(&site)?;
            federation.wipe(&site)?;
            federation.replaced(&site, &old, &THREE).await?;
        }
        let members = federation.members();
        install(&federation, &THREE, "3.6", &etcd(Minor::V3_6)?)?;
        want(&federation, "3.6", &["update: {soakSeconds: 0}"])?;
        reach(&federation, "3.6").await?;
        ensure!(federation.members() == members, "the members are {:?}", federation.members());
        // This compares the lists of all etcds, and finds a learner in any of them.
        federation.end(&THREE, 0..).await
    })
}

/// S47: a defragmentation that is requested while a learner is slow to join begins after the promotion.
fn s47(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let leader = federation.leader().await?;
        let voters = [leader.clone(), federation.other_than(&[&leader])?, "south".to_owned()];
        let voters = voters.each_ref().map(String::as_str);
        federation.apply_voters(&voters)?;
        let learner = federation.etcd_at("south").await?;
        learner.signal(Signal::STOP);
        let reclaim =
            quorate(&federation, &leader, &["space", FEDERATION, "--reclaim", "--timeout", "15"]).await?;
        ensure!(
            !reclaim.status.success() && federation.count("Defragmenting") == 0,
            "{:#?}",
            federation.events()
        );
        learner.signal(Signal::CONT);
        federation.settled(&voters).await?;
        let events: Vec<String> = federation.events().into_iter().map(|logged| logged.event).collect();
        let before = events.iter().take_while(|event| *event != "LearnerPromoted");
        ensure!(before.into_iter().all(|event| event != "Defragmenting"), "{events:?}");
        federation.end(&voters, 0..).await
    })
}

/// S50: the agent of a site that rotates its roots is killed in each phase. A member of another CA is never admitted.
fn s50(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = planned::begin(sites, &[]).await?;
        let (east, members) = (federation.site("east")?, federation.members());
        let uid =
            federation.until_executor("a uid", |status| status.uid.is_some()).await?.uid.context("no uid")?;
        let outsider = SitePki::init(&federation.folder().join("stranger"), "east", TRUST_DOMAIN)?;
        let joiner = Pair::at(outsider.folder(), "joiner");
        outsider
            .ensure(&Leaf::PeerClient { uid: uid.to_string(), slot: "main-east-1".to_owned() }, &joiner)?;
        let certs = async |args: &[&str]| quorate(&federation, "east", &[&["certs"], args].concat()).await;
        certs(&["rotate", "--timeout", "1"]).await?;
        for phase in ["phase Add", "phase Applications", "phase Reissue", "phase Drop", "finished"] {
            let begun =
                || Ok(federation.events().iter().any(|logged| logged.message.ends_with(phase)).then_some(()));
            federation.wait_for(phase, begun).await?;
            federation.kill_agents(&["east"]).await?;
            federation.start("east").await?;
            let west = federation.site("west")?;
            let (address, roots) = (format!("{}:2380", west.address), west.pki()?.root_path(Root::Peer));
            ensure!(
                handshake(&address, &rustls::version::TLS13, &roots, &joiner).await.is_err(),
                "admitted in {phase}"
            );
            if phase == "phase Applications" {
                east.pki()?.ensure(&Leaf::User { name: "demo".to_owned() }, &east.user_pair())?;
                let went_on =
                    || federation.events().iter().any(|logged| logged.message.ends_with("phase Reissue"));
                eventually(async || {
                    certs(&["rotate", "--continue", "--timeout", "1"]).await?;
                    went_on().then_some(()).context("the rotation does not continue")
                })
                .await?;
            }
        }
        federation.settled(&THREE).await?;
        ensure!(federation.members() == members, "a member was replaced");
        federation.end(&THREE, 0..=1).await
    })
}

/// S57: no member is added while the voters run two minors.
fn s57(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = begin(sites, minor).await?;
        install(&federation, &THREE, "3.6", &etcd(Minor::V3_6)?)?;
        want(&federation, "3.6", &["update: {soakSeconds: 600}"])?;
        let mixed = |status: &Status| running(status, "3.6") == 1 && status.arithmetic.alive == 3;
        federation.until_executor("one upgraded voter", mixed).await?;
        let calls = federation.observer.calls().await;
        want(&federation, "3.6", &["members: 5", "update: {soakSeconds: 600}"])?;
        federation.reported(&["Frozen=True", "MixedVersions"]).await?;
        federation.observer.stays_untouched(&calls, QUIET).await?;
        apply(&federation, &[])?;
        reach(&federation, "3.5").await?;
        federation.end(&THREE, 0..=1).await
    })
}
