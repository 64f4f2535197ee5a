//! Agents are killed and started again while a member is added.

use anyhow::{Result, ensure};
use quorate_core::condition::Status;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::sites::on_sites;

use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[Case::new("every_agent_at_any_point_of_an_add", every_agent)],
);

const SITES: [&str; 3] = ["a", "b", "c"];

/// Whether a status shows the point.
type Point = fn(&Status) -> bool;

/// The stages of an addition, as the statuses show them; at each of these all agents are killed at once and restarted.
const POINTS: [(&str, Point); 5] = [
    ("the new spec", |status| status.generation.0 > 1),
    ("a pending intent", |status| status.intent.as_deref().is_some_and(|intent| intent.contains("Open"))),
    ("a learner", |status| status.members.iter().any(|member| member.role == "learner")),
    ("a learner that is alive", |status| {
        status.members.iter().any(|member| member.role == "learner" && member.state == "alive")
    }),
    ("two voters", |status| status.arithmetic.voters == 2),
];

fn every_agent(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, |sites| async move {
        let one = sites.spec(&SITES, &["members: 1", "allowSingleVoter: true"]);
        let three = sites.spec(&SITES, &["members: 3"]);
        let federation = TestFederation::with_spec(sites, &one, &["a-0"]).await?;
        let (first, seed) = (federation.id("a-0")?, federation.etcds());
        federation.apply(&three)?;
        // Once before any agent has acted on the spec, and then after each stage.
        restart_all(&federation).await?;
        for (what, seen) in POINTS {
            federation.until(&format!("{what}, at some site"), |now| now.values().any(seen)).await?;
            restart_all(&federation).await?;
        }
        federation.settled(&["a-0", "b-0", "c-0"]).await?;
        ensure!(federation.id("a-0")? == first, "the first voter was replaced");
        let now = federation.etcds();
        ensure!(
            seed.iter().all(|etcd| now.contains(etcd)),
            "the first voter was restarted: {seed:?}, {now:?}"
        );
        federation.end(&["a-0", "b-0", "c-0"], 0..=0).await
    })
}

/// Kills all agents at once and starts them again.
async fn restart_all(federation: &TestFederation) -> Result<()> {
    federation.kill_agents(&SITES).await?;
    for site in SITES {
        federation.start(site).await?;
    }
    Ok(())
}
