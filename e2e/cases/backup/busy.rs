//! Incremental backups of an etcd with many writes, and of one whose spec keeps changing.

use anyhow::{Context as _, Result, ensure};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::sites::{Sites, WAIT_TIMEOUT, on_sites};
use quorate_link::clock::Clock;
use quorate_snapshot::manifest::Kind;

use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Scenarios],
    &[
        Case::new("busy_cluster_needs_no_full_snapshot", busy),
        Case::new("backup_interval_outlasts_specs", specs),
    ],
);

/// Backups read from the leader alone, so further members would only take processor time from other cases.
const SITE: &str = "east";
/// Six seconds of a very busy cluster.
const REVISIONS: u64 = 60_000;
/// An interval for full snapshots that does not end during a case.
const WEEK_S: u32 = 7 * 86_400;

fn spec(sites: &Sites, changes_s: u32) -> String {
    let intervals = format!("changesIntervalSeconds: {changes_s}, fullIntervalSeconds: {WEEK_S}");
    sites.spec(
        &[SITE],
        &["members: 1", "allowSingleVoter: true", &format!("backup: {{{intervals}, maxAgeSeconds: 7200}}")],
    )
}

/// All revisions of a busy interval go into one incremental backup.
fn busy(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &[SITE], |sites| async move {
        let [often, rarely] = [10, 3_600].map(|seconds| spec(&sites, seconds));
        let federation = TestFederation::with_spec(sites, &often, &[SITE]).await?;
        // The first incremental backup of a set does not wait for the interval.
        for _ in 0..2 {
            federation.writes().await?;
            federation.saved().await?;
        }
        federation.change(&rarely, &[SITE]).await?;
        // A change of the backup settings causes a backup at once. That one is over when a later request is served.
        federation.save_now(SITE).await?;
        let client = &federation.client(SITE).await?;
        let put =
            |number| async move { client.put(&format!("busy/{}", number % 1_000), "value").await.map(drop) };
        stream::iter(0..REVISIONS).map(put).buffer_unordered(128).try_collect::<()>().await?;
        federation.change(&often, &[SITE]).await?;
        federation.saved().await?;

        let journal = federation.backups(SITE).await?;
        ensure!(journal.entries.iter().all(|entry| entry.kind != Kind::Break), "the backup has a gap");
        let files = || journal.entries.iter().filter_map(|entry| entry.segment.as_ref());
        let largest = files().filter(|file| file.kind == Kind::Delta).max_by_key(|file| file.rows);
        let largest = largest.context("no incremental backup")?;
        ensure!(largest.rows >= REVISIONS, "no incremental backup has more than {} changes", largest.rows);
        let later = files().find(|file| file.kind == Kind::Full && file.last_rev >= largest.first_rev);
        ensure!(later.is_none(), "a full snapshot followed: {later:?}");
        federation.verify_backups(SITE, largest.last_rev.cast_signed()).await?;
        federation.end(&[SITE], 0..).await
    })
}

/// A backup is made although the spec changes several times in each interval.
fn specs(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &[SITE], |sites| async move {
        let first = spec(&sites, 30);
        let federation = TestFederation::with_spec(sites, &first, &[SITE]).await?;
        for _ in 0..2 {
            federation.writes().await?;
            federation.saved().await?;
        }
        federation.writes().await?;
        let revision = federation.client(SITE).await?.status().await?.header.revision.cast_unsigned();
        let (clock, mut changes) = (Clock::start(), 0);
        while federation.watch.statuses().values().all(|status| status.backup.revision < Some(revision)) {
            ensure!(clock.elapsed() < WAIT_TIMEOUT, "no backup during {changes} changes of the spec");
            changes += 1;
            federation.change(&spec(&federation, 30 + changes % 2), &[SITE]).await?;
        }
        ensure!(changes > 1, "the spec changed only once within the interval");
        federation.end(&[SITE], 0..).await
    })
}
