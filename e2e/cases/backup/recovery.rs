//! Scenarios of the recovery from a lost quorum.

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::Status;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::sites::{THREE, are_settled, on_sites};
use quorate_harness::verify::verify;
use quorate_harness::watch::Statuses;
use quorate_link::etcd::history::WatchMessage;

use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Scenarios],
    &[
        Case::new("s58_recovery_of_a_lost_quorum", s58),
        Case::new("s60_leases_in_a_restore", s60),
        Case::new("s59_restore_goes_back_in_revision", s59),
    ],
);

/// S60: a restored lease has its keys and its full time to live.
fn s60(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let text = federation.ctl("north", &["lease", "grant", "600"]).await?;
        let lease = text.split_whitespace().nth(1).context("no lease")?.to_owned();
        federation.ctl("north", &["put", "held", "value", "--lease", &lease]).await?;
        let Recovered { federation, promised, .. } = recovered(federation).await?;
        let left = federation.ctl("north", &["lease", "timetolive", &lease, "--keys"]).await?;
        // `lease ID granted with TTL(600s), remaining(599s), attached keys([held])`
        let remaining = left.split("remaining(").nth(1).and_then(|rest| rest.split('s').next());
        let remaining: u32 = remaining.with_context(|| left.clone())?.parse()?;
        ensure!(left.contains("TTL(600s)") && left.contains("held") && remaining > 500, "{left}");
        federation.ctl("north", &["lease", "revoke", &lease]).await?;
        let found = federation.ctl("north", &["get", "held"]).await?;
        ensure!(found.is_empty(), "its key outlives it: {found}");
        Ok(Outcome { acknowledged: promised, cluster_ids: 2, voters: 1, ..Outcome::default() })
    })
}

/// Two sites are dead, the operator declares them lost, and the third one is restored from its backup.
struct Recovered {
    federation: TestFederation,
    /// The status of north before the restore.
    old: Status,
    /// The number of keys that the backup is known to contain.
    promised: usize,
}

async fn recovered(federation: TestFederation) -> Result<Recovered> {
    federation.writes().await?;
    // From now on each put of the writer is one revision.
    let (written, revision) =
        (federation.writer.acknowledged(), federation.client("north").await?.status().await?.header.revision);
    let saved = |now: &Statuses| {
        let north = |status: &Status| {
            let there = status.backup.revision.is_some_and(|saved| saved.cast_signed() > revision + 20);
            there && status.backup.sites.iter().any(|site| site == "north")
        };
        now.get("north").is_some_and(north)
    };
    let now = federation.until("a backup at north", saved).await?;
    let old = now.get("north").context("no status")?.clone();
    for site in ["east", "west"] {
        federation.kill_site(site).await?;
    }
    federation.writer.stop().await;
    let confirm = format!("{}/{}", old.uid.context("no uid")?, old.epoch.next());
    let restore = format!("restore: {{mode: Snapshot, confirm: {confirm}, lostSites: [east, west]}}");
    federation.expect_another_cluster();
    federation.apply(&federation.spec(&THREE, &["members: 3", &restore]))?;
    federation
        .until("north to serve alone in a new epoch", |now| {
            now.get("north").is_some_and(|status| status.epoch == old.epoch.next() && status.leader.is_some())
        })
        .await?;
    Ok(Recovered { federation, old, promised: written })
}

/// S58: the lost sites return with a majority of the old etcd. They archive its data and join the new one.
fn s58(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let Recovered { federation, old, promised } = recovered(TestFederation::three(sites).await?).await?;
        for site in ["east", "west"] {
            federation.start(site).await?;
        }
        let one = |now: &Statuses| {
            are_settled(now, &THREE) && now.values().all(|status| status.epoch == old.epoch.next())
        };
        let now = federation.until("one etcd again, of the new epoch", one).await?;
        for (site, status) in &now {
            ensure!(status.cluster_id != old.cluster_id, "{site} is in the old etcd");
            ensure!(!federation.archive(site)?.is_empty(), "{site} has not kept its old data");
        }
        let voters = federation.voters().await?;
        let proof = verify(&voters, promised).await?;
        ensure!(proof.lost == 0, "{} of {promised} writes that were saved are lost", proof.lost);
        Ok(Outcome { acknowledged: promised, cluster_ids: 2, voters: voters.len(), ..Outcome::default() })
    })
}

/// S59: a watch on the old etcd ends with a compacted revision, so that the client lists everything again.
fn s59(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let Recovered { federation, promised, .. } = recovered(TestFederation::three(sites).await?).await?;
        let client = federation.client("north").await?;
        let revision = client.status().await?.header.revision;
        ensure!(revision > 1_000_000_000, "revisions went back to {revision}");
        let received = client.changes(i64::try_from(promised)?).await?.next().await?;
        ensure!(matches!(received, WatchMessage::Compacted(_)), "an old watch continued with {received:?}");
        Ok(Outcome { acknowledged: promised, cluster_ids: 2, voters: 1, ..Outcome::default() })
    })
}
