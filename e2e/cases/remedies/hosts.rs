//! Faults of a host that last: a damaged database, a stalled disk, a proxy, a wrong address or clock.

use std::fs::OpenOptions;
use std::net::Ipv4Addr;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use quorate_core::condition::Status;
use quorate_core::remedy::{Action, Fault};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::federation::TestFederation;
use quorate_harness::mesh::Site;
use quorate_harness::sites::{Sites, THREE, WAIT_TIMEOUT, on_loopback, on_sites};
use quorate_harness::skew::Skew;

use crate::support::operator::{ONE, operate};
use crate::support::remedy::remedies_of_any;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations, Suite::Reports],
    &[
        Case::new("a_damaged_database_is_replaced::first_pages", |minor| damaged(minor, |db| zero(db, 0, 2)))
            .gate(&[Minor::V3_6]),
        Case::new("a_damaged_database_is_replaced::other_pages", |minor| {
            damaged(minor, |db| zero(db, 8, 400))
        }),
        Case::new("a_damaged_database_is_replaced::cut_off", |minor| {
            damaged(minor, |db| Ok(OpenOptions::new().write(true).open(db)?.set_len(40_960)?))
        }),
        Case::new("a_damaged_database_is_replaced::deleted", |minor| {
            damaged(minor, |db| Ok(std::fs::remove_file(db)?))
        }),
        Case::new("a_voter_whose_disk_stalls_is_not_alive::its_log", |minor| {
            stalled(minor, Some(LOG), &["MemberStalled"])
        })
        .gate(&[Minor::V3_6]),
        // The status call of etcd waits for a commit of the database, if one was due when the disk stalled.
        Case::new("a_voter_whose_disk_stalls_is_not_alive::every_file", |minor| {
            stalled(minor, None, &["MemberStalled", "MemberUnresponsive"])
        }),
        Case::new("etcd_gets_no_proxy", proxy).on(&[Minor::V3_6]),
        Case::new("a_corrected_address_takes_effect", new_address).on(&[Minor::V3_6]),
        Case::new("a_corrected_clock_takes_effect", clock).on(&[Minor::V3_6]),
        Case::new("a_rotation_after_nine_years_makes_new_roots", late_rotation).on(&[Minor::V3_6]),
    ],
);

const PAGE: usize = 4_096;
const LOG: &str = "data/member/wal/0000000000000000-0000000000000000.wal";

fn zero(db: &Path, first: usize, pages: usize) -> Result<()> {
    Ok(OpenOptions::new()
        .write(true)
        .open(db)?
        .write_all_at(&vec![0; pages * PAGE], (first * PAGE) as u64)?)
}

/// The log of a follower stays whole, and is too short to rebuild its database from.
fn damaged(minor: Minor, damage: fn(&Path) -> Result<()>) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let spec = sites.spec(&THREE, &["etcd: {snapshotCount: 1000}"]);
        let federation = TestFederation::with_spec(sites, &spec, &THREE).await?;
        let [leader, follower, _] = federation.leader_and_followers().await?;
        let client = federation.client(&leader).await?.with_deadline(WAIT_TIMEOUT);
        for batch in 0..24 {
            let put = async |number| client.put(&format!("fruit/{batch}/{number}"), vec![b'x'; 1_000]).await;
            try_join_all((0..50).map(put)).await?;
        }
        let folder = federation.volume(&follower)?.join("data/member/snap");
        let is_snapshot = |file: std::fs::DirEntry| file.path().extension().is_some_and(|end| end == "snap");
        federation
            .wait_for("a raft snapshot", || {
                Ok(std::fs::read_dir(&folder)?.flatten().any(is_snapshot).then_some(()))
            })
            .await?;
        let old = federation.member(&follower)?;
        federation.kill_site(&follower).await?;
        damage(&folder.join("db"))?;
        federation.start(&follower).await?;
        federation.replaced(&follower, &old, &THREE).await?;
        ensure!(federation.archive(&follower)?.len() == 1, "the damaged directory is not in the archive");
        federation.end(&THREE, 0..=0).await
    })
}

/// Each sync of a follower takes 90 s: of one file in its volume, or of all.
fn stalled(minor: Minor, file: Option<&'static str>, reasons: &'static [&'static str]) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [leader, follower, _] = federation.leader_and_followers().await?;
        let (members, etcd) = (federation.members(), federation.etcd_at(&follower).await?);
        let mut strace = tokio::process::Command::new("strace");
        strace.args(["-f", "-qq", "-o", "/dev/null", "-e", "trace=fsync,fdatasync"]);
        strace.args(["-e", "inject=fsync,fdatasync:delay_enter=90s", "-p", &etcd.pid.to_string()]);
        if let Some(file) = file {
            strace.arg("-P").arg(federation.volume(&follower)?.join(file).canonicalize()?);
        }
        let mut strace = strace.kill_on_drop(true).spawn().context("cannot start strace")?;
        let repair = remedies_of_any(&federation, &leader, reasons, Action::Repair).await?.remove(0);
        ensure!((repair.site.as_ref(), repair.fault) == (Some(&follower), Some(Fault::Member)), "{repair:?}");
        let exposed =
            |status: &Status| status.arithmetic.alive == 2 && status.arithmetic.can_lose_members == 0;
        federation.until_executor("no tolerance", exposed).await?;
        federation.writes().await?;
        strace.kill().await?;
        federation.settled(&THREE).await?;
        ensure!(federation.members() == members, "a member was replaced");
        federation.end(&THREE, 0..).await
    })
}

/// Nothing listens at the address of the proxy.
fn proxy(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        sites.apply_voters(&THREE)?;
        let variables =
            ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY"].map(|name| (name, "http://127.0.0.1:3128"));
        for site in THREE {
            sites.start_with(site, |agent| _ = agent.envs(variables)).await?;
        }
        sites.settled(&THREE).await?;
        let writer = sites.start_writer().await?;
        TestFederation::with_writer(sites, writer).end_after_outage(&THREE, -1, -1..).await
    })
}

/// Writes the configurations and host names of all sites as if west had this address.
fn place_west(sites: &Sites, address: Ipv4Addr) -> Result<()> {
    let moved = |site: &Site| Site {
        address: if site.name == "west" { address } else { site.address },
        ..site.clone()
    };
    let all: Vec<Site> = sites.mesh.sites.iter().map(moved).collect();
    for site in &all {
        let others = all.iter().filter(|other| other.name != site.name);
        sites
            .mesh
            .configure(site, &others.map(|other| (other.name.clone(), other.mesh())).collect::<Vec<_>>())?;
        site.name_members(all.iter().map(|other| (other, other.address)))?;
    }
    Ok(())
}

/// Only the machine with the new address is restarted.
fn new_address(minor: Minor) -> Result<Outcome> {
    on_loopback(minor, &THREE, |sites| async move {
        let new = sites.site("west")?.address;
        place_west(&sites, Ipv4Addr::from_bits(new.to_bits() + 8))?;
        let spec = sites.one_voter_each(&THREE);
        let federation = TestFederation::with_spec(Arc::clone(&sites), &spec, &THREE).await?;
        let members = federation.members();
        federation.kill_site("west").await?;
        place_west(&sites, new)?;
        federation.start("west").await?;
        federation.serves("west").await?;
        federation.settled(&THREE).await?;
        ensure!(federation.members() == members, "a member was replaced");
        federation.end_after_outage(&THREE, 0, -2..).await
    })
}

/// An agent whose clock is ten weeks ahead renews its certificates, which are then not valid yet for the others.
fn clock(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let clocks = Skew::new(sites.folder().to_owned(), &sites.names)?;
        let federation = TestFederation::three(sites).await?;
        let [_, follower, _] = federation.leader_and_followers().await?;
        let (members, certificate) =
            (federation.members(), federation.site(&follower)?.state().join("pki/agent.crt"));
        let before = std::fs::read(&certificate)?;
        federation.kill_agents(&[&follower]).await?;
        clocks.set(&follower, "+70d")?;
        federation.start_with(&follower, |agent| clocks.rule(&follower, agent)).await?;
        federation
            .wait_for("a new certificate", || Ok((std::fs::read(&certificate)? != before).then_some(())))
            .await?;
        federation.until_executor("a missing voter", |status| status.arithmetic.alive == 2).await?;
        clocks.set(&follower, "+0")?;
        federation.settled(&THREE).await?;
        ensure!(federation.members() == members, "a member was replaced");
        federation.end(&THREE, 0..).await
    })
}

/// The first rotation has made the roots of the second one in advance.
fn late_rotation(minor: Minor) -> Result<Outcome> {
    operate(minor, &ONE, async |operator| {
        let clocks = Skew::new(operator.folder().to_owned(), &operator.names)?;
        let rotate = async || -> Result<u64> {
            operator.json("east", &["certs", "rotate", "--timeout", "90"]).await?;
            operator.json("east", &["certs", "rotate", "--continue", "--timeout", "90"]).await?;
            operator.json("east", &["certs", "status"]).await?["nextExpiry"].as_u64().context("no expiry")
        };
        operator.start("east").await?;
        let first = rotate().await?;
        operator.kill_agents(&ONE).await?;
        clocks.set("east", "+3285d")?;
        operator.start_with("east", |agent| clocks.rule("east", agent)).await?;
        let days = rotate().await?.saturating_sub(first) / 86_400;
        ensure!(days > 3_000, "the new roots last only {days} days longer");
        Ok(())
    })
}
