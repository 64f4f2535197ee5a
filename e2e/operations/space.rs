//! Databases shrink under load.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use etcd_client::{DeleteOptions, Txn, TxnOp};
use quorate_core::condition::Status;
use quorate_core::id::Revision;
use quorate_demo::process::Kind;
use quorate_demo::watch::Statuses;
use quorate_e2e::field::{FEDERATION, Field};
use quorate_e2e::suite::{ALL, Case, Minor, Outcome, on_sites};
use quorate_link::etcd::{EtcdClient, Refused};

use crate::course::{Course, PATIENCE};
use crate::lease::Holder;
use crate::planned::{SITES, SLOTS, apply, begin, common_hash, count, on, run, waits_for};

pub(crate) const CASES: &[Case] = &[
    on(ALL, "defragmentation::of_a_gibibyte", gibibyte),
    on(&[Minor::V3_6], "defragmentation::with_etcd_killed_in_the_middle", killed),
    Case { short: Some(Minor::V3_6), ..on(ALL, "nospace::and_out_with_one_command", no_space) },
    on(&[Minor::V3_6], "nospace::stays_while_nothing_is_deleted", nothing_deleted),
];

const MIB: usize = 1 << 20;
/// The size of a value, as of an object of Kubernetes, and what it takes in the database.
const OBJECT: usize = 3_900;
const PAGE: u64 = 4_096;
/// etcd's limit for the puts of one transaction.
const BATCH: u64 = 128;
const SMALL: &str = "etcd: {quotaBytes: 67108864}";
const OFF: &str = "maintenance: {defragmentation: \"Off\"}";
const SHOW: (&str, usize) = ("space.md", 0);
const RECLAIM: (&str, usize) = ("space.md", 1);

async fn client(course: &Course) -> Result<EtcdClient> {
    Ok(course.field.site("east")?.client().await?.with_deadline(PATIENCE))
}

async fn delete(client: &EtcdClient, prefix: &str) -> Result<()> {
    let deleted = client.streams().await?.delete(prefix, Some(DeleteOptions::new().with_prefix())).await?;
    ensure!(deleted.deleted() > 0, "no key begins with {prefix}");
    Ok(())
}

async fn backed_up(course: &Course, revision: i64) -> Result<()> {
    let has = |status: &Status| status.backed_up(Revision(revision));
    course.until("a backup at all sites", |now| now.values().all(has)).await.map(drop)
}

/// Whether nothing is due, and size and use of each database are good, in MiB.
fn sized(now: &Statuses, good: impl Fn(u64, u64) -> bool) -> bool {
    let all = |status: &Status| status.members.iter().all(|m| good(m.db_size >> 20, m.db_in_use >> 20));
    now.values().all(|status| all(status) && status.arithmetic.alive == 3 && status.due().is_empty())
}

/// Databases of so many MiB, half of them free pages, while defragmentation is off.
async fn fragmented(field: Arc<Field>, mib: u64) -> Result<(Course, EtcdClient)> {
    let mut course = begin(field, &[OFF]).await?;
    let client = client(&course).await?;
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
    backed_up(&course, revision).await?;
    client.compact_fully(revision).await?;
    course.until("free pages", |now| sized(now, |size, used| size >= mib && used < mib * 54 / 100)).await?;
    ensure!(count(&course, "Defragmenting") == 0, "although it is off: {:#?}", course.told());
    // The load above is no planned work, and may have cost the first lease.
    course.holder = Some(Holder::start(course.field.clients().await?).await?);
    Ok((course, client))
}

/// The member comes back on its old file or on the new one.
fn killed(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let (mut course, client) = fragmented(field, 160).await?;
        let members = course.field.members();
        course.forget_margin();
        apply(&course, &[])?;
        let copies = |course: &Course, site: &str| {
            let volume = course.field.site(site).ok()?.member(FEDERATION, &format!("{FEDERATION}-{site}-0"));
            let mut files = std::fs::read_dir(volume.join("data/member/snap")).ok()?.flatten();
            files.find(|file| file.file_name().to_string_lossy().starts_with("db.tmp"))
        };
        let copying = |course: &Course| Ok(SITES.into_iter().find(|site| copies(course, site).is_some()));
        let site = course.for_a("the second file", copying).await?;
        let begun = course.now();
        ensure!(course.field.mesh.run.kill(site, Kind::Etcd).len() == 1, "no etcd ran at {site}");
        apply(&course, &[OFF])?;
        course.until("three voters", |now| sized(now, |_, used| used >= 80)).await?;
        ensure!(course.field.members() == members, "a member was replaced");
        let lease_gap_ms = Some(ended(&mut course, &client, begun).await?);
        Ok(Outcome { lease_gap_ms, ..course.end_between(&SITES, &SLOTS, 0, 1).await? })
    })
}

/// Ends the measurement, and compares the data: HashKV reads the whole database, which slows clients down. Returns the
/// longest gap of the lease.
async fn ended(course: &mut Course, client: &EtcdClient, begun: Duration) -> Result<u64> {
    course.planned_since(begun);
    let lease = course.holder.take().context("no lease")?.end(client).await?;
    course.writer.stop().await;
    common_hash(course, None).await.map(|_| lease)
}

fn gibibyte(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let (mut course, client) = fragmented(field, 1_024).await?;
        course.forget_margin();
        let (members, begun) = (course.field.members(), course.now());
        apply(&course, &[])?;
        course.until("smaller databases", |now| sized(now, |size, _| (512..600).contains(&size))).await?;
        let counts = ["Defragmenting", "LeaderMoved"].map(|event| count(&course, event));
        ensure!(counts == [3, 1] && course.field.members() == members, "{:#?}", course.told());
        let lease_gap_ms = Some(ended(&mut course, &client, begun).await?);
        Ok(Outcome { lease_gap_ms, ..course.end_between(&SITES, &SLOTS, 0, 1).await? })
    })
}

/// Writes until etcd refuses, and waits until all sites report the alarm.
async fn fill(course: &Course, client: &EtcdClient) -> Result<()> {
    let first = client.barrier().await?;
    for number in first..first + 200 {
        if let Err(error) = client.put(&format!("/app/logs/{number}"), vec![b'x'; MIB]).await {
            ensure!(error.refused() == Some(Refused::NoSpace), "{error}");
            let alarmed = |now: &Statuses| now.values().all(|status| status.alarms == ["NOSPACE"]);
            return course.until("the alarm", alarmed).await.map(drop);
        }
    }
    anyhow::bail!("200 MiB fit into 64")
}

fn no_space(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let course = begin(field, &[SMALL]).await?;
        let client = client(&course).await?;
        fill(&course, &client).await?;
        backed_up(&course, client.barrier().await?).await?;
        run(&course, SHOW, 0, &["NOSPACE", "/app/logs/", "--reclaim"]).await?;
        delete(&client, "/app/logs/").await?;
        course.forget_margin();
        course.holder.as_ref().context("no lease")?.forget();
        let begun = course.now();
        run(&course, RECLAIM, 0, &["no alarm"]).await?;
        course.writes().await?;
        let nospace_s = Some(course.now().saturating_sub(begun).as_secs());
        ensure!(
            client.alarms().await?.is_empty() && count(&course, "Defragmenting") == 3,
            "{:#?}",
            course.told()
        );
        common_hash(&course, None).await?;
        Ok(Outcome { nospace_s, ..course.end_between(&SITES, &SLOTS, 0, 1).await? })
    })
}

/// The alarm is not disarmed for a database that would raise it again. A larger quota is the other way out.
fn nothing_deleted(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let course = begin(field, &[SMALL]).await?;
        let client = client(&course).await?;
        fill(&course, &client).await?;
        // Large values leave free pages behind, which are filled too.
        while client.streams().await?.status().await?.raft_used_db_size() < 61 << 20 {
            for voter in course.field.voters().await? {
                voter.streams().await?.defragment().await?;
            }
            for alarm in client.alarms().await? {
                client.disarm(alarm).await?;
            }
            fill(&course, &client).await?;
        }
        course.holder.as_ref().context("no lease")?.forget();
        run(&course, RECLAIM, 3, &["DatabaseFull"]).await?;
        ensure!(!client.alarms().await?.is_empty(), "the alarm was disarmed");
        apply(&course, &["etcd: {quotaBytes: 33554432}"])?;
        waits_for(&course, "QuotaTooSmall").await?;
        apply(&course, &["etcd: {quotaBytes: 134217728}"])?;
        let raised =
            |status: &Status| status.members.iter().all(|m| m.quota == 128 << 20) && status.due().is_empty();
        course.executing("the larger quota", raised).await?;
        run(&course, RECLAIM, 0, &["no alarm"]).await?;
        course.writes().await?;
        course.end_between(&SITES, &SLOTS, 0, 1).await
    })
}
