//! Databases shrink under load.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use etcd_client::{DeleteOptions, Txn, TxnOp};
use quorate_core::condition::Status;
use quorate_core::id::Revision;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::process::Kind;
use quorate_harness::sites::{FEDERATION, Sites, THREE, WAIT_TIMEOUT, on_sites};
use quorate_harness::watch::Statuses;
use quorate_link::etcd::{EtcdClient, Refused};

use crate::support::planned::{GAPS, apply, begin, common_hash, run, waits_for};
use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Day2],
    &[
        Case::new("defragmentation::of_a_gibibyte", gibibyte).measures(GAPS),
        Case::new("defragmentation::with_etcd_killed_in_the_middle", killed)
            .on(&[Minor::V3_6])
            .measures(GAPS),
        Case::new("nospace::and_out_with_one_command", no_space)
            .gate(&[Minor::V3_6])
            .measures(&["lease_gap_ms", "nospace_s"]),
        Case::new("nospace::stays_while_nothing_is_deleted", nothing_deleted)
            .on(&[Minor::V3_6])
            .measures(&["lease_gap_ms"]),
    ],
);

const MIB: usize = 1 << 20;
/// The size of a value, as of an object of Kubernetes, and what it takes in the database.
const OBJECT: usize = 3_900;
const PAGE: u64 = 4_096;
/// etcd's limit for the puts of one transaction.
const BATCH: u64 = 128;
const SMALL: &str = "etcd: {quotaBytes: 67108864}";
const OFF: &str = "maintenance: {defragmentation: \"Off\"}";
const SHOW: (&str, usize) = ("operate/space.md", 0);
const RECLAIM: (&str, usize) = ("operate/space.md", 1);

async fn client(federation: &TestFederation) -> Result<EtcdClient> {
    Ok(federation.site("east")?.client().await?.with_deadline(WAIT_TIMEOUT))
}

async fn delete(client: &EtcdClient, prefix: &str) -> Result<()> {
    let deleted = client.streams().await?.delete(prefix, Some(DeleteOptions::new().with_prefix())).await?;
    ensure!(deleted.deleted() > 0, "no key begins with {prefix}");
    Ok(())
}

async fn backed_up(federation: &TestFederation, revision: i64) -> Result<()> {
    let has = |status: &Status| status.backed_up(Revision(revision));
    federation.until("a backup at all sites", |now| now.values().all(has)).await.map(drop)
}

/// Whether nothing is due, and size and use of each database are good, in MiB.
fn sized(now: &Statuses, good: impl Fn(u64, u64) -> bool) -> bool {
    let all = |status: &Status| status.members.iter().all(|m| good(m.db_size >> 20, m.db_in_use >> 20));
    now.values().all(|status| all(status) && status.arithmetic.alive == 3 && status.due().is_empty())
}

/// Databases of so many MiB, half of them free pages, while defragmentation is off.
async fn fragmented(sites: Arc<Sites>, mib: u64) -> Result<TestFederation> {
    let federation = begin(sites, &[OFF]).await?;
    let client = client(&federation).await?;
    for batch in 0..mib * (1 << 20) / PAGE / BATCH {
        let folder = if batch % 2 == 0 { "kept" } else { "gone" };
        let one = |number| TxnOp::put(format!("/{folder}/{batch}/{number}"), vec![b'x'; OBJECT], None);
        let puts = || Txn::new().and_then((0..BATCH).map(one).collect::<Vec<_>>());
        // A busy disk lets a request time out.
        let put = async || anyhow::Ok(client.streams().await?.txn(puts()).await?);
        if put().await.is_err() {
            put().await?;
        }
    }
    delete(&client, "/gone/").await?;
    let revision = client.barrier().await?;
    backed_up(&federation, revision).await?;
    client.compact_fully(revision).await?;
    federation
        .until("free pages", |now| sized(now, |size, used| size >= mib && used < mib * 54 / 100))
        .await?;
    ensure!(federation.count("Defragmenting") == 0, "although it is off: {:#?}", federation.events());
    // The load above is no planned work, and may have cost the first lease.
    federation.hold_lease().await?;
    Ok(federation)
}

/// The member comes back on its old file or on the new one.
fn killed(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = fragmented(sites, 160).await?;
        let members = federation.members();
        federation.observer.forget();
        apply(&federation, &[])?;
        let copies = |site: &str| {
            let volume = federation.site(site).ok()?.member(FEDERATION, &format!("{FEDERATION}-{site}-0"));
            let mut files = std::fs::read_dir(volume.join("data/member/snap")).ok()?.flatten();
            files.find(|file| file.file_name().to_string_lossy().starts_with("db.tmp"))
        };
        let copying = || Ok(THREE.into_iter().find(|site| copies(site).is_some()));
        let site = federation.wait_for("the second file", copying).await?;
        let begun = federation.now();
        ensure!(federation.mesh.run.kill(site, Kind::Etcd).len() == 1, "no etcd ran at {site}");
        apply(&federation, &[OFF])?;
        federation.until("three voters", |now| sized(now, |_, used| used >= 80)).await?;
        ensure!(federation.members() == members, "a member was replaced");
        ended(&federation, begun).await
    })
}

/// Ends the measurement before it compares the data: HashKV reads the whole database, which slows clients down.
async fn ended(federation: &TestFederation, begun: Duration) -> Result<Outcome> {
    federation.planned_since(begun);
    federation.stop_clients().await?;
    common_hash(federation, None).await?;
    federation.end(&THREE, 0..=1).await
}

fn gibibyte(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = fragmented(sites, 1_024).await?;
        federation.observer.forget();
        let (members, begun) = (federation.members(), federation.now());
        apply(&federation, &[])?;
        federation.until("smaller databases", |now| sized(now, |size, _| (512..600).contains(&size))).await?;
        let counts = ["Defragmenting", "LeaderMoved"].map(|event| federation.count(event));
        ensure!(counts == [3, 1] && federation.members() == members, "{:#?}", federation.events());
        ended(&federation, begun).await
    })
}

/// Writes until etcd refuses, and waits until all sites report the alarm.
async fn fill(federation: &TestFederation, client: &EtcdClient) -> Result<()> {
    let first = client.barrier().await?;
    for number in first..first + 200 {
        if let Err(error) = client.put(&format!("/app/logs/{number}"), vec![b'x'; MIB]).await {
            ensure!(error.refused() == Some(Refused::NoSpace), "{error}");
            let alarmed = |now: &Statuses| now.values().all(|status| status.alarms == ["NOSPACE"]);
            return federation.until("the alarm", alarmed).await.map(drop);
        }
    }
    anyhow::bail!("200 MiB fit into 64")
}

fn no_space(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = begin(sites, &[SMALL]).await?;
        let client = client(&federation).await?;
        fill(&federation, &client).await?;
        backed_up(&federation, client.barrier().await?).await?;
        run(&federation, SHOW, 0, &["NOSPACE", "/app/logs/", "--reclaim"]).await?;
        delete(&client, "/app/logs/").await?;
        federation.observer.forget();
        federation.forget_lease_gaps()?;
        let begun = federation.now();
        run(&federation, RECLAIM, 0, &["no alarm"]).await?;
        federation.writes().await?;
        let nospace_s = Some(federation.now().saturating_sub(begun).as_secs());
        ensure!(
            client.alarms().await?.is_empty() && federation.count("Defragmenting") == 3,
            "{:#?}",
            federation.events()
        );
        common_hash(&federation, None).await?;
        Ok(Outcome { nospace_s, ..federation.end(&THREE, 0..=1).await? })
    })
}

/// The alarm is not disarmed for a database that would raise it again. A larger quota is the other way out.
fn nothing_deleted(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = begin(sites, &[SMALL]).await?;
        let client = client(&federation).await?;
        fill(&federation, &client).await?;
        // Large values leave free pages behind, which are filled too.
        while client.streams().await?.status().await?.raft_used_db_size() < 61 << 20 {
            for voter in federation.voters().await? {
                voter.streams().await?.defragment().await?;
            }
            for alarm in client.alarms().await? {
                client.disarm(alarm).await?;
            }
            fill(&federation, &client).await?;
        }
        federation.forget_lease_gaps()?;
        run(&federation, RECLAIM, 3, &["DatabaseFull"]).await?;
        ensure!(!client.alarms().await?.is_empty(), "the alarm was disarmed");
        apply(&federation, &["etcd: {quotaBytes: 33554432}"])?;
        waits_for(&federation, "QuotaTooSmall").await?;
        apply(&federation, &["etcd: {quotaBytes: 134217728}"])?;
        let raised =
            |status: &Status| status.members.iter().all(|m| m.quota == 128 << 20) && status.due().is_empty();
        federation.until_executor("the larger quota", raised).await?;
        run(&federation, RECLAIM, 0, &["no alarm"]).await?;
        federation.writes().await?;
        federation.end(&THREE, 0..=1).await
    })
}
