//! Planned restarts wait for a maintenance window.

use anyhow::{Result, ensure};
use quorate_core::condition::Status;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::sites::{THREE, on_sites};
use quorate_link::clock::Clock;

use crate::support::planned::{GAPS, apply, begin, end, run, waits_for};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Day2],
    &[Case::new("holds_restarts_back_until_it_opens", held).on(&[Minor::V3_7]).measures(GAPS)],
);

const QUOTA: u64 = 1 << 30;

/// A daily window that starts so many hours after the current one.
fn window(after: u64, hours: u64) -> Result<String> {
    let hour = (Clock::wall().duration_since(std::time::UNIX_EPOCH)?.as_secs() / 3_600 + after) % 24;
    Ok(format!("maintenance: {{windows: [{{start: \"0 {hour} * * *\", hours: {hours}}}]}}"))
}

fn held(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = begin(sites, &[]).await?;
        let (etcds, begun) = (federation.etcds(), federation.now());
        let quota = format!("etcd: {{quotaBytes: {QUOTA}, maxTxnOps: 1000, maxRequestBytes: 4194304}}");
        apply(&federation, &[&quota, &window(6, 1)?])?;
        waits_for(&federation, "OutsideWindow").await?;
        let next =
            |status: &Status| status.maintenance.as_ref().is_some_and(|planned| planned.next.is_some());
        federation.until("the next window", |now| now.values().all(next)).await?;
        run(&federation, ("operate/maintenance-windows.md", 0), 0, &["Restart", "window"]).await?;
        ensure!(federation.etcds() == etcds, "an etcd was restarted: {:#?}", federation.events());
        // It started 13 hours ago: the offset of a federation lies in its first half.
        apply(&federation, &[&quota, &window(11, 20)?])?;
        let done =
            |status: &Status| status.members.iter().all(|m| m.quota == QUOTA) && status.due().is_empty();
        federation.until_executor("the new quota", done).await?;
        // The three options share one restart.
        ensure!(federation.count("Restarting") == 3, "{:#?}", federation.events());
        end(federation, begun).await
    })
}
