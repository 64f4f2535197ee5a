//! Leadership moves to where a majority is near.

use std::io::Write as _;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::sites::on_sites;

use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[Case::new("the_leader_goes_where_a_majority_is_near", near)],
);

/// The shortest time that may be set.
const AFTER: &str = "placementAfter: 10s";
const FAR: Duration = Duration::from_millis(60);
const NEAR: Duration = Duration::from_millis(4);
/// Those of [`FAR`]. Measured ones would change after ten busy seconds, and the restarts for that move leadership too.
const TIMERS: &str = "etcd: {heartbeatMs: 100, electionMs: 1500}";

/// The bootstrap is at the site that is far from the two others. One of those takes over with one transfer, and stays.
fn near(minor: Minor) -> Result<Outcome> {
    let names = ["a", "b", "c"];
    on_sites(minor, &names, |sites| async move {
        let wan = sites.stretch()?;
        wan.set_rtt("a", "b", FAR);
        wan.set_rtt("a", "c", FAR);
        wan.set_rtt("b", "c", NEAR);
        for site in names {
            let mut config = std::fs::OpenOptions::new().append(true).open(sites.site(site)?.config())?;
            writeln!(config, "{AFTER}")?;
        }
        let slots = ["a-0", "b-0", "c-0"];
        let spec = sites.spec(&names, &[TIMERS]);
        let federation = TestFederation::bootstrapped(std::sync::Arc::clone(&sites), &spec, &slots).await?;
        let begun = federation.now();
        let moves = || federation.count("LeaderMoved");
        federation.wait_for("a hand-over", || Ok((moves() > 0).then_some(()))).await?;
        federation
            .until_executor("a leader near another voter", |status| status.observed_from != "a")
            .await?;
        ensure!(sites.leader().await? != "a", "the far member still leads");
        federation.planned_since(begun);
        // Leadership does not move back and forth: checked for twice the time after which a better leader takes over.
        let hold = federation.now() + 2 * Duration::from_secs(10);
        federation.wait_for("a while", || Ok((federation.now() > hold).then_some(()))).await?;
        ensure!(moves() == 1, "leadership was moved {} times", moves());
        federation.end(&slots, 0..=0).await
    })
}
