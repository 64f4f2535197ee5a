//! Manifests with mistakes, and files that are no manifests.

use anyhow::{Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::mesh::NAMESPACE;
use quorate_harness::sites::FEDERATION;
use quorate_harness::socket;

use crate::support::neighbours::{Neighbours, OTHER, single, with_neighbours};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::BadInput],
    &[
        Case::new("mistakes", mistakes).on(&[Minor::V3_6]).gate(&[Minor::V3_6]),
        Case::new("files", files).on(&[Minor::V3_6]),
        Case::new("unknown_sites", unknown_sites).on(&[Minor::V3_6]),
    ],
);

/// Applies a file in place of the good one of `main`: the log names file, place and remedy, and nothing changes.
async fn refused(neighbours: &Neighbours, spec: &str, words: &[&str]) -> Result<()> {
    neighbours.east()?.apply(FEDERATION, spec)?;
    let mut all = vec!["a manifest cannot be used", "main.yaml"];
    all.extend(words);
    neighbours.logged(&all).await?;
    neighbours.unchanged().await
}

fn mistakes(minor: Minor) -> Result<Outcome> {
    with_neighbours(minor, |neighbours| async move {
        let good = single(&neighbours, FEDERATION);
        let clusters = "clusters: [{name: east}]";
        let with = |clusters: &str| good.replace("clusters: [{name: east}]", clusters);
        ensure!(good.contains(clusters), "the good file has changed: {good}");

        refused(&neighbours, &good.replace("members: 1", "membres: 1"), &["membres", "members"]).await?;
        refused(&neighbours, &with("clusters: [{name: east}, {name: east}]"), &["clusters[1]", "east"])
            .await?;
        refused(
            &neighbours,
            &with("clusters: [{name: east, zones: [z9]}]"),
            &["clusters[0].zones", "z9", "default"],
        )
        .await?;
        refused(&neighbours, &with("clusters: []"), &["clusters"]).await?;
        refused(&neighbours, &good.replace("members: 1", "members: 2"), &["members", "odd"]).await?;
        refused(&neighbours, &good.replace("members: 1", "members: -3"), &["members"]).await?;
        refused(&neighbours, &good.replace("members: 1", "members: many"), &["members"]).await?;
        refused(&neighbours, &good.replace("  allowSingleVoter: true\n", ""), &["allowSingleVoter"]).await?;
        refused(&neighbours, &good.replace("v1alpha1", "v9"), &["v9"]).await?;
        refused(&neighbours, &with("clusters: [{name: East_1}]"), &["East_1"]).await?;
        refused(&neighbours, &good.replace("spec:", "spec: [:"), &["line"]).await?;

        // The good file is accepted again, and it is the one that is effective anyway.
        neighbours.east()?.apply(FEDERATION, &good)?;
        neighbours.unchanged().await
    })
}

/// Files that are no manifest at all, beside the good ones.
fn files(minor: Minor) -> Result<Outcome> {
    with_neighbours(minor, |neighbours| async move {
        let folder = neighbours.east()?.manifests();
        std::fs::write(folder.join("binary.yaml"), [0x89, 0xff, 0xfe, 0x00, 0x01])?;
        neighbours.logged(&["a manifest cannot be used", "binary.yaml", "UTF-8"]).await?;
        // One character in UTF-16.
        std::fs::write(folder.join("wide.yaml"), [0xff, 0xfe, 0x00, 0x01])?;
        neighbours.logged(&["a manifest cannot be used", "wide.yaml", "not a FederatedEtcd"]).await?;
        std::fs::write(folder.join("large.yaml"), vec![b'#'; 3 * 1024 * 1024])?;
        neighbours.logged(&["a manifest cannot be used", "large.yaml", "too large"]).await?;
        std::fs::write(folder.join("twice.yaml"), single(&neighbours, OTHER))?;
        neighbours.logged(&["a manifest cannot be used", "described", "already"]).await?;
        std::fs::create_dir(folder.join("folder.yaml"))?;
        std::os::unix::fs::symlink("loop.yaml", folder.join("loop.yaml"))?;
        neighbours.unchanged().await?;

        // The whole folder is removed: that is never a deletion.
        let aside = folder.with_extension("aside");
        std::fs::rename(&folder, &aside)?;
        neighbours.logged(&["a manifest cannot be used", "nothing is changed"]).await?;
        neighbours.unchanged().await?;
        std::fs::create_dir(&folder)?;
        neighbours
            .logged(&["a manifest cannot be used", "no *.yaml file in it", "nothing is changed"])
            .await?;
        neighbours.unchanged().await?;
        std::fs::remove_dir(&folder)?;
        std::fs::rename(&aside, &folder)?;
        neighbours.unchanged().await
    })
}

/// A new federation that names a site which is no peer: it waits and names that site; nothing is started for it.
fn unknown_sites(minor: Minor) -> Result<Outcome> {
    with_neighbours(minor, |neighbours| async move {
        let spec = neighbours.spec(&["east", "mars"], &[]).replace("{name: main,", "{name: far,");
        neighbours.east()?.apply("far", &spec)?;
        neighbours.reports("far", &["WaitingForClusters", "mars"]).await?;
        neighbours.reports("far", &["mars", "peer"]).await?;
        let status = socket::status(&neighbours.east()?.socket(), NAMESPACE, "far").await?;
        ensure!(status.members.is_empty() && status.cluster_id.is_none(), "it was created: {status:#?}");
        neighbours.unchanged().await
    })
}
