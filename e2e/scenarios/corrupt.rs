//! etcd detects that the data of one member differ from the others', and rejects every write.

use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_e2e::net::Traffic;
use quorate_e2e::suite::{ALL, Case, Minor, Outcome, on_sites};

use crate::capacity::damage;
use crate::stage::{Stage, THREE};

pub(crate) const CASES: &[Case] = &[
    Case { name: "corrupt_follower", minors: ALL, short: None, run: |minor| corrupt(minor, false) },
    Case { name: "corrupt_leader", minors: ALL, short: None, run: |minor| corrupt(minor, true) },
];

/// The member that etcd names is replaced, the alarm is disarmed, and writes continue, all without an operator.
fn corrupt(minor: Minor, leads: bool) -> Result<Outcome> {
    on_sites(minor, &THREE, &[], |field| async move {
        let stage = Stage::raise(field, &THREE).await?;
        for _ in 0..30 {
            stage.writes().await?;
        }
        let [leader, site, _] = stage.cast().await?;
        let id = stage.member(&site)?;
        let data = stage.volume(&site)?.join("data");
        // etcd commits to its database file ten times a second.
        tokio::time::sleep(Duration::from_secs(1)).await;
        stage.kill(&site).await?;
        ensure!(damage(&data.join("member/snap/db"))? > 0, "nothing to damage");
        // etcd starts with these data only while no peer can be asked for a hash.
        stage.field.net()?.isolate(&site, Traffic::Peer)?;
        stage.start(&site).await?;
        stage.serves(&site).await?;
        stage.field.net()?.heal()?;
        stage.executing("all to be alive", |status| status.arithmetic.alive == 3).await?;
        if leads {
            stage.lead(&leader, &site).await?;
        }
        stage.field.watch.from_now();
        stage.writes().await?;
        // etcd compares the members' data after each compaction.
        let revision = stage.client(&leader).await?.status().await?.header.revision.to_string();
        stage.ctl(&leader, &["compact", &revision]).await?;
        stage.replaced(&site, &id, &THREE).await?;
        stage.writes().await?;
        ensure!(stage.witness.etcd_said("CORRUPT"), "etcd raised no alarm");
        stage.end(&THREE, 0).await
    })
}
