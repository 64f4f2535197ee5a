//! One site runs the program of the released commit, the others today's: `make compat`. East coordinates the bootstrap
//! and leads at first, so each case runs once with the old program there and once with it at a follower.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::programs::released;
use quorate_harness::sites::{FOUR, Sites, THREE, backup_folder, on_sites};
use quorate_harness::socket;
use quorate_harness::watch::Statuses;

use quorate_harness::federation::TestFederation;

use crate::support::operator::eventually;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Compat],
    &[
        Case::new("old_leads::bootstrap_and_replacement", |minor| beside(minor, "east", replacement))
            .on(&[Minor::V3_6]),
        Case::new("old_follows::bootstrap_and_replacement", |minor| beside(minor, "north", replacement))
            .on(&[Minor::V3_6]),
        Case::new("old_leads::move", |minor| beside(minor, "east", swap)).on(&[Minor::V3_6]),
        Case::new("old_follows::move", |minor| beside(minor, "north", swap)).on(&[Minor::V3_6]),
        Case::new("old_leaves_and_returns::move", |minor| beside(minor, "west", swap)).on(&[Minor::V3_6]),
        Case::new("old_leads::backup", |minor| beside(minor, "east", backup)).on(&[Minor::V3_6]),
        Case::new("old_follows::backup", |minor| beside(minor, "north", backup)).on(&[Minor::V3_6]),
        Case::new("old_leads::a_joiner_waits_for_its_name", |minor| beside(minor, "east", nameless))
            .on(&[Minor::V3_6]),
        Case::new("old_follows::refuses_a_role", |minor| beside(minor, "north", role)).on(&[Minor::V3_6]),
        Case::new("old_leads::records", |minor| beside(minor, "east", records)).on(&[Minor::V3_6]),
    ],
);

/// From its next start on the agent of this site, and of no other, is the old program.
fn old_at(sites: &Sites, old: &str) -> Result<()> {
    for site in sites.mesh.sites.iter().filter(|site| site.program().exists()) {
        std::fs::remove_file(site.program())?;
    }
    Ok(std::os::unix::fs::symlink(released()?, sites.site(old)?.program())?)
}

/// Checks that the running agent of exactly this site is the old program.
fn runs_old(sites: &Sites, old: &str) -> Result<()> {
    let released = released()?.canonicalize()?;
    for name in THREE {
        let agents = sites.mesh.run.of(name, quorate_harness::process::Kind::Agent);
        let program = std::fs::read_link(format!("/proc/{}/exe", agents.first().context("no agent")?.pid))?;
        ensure!((program == released) == (name == old), "{name} runs {}", program.display());
    }
    Ok(())
}

fn beside(
    minor: Minor,
    old: &str,
    case: impl AsyncFnOnce(&TestFederation) -> Result<()> + Send,
) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        old_at(&sites, old)?;
        let federation =
            TestFederation::with_spec(Arc::clone(&sites), &sites.spec(&THREE, &[]), &THREE).await?;
        runs_old(&sites, old)?;
        case(&federation).await?;
        // During an election fewer than a majority may agree on a leader.
        federation.end(&THREE, -1..=1).await
    })
}

async fn replace(federation: &TestFederation, site: &str) -> Result<()> {
    let slot = format!("{site}-0");
    let old = federation.id(&slot)?;
    federation.wipe(site)?;
    federation.until("another member there", |_| federation.id(&slot).is_ok_and(|id| id != old)).await?;
    federation.settled(&THREE).await.map(drop)
}

/// The data of a follower are lost, then those of the leader.
async fn replacement(federation: &TestFederation) -> Result<()> {
    replace(federation, "north").await?;
    replace(federation, "east").await
}

async fn swap(federation: &TestFederation) -> Result<()> {
    let (there, back) = (federation.spec(&["east", "north", "south"], &[]), federation.spec(&THREE, &[]));
    federation.change(&there, &["east-0", "north-0", "south-0"]).await?;
    federation.change(&back, &THREE).await
}

/// Every site gets the backup of writes made after the bootstrap, and both programs verify every copy.
async fn backup(federation: &TestFederation) -> Result<()> {
    let reached = federation.site("east")?.client().await?.status().await?.header.revision.cast_unsigned();
    let saved = |now: &Statuses| {
        let backups = THREE.iter().filter_map(|site| Some(&now.get(*site)?.backup));
        backups.filter(|backup| backup.sites.len() == 3 && backup.revision > Some(reached)).count() == 3
    };
    federation.until("a later backup at all sites", saved).await?;
    for (reader, holder) in
        ["east", "north"].into_iter().flat_map(|reader| THREE.map(|holder| (reader, holder)))
    {
        let mut verify = federation.mesh.command(federation.site(reader)?);
        let output = verify
            .stderr(std::process::Stdio::piped())
            .args(["snapshot", "verify"])
            .arg(backup_folder(federation.site(holder)?))
            .output()?;
        ensure!(
            output.status.success(),
            "{reader} reads {holder}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    Ok(())
}

/// Two sites exchange their programs: each opens the record that the other has written, and acts on it.
async fn records(federation: &TestFederation) -> Result<()> {
    let ids = federation.members();
    federation.kill_agents(&["east", "north"]).await?;
    old_at(federation, "north")?;
    for site in ["east", "north"] {
        federation.start(site).await?;
    }
    runs_old(federation, "north")?;
    replace(federation, "west").await?;
    ensure!(federation.members().intersection(&ids).count() == 2, "an intact member was replaced");
    let rebuilt = federation.history().into_iter().find(|logged| logged.event == "RecordRecovered");
    ensure!(rebuilt.is_none(), "a record was not read: {rebuilt:?}");
    Ok(())
}

/// The old program publishes no address. The status has the name that a joiner lacks, and the join goes on once it resolves.
async fn nameless(federation: &TestFederation) -> Result<()> {
    let hosts = federation.site("south")?.hosts();
    let (known, there) = (std::fs::read_to_string(&hosts)?, ["east", "north", "south"]);
    federation.forget_name("south", "east")?;
    federation.apply_voters(&there)?;
    federation.reported(&["PeerDNSUnresolved", "main-east-0.east.quorate.test", "south"]).await?;
    ensure!(federation.etcds_at("south").is_empty(), "etcd was started without the name of the leader");
    federation.writes().await?;
    std::fs::write(hosts, known)?;
    federation.settled(&there).await?;
    federation.change(&federation.spec(&THREE, &[]), &THREE).await
}

/// The old program names the field that it does not know, and never takes that file for the one without it.
async fn role(federation: &TestFederation) -> Result<()> {
    let (members, before) = (federation.members(), federation.generation());
    let digest = |now: &Statuses, site: &str| now.get(site).and_then(|status| status.digest);
    let old = digest(&federation.watch.statuses(), "north");
    federation.apply(&federation.spec(&["east", "north, role: Tiebreaker", "west"], &[]))?;
    eventually(async || {
        let (_, report) = socket::get(&federation.site("north")?.socket(), "/v1/site").await?;
        let problems = serde_json::from_slice::<serde_json::Value>(&report)?["problems"].to_string();
        ensure!(problems.contains("clusters[1].role"), "{problems}");
        Ok(())
    })
    .await?;
    federation.effective(&["east".to_owned(), "west".to_owned()], before).await?;
    federation.reported(&["east: SpecAgreed=False", "north"]).await?;
    federation.writes().await?;
    let now = federation.watch.statuses();
    ensure!(
        digest(&now, "north") == old && digest(&now, "east") != old,
        "north has taken the role for something else"
    );
    federation.change(&federation.spec(&THREE, &[]), &THREE).await?;
    ensure!(federation.members() == members, "a member was replaced");
    Ok(())
}
