//! E. Recovery from a lost quorum.

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::Status;
use quorate_demo::verify::verify;
use quorate_demo::watch::Statuses;
use quorate_e2e::suite::{ALL, Case, Minor, Outcome, on_sites};
use quorate_link::etcd::history::Heard;

use crate::stage::{Stage, THREE, are_settled};

pub(crate) const CASES: &[Case] = &[
    Case { name: "s58_recovery_of_a_lost_quorum", minors: ALL, short: None, run: s58 },
    Case { name: "s60_leases_in_a_restore", minors: ALL, short: None, run: s60 },
    Case { name: "s59_restore_goes_back_in_revision", minors: ALL, short: None, run: s59 },
];

/// S60: a restored lease has its keys and its full time to live.
fn s60(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, &[], |field| async move {
        let stage = Stage::raise(field, &THREE).await?;
        let said = stage.ctl("north", &["lease", "grant", "600"]).await?;
        let lease = said.split_whitespace().nth(1).context("no lease")?.to_owned();
        stage.ctl("north", &["put", "held", "value", "--lease", &lease]).await?;
        let Recovered { stage, promised, .. } = recovered(stage).await?;
        let left = stage.ctl("north", &["lease", "timetolive", &lease, "--keys"]).await?;
        // `lease ID granted with TTL(600s), remaining(599s), attached keys([held])`
        let remaining = left.split("remaining(").nth(1).and_then(|rest| rest.split('s').next());
        let remaining: u32 = remaining.with_context(|| left.clone())?.parse()?;
        ensure!(left.contains("TTL(600s)") && left.contains("held") && remaining > 500, "{left}");
        stage.ctl("north", &["lease", "revoke", &lease]).await?;
        let found = stage.ctl("north", &["get", "held"]).await?;
        ensure!(found.is_empty(), "its key outlives it: {found}");
        Ok(Outcome { acknowledged: promised, cluster_ids: 2, voters: 1, ..Outcome::default() })
    })
}

/// Two sites are dead, the operator declares them lost, and the third one is restored from its backup.
struct Recovered {
    stage: Stage,
    /// The status of north before the restore.
    old: Status,
    /// The number of keys that the backup is known to contain.
    promised: usize,
}

async fn recovered(stage: Stage) -> Result<Recovered> {
    stage.writes().await?;
    // From now on each put of the writer is one revision.
    let (written, revision) =
        (stage.writer.acknowledged(), stage.client("north").await?.status().await?.header.revision);
    let saved = |now: &Statuses| {
        let north = |status: &Status| {
            let there = status.backup.revision.is_some_and(|saved| saved.cast_signed() > revision + 20);
            there && status.backup.sites.iter().any(|site| site == "north")
        };
        now.get("north").is_some_and(north)
    };
    let now = stage.until("a backup at north", saved).await?;
    let old = now.get("north").context("no status")?.clone();
    for site in ["east", "west"] {
        stage.kill(site).await?;
    }
    stage.writer.stop().await;
    let confirm = format!("{}/{}", old.uid.context("no uid")?, old.epoch.next());
    let restore = format!("restore: {{mode: Snapshot, confirm: {confirm}, lostSites: [east, west]}}");
    stage.field.apply(&stage.field.spec(&THREE, &["members: 3", &restore]))?;
    stage
        .until("north to serve alone in a new epoch", |now| {
            now.get("north").is_some_and(|status| status.epoch == old.epoch.next() && status.leader.is_some())
        })
        .await?;
    Ok(Recovered { stage, old, promised: written })
}

/// S58: the lost sites return with a majority of the old etcd. They archive its data and join the new one.
fn s58(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, &[], |field| async move {
        let Recovered { stage, old, promised } = recovered(Stage::raise(field, &THREE).await?).await?;
        for site in ["east", "west"] {
            stage.start(site).await?;
        }
        let one = |now: &Statuses| {
            are_settled(now, &THREE) && now.values().all(|status| status.epoch == old.epoch.next())
        };
        let now = stage.until("one etcd again, of the new epoch", one).await?;
        for (site, status) in &now {
            ensure!(status.cluster_id != old.cluster_id, "{site} is in the old etcd");
            ensure!(!stage.archive(site)?.is_empty(), "{site} has not kept its old data");
        }
        let voters = stage.field.voters().await?;
        let proof = verify(&voters, promised).await?;
        ensure!(proof.lost == 0, "{} of {promised} writes that were saved are lost", proof.lost);
        Ok(Outcome { acknowledged: promised, cluster_ids: 2, voters: voters.len(), ..Outcome::default() })
    })
}

/// S59: a watch on the old etcd ends with a compacted revision, so that the client lists everything again.
fn s59(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, &[], |field| async move {
        let Recovered { stage, promised, .. } = recovered(Stage::raise(field, &THREE).await?).await?;
        let client = stage.client("north").await?;
        let revision = client.status().await?.header.revision;
        ensure!(revision > 1_000_000_000, "revisions went back to {revision}");
        let heard = client.changes(i64::try_from(promised)?).await?.next().await?;
        ensure!(matches!(heard, Heard::Compacted(_)), "an old watch continued with {heard:?}");
        Ok(Outcome { acknowledged: promised, cluster_ids: 2, voters: 1, ..Outcome::default() })
    })
}
