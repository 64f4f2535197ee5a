//! Ports and peer URLs of the members of a site.

use std::collections::BTreeSet;

use anyhow::Result;
use quorate_harness::case::{Case, Cases, Minor, Outcome};
use quorate_harness::federation::TestFederation;
use quorate_harness::mesh::manifest;
use quorate_harness::process::Kind;
use quorate_harness::sites::{FEDERATION, Sites, THREE, UP, WAIT_TIMEOUT, on_sites};
use quorate_harness::watch::{Statuses, Watch, settled};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[],
    &[Case::new(
        "two_federations_have_members_on_the_same_machines",
        two_federations_have_members_on_the_same_machines,
    )
    .on(&[Minor::V3_6])
    .gate(&[Minor::V3_6])],
);

const SECOND: &str = "second";

/// The peer URLs of a settled federation, the same in each site's view.
fn peer_urls(statuses: &Statuses) -> BTreeSet<String> {
    let of = |site: &str| -> BTreeSet<String> {
        statuses[site].members.iter().map(|m| m.peer_url.clone()).collect()
    };
    let first = of("east");
    assert!(statuses.keys().all(|site| of(site) == first), "{statuses:?}");
    first
}

fn two_federations_have_members_on_the_same_machines(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let first = federation.etcds();
        let second = Watch::start(&federation.mesh, SECOND);
        for site in &federation.mesh.sites {
            site.apply(SECOND, &manifest(SECOND, &federation.names))?;
        }
        let bootstrapped = second
            .until("the second federation to settle", WAIT_TIMEOUT, |now| settled(now, &federation.names, 3));
        let bootstrapped = bootstrapped.await?;
        let expected = |name: &str, port: u16| -> BTreeSet<String> {
            let url = |site: &String| format!("https://{name}-{site}-0.{site}.quorate.test:{port}");
            federation.names.iter().map(url).collect()
        };
        assert_eq!(peer_urls(&bootstrapped), expected(SECOND, 2480));
        let statuses = federation.settled(&THREE).await?;
        assert_eq!(peer_urls(&statuses), expected(FEDERATION, 2380));

        // An agent restarts without the first manifest: no member changes its address.
        let north = federation.site("north")?;
        federation.mesh.run.kill("north", Kind::Agent);
        federation.gone("north", &[Kind::Agent], UP).await?;
        std::fs::remove_file(north.manifests().join(format!("{FEDERATION}.yaml")))?;
        federation.mesh.start(north)?;
        federation.mesh.up(north, UP).await?;
        second
            .until("the second federation settled again", WAIT_TIMEOUT, |now| {
                settled(now, &federation.names, 3)
            })
            .await?;
        site_still_runs(&federation, &first)?;
        assert_eq!(federation.etcds().len(), 6);
        assert_eq!(second.cluster_ids().union(&federation.watch.cluster_ids()).count(), 2);
        north.apply(FEDERATION, &federation.one_voter_each(&THREE))?;
        federation.end(&THREE, 1..).await
    })
}

/// Checks that the etcds from before still run.
fn site_still_runs(sites: &Sites, before: &[(String, i32)]) -> Result<()> {
    let now = sites.etcds();
    let gone = before.iter().find(|etcd| !now.contains(etcd));
    anyhow::ensure!(gone.is_none(), "{gone:?} is gone");
    Ok(())
}
