//! A `FederatedEtcd` that is deleted at one site or at all, or whose file is not found; and one that is created again.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome};
use quorate_harness::federation::TestFederation;
use quorate_harness::mesh::Site;
use quorate_harness::process::Kind;
use quorate_harness::sites::{FEDERATION, Sites, THREE, on_sites, record_file};
use quorate_harness::watch::Statuses;
use quorate_link::clock::Clock;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[],
    &[
        Case::new(
            "it_stops_when_it_is_gone_everywhere_and_resumes_on_its_data",
            it_stops_when_it_is_gone_everywhere_and_resumes_on_its_data,
        )
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6]),
        Case::new(
            "a_folder_that_is_not_what_it_was_deletes_nothing",
            a_folder_that_is_not_what_it_was_deletes_nothing,
        )
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6]),
        Case::new(
            "volumes_without_a_record_are_refused_with_what_can_be_done",
            volumes_without_a_record_are_refused_with_what_can_be_done,
        )
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6]),
    ],
);

const GONE: Duration = Duration::from_secs(30);

fn file(site: &Site) -> PathBuf {
    site.manifests().join(format!("{FEDERATION}.yaml"))
}

/// Whether a condition or the decision in the current status of this site contains these words.
fn reports(now: &Statuses, site: &str, words: &[&str]) -> bool {
    now.get(site).is_some_and(|status| {
        let has = |text: &str| words.iter().all(|word| text.contains(word));
        let line = |c: &quorate_core::condition::Condition| {
            has(&format!("{:?}={:?} {}: {}", c.kind, c.status, c.reason, c.message))
        };
        has(&status.decision) || status.conditions.iter().any(line)
    })
}

/// Waits until a line in the agent's log contains these words.
async fn logged(site: &Site, words: &[&str]) -> Result<()> {
    let clock = Clock::start();
    loop {
        let log = std::fs::read_to_string(site.log())?;
        if log.lines().any(|line| words.iter().all(|word| line.contains(word))) {
            return Ok(());
        }
        ensure!(clock.elapsed() < GONE, "no line with {words:?} in the log of {}:\n{log}", site.name);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn restart_agent(sites: &Sites, name: &str) -> Result<()> {
    sites.kill_agents(&[name]).await?;
    sites.start(name).await
}

fn data(site: &Site) -> PathBuf {
    site.member(FEDERATION, &format!("main-{}-0", site.name)).join("data/member/wal")
}

fn record(site: &Site) -> PathBuf {
    record_file(site, FEDERATION)
}

/// Deleted at one site after the other: this is drift until it is deleted at all of them. Then it is created again.
fn it_stops_when_it_is_gone_everywhere_and_resumes_on_its_data(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let spec = sites.spec(&THREE, &[]);
        for site in &sites.mesh.sites {
            // Otherwise the deletion would leave an empty folder.
            std::fs::write(site.manifests().join("README"), "the federations of this site\n")?;
        }
        let federation = TestFederation::three(sites).await?;
        let (members, etcds) = (federation.members(), federation.etcds());
        let uid = federation.watch.statuses()["east"].uid;

        std::fs::remove_file(file(federation.site("east")?))?;
        federation
            .until("both others to name east, and east to report what it waits for", |now| {
                let named = |site| reports(now, site, &["SpecAgreed=False", "SpecDeleted", "site east"]);
                named("west")
                    && named("north")
                    && reports(now, "east", &["SpecAgreed=False", "DeletionWaits"])
            })
            .await?;
        std::fs::remove_file(file(federation.site("west")?))?;
        federation
            .until("east to wait for north alone", |now| {
                reports(now, "east", &["DeletionWaits", "site north"])
                    && reports(now, "west", &["DeletionWaits", "site north"])
            })
            .await?;
        federation.writes().await?;
        ensure!(federation.etcds() == etcds, "an etcd was stopped although north still has it");

        let acknowledged = federation.writer.stop().await;
        // North declares the deletion by the name of the file.
        let north = federation.site("north")?;
        std::fs::rename(file(north), north.manifests().join(format!("{FEDERATION}.yaml.deleted")))?;
        let deleted =
            |now: &Statuses| THREE.iter().all(|site| reports(now, site, &["Ready=False", "Deleted"]));
        federation.until("every site to report the deletion", deleted).await?;
        for site in THREE {
            federation.gone(site, &[Kind::Member, Kind::Etcd], GONE).await?;
            ensure!(data(federation.site(site)?).exists(), "the data of {site} are gone");
        }
        for site in THREE {
            restart_agent(&federation, site).await?;
        }
        federation.until("every site to report it after a restart", deleted).await?;
        ensure!(federation.etcds().is_empty(), "a restart of the agents started {:?}", federation.etcds());

        std::fs::remove_file(north.manifests().join(format!("{FEDERATION}.yaml.deleted")))?;
        federation.apply(&spec)?;
        let now = federation.settled(&THREE).await?;
        ensure!(now["east"].uid == uid, "another uid");
        ensure!(federation.members() == members, "{members:?} became {:?}", federation.members());
        ensure!(federation.watch.cluster_ids().len() == 1, "{:?}", federation.watch.cluster_ids());
        let clients = federation.clients().await?;
        let proof = quorate_harness::verify::verify(&clients, acknowledged).await?;
        ensure!(proof.lost == 0, "{} of {acknowledged} keys are lost", proof.lost);
        let second = federation.start_writer().await?;
        ensure!(second.stop().await > 0, "no write");
        // Nothing runs in between: no live voter of three is two less than a majority.
        federation.end(&THREE, -2..).await
    })
}

/// Moves a folder aside; what is in its place looks like a mount point without its file system.
fn unmount(folder: &Path, with: Option<&str>) -> Result<()> {
    std::fs::rename(folder, folder.with_extension("aside"))?;
    if let Some(name) = with {
        std::fs::create_dir(folder)?;
        std::fs::write(folder.join(name), "not yours\n")?;
    }
    Ok(())
}

/// Folders that are empty, missing or replaced, at all sites at once: nothing stops, and each agent logs the reason.
fn a_folder_that_is_not_what_it_was_deletes_nothing(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let (members, etcds) = (federation.members(), federation.etcds());
        let (east, west, north) =
            (federation.site("east")?, federation.site("west")?, federation.site("north")?);
        std::fs::remove_file(file(east))?;
        unmount(&west.manifests(), Some("lost"))?;
        unmount(&north.manifests(), None)?;
        logged(east, &["main.yaml", "the folder is empty"]).await?;
        logged(west, &["main.yaml", "another one than before"]).await?;
        logged(north, &["federations", "No such file"]).await?;
        federation.writes().await?;
        ensure!(federation.etcds() == etcds, "an etcd was stopped");
        // An agent that starts now has no spec, and reports that; its member keeps running.
        for site in THREE {
            restart_agent(&federation, site).await?;
        }
        federation
            .until("a site to report the missing spec", |now| reports(now, "east", &["SpecAbsent"]))
            .await?;
        federation.writes().await?;
        ensure!(federation.etcds() == etcds, "an etcd was stopped after the agents were started again");

        federation.site("east")?.apply(FEDERATION, &federation.spec(&THREE, &[]))?;
        for site in [west, north] {
            let aside = site.manifests().with_extension("aside");
            if site.manifests().exists() {
                std::fs::remove_dir_all(site.manifests())?;
            }
            std::fs::rename(&aside, site.manifests()).context("mounting it again")?;
        }
        federation.settled(&THREE).await?;
        ensure!(federation.members() == members, "a member was replaced");
        federation.end(&THREE, 1..).await
    })
}

/// The records are lost, the volumes are not: no new cluster is bootstrapped over them.
fn volumes_without_a_record_are_refused_with_what_can_be_done(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let spec = sites.spec(&THREE, &[]);
        sites.start_settled().await?;
        let members: BTreeSet<String> = sites.members();
        for site in THREE {
            let site = sites.site(site)?;
            std::fs::rename(file(site), site.manifests().join(format!("{FEDERATION}.yaml.deleted")))?;
        }
        sites
            .until("every site to report the deletion", |now| {
                THREE.iter().all(|site| reports(now, site, &["Ready=False", "Deleted"]))
            })
            .await?;
        for name in THREE {
            sites.gone(name, &[Kind::Member, Kind::Etcd], GONE).await?;
            sites.mesh.run.kill(name, Kind::Agent);
            sites.gone(name, &[Kind::Agent], GONE).await?;
            let site = sites.site(name)?;
            std::fs::rename(record(site), site.folder.join("record.json"))?;
            std::fs::remove_file(site.manifests().join(format!("{FEDERATION}.yaml.deleted")))?;
        }
        sites.apply(&spec)?;
        sites.start_all().await?;
        sites
            .until("a refusal with its reason", |now| {
                THREE.iter().all(|site| reports(now, site, &["VolumesWithoutRecord", site]))
            })
            .await?;
        // The remedy from the status: the records are restored, and the cluster resumes.
        for name in THREE {
            let site = sites.site(name)?;
            sites.mesh.run.kill(name, Kind::Agent);
            sites.gone(name, &[Kind::Agent], GONE).await?;
            std::fs::rename(site.folder.join("record.json"), record(site))?;
        }
        sites.start_all().await?;
        sites.settled(&THREE).await?;
        ensure!(sites.members() == members, "{members:?} became {:?}", sites.members());
        let writer = sites.start_writer().await?;
        TestFederation::with_writer(sites, writer).end(&THREE, -2..).await
    })
}
