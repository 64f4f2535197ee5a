//! etcd changes its version under load: `make day2`.

use std::fs::File;

use anyhow::{Context as _, Result, ensure};
use etcd_client::UserAddOptions;
use quorate_core::condition::Status;
use quorate_core::id::Revision;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::programs::{built, etcd};
use quorate_harness::sites::{FEDERATION, THREE, executes, on_sites};
use quorate_harness::verify::verify;

use quorate_snapshot::bolt::Edit;
use quorate_snapshot::inspect;

use crate::support::planned::{self, GAPS, end};
use crate::support::versions::{begin, install, program_that_exits, programs, reach, running, want};
use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Day2],
    &[
        Case::new("patch::a_newer_one_with_authentication", patch).on(&[Minor::V3_6]).measures(GAPS),
        Case::new("ladder::up_and_down_with_an_agent_killed_in_each_step", ladder)
            .on(&[Minor::V3_5])
            .measures(GAPS),
        Case::new("lost_disk::between_two_minors", lost_disk).measures(GAPS),
        Case::new("checks::refuse_before_the_first_restart", checks).on(&[Minor::V3_6]).measures(GAPS),
        Case::new("checks::name_the_row_of_a_removed_member", stale_row).on(&[Minor::V3_5]).measures(GAPS),
        Case::new("checks::s33_promotion_not_in_raft", s33).on(&[Minor::V3_5]).measures(GAPS),
        Case::new("rollback::from_a_member_that_does_not_start", rollback)
            .on(&[Minor::V3_5])
            .gate(&[Minor::V3_5])
            .measures(GAPS),
    ],
);

/// This one ends in another etcd cluster, which no planned work does.
pub(super) const RESTORES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[Case::new("restore::refuses_a_newer_backup", newer_backup).on(&[Minor::V3_6]).gate(&[Minor::V3_6])],
);

const AT_ONCE: &str = "update: {soakSeconds: 0}";
const DOWN: &str = "update: {soakSeconds: 0, allowDowngrade: true}";

/// Enables authentication as an operator does, with a user for the application.
async fn authenticate(federation: &TestFederation) -> Result<()> {
    let mut etcd = federation.site("east")?.client().await?.streams().await?;
    for user in ["root", "demo"] {
        etcd.user_add(user, "", Some(UserAddOptions::new().with_no_pwd())).await?;
        etcd.user_grant_role(user, "root").await?;
    }
    etcd.auth_enable().await?;
    federation.writes().await
}

fn patch(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let newer = built("3.6.17")?;
        let federation = begin(sites, minor).await?;
        authenticate(&federation).await?;
        let (members, begun) = (federation.members(), federation.now());
        install(&federation, &THREE, "3.6.17", &newer)?;
        want(&federation, "3.6.17", &[AT_ONCE])?;
        reach(&federation, "3.6.17").await?;
        let counts = ["Restarting", "LeaderMoved"].map(|event| federation.count(event));
        ensure!(counts == [3, 1] && federation.members() == members, "{:#?}", federation.events());
        end(federation, begun).await
    })
}

fn ladder(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let (middle, top) = (etcd(Minor::V3_6)?, built("3.7.4")?);
        let federation = begin(sites, minor).await?;
        install(&federation, &THREE, "3.6", &middle)?;
        install(&federation, &THREE, "3.7", &top)?;
        let (members, begun) = (federation.members(), federation.now());
        // The agent that dies: the executor or another one, after so many restarts have begun.
        for (version, executor, restarts) in
            [("3.6", true, 1), ("3.7", false, 3), ("3.6", true, 2), ("3.5", false, 1)]
        {
            let before = federation.count("Restarting");
            want(&federation, version, &[DOWN])?;
            let far = || Ok((federation.count("Restarting") >= before + restarts).then_some(()));
            federation.wait_for("a restart", far).await?;
            let restarting = federation
                .events()
                .into_iter()
                .rfind(|logged| logged.event == "Restarting")
                .context("none")?;
            let site = if executor { federation.leader().await? } else { restarting.site };
            federation.kill_agents(&[&site]).await?;
            federation.start(&site).await?;
            reach(&federation, version).await?;
        }
        ensure!(federation.members() == members, "a member was replaced");
        ensure!(federation.count("DowngradeEnabled") == 2, "{:#?}", federation.events());
        end(federation, begun).await
    })
}

/// One follower runs the next minor, or from 3.7 the previous one, when the other one loses its disk.
fn lost_disk(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let (next, folder) = match minor {
            Minor::V3_5 | Minor::V3_7 => ("3.6", etcd(Minor::V3_6)?),
            Minor::V3_6 => ("3.7", built("3.7.4")?),
        };
        let federation = begin(sites, minor).await?;
        let begun = federation.now();
        install(&federation, &THREE, next, &folder)?;
        want(&federation, next, &["update: {soakSeconds: 600, allowDowngrade: true}"])?;
        let mixed = federation
            .until("one upgraded voter", |now| now.values().filter(executes).any(|s| running(s, next) == 1))
            .await?;
        let members = &mixed.values().find(executes).context("no executor")?.members;
        let old =
            members.iter().find(|m| !m.leader && !m.version.starts_with(next)).context("no old follower")?;
        federation.wipe(&old.site)?;
        federation.reported(&["Frozen=True", "MixedVersions"]).await?;
        ensure!(federation.steps() == ["SpecActivated"], "{:?}", federation.steps());
        let exception = format!("override: {{rule: I13, operation: ReplaceDead/{}, by: ann}}", old.id);
        want(&federation, next, &[DOWN, &exception])?;
        reach(&federation, next).await?;
        ensure!(!federation.members().contains(&old.id), "{} is still listed", old.id);
        end(federation, begun).await
    })
}

/// Runs the command of the how-to page at north.
async fn ask(federation: &TestFederation, code: i32, words: &[&str]) -> Result<()> {
    planned::run(federation, ("operate/upgrade-etcd.md", 0), code, words).await
}

fn checks(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let (unsafe_one, good) = (etcd(Minor::V3_7)?, built("3.7.4")?);
        let federation = begin(sites, minor).await?;
        let (etcds, begun) = (federation.etcds(), federation.now());
        install(&federation, &["east", "north"], "3.7", &good)?;
        ask(&federation, 3, &["not possible", "EtcdMissing", "site west", "remedy"]).await?;
        install(&federation, &["west"], "3.7", &good)?;
        ask(&federation, 0, &["possible; set", "3.7.4", "3. Restart", "point of no return"]).await?;
        std::fs::remove_file(programs(&federation, "west").join("etcd-3.7"))?;
        want(&federation, "3.7", &["update: {pause: true}"])?;
        federation.reported(&["EtcdMissing", "west"]).await?;
        install(&federation, &["west"], "3.7", &unsafe_one)?;
        federation.reported(&["VersionUnsafe", "west", "3.7.3", "3.7.4"]).await?;
        install(&federation, &["west"], "3.7", &good)?;
        federation.reported(&["UpdatePaused"]).await?;
        install(&federation, &THREE, "3.5", &etcd(Minor::V3_5)?)?;
        want(&federation, "3.5", &[])?;
        federation.reported(&["DowngradeNotAllowed"]).await?;
        want(&federation, "3.6", &[])?;
        reach(&federation, "3.6").await?;
        ensure!(federation.etcds() == etcds, "an etcd was restarted: {:#?}", federation.events());
        end(federation, begun).await
    })
}

fn stale_row(minor: Minor) -> Result<Outcome> {
    let zombie =
        |rows: &mut Vec<inspect::Member>| rows.push(inspect::Member { id: 0xdead, ..rows[0].clone() });
    wrong_rows(minor, zombie, "dead is a voter there, and missing")
}

/// S33: etcd before 3.5.20 has left a promoted member in its database as a learner, with which 3.6 does not start.
fn s33(minor: Minor) -> Result<Outcome> {
    wrong_rows(minor, |rows| rows[0].learner = true, "is a learner there, and a voter in the member list")
}

/// etcd 3.5 repairs such a row at its start, so the file is replaced while etcd has the real one open.
fn wrong_rows(minor: Minor, change: fn(&mut Vec<inspect::Member>), words: &str) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let next = etcd(Minor::V3_6)?;
        let federation = begin(sites, minor).await?;
        let (etcds, begun) = (federation.etcds(), federation.now());
        federation.until("a backup", |now| now.values().all(|status| status.backed_up(Revision(1)))).await?;
        install(&federation, &THREE, "3.6", &next)?;
        let volume = federation.site("west")?.member(FEDERATION, "main-west-0");
        let (file, real) = (volume.join("data/member/snap/db"), volume.join("db"));
        let mut members = inspect::stored(&File::open(&file)?)?.members;
        change(&mut members);
        let row = |m: &inspect::Member| Ok((format!("{:x}", m.id).into_bytes(), serde_json::to_vec(m)?));
        let rows = members.iter().map(row).collect::<Result<_>>()?;
        std::fs::rename(&file, &real)?;
        let stale = File::create_new(&file)?;
        let mut edit = Edit::create(&stale, 4_096);
        edit.replace(b"members", &rows)?;
        edit.commit()?;
        want(&federation, "3.6", &["update: {pause: true}"])?;
        federation.reported(&["MemberRowsDiffer", "site west", words]).await?;
        std::fs::rename(real, file)?;
        federation.reported(&["UpdatePaused"]).await?;
        want(&federation, "3.5", &[])?;
        reach(&federation, "3.5").await?;
        ensure!(federation.etcds() == etcds, "an etcd was restarted: {:#?}", federation.events());
        end(federation, begun).await
    })
}

fn newer_backup(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let older = etcd(Minor::V3_5)?;
        let federation = begin(sites, minor).await?;
        install(&federation, &THREE, "3.5", &older)?;
        let written = federation.writer.stop().await;
        let revision = Revision(federation.site("north")?.client().await?.barrier().await?);
        let now =
            federation.until("a backup", |now| now.values().all(|status| status.backed_up(revision))).await?;
        for site in ["east", "west"] {
            federation.kill_site(site).await?;
        }
        let confirm = format!("{}/{}", now["north"].uid.context("no uid")?, now["north"].epoch.next());
        let restore = format!("restore: {{mode: Snapshot, confirm: {confirm}, lostSites: [east, west]}}");
        federation.expect_another_cluster();
        want(&federation, "3.5", &["members: 3", &restore])?;
        federation.reported(&["BackupNewer", "north", "etcd 3.6"]).await?;
        want(&federation, "3.6", &["members: 3", &restore])?;
        let serves = |status: &Status| status.epoch > now["north"].epoch && running(status, "3.6") == 1;
        federation.until("north to serve", |now| now.get("north").is_some_and(serves)).await?;
        let lost = verify(&[federation.site("north")?.client().await?], written).await?.lost;
        ensure!(lost == 0, "{lost} of {written} writes are lost");
        Ok(Outcome { acknowledged: written, cluster_ids: 2, voters: 1, ..Outcome::default() })
    })
}

/// The new program passes the check and then exits, as 3.6 does on data with keys of the v2 API.
fn rollback(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let broken = program_that_exits(&sites)?;
        let real = etcd(Minor::V3_6)?;
        let federation = begin(sites, minor).await?;
        let (members, begun) = (federation.members(), federation.now());
        install(&federation, &THREE, "3.6", &real)?;
        want(&federation, "3.6", &["update: {soakSeconds: 600}"])?;
        federation.until_executor("one upgraded voter", |status| running(status, "3.6") == 1).await?;
        let upgraded = federation
            .events()
            .into_iter()
            .find(|logged| logged.event == "Restarting")
            .context("no restart")?
            .site;
        let others: Vec<&str> = THREE.into_iter().filter(|site| *site != upgraded).collect();
        install(&federation, &others, "3.6", &broken)?;
        want(&federation, "3.6", &[AT_ONCE])?;
        federation.until_executor("a voter that is down", |status| status.arithmetic.alive == 2).await?;
        federation.writes().await?;
        want(&federation, "3.5", &[])?;
        reach(&federation, "3.5").await?;
        ensure!(
            federation.members() == members && federation.count("DowngradeEnabled") == 0,
            "{:#?}",
            federation.events()
        );
        end(federation, begun).await
    })
}
