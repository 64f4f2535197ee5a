//! An etcd so large that its members apply no write while they read all of their data.

use anyhow::{Result, ensure};
use quorate_cli::demo::process::Kind;
use quorate_e2e::suite::{ALL, Case, Minor, Outcome, on_sites};

use crate::stage::{Stage, THREE};

pub(crate) const CASES: &[Case] =
    &[Case { name: "large_data_are_read_by_nobody", minors: ALL, short: Some(Minor::V3_6), run: large }];

/// Counts the hashes for which a member had to read all of its data.
const HASHES: &str = "etcd_mvcc_hash_rev_duration_seconds_count ";

/// The short form of `make bench-stall`, without a watch: a restarted agent, a full backup and a new leader need no
/// hash of all data.
fn large(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, &[], |field| async move {
        let stage = Stage::raise(field, &THREE).await?;
        let [leader, next, _] = stage.cast().await?;
        let client = stage.client(&leader).await?;
        for number in 0..48 {
            client.put(&format!("large/{number}"), vec![b'x'; 1_000_000]).await?;
        }
        stage.saved().await?;
        let before = stage.counted(HASHES).await?;
        stage.kill_all(&leader, Kind::Agent).await?;
        stage.start(&leader).await?;
        stage.settled(&THREE).await?;
        // An incremental backup cannot contain a new role, so this forces a full one.
        stage.ctl(&leader, &["role", "add", "another"]).await?;
        stage.writes().await?;
        stage.saved().await?;
        stage.lead(&leader, &next).await?;
        stage.writes().await?;
        stage.saved().await?;
        stage.settled(&THREE).await?;
        let read = stage.counted(HASHES).await? - before;
        ensure!(read == 0, "all data were read {read} times");
        stage.end(&THREE, 0).await
    })
}
