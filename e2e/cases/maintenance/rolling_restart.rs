//! A changed setting reaches three voters, one after the other.

use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_core::condition::Status;
use quorate_core::restart::token::TOKEN_MS;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::sites::{THREE, on_sites};

use crate::support::planned::{apply, begin, end};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Day2],
    &[Case::new("the_former_leader_follows_without_a_wait", three_voters).measures(&[
        "planned_gap_ms",
        "lease_gap_ms",
        "rolling_restart_s",
    ])],
);

const QUOTA: u64 = 3 << 30;

fn three_voters(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = begin(sites, &[]).await?;
        // An agent that has only just started does not know what was permitted before it.
        let sure = federation.now() + Duration::from_millis(TOKEN_MS);
        federation
            .wait_for("an executor that has led for long", || Ok((federation.now() > sure).then_some(())))
            .await?;
        let begun = federation.now();
        apply(&federation, &[&format!("etcd: {{quotaBytes: {QUOTA}}}")])?;
        let done =
            |status: &Status| status.arithmetic.alive == 3 && status.members.iter().all(|m| m.quota == QUOTA);
        federation.until_executor("three voters with the new quota", done).await?;
        let rolling_restart_s = Some(federation.now().saturating_sub(begun).as_secs());
        let counts = ["Restarting", "LeaderMoved"].map(|event| federation.count(event));
        ensure!(counts == [3, 1], "{:#?}", federation.events());
        Ok(Outcome { rolling_restart_s, ..end(federation, begun).await? })
    })
}
