//! Leases, of which there may be very many.

use anyhow::{Context as _, Result, ensure};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use quorate_core::condition::Status;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::sites::{THREE, on_sites};

use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases =
    Cases::of(module_path!(), &[Suite::Scenarios], &[Case::new("leases_cost_a_backup_nothing", many)]);

/// Far more than a few incremental backups may query.
const LEASES: usize = 300;

/// How often members were asked for the time to live of a lease.
async fn asked(federation: &TestFederation) -> Result<u64> {
    federation.metric_sum(&THREE, "grpc_server_started_total{grpc_method=\"LeaseTimeToLive\",").await
}

/// An incremental backup queries only new leases.
fn many(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let leader = federation.leader().await?;
        let client = federation.client(&leader).await?;
        let grants = (0..LEASES).map(|_| federation.ctl(&leader, &["lease", "grant", "3600"]));
        stream::iter(grants).buffer_unordered(4).try_collect::<Vec<_>>().await?;
        let saved = |after: u64| move |status: &Status| status.backup.revision.is_some_and(|now| now > after);
        let revision = || async { anyhow::Ok(client.status().await?.header.revision.cast_unsigned()) };
        let mark = revision().await?;
        federation.until("a backup with the leases", |now| now.values().any(saved(mark))).await?;
        let before = asked(&federation).await?;
        for _ in 0..2 {
            federation.writes().await?;
            let mark = revision().await?;
            federation.until("an incremental backup", |now| now.values().any(saved(mark))).await?;
        }
        let asked = asked(&federation).await? - before;
        ensure!(before >= LEASES as u64 && asked < 30, "{before} leases were asked for, and {asked} again");
        let there = client.leases().await?.len();
        ensure!(there == LEASES, "{there} of {LEASES} leases are there");
        federation.end(&THREE, 1..).await.context("with many leases")
    })
}
