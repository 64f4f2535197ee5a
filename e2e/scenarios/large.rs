//! An etcd so large that its members apply no write while they read all of their data.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_demo::process::{Kind, Process};
use quorate_e2e::field::UP;
use quorate_e2e::suite::{ALL, Case, Minor, Outcome, on_sites};
use quorate_link::clock::Clock;
use rustix::process::Signal;

use crate::stage::{Stage, THREE};

pub(crate) const CASES: &[Case] = &[
    Case { name: "large_data_are_read_by_nobody", minors: ALL, short: Some(Minor::V3_6), run: large },
    Case { name: "large_backups_are_slow", minors: &[Minor::V3_6], short: Some(Minor::V3_6), run: slow },
];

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

/// A full snapshot and a verification that take as long as those of gigabytes, because their processes are stopped.
/// Incremental backups continue, and neither of the two starts again.
fn slow(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, &[], |field| async move {
        let spec = field.spec(&THREE, &["backup: {changesIntervalSeconds: 10}"]);
        let stage = Stage::with(field, &spec, THREE.len()).await?;
        let [leader, next, _] = stage.cast().await?;
        let client = stage.client(&leader).await?;
        for number in 0..48 {
            let value: Vec<u8> = (0..62_500).flat_map(|_| rand::random::<u128>().to_le_bytes()).collect();
            client.put(&format!("large/{number}"), value).await?;
        }
        stage.saved().await?;
        // An interval that ends within ten seconds: the uid shifts its beginning.
        let uid = stage.field.watch.statuses().values().find_map(|status| status.uid).context("no uid")?;
        let soon = u128::from(Clock::unix_seconds()) + 10;
        let interval =
            (600..86_400).find(|seconds| (soon + uid.0 % seconds) % seconds < 10).context("no interval")?;
        let backup = format!("backup: {{changesIntervalSeconds: 10, fullIntervalSeconds: {interval}}}");
        stage.field.apply(&stage.field.spec(&THREE, &[&backup]))?;
        let full = stopped(&stage, &leader, "__segment").await?;
        for _ in 0..2 {
            stage.writes().await?;
            stage.saved().await?;
        }
        let revision = client.status().await?.header.revision;
        full.signal(Signal::CONT);

        let verification = stopped(&stage, &next, "prune").await?;
        stage.lead(&leader, &next).await?;
        stage.writes().await?;
        stage.saved().await?;
        ensure!(stage.field.mesh.run.processes().contains(&verification), "the verification was aborted");
        verification.signal(Signal::CONT);
        let ended = || Ok((!stage.field.mesh.run.processes().contains(&verification)).then_some(()));
        stage.for_a("the end of the verification", ended).await?;

        stage.verified(&next, revision).await?;
        stage.end(&THREE, 0).await
    })
}

/// Stops the process of a site with this argument, once it has written 4 MiB.
async fn stopped(stage: &Stage, site: &str, argument: &str) -> Result<Process> {
    let written = |process: &Process| {
        let io = std::fs::read_to_string(format!("/proc/{}/io", process.pid)).ok()?;
        io.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse::<u64>().ok())
    };
    let clock = Clock::start();
    loop {
        let mut all = stage.field.mesh.run.processes().into_iter();
        if let Some(process) =
            all.find(|process| process.site == site && process.args.iter().any(|arg| arg == argument))
        {
            // Finding it again would take longer than it runs.
            while let Some(bytes) = written(&process).filter(|_| clock.elapsed() < UP) {
                if bytes > 4 << 20 {
                    process.signal(Signal::STOP);
                    return Ok(process);
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
        ensure!(clock.elapsed() < UP, "{site} runs no {argument}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
