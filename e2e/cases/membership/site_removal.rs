//! Sites that are removed from the spec, and return.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::{ConditionStatus, ConditionType, Status};
use quorate_harness::case::{Case, Cases, Minor, Outcome};
use quorate_harness::federation::TestFederation;
use quorate_harness::mesh::Site;
use quorate_harness::process::Kind;
use quorate_harness::sites::{FEDERATION, FOUR, Sites, THREE, on_sites};
use quorate_harness::watch::{Statuses, member_ids};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[],
    &[
        Case::new(
            "a_site_is_swapped_and_returns_with_a_new_member",
            a_site_is_swapped_and_returns_with_a_new_member,
        )
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6]),
        Case::new(
            "the_leaders_site_is_removed_although_its_own_manifest_names_it",
            the_leaders_site_is_removed_although_its_own_manifest_names_it,
        )
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6]),
        Case::new(
            "a_site_that_was_down_learns_of_its_removal_and_archives_its_data",
            a_site_that_was_down_learns_of_its_removal_and_archives_its_data,
        )
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6]),
        Case::new("everything_moves_to_two_other_sites", everything_moves_to_two_other_sites)
            .on(&[Minor::V3_6])
            .gate(&[Minor::V3_6]),
    ],
);

const GONE: Duration = Duration::from_secs(20);
/// The voters after everything has moved.
const MOVED: [&str; 3] = ["north", "north", "south"];
const AFTER: [&str; 3] = ["east", "north", "south"];

/// Whether the site reports its removal, and no member of the federation.
fn reports_retired(now: &Statuses, site: &str) -> bool {
    now.get(site).is_some_and(|status| {
        let ready = |c: &quorate_core::condition::Condition| {
            c.kind == ConditionType::Ready && c.status == ConditionStatus::False && c.reason == "Retired"
        };
        status.members.is_empty() && status.conditions.iter().any(ready)
    })
}

/// Whether each of these sites knows exactly these sites, and reaches all of them.
fn complete(now: &Statuses, names: &[&str]) -> bool {
    let alone = |status: &Status| {
        let mut known: Vec<&str> = status.sites.iter().map(|s| s.name.as_str()).collect();
        let mut wanted = names.to_vec();
        known.sort_unstable();
        wanted.sort_unstable();
        let reachable = |c: &quorate_core::condition::Condition| {
            c.kind == ConditionType::PeersReachable && c.status == ConditionStatus::True
        };
        known == wanted && status.conditions.iter().any(reachable)
    };
    names.iter().all(|site| now.get(*site).is_some_and(alone))
}

fn volume(site: &Site) -> PathBuf {
    site.member(FEDERATION, &format!("main-{}-0", site.name))
}

/// The entries in the archive of a site's volume.
fn archive(site: &Site) -> Result<Vec<String>> {
    let folder = volume(site).join("archive");
    let entries = std::fs::read_dir(&folder).with_context(|| format!("no {}", folder.display()))?;
    Ok(entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect())
}

/// Checks that nothing of the federation runs at the site, and that its data are archived under their member's id.
async fn has_left(sites: &Sites, site: &str, id: &str) -> Result<()> {
    sites.gone(site, &[Kind::Etcd, Kind::Member], GONE).await?;
    let kept = archive(sites.site(site)?)?;
    ensure!(kept.iter().any(|name| name.starts_with(&format!("removed-{id}-"))), "{id} is not in {kept:?}");
    ensure!(!volume(sites.site(site)?).join("data").exists(), "a data directory is left at {site}");
    Ok(())
}

fn only_id(now: &Statuses, site: &str) -> Result<String> {
    member_ids(now, site).pop_first().with_context(|| format!("no member at {site}"))
}

fn a_site_is_swapped_and_returns_with_a_new_member(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let old = only_id(&federation.watch.statuses(), "west")?;

        federation.change(&federation.spec(&AFTER, &[]), &AFTER).await?;
        federation
            .until("west to report that it was removed, and the others to be complete", |now| {
                reports_retired(now, "west") && complete(now, &AFTER)
            })
            .await?;
        has_left(&federation, "west", &old).await?;
        federation.writes().await?;

        federation.change(&federation.spec(&THREE, &[]), &THREE).await?;
        let now = federation
            .until("south to report that it was removed", |now| {
                reports_retired(now, "south") && complete(now, &THREE)
            })
            .await?;
        let new = only_id(&now, "west")?;
        ensure!(new != old, "west came back under the id that was removed");
        ensure!(now["west"].generation.0 == 3, "{}", now["west"].generation);
        federation.end(&THREE, 1..).await
    })
}

/// The leader's site is removed although its local manifest still names it: the majority of the others decides.
fn the_leaders_site_is_removed_although_its_own_manifest_names_it(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let leaver = federation.leader().await?;
        let old = only_id(&federation.watch.statuses(), &leaver)?;
        let stay: Vec<&str> = FOUR.into_iter().filter(|site| *site != leaver).collect();
        let spec = federation.spec(&stay, &[]);
        for site in &stay {
            federation.site(site)?.apply(FEDERATION, &spec)?;
        }
        federation.settled(&stay).await?;
        federation
            .until("the old site to report that, and the others to be complete", |now| {
                reports_retired(now, &leaver) && complete(now, &stay)
            })
            .await?;
        has_left(&federation, &leaver, &old).await?;
        federation.end(&stay, 1..).await
    })
}

/// S05: a site is down while it and its member are removed, and returns with its old directory.
fn a_site_that_was_down_learns_of_its_removal_and_archives_its_data(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let old = only_id(&federation.watch.statuses(), "west")?;
        federation.mesh.run.kill_site("west")?;
        federation.gone("west", &[Kind::Agent, Kind::Member, Kind::Etcd], GONE).await?;
        // etcd refuses a fourth voter while one of three is down, so the operator declares the unreachable member lost.
        let lost = format!("east, lostMembers: [\"{old}\"]");
        let spec = federation.spec(&[&lost, "north", "south"], &[]);
        for site in AFTER {
            federation.site(site)?.apply(FEDERATION, &spec)?;
        }
        federation.settled(&AFTER).await?;

        let west = federation.site("west")?;
        federation.mesh.start(west)?;
        federation.mesh.up(west, GONE).await?;
        federation
            .until("west to report that it was removed", |now| {
                reports_retired(now, "west") && complete(now, &AFTER)
            })
            .await?;
        has_left(&federation, "west", &old).await?;
        // A restarted agent remembers its removal.
        federation.mesh.run.kill("west", Kind::Agent);
        federation.gone("west", &[Kind::Agent], GONE).await?;
        federation.mesh.start(west)?;
        federation.mesh.up(west, GONE).await?;
        federation.until("west to remember it", |now| reports_retired(now, "west")).await?;
        has_left(&federation, "west", &old).await?;
        federation.settled(&AFTER).await?;
        federation.end(&AFTER, 0..).await
    })
}

/// Everything moves from two sites to two others, which have the manifest first: no second cluster is bootstrapped.
fn everything_moves_to_two_other_sites(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let before = sites.spec(&["east", "west"], &[]);
        let after = sites.spec(&["north", "south"], &[]);
        for site in ["east", "west"] {
            sites.site(site)?.apply(FEDERATION, &before)?;
        }
        sites.start_all().await?;
        sites.settled(&["east", "east", "west"]).await?;
        let writer = sites.start_writer().await?;
        sites.observer.forget();
        for site in ["north", "south"] {
            sites.site(site)?.apply(FEDERATION, &after)?;
        }
        sites.reported(&["north", "NameTaken"]).await?;
        ensure!(sites.watch.cluster_ids().len() == 1, "a second cluster exists");
        sites.apply(&after)?;
        // Nine steps, with five seconds between two of them.
        let at = |now: &Statuses, site: &str| !member_ids(now, site).is_empty();
        sites.until("members at both new sites", |now| at(now, "north") && at(now, "south")).await?;
        sites.settled(&MOVED).await?;
        sites
            .until("both old sites to report their removal", |now| {
                reports_retired(now, "east")
                    && reports_retired(now, "west")
                    && complete(now, &["north", "south"])
            })
            .await?;
        TestFederation::with_writer(sites, writer).end(&MOVED, 1..).await
    })
}
