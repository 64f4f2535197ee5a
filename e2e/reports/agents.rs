//! Files that users keep next to those of an agent.

use anyhow::{Result, ensure};
use quorate_e2e::field::FEDERATION;
use quorate_e2e::suite::{ALL, Case, Minor, Outcome, on_sites};

pub(crate) const CASES: &[Case] =
    &[Case { name: "agents::a_copy_of_a_manifest", minors: ALL, short: None, run: a_copy_of_a_manifest }];

const SITES: [&str; 3] = ["east", "north", "west"];

/// A user copies the file of a federation before changing it. The change must take effect, and the copy must not.
fn a_copy_of_a_manifest(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let (old, new) =
            (field.spec(&SITES, &[]), field.spec(&SITES, &["backup: {changesIntervalSeconds: 10}"]));
        field.raise(&old, 3).await?;
        let writer = field.writer().await?;
        // "-" sorts before ".", in lists and in the folder.
        let copy = format!("{FEDERATION}-old");
        field.mesh.sites.iter().try_for_each(|site| site.apply(&copy, &old))?;
        let file = format!("{copy}.yaml");
        field.until("the copies to be noticed", |now| now.len() == 3).await?;
        field.change(&new, 3).await?;
        for site in &field.mesh.sites {
            ensure!(site.log_tail(10_000).contains(&file), "{} does not log {file}", site.name);
        }
        field.outcome(&writer).await
    })
}
