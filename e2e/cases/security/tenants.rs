//! A federation that takes the uid of another one gets neither its ports nor its backups (rule I22).

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::federation::TestFederation;
use quorate_harness::sites::{FEDERATION, THREE, WAIT_TIMEOUT, on_sites};

use crate::support::tenants::{SECOND, admitted, apply_second, isolation, key_pairs, start_second};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Hostile],
    &[
        Case::new("no_key_of_another_federation_is_admitted", keys).gate(&[Minor::V3_6]),
        Case::new("no_backup_of_another_federation_is_restored", backups).on(&[Minor::V3_6]),
    ],
);

fn keys(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let uid = federation.settled(&THREE).await?["east"].uid.context("no uid")?;
        start_second(&federation, &format!("  restore: {{mode: Empty, confirm: {uid}/7}}\n")).await?;
        let own = admitted(&federation, &key_pairs(&federation, FEDERATION)?).await?;
        ensure!(own[0] >= 9 && own[1] == 9, "its own members are not admitted: {own:?}");
        let other = admitted(&federation, &key_pairs(&federation, SECOND)?).await?;
        ensure!(other == [0; 4], "admitted at client port, peer port, supervisor and agent: {other:?}");
        isolation(&federation, None).await?;
        federation.end(&THREE, 1..).await
    })
}

fn backups(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let store = sites.folder().join("store");
        let backup = format!("backup: {{store: \"file://{}\"}}", store.display());
        let spec = sites.spec(&THREE, &[&backup]);
        let federation = TestFederation::with_spec(sites, &spec, &THREE).await?;
        let uid = federation.settled(&THREE).await?["east"].uid.context("no uid")?;
        let stored = || Ok(store.join(format!("q1/{uid}/manifest")).exists().then_some(()));
        federation.wait_for("a backup in the store", stored).await?;
        let second = apply_second(
            &federation,
            &format!("  {backup}\n  restore: {{mode: Snapshot, confirm: {uid}/7}}\n"),
        )?;
        let refused = second.until("a refusal", WAIT_TIMEOUT, |now| {
            now.len() == 3 && now.values().all(|status| format!("{status:?}").contains("StoreForbidden"))
        });
        ensure!(refused.await?.values().all(|status| status.members.is_empty()), "it has a member");
        for site in &federation.mesh.sites {
            let copies = site.state().join(format!("backups/demo.{SECOND}/q1/{uid}/data"));
            ensure!(!copies.exists(), "{} has fetched files", site.name);
        }
        federation.end(&THREE, 1..).await
    })
}
