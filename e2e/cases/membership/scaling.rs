//! Scaling up and down.

use anyhow::{Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::sites::on_sites;

use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[Case::new("grow_and_shrink::one_three_five_and_back", one_three_five_and_back)],
);

const ALL: [&str; 5] = ["a", "b", "c", "d", "e"];
const ADD: [&str; 2] = ["LearnerAdded", "LearnerPromoted"];

/// 1-3-5 over five sites, and 5-3-1; one voter only where the spec permits it.
fn one_three_five_and_back(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &ALL, |sites| async move {
        let one = sites.spec(&ALL[..1], &["members: 1", "allowSingleVoter: true"]);
        let three = sites.spec(&ALL[..3], &["members: 3"]);
        let five = sites.spec(&ALL, &["members: 5"]);
        let unpermitted = sites.spec(&ALL[..1], &["members: 1"]);
        let federation = TestFederation::with_spec(sites, &one, &["a-0"]).await?;

        let grown = [&["SpecActivated"][..], &ADD, &ADD].concat();
        federation.change(&three, &["a-0", "b-0", "c-0"]).await?;
        federation.took(&grown).await?;
        federation.change(&five, &["a-0", "b-0", "c-0", "d-0", "e-0"]).await?;
        federation.took(&grown).await?;
        let shrunk = ["SpecActivated", "VoterRemoved", "VoterRemoved"];
        federation.change(&three, &["a-0", "b-0", "c-0"]).await?;
        federation.took(&shrunk).await?;

        // Without the flag every site rejects the manifest, and nothing changes.
        federation.mark();
        let before = federation.generation();
        federation.apply(&unpermitted)?;
        for site in ALL {
            let log = federation.site(site)?.log();
            federation
                .wait_for("the refusal of one voter", || {
                    let text = std::fs::read_to_string(&log)?;
                    let refused = |line: &&str| {
                        line.contains("a manifest cannot be used") && line.contains("allowSingleVoter")
                    };
                    Ok(text.lines().find(refused).map(drop))
                })
                .await?;
        }
        federation.writes().await?;
        ensure!(federation.generation() == before, "a spec that was refused became effective");
        federation.untouched()?;

        federation.change(&one, &["a-0"]).await?;
        federation.took(&shrunk).await?;
        federation.end(&["a-0"], 0..=0).await
    })
}
