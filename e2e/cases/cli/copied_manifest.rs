//! Files that users keep next to those of an agent.

use std::sync::Arc;

use anyhow::Result;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::federation::TestFederation;
use quorate_harness::sites::{FEDERATION, THREE, on_sites};

use crate::support::neighbours::logged;

pub(super) const CASES: Cases =
    Cases::of(module_path!(), &[Suite::Reports], &[Case::new("a_copy_of_a_manifest", a_copy_of_a_manifest)]);

/// A user copies the file of a federation before changing it. The change must take effect, and the copy must not.
fn a_copy_of_a_manifest(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let (old, new) =
            (sites.spec(&THREE, &[]), sites.spec(&THREE, &["backup: {changesIntervalSeconds: 10}"]));
        let federation = TestFederation::three(Arc::clone(&sites)).await?;
        // "-" sorts before ".", in lists and in the folder.
        let copy = format!("{FEDERATION}-old");
        sites.mesh.sites.iter().try_for_each(|site| site.apply(&copy, &old))?;
        let file = format!("{copy}.yaml");
        for site in &sites.mesh.sites {
            logged(site, &[&file]).await?;
        }
        federation.change(&new, &THREE).await?;
        federation.end(&THREE, 1..).await
    })
}
