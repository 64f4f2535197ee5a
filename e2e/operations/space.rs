//! Databases shrink under load.

use anyhow::{Context as _, Result, ensure};
use etcd_client::DeleteOptions;
use quorate_core::condition::Status;
use quorate_core::id::Revision;
use quorate_demo::watch::Statuses;
use quorate_e2e::suite::{ALL, Case, Minor, Outcome, on_sites};
use quorate_link::etcd::{EtcdClient, Refused};

use crate::course::{Course, PATIENCE};
use crate::planned::{SITES, apply, begin, common_hash, count, end, on, run, waits_for};

pub(crate) const CASES: &[Case] = &[
    on(ALL, "defragmentation::of_a_gibibyte", gibibyte),
    Case { short: Some(Minor::V3_6), ..on(ALL, "nospace::and_out_with_one_command", no_space) },
    on(&[Minor::V3_6], "nospace::stays_while_nothing_is_deleted", nothing_deleted),
];

const MIB: usize = 1 << 20;
const SMALL: &str = "etcd: {quotaBytes: 67108864}";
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

fn gibibyte(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let course = begin(field, &["maintenance: {defragmentation: \"Off\"}"]).await?;
        let client = client(&course).await?;
        for number in 0..1_024 {
            let folder = if number % 2 == 0 { "kept" } else { "gone" };
            // A busy disk lets a request time out.
            let put = async || client.put(&format!("/{folder}/{number}"), vec![b'x'; MIB]).await;
            if put().await.is_err() {
                put().await?;
            }
        }
        delete(&client, "/gone/").await?;
        let revision = client.barrier().await?;
        backed_up(&course, revision).await?;
        client.compact_fully(revision).await?;
        let sized = |now: &Statuses, good: fn(u64, u64) -> bool| {
            let all =
                |status: &Status| status.members.iter().all(|m| good(m.db_size >> 20, m.db_in_use >> 20));
            now.values().all(|status| all(status) && status.arithmetic.alive == 3 && status.due().is_empty())
        };
        course.until("free pages", |now| sized(now, |size, used| size >= 1_024 && used < 550)).await?;
        ensure!(count(&course, "Defragmenting") == 0, "although it is off: {:#?}", course.told());

        course.forget_margin();
        course.holder.as_ref().context("no lease")?.forget();
        let (members, begun) = (course.field.members(), course.now());
        apply(&course, &[])?;
        course.until("smaller databases", |now| sized(now, |size, _| (512..600).contains(&size))).await?;
        let counts = ["Defragmenting", "LeaderMoved"].map(|event| count(&course, event));
        ensure!(counts == [3, 1] && course.field.members() == members, "{:#?}", course.told());
        let mut course = course;
        course.planned_since(begun);
        let lease = course.holder.take().context("no lease")?.end(&client).await?;
        // HashKV reads the whole database, which slows the writer down.
        course.writer.stop().await;
        common_hash(&course, None).await?;
        let ended = course.now();
        Ok(Outcome { lease_gap_ms: Some(lease), ..end(course, ended).await? })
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
        let writing = course.now();
        Ok(Outcome { nospace_s, ..end(course, writing).await? })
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
        let writing = course.now();
        end(course, writing).await
    })
}
