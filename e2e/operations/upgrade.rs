//! etcd changes its version under load: `make day2`.

use std::fs::File;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use etcd_client::UserAddOptions;
use quorate_core::condition::Status;
use quorate_core::id::Revision;
use quorate_demo::verify::verify;
use quorate_demo::watch::Statuses;
use quorate_e2e::field::{FEDERATION, Field, built, etcd};
use quorate_e2e::suite::{ALL, Case, Minor, Outcome, on_sites};
use quorate_snapshot::bolt::Edit;
use quorate_snapshot::inspect;

use crate::course::{Course, executes};
use crate::planned::{self, SITES, common_hash, count, end, on};

pub(crate) const CASES: &[Case] = &[
    on(&[Minor::V3_6], "patch::a_newer_one_with_authentication", patch),
    on(&[Minor::V3_5], "ladder::up_and_down_with_an_agent_killed_in_each_step", ladder),
    on(ALL, "lost_disk::between_two_minors", lost_disk),
    on(&[Minor::V3_6], "checks::refuse_before_the_first_restart", checks),
    on(&[Minor::V3_5], "checks::name_the_row_of_a_removed_member", stale_row),
    Case {
        short: Some(Minor::V3_5),
        ..on(&[Minor::V3_5], "rollback::from_a_member_that_does_not_start", rollback)
    },
];

/// This one ends in another etcd cluster, which no planned work does.
pub(crate) const RESTORES: &[Case] = &[Case {
    short: Some(Minor::V3_6),
    ..on(&[Minor::V3_6], "restore::refuses_a_newer_backup", newer_backup)
}];

const AT_ONCE: &str = "update: {soakSeconds: 0}";
const DOWN: &str = "update: {soakSeconds: 0, allowDowngrade: true}";

fn programs(field: &Field, site: &str) -> PathBuf {
    field.folder().join(format!("programs-{site}"))
}

/// Installs a folder with etcd as this version, in place of an earlier one.
fn install(field: &Field, sites: &[&str], version: &str, folder: &Path) -> Result<()> {
    for site in sites {
        let place = programs(field, site).join(format!("etcd-{version}"));
        let _ = std::fs::remove_file(&place);
        symlink(folder, place)?;
    }
    Ok(())
}

/// Three voters under load. Each site has a folder of its own for etcd's programs.
async fn begin(field: Arc<Field>, minor: Minor) -> Result<Course> {
    for site in SITES {
        let (config, folder) = (field.site(site)?.config(), programs(&field, site));
        std::fs::create_dir(&folder)?;
        let text = std::fs::read_to_string(&config)?;
        let others = text.lines().filter(|line| !line.starts_with("etcdDir:")).collect::<Vec<_>>().join("\n");
        std::fs::write(config, format!("{others}\netcdDir: {}\n", folder.display()))?;
    }
    install(&field, &SITES, &minor.to_string(), &etcd(minor).await?)?;
    planned::begin(field, &[]).await
}

/// Applies the spec with another version.
fn want(course: &Course, version: &str, more: &[&str]) -> Result<()> {
    let spec = course.field.spec(&SITES, more);
    let line = spec.lines().find(|line| line.starts_with("  version:")).context("no version")?;
    course.field.apply(&spec.replace(line, &format!("  version: \"{version}\"")))
}

/// How many members are alive and report this version themselves.
fn running(status: &Status, version: &str) -> usize {
    status.members.iter().filter(|m| m.state == "alive" && m.version.starts_with(version)).count()
}

/// Waits until the change is over, and all members have the same data.
async fn reach(course: &Course, version: &str) -> Result<()> {
    let over = |status: &Status| {
        running(status, version) == 3 && status.update().is_none() && status.decision == "Done"
    };
    let all = |now: &Statuses| now.len() == 3 && now.values().all(over);
    course.until(&format!("three voters with etcd {version}"), all).await?;
    course.writes().await?;
    common_hash(course, None).await.map(drop).with_context(|| format!("with {version}"))
}

/// Enables authentication as an operator does, with a user for the application.
async fn authenticate(course: &Course) -> Result<()> {
    let mut etcd = course.field.site("east")?.client().await?.streams().await?;
    for user in ["root", "demo"] {
        etcd.user_add(user, "", Some(UserAddOptions::new().with_no_pwd())).await?;
        etcd.user_grant_role(user, "root").await?;
    }
    etcd.auth_enable().await?;
    course.writes().await
}

fn patch(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let newer = built("3.6.17").await?;
        let course = begin(field, minor).await?;
        authenticate(&course).await?;
        let (members, begun) = (course.field.members(), course.now());
        install(&course.field, &SITES, "3.6.17", &newer)?;
        want(&course, "3.6.17", &[AT_ONCE])?;
        reach(&course, "3.6.17").await?;
        let counts = ["Restarting", "LeaderMoved"].map(|event| count(&course, event));
        ensure!(counts == [3, 1] && course.field.members() == members, "{:#?}", course.told());
        end(course, begun).await
    })
}

fn ladder(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let (middle, top) = (etcd(Minor::V3_6).await?, built("3.7.4").await?);
        let course = begin(field, minor).await?;
        install(&course.field, &SITES, "3.6", &middle)?;
        install(&course.field, &SITES, "3.7", &top)?;
        let (members, begun) = (course.field.members(), course.now());
        // The agent that dies: the executor or another one, after so many restarts have begun.
        for (version, executor, restarts) in
            [("3.6", true, 1), ("3.7", false, 3), ("3.6", true, 2), ("3.5", false, 1)]
        {
            let before = count(&course, "Restarting");
            want(&course, version, &[DOWN])?;
            let far = |course: &Course| Ok((count(course, "Restarting") >= before + restarts).then_some(()));
            course.for_a("a restart", far).await?;
            let restarting =
                course.told().into_iter().rfind(|told| told.event == "Restarting").context("none")?;
            let site = if executor { course.field.leader().await? } else { restarting.site };
            course.kill_agents(&[&site]).await?;
            course.start(&site).await?;
            reach(&course, version).await?;
        }
        ensure!(course.field.members() == members, "a member was replaced");
        ensure!(count(&course, "DowngradeEnabled") == 2, "{:#?}", course.told());
        end(course, begun).await
    })
}

/// One follower runs the next minor, or from 3.7 the previous one, when the other one loses its disk.
fn lost_disk(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let (next, folder) = match minor {
            Minor::V3_5 | Minor::V3_7 => ("3.6", etcd(Minor::V3_6).await?),
            Minor::V3_6 => ("3.7", built("3.7.4").await?),
        };
        let course = begin(field, minor).await?;
        let begun = course.now();
        install(&course.field, &SITES, next, &folder)?;
        want(&course, next, &["update: {soakSeconds: 600, allowDowngrade: true}"])?;
        let mixed = course
            .until("one upgraded voter", |now| now.values().filter(executes).any(|s| running(s, next) == 1))
            .await?;
        let members = &mixed.values().find(executes).context("no executor")?.members;
        let old =
            members.iter().find(|m| !m.leader && !m.version.starts_with(next)).context("no old follower")?;
        course.wipe(&old.site)?;
        course.said(&["Frozen=True", "MixedVersions"]).await?;
        ensure!(course.steps() == ["SpecActivated"], "{:?}", course.steps());
        let exception = format!("override: {{rule: I13, operation: ReplaceDead/{}, by: ann}}", old.id);
        want(&course, next, &[DOWN, &exception])?;
        reach(&course, next).await?;
        ensure!(!course.field.members().contains(&old.id), "{} is still listed", old.id);
        end(course, begun).await
    })
}

/// Runs the command of the how-to page at north.
async fn ask(course: &Course, code: i32, words: &[&str]) -> Result<()> {
    planned::run(course, ("upgrade-etcd.md", 0), code, words).await
}

fn checks(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let (unsafe_one, good) = (etcd(Minor::V3_7).await?, built("3.7.4").await?);
        let course = begin(field, minor).await?;
        let (etcds, begun) = (course.field.etcds(), course.now());
        install(&course.field, &["east", "north"], "3.7", &good)?;
        ask(&course, 3, &["not possible", "EtcdMissing", "site west", "remedy"]).await?;
        install(&course.field, &["west"], "3.7", &good)?;
        ask(&course, 0, &["possible; set", "3.7.4", "3. Restart", "point of no return"]).await?;
        std::fs::remove_file(programs(&course.field, "west").join("etcd-3.7"))?;
        want(&course, "3.7", &["update: {pause: true}"])?;
        course.said(&["EtcdMissing", "west"]).await?;
        install(&course.field, &["west"], "3.7", &unsafe_one)?;
        course.said(&["VersionUnsafe", "west", "3.7.3", "3.7.4"]).await?;
        install(&course.field, &["west"], "3.7", &good)?;
        course.said(&["UpdatePaused"]).await?;
        install(&course.field, &SITES, "3.5", &etcd(Minor::V3_5).await?)?;
        want(&course, "3.5", &[])?;
        course.said(&["DowngradeNotAllowed"]).await?;
        want(&course, "3.6", &[])?;
        reach(&course, "3.6").await?;
        ensure!(course.field.etcds() == etcds, "an etcd was restarted: {:#?}", course.told());
        end(course, begun).await
    })
}

/// etcd 3.5 repairs such a row at its start, so the file is replaced while etcd has the real one open.
fn stale_row(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let next = etcd(Minor::V3_6).await?;
        let course = begin(field, minor).await?;
        let (etcds, begun) = (course.field.etcds(), course.now());
        course.until("a backup", |now| now.values().all(|status| status.backed_up(Revision(1)))).await?;
        install(&course.field, &SITES, "3.6", &next)?;
        let volume = course.field.site("west")?.member(FEDERATION, "main-west-0");
        let (file, real) = (volume.join("data/member/snap/db"), volume.join("db"));
        let mut members = inspect::stored(&File::open(&file)?)?.members;
        members.push(inspect::Member { id: 0xdead, ..members[0].clone() });
        let row = |m: &inspect::Member| Ok((format!("{:x}", m.id).into_bytes(), serde_json::to_vec(m)?));
        let rows = members.iter().map(row).collect::<Result<_>>()?;
        std::fs::rename(&file, &real)?;
        let stale = File::create_new(&file)?;
        let mut edit = Edit::create(&stale, 4_096);
        edit.replace(b"members", &rows)?;
        edit.commit()?;
        want(&course, "3.6", &["update: {pause: true}"])?;
        course.said(&["MemberRowsDiffer", "site west", "dead is a voter there, and missing"]).await?;
        std::fs::rename(real, file)?;
        course.said(&["UpdatePaused"]).await?;
        want(&course, "3.5", &[])?;
        reach(&course, "3.5").await?;
        ensure!(course.field.etcds() == etcds, "an etcd was restarted: {:#?}", course.told());
        end(course, begun).await
    })
}

fn newer_backup(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let older = etcd(Minor::V3_5).await?;
        let course = begin(field, minor).await?;
        install(&course.field, &SITES, "3.5", &older)?;
        let written = course.writer.stop().await;
        let revision = Revision(course.field.site("north")?.client().await?.barrier().await?);
        let now =
            course.until("a backup", |now| now.values().all(|status| status.backed_up(revision))).await?;
        for site in ["east", "west"] {
            course.kill_site(site).await?;
        }
        let confirm = format!("{}/{}", now["north"].uid.context("no uid")?, now["north"].epoch.next());
        let restore = format!("restore: {{mode: Snapshot, confirm: {confirm}, lostSites: [east, west]}}");
        want(&course, "3.5", &["members: 3", &restore])?;
        course.said(&["BackupNewer", "north", "etcd 3.6"]).await?;
        want(&course, "3.6", &["members: 3", &restore])?;
        let serves = |status: &Status| status.epoch > now["north"].epoch && running(status, "3.6") == 1;
        course.until("north to serve", |now| now.get("north").is_some_and(serves)).await?;
        let lost = verify(&[course.field.site("north")?.client().await?], written).await?.lost;
        ensure!(lost == 0, "{lost} of {written} writes are lost");
        Ok(Outcome { acknowledged: written, cluster_ids: 2, voters: 1, ..Outcome::default() })
    })
}

/// The new program passes the check and then exits, as 3.6 does on data with keys of the v2 API.
fn rollback(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let broken = field.folder().join("broken");
        std::fs::create_dir(&broken)?;
        std::fs::write(
            broken.join("etcd"),
            "#!/bin/sh\necho 'etcd Version: 3.6.16'\n[ \"$1\" = --version ]\n",
        )?;
        std::fs::set_permissions(broken.join("etcd"), std::fs::Permissions::from_mode(0o755))?;
        let real = etcd(Minor::V3_6).await?;
        let course = begin(field, minor).await?;
        let (members, begun) = (course.field.members(), course.now());
        install(&course.field, &SITES, "3.6", &real)?;
        want(&course, "3.6", &["update: {soakSeconds: 600}"])?;
        course.executing("one upgraded voter", |status| running(status, "3.6") == 1).await?;
        let upgraded =
            course.told().into_iter().find(|told| told.event == "Restarting").context("no restart")?.site;
        let others: Vec<&str> = SITES.into_iter().filter(|site| *site != upgraded).collect();
        install(&course.field, &others, "3.6", &broken)?;
        want(&course, "3.6", &[AT_ONCE])?;
        course.executing("a voter that is down", |status| status.arithmetic.alive == 2).await?;
        course.writes().await?;
        want(&course, "3.5", &[])?;
        reach(&course, "3.5").await?;
        ensure!(
            course.field.members() == members && count(&course, "DowngradeEnabled") == 0,
            "{:#?}",
            course.told()
        );
        end(course, begun).await
    })
}
