//! One cluster is bootstrapped, and only when all sites agree.

#![expect(clippy::unwrap_used, reason = "a panic fails the case")]

use std::net::SocketAddr;

use anyhow::Result;
use quorate_core::condition::{ConditionStatus, ConditionType, Status};
use quorate_harness::case::{Case, Cases, Minor, Outcome};
use quorate_harness::federation::TestFederation;
use quorate_harness::mesh::{MESH_PORT, manifest};
use quorate_harness::relay::Relay;
use quorate_harness::sites::{FEDERATION, Sites, THREE, on_loopback};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[],
    &[Case::new(
        "cut_off_sites_start_nothing_and_become_one_cluster_when_healed",
        cut_off_sites_start_nothing_and_become_one_cluster_when_healed,
    )
    .on(&[Minor::V3_6])
    .gate(&[Minor::V3_6])],
);

/// The part of a status that is the same at every site.
fn picture(status: &Status) -> serde_json::Value {
    let mut value = serde_json::to_value(status).unwrap();
    let object = value.as_object_mut().unwrap();
    object.remove("observedFrom");
    for member in object.get_mut("members").unwrap().as_array_mut().unwrap() {
        // The size changes between two requests.
        member.as_object_mut().unwrap().remove("dbSize");
    }
    value
}

/// Puts a relay into each direction of each link between two agents, all of them cut.
async fn cut_off(sites: &Sites) -> Result<Vec<Relay>> {
    let mut links = Vec::new();
    for (number, from) in (1_u8..).zip(&sites.mesh.sites) {
        let mut peers = Vec::new();
        for to in sites.mesh.sites.iter().filter(|to| to.name != from.name) {
            // 127.77.100 + from.<third part of to>
            let [a, b, c, _] = to.address.octets();
            let address = SocketAddr::from(([a, b, 100 + number, c], MESH_PORT));
            let relay = Relay::cut_off(address, SocketAddr::from((to.address, MESH_PORT))).await?;
            peers.push((to.name.clone(), relay.address.to_string()));
            links.push(relay);
        }
        sites.mesh.configure(from, &peers)?;
    }
    Ok(links)
}

fn cut_off_sites_start_nothing_and_become_one_cluster_when_healed(minor: Minor) -> Result<Outcome> {
    on_loopback(minor, &THREE, |sites| async move {
        sites.apply(&manifest(FEDERATION, &sites.names))?;
        let links = cut_off(&sites).await?;
        sites.start_all().await?;

        let waits = |status: &Status, me: &str| {
            let reported = |other: &&String| {
                let named = |text: &str| text.contains(other.as_str());
                status.conditions.iter().any(|c| c.reason == "WaitingForClusters" && named(&c.message))
            };
            sites.names.iter().filter(|other| *other != me).any(|other| reported(&other))
        };
        sites
            .until("WaitingForClusters with the name of a missing site, in each site", |now| {
                now.len() == 3 && now.iter().all(|(site, status)| waits(status, site))
            })
            .await?;
        assert_eq!(sites.etcds(), []);
        for site in &sites.mesh.sites {
            assert!(!site.member(FEDERATION, &format!("main-{}-0", site.name)).join("data").exists());
        }

        links.iter().for_each(Relay::heal);
        sites.settled(&THREE).await?;
        assert_eq!(sites.watch.cluster_ids().len(), 1);
        assert_eq!(sites.etcds().len(), 3);

        let same = sites
            .until("the same picture in all sites", |now| {
                let mut pictures = now.values().map(picture);
                let first = pictures.next();
                now.len() == 3 && pictures.all(|other| Some(other) == first)
            })
            .await?;
        let status = same.values().next().unwrap();
        let condition = |kind| status.conditions.iter().find(|c| c.kind == kind).map(|c| c.status);
        assert_eq!(condition(ConditionType::Ready), Some(ConditionStatus::True));
        assert_eq!(condition(ConditionType::Quorate), Some(ConditionStatus::True));
        assert_eq!((status.arithmetic.voters, status.arithmetic.margin), (3, 1));
        assert_eq!(status.arithmetic.can_lose_clusters.len(), 3);
        let writer = sites.start_writer().await?;
        TestFederation::with_writer(sites, writer).end(&THREE, 0..).await
    })
}
