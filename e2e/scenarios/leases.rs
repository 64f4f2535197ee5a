//! Leases, of which there may be very many.

use anyhow::{Context as _, Result, ensure};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use quorate_core::condition::Status;
use quorate_e2e::suite::{ALL, Case, Minor, Outcome, on_sites};

use crate::stage::{Stage, THREE};

pub(crate) const CASES: &[Case] =
    &[Case { name: "leases_cost_a_backup_nothing", minors: ALL, short: None, run: many }];

/// Far more than a few incremental backups may query.
const LEASES: usize = 300;

/// How often members were asked for the time to live of a lease.
async fn asked(stage: &Stage) -> Result<u64> {
    stage.counted("grpc_server_started_total{grpc_method=\"LeaseTimeToLive\",").await
}

/// An incremental backup queries only new leases.
fn many(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, &[], |field| async move {
        let stage = Stage::raise(field, &THREE).await?;
        let leader = stage.field.leader().await?;
        let client = stage.client(&leader).await?;
        let grants = (0..LEASES).map(|_| stage.ctl(&leader, &["lease", "grant", "3600"]));
        stream::iter(grants).buffer_unordered(4).try_collect::<Vec<_>>().await?;
        let saved = |after: u64| move |status: &Status| status.backup.revision.is_some_and(|now| now > after);
        let revision = || async { anyhow::Ok(client.status().await?.header.revision.cast_unsigned()) };
        let mark = revision().await?;
        stage.until("a backup with the leases", |now| now.values().any(saved(mark))).await?;
        let before = asked(&stage).await?;
        for _ in 0..2 {
            stage.writes().await?;
            let mark = revision().await?;
            stage.until("an incremental backup", |now| now.values().any(saved(mark))).await?;
        }
        let asked = asked(&stage).await? - before;
        ensure!(before >= LEASES as u64 && asked < 30, "{before} leases were asked for, and {asked} again");
        let there = client.leases().await?.len();
        ensure!(there == LEASES, "{there} of {LEASES} leases are there");
        stage.end(&THREE, 1).await.context("with many leases")
    })
}
