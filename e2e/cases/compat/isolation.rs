//! Two federations of the released program are isolated from each other while they run, one site after the other.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use quorate_core::rotation::Phase;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::federation::{ELECTION, TestFederation};
use quorate_harness::programs::unscoped;
use quorate_harness::sites::{THREE, on_sites};
use quorate_link::clock::{self, Clock};
use quorate_link::pki::{Leaf, UNSCOPED};

use crate::support::tenants::{SECOND, admitted, isolation, key_pairs, quorate, start_second};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Compat],
    &[Case::new("after_an_upgrade_and_one_command", upgraded).on(&[Minor::V3_6])],
);

const ISOLATE: &str = "certs isolate --grace 5";

async fn upgrade(federation: &TestFederation, site: &str) -> Result<()> {
    federation.kill_agents(&[site]).await?;
    std::fs::remove_file(federation.site(site)?.program())?;
    federation.start(site).await
}

/// The command, and an operator who signs the certificate of the writer again when it asks for that.
async fn isolate(federation: &TestFederation, name: &str) -> Result<()> {
    let site = federation.site(name)?;
    let renew = async {
        let phase = || {
            Ok(site.pki()?.ring()?.filter(|ring| ring.rotation.phase == Some(Phase::Applications)).map(drop))
        };
        federation.wait_for("the turn of applications", phase).await?;
        Ok(site.pki()?.ensure(&Leaf::User { name: "demo".to_owned() }, &site.user_pair())?)
    };
    tokio::try_join!(quorate(federation, name, ISOLATE, 0), renew).map(drop)
}

fn upgraded(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        for site in &sites.mesh.sites {
            std::os::unix::fs::symlink(unscoped()?, site.program())?;
            std::fs::remove_file(site.pki()?.folder().join(UNSCOPED))?;
        }
        let federation =
            TestFederation::with_spec(Arc::clone(&sites), &sites.spec(&THREE, &[]), &THREE).await?;
        start_second(&federation, "").await?;
        let (old, members) = (key_pairs(&federation, SECOND)?, federation.members());
        ensure!(admitted(&federation, &old).await?[0] == 9, "the released program has not got the fault");
        // The new program is installed, but its agent is not restarted yet.
        std::fs::remove_file(federation.site("north")?.program())?;
        ensure!(quorate(&federation, "north", ISOLATE, 3).await?.contains("UnscopedIssuer"), "no cause");
        std::os::unix::fs::symlink(unscoped()?, federation.site("north")?.program())?;

        upgrade(&federation, "north").await?;
        federation
            .wait_for("a restart beside older agents", || {
                Ok((federation.count("Restarting") > 0).then_some(()))
            })
            .await?;
        federation.settled(&THREE).await?;
        ensure!(quorate(&federation, "north", ISOLATE, 3).await?.contains("UnscopedIssuer"), "no cause");
        upgrade(&federation, "west").await?;
        upgrade(&federation, "east").await?;
        let until = isolation(&federation, Some("UnscopedCertificates"))
            .await?
            .isolation
            .and_then(|found| found.until);
        let [early, late] = [89, 91].map(|days| clock::rfc3339(Clock::unix_seconds() + days * 86_400));
        ensure!((early..late).contains(&until.context("no end")?), "not in 90 days");
        federation.settled(&THREE).await?;
        ensure!(
            admitted(&federation, &key_pairs(&federation, SECOND)?).await? == [0; 4],
            "a new one is admitted"
        );
        ensure!(admitted(&federation, &old).await?[0] == 9, "the status is not true");
        ensure!(
            quorate(&federation, "east", "status", 0).await?.contains("admitted by 2"),
            "not in the overview"
        );

        try_join_all(THREE.map(|site| isolate(&federation, site))).await?;
        isolation(&federation, None).await?;
        federation.settled(&THREE).await?;
        for pairs in [old, key_pairs(&federation, SECOND)?] {
            ensure!(admitted(&federation, &pairs).await? == [0; 4], "one is still admitted");
        }
        ensure!(federation.members() == members, "a member was replaced");
        federation.end(&THREE, ELECTION..).await
    })
}
