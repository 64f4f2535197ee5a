//! An etcd so large that its members apply no write while they read all of their data.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::process::{Kind, Process};
use quorate_harness::sites::{THREE, WAIT_TIMEOUT, on_sites};
use quorate_link::clock::Clock;
use rustix::process::Signal;

use quorate_harness::federation::TestFederation;

use crate::support::operator::{eventually, operate};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Scenarios],
    &[
        Case::new("large_data_are_never_read_whole", large).gate(&[Minor::V3_6]),
        Case::new("large_backups_are_slow", slow).on(&[Minor::V3_6]).gate(&[Minor::V3_6]),
        Case::new("large_data_are_rolled_back", rollback).on(&[Minor::V3_6]),
    ],
);

/// Counts the hashes for which a member had to read all of its data.
const HASHES: &str = "etcd_mvcc_hash_rev_duration_seconds_count ";

/// The short form of `make bench-stall`, without a watch: a restarted agent, a full backup and a new leader need no
/// hash of all data.
fn large(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let leader = federation.leader().await?;
        let client = federation.client(&leader).await?;
        for number in 0..48 {
            client.put(&format!("large/{number}"), vec![b'x'; 1_000_000]).await?;
        }
        federation.saved().await?;
        let before = federation.metric_sum(&THREE, HASHES).await?;
        federation.kill(&leader, Kind::Agent).await?;
        federation.start(&leader).await?;
        federation.settled(&THREE).await?;
        // An incremental backup cannot contain a new role, so this forces a full one.
        federation.ctl(&leader, &["role", "add", "another"]).await?;
        federation.writes().await?;
        federation.saved().await?;
        let [leader, next, _] = federation.leader_and_followers().await?;
        federation.move_leader(&leader, &next).await?;
        federation.writes().await?;
        federation.saved().await?;
        federation.settled(&THREE).await?;
        let read = federation.metric_sum(&THREE, HASHES).await? - before;
        ensure!(read == 0, "all data were read {read} times");
        federation.end(&THREE, 0..).await
    })
}

/// A full snapshot and a verification that take as long as those of gigabytes, because their processes are stopped.
/// Incremental backups continue, and neither of the two starts again.
fn slow(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let spec = sites.spec(&THREE, &["backup: {changesIntervalSeconds: 10}"]);
        let federation = TestFederation::with_spec(sites, &spec, &THREE).await?;
        let [leader, next, _] = federation.leader_and_followers().await?;
        let client = federation.client(&leader).await?;
        for number in 0..48 {
            let value: Vec<u8> = (0..62_500).flat_map(|_| rand::random::<u128>().to_le_bytes()).collect();
            client.put(&format!("large/{number}"), value).await?;
        }
        federation.saved().await?;
        // An interval that ends within ten seconds: the uid shifts its beginning.
        let uid = federation.watch.statuses().values().find_map(|status| status.uid).context("no uid")?;
        let soon = u128::from(Clock::unix_seconds()) + 10;
        let interval =
            (600..86_400).find(|seconds| (soon + uid.0 % seconds) % seconds < 10).context("no interval")?;
        let backup = format!("backup: {{changesIntervalSeconds: 10, fullIntervalSeconds: {interval}}}");
        federation.apply(&federation.spec(&THREE, &[&backup]))?;
        let full = stopped(&federation, &leader, "__segment").await?;
        for _ in 0..2 {
            federation.writes().await?;
            federation.saved().await?;
        }
        let revision = client.status().await?.header.revision;
        full.signal(Signal::CONT);

        let verification = stopped(&federation, &next, r#"{"prune""#).await?;
        federation.move_leader(&leader, &next).await?;
        federation.writes().await?;
        federation.saved().await?;
        ensure!(federation.mesh.run.processes().contains(&verification), "the verification was aborted");
        verification.signal(Signal::CONT);
        let ended = || Ok((!federation.mesh.run.processes().contains(&verification)).then_some(()));
        federation.wait_for("the end of the verification", ended).await?;

        federation.verify_backups(&next, revision).await?;
        federation.end(&THREE, 0..).await
    })
}

/// Prints the figures of docs/reference/measurements.md. `QUORATE_MIB` is the size of the data.
fn rollback(minor: Minor) -> Result<Outcome> {
    let mib = std::env::var("QUORATE_MIB").map_or(Ok(48), |text| text.parse())?;
    operate(minor, &THREE, async |operator| {
        operator.raise(&["etcd: {quotaBytes: 4Gi}"]).await?;
        let client = operator.client("east").await?;
        for number in 0..mib {
            let value: Vec<u8> = (0..65_536).flat_map(|_| rand::random::<u128>().to_le_bytes()).collect();
            eventually(async || Ok(client.put(&format!("large/{number}"), value.clone()).await?)).await?;
        }
        let at = format!("--revision={}", client.barrier().await?);
        operator.fill("late", 1).await?;
        operator.save_now("east").await?;
        let begun = operator.now();
        operator.json("east", &["recover", &at, "--dry-run"]).await?;
        eprintln!("the dry run takes {:?}", operator.now().saturating_sub(begun));
        let (last, pause) = (Cell::new(operator.now()), Cell::new(Duration::ZERO));
        let write = async |site| -> Result<()> {
            loop {
                let client = operator.client(site).await?.with_deadline(Duration::from_secs(1));
                if client.put("tick", "").await.is_ok() {
                    pause.set(pause.get().max(operator.now().saturating_sub(last.replace(operator.now()))));
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let (begun, flags) = (operator.now(), [at.as_str()]);
        tokio::select! {
            failed = futures::future::try_join_all(THREE.map(&write)) => failed.map(drop)?,
            done = operator.recover(&flags) => done.map(drop)?,
        }
        eprintln!(
            "the rollback takes {:?}, with {:?} without writes",
            operator.now().saturating_sub(begun),
            pause.get()
        );
        operator.has(&[("late", 0)]).await?;
        let count = operator.ctl("east", &["get", "--prefix", "large/", "--count-only", "-w=fields"]).await?;
        ensure!(count.contains(&format!("\"Count\" : {mib}\n")), "{count}");
        Ok(())
    })
}

/// Stops the process of a site whose argument begins so, once it has written 4 MiB. Backups run at a low priority,
/// so on a busy machine that takes long.
async fn stopped(federation: &TestFederation, site: &str, argument: &str) -> Result<Process> {
    let written = |process: &Process| {
        let io = std::fs::read_to_string(format!("/proc/{}/io", process.pid)).ok()?;
        io.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse::<u64>().ok())
    };
    let clock = Clock::start();
    loop {
        let mut all = federation.mesh.run.processes().into_iter();
        if let Some(process) = all
            .find(|process| process.site == site && process.args.iter().any(|arg| arg.starts_with(argument)))
        {
            // Finding it again would take longer than it runs.
            while let Some(bytes) = written(&process).filter(|_| clock.elapsed() < WAIT_TIMEOUT) {
                if bytes > 4 << 20 {
                    process.signal(Signal::STOP);
                    return Ok(process);
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
        ensure!(clock.elapsed() < WAIT_TIMEOUT, "{site} runs no {argument}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
