//! etcd changes its version under load: `make day2`.

use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::Status;
use quorate_demo::watch::Statuses;
use quorate_e2e::field::{Field, built, etcd};
use quorate_e2e::suite::{ALL, Case, Minor, Outcome, on_sites};

use crate::course::{Course, executes};
use crate::planned::{self, SITES, common_hash, count, end, on};

pub(crate) const CASES: &[Case] = &[
    on(&[Minor::V3_6], "patch::a_newer_one", patch),
    on(&[Minor::V3_5], "ladder::up_and_down_with_an_agent_killed_in_each_step", ladder),
    on(ALL, "lost_disk::between_two_minors", lost_disk),
    on(&[Minor::V3_6], "checks::refuse_before_the_first_restart", checks),
    Case {
        short: Some(Minor::V3_5),
        ..on(&[Minor::V3_5], "rollback::from_a_member_that_does_not_start", rollback)
    },
];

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

fn patch(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, &[], |field| async move {
        let newer = built("3.6.17").await?;
        let course = begin(field, minor).await?;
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
