//! etcd detects that the data of one member differ from the others', and rejects every write.

use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::net::Traffic;
use quorate_harness::sites::{THREE, on_sites};

use super::capacity::damage;
use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Scenarios],
    &[
        Case::new("corrupt_follower", |minor| corrupt(minor, false)),
        Case::new("corrupt_leader", |minor| corrupt(minor, true)),
    ],
);

/// The member that etcd names is replaced, the alarm is disarmed, and writes continue, all without an operator.
fn corrupt(minor: Minor, leads: bool) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        for _ in 0..30 {
            federation.writes().await?;
        }
        let [leader, site, _] = federation.leader_and_followers().await?;
        let id = federation.member(&site)?;
        let data = federation.volume(&site)?.join("data");
        // etcd commits to its database file ten times a second.
        tokio::time::sleep(Duration::from_secs(1)).await;
        federation.kill_site(&site).await?;
        ensure!(damage(&data.join("member/snap/db"))? > 0, "nothing to damage");
        // etcd starts with these data only while no peer can be asked for a hash.
        federation.net()?.isolate(&site, Traffic::Peer)?;
        federation.start(&site).await?;
        federation.serves(&site).await?;
        federation.net()?.heal()?;
        federation.until_executor("all to be alive", |status| status.arithmetic.alive == 3).await?;
        if leads {
            federation.move_leader(&leader, &site).await?;
        }
        federation.watch.from_now();
        federation.writes().await?;
        // etcd compares the members' data after each compaction.
        let revision = federation.client(&leader).await?.status().await?.header.revision.to_string();
        federation.ctl(&leader, &["compact", &revision]).await?;
        federation.replaced(&site, &id, &THREE).await?;
        federation.writes().await?;
        ensure!(federation.observer.etcd_logged("CORRUPT"), "etcd raised no alarm");
        federation.end(&THREE, 0..).await
    })
}
