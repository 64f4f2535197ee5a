//! Planned restarts wait for a maintenance window.

use anyhow::{Result, ensure};
use quorate_core::condition::Status;
use quorate_e2e::suite::{Case, Minor, Outcome, on_sites};
use quorate_link::clock::Clock;

use crate::planned::{SITES, apply, begin, count, end, on, run, waits_for};

pub(crate) const CASES: &[Case] = &[on(&[Minor::V3_7], "window::holds_restarts_back_until_it_opens", held)];

const QUOTA: u64 = 1 << 30;

/// A daily window that starts so many hours after the current one.
fn window(after: u64, hours: u64) -> Result<String> {
    let hour = (Clock::wall().duration_since(std::time::UNIX_EPOCH)?.as_secs() / 3_600 + after) % 24;
    Ok(format!("maintenance: {{windows: [{{start: \"0 {hour} * * *\", hours: {hours}}}]}}"))
}

fn held(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let course = begin(field, &[]).await?;
        let (etcds, begun) = (course.field.etcds(), course.now());
        let quota = format!("etcd: {{quotaBytes: {QUOTA}, maxTxnOps: 1000, maxRequestBytes: 4194304}}");
        apply(&course, &[&quota, &window(6, 1)?])?;
        waits_for(&course, "OutsideWindow").await?;
        let next =
            |status: &Status| status.maintenance.as_ref().is_some_and(|planned| planned.next.is_some());
        course.until("the next window", |now| now.values().all(next)).await?;
        run(&course, ("maintenance-windows.md", 0), 0, &["Restart", "window"]).await?;
        ensure!(course.field.etcds() == etcds, "an etcd was restarted: {:#?}", course.told());
        // It started 13 hours ago: the offset of a federation lies in its first half.
        apply(&course, &[&quota, &window(11, 20)?])?;
        let done =
            |status: &Status| status.members.iter().all(|m| m.quota == QUOTA) && status.due().is_empty();
        course.executing("the new quota", done).await?;
        // The three options share one restart.
        ensure!(count(&course, "Restarting") == 3, "{:#?}", course.told());
        end(course, begun).await
    })
}
