//! The manifest is deleted at every site, and created again.

use anyhow::{Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::process::Kind;
use quorate_harness::sites::{FEDERATION, THREE, WAIT_TIMEOUT, on_sites};
use quorate_harness::watch::Statuses;

use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[Case::new("gone_everywhere_and_created_again", gone_and_back)],
);

/// Deleted at one site, it stops nothing; deleted at all, every etcd stops and its data stay; created again, the same
/// members continue with these data.
fn gone_and_back(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let spec = sites.spec(&THREE, &[]);
        for site in &sites.mesh.sites {
            // An empty folder is not a deletion.
            std::fs::write(site.manifests().join("README"), "the federations of this site\n")?;
        }
        let federation = TestFederation::three(sites).await?;
        let (members, etcds) = (federation.members(), federation.etcds());
        let file = |site: &str| -> Result<_> {
            Ok(federation.site(site)?.manifests().join(format!("{FEDERATION}.yaml")))
        };
        std::fs::remove_file(file("west")?)?;
        federation.reported(&["SpecAgreed=False", "SpecDeleted", "site west"]).await?;
        federation.writes().await?;
        ensure!(federation.etcds() == etcds, "an etcd was stopped although two sites still have the file");
        for site in ["east", "north"] {
            std::fs::remove_file(file(site)?)?;
        }
        let deleted = |now: &Statuses| {
            THREE.iter().all(|site| {
                let status = now.get(*site);
                status.is_some_and(|s| s.conditions.iter().any(|c| c.reason == "Deleted"))
            })
        };
        federation.until("every site to report the deletion", deleted).await?;
        for site in THREE {
            federation.gone(site, &[Kind::Member, Kind::Etcd], WAIT_TIMEOUT).await?;
        }
        let silent = || Ok(federation.observer.margins().filter(|margins| margins.answering == -2));
        federation.wait_for("the observer to find that no etcd answers", silent).await?;
        federation.apply(&spec)?;
        federation.settled(&THREE).await?;
        ensure!(federation.members() == members, "{members:?} became {:?}", federation.members());
        federation.writes().await?;
        // Nothing runs in between: no live voter of three is two less than a majority.
        federation.end(&THREE, -2..=-2).await
    })
}
