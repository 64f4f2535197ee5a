//! `quorate space --writes` counts what a known writer has done.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Result, ensure};
use etcd_client::{Txn, TxnOp};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::process::Kind;
use quorate_harness::sites::{FEDERATION, THREE};
use quorate_link::clock::Clock;
use quorate_verdict::limits;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::memory::peak_mib;
use crate::support::operator::{OFTEN, ONE, Operator, eventually, operate};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Backup],
    &[
        Case::new("are_counted_across_a_compaction_and_a_change_of_leader", known),
        Case::new("of_a_million_keys_take_little_memory_and_no_etcd", million).on(&[Minor::V3_6]),
    ],
);

/// Writes `hot/key` so often, and half as many other keys, each of which is deleted again.
async fn write(operator: &Operator, times: usize) -> Result<i64> {
    let (client, mut revision) = (operator.client("east").await?, 0);
    for number in 0..times {
        revision = client.put("hot/key", "12345").await?;
        if number % 2 == 0 {
            client.put(&format!("temp/{number:03}"), "1").await?;
        }
    }
    operator.ctl("east", &["del", "--prefix", "temp/"]).await?;
    Ok(revision)
}

/// The counts of so many rounds of [`write`], in this period and in the one before.
fn expected(now: usize, before: usize) -> Value {
    let hot = |times| json!({"puts": times, "deletes": 0, "bytes": times * 12});
    let temp = |times| json!({"puts": times / 2, "deletes": times / 2, "bytes": times / 2 * 17});
    let row = |name: &str, counts: &dyn Fn(usize) -> Value| {
        let mut row = counts(now);
        (row["name"], row["before"]) = (json!(name), counts(before));
        row
    };
    json!([row("hot/", &hot), row("temp/", &temp)])
}

fn known(minor: Minor) -> Result<Outcome> {
    operate(minor, &THREE, async |operator| {
        operator.raise(&[OFTEN]).await?;
        operator.save().await?;
        write(operator, 20).await?;
        // The time of a write is known to about a second.
        tokio::time::sleep(Duration::from_secs(4)).await;
        let between = Clock::unix_seconds();
        tokio::time::sleep(Duration::from_secs(4)).await;
        let revision = write(operator, 40).await?;
        operator.save().await?;
        operator.client("east").await?.compact_fully(revision).await?;
        write(operator, 60).await?;
        let [leader, follower, _] = operator.leader_and_followers().await?;
        operator.move_leader(&leader, &follower).await?;
        write(operator, 80).await?;
        // The next backup is a full one.
        operator.ctl("east", &["role", "add", "new"]).await?;
        write(operator, 100).await?;
        operator.save().await?;
        for site in THREE {
            let since = format!("--since={}s", Clock::unix_seconds() - between);
            let found = operator.json(site, &["space", FEDERATION, "--writes", &since]).await?;
            ensure!(
                found["prefixes"] == expected(280, 20) && found["gaps"] == json!([]),
                "at {site}: {found}"
            );
            ensure!(
                found["keys"][0]["name"] == "hot/key" && found["total"]["deletes"] == 140,
                "at {site}: {found}"
            );
        }
        // What etcd compacts while no agent runs is in no backup.
        operator.kill_agents(&THREE).await?;
        let revision = write(operator, 10).await?;
        operator.client("east").await?.compact_fully(revision).await?;
        operator.start_all().await?;
        operator.all_serve().await?;
        operator.save().await?;
        let text = String::from_utf8(operator.run("east", &["space", FEDERATION, "--writes"]).await?.stdout)?;
        println!("{text}");
        ensure!(
            text.contains("lack these changes") && text.contains(&format!(" to {revision} of epoch 1")),
            "{text}"
        );
        Ok(())
    })
}

fn million(minor: Minor) -> Result<Outcome> {
    operate(minor, &ONE, async |operator| {
        operator.raise(&[OFTEN, "etcd: {maxTxnOps: 5000}"]).await?;
        operator.save().await?;
        let mut client = operator.client("east").await?.streams().await?;
        for batch in 0..200 {
            let put = |number| TxnOp::put(format!("/registry/events/{batch}-{number}/name"), "v", None);
            client.txn(Txn::new().and_then((0..5_000).map(put).collect::<Vec<_>>())).await?;
        }
        eventually(async || {
            operator.json("east", &["snapshots", FEDERATION, "--now", "--timeout", "90"]).await
        })
        .await?;
        // A stopped etcd would answer no request.
        let etcds = operator.mesh.run.of("east", Kind::Etcd);
        let signal = |signal| etcds.iter().for_each(|etcd| etcd.signal(signal));
        signal(Signal::STOP);
        let (site, file) = (operator.site("east")?, operator.folder().join("writes.json"));
        let mut command = operator.mesh.command(site);
        command
            .args(["space", FEDERATION, "--writes", "--depth=3", "-o", "json", "--state-dir"])
            .arg(site.state());
        let child = command.stdin(Stdio::null()).stdout(std::fs::File::create(&file)?).spawn()?;
        let used = tokio::task::spawn_blocking(move || peak_mib(child)).await??;
        signal(Signal::CONT);
        let found: Value = serde_json::from_slice(&std::fs::read(file)?)?;
        println!("{used} MiB");
        ensure!(!etcds.is_empty() && found["total"]["puts"] == 1_000_000, "{found}");
        limits::check("writes_memory_mib", used as u64)
    })
}
