//! A restore proves everything before it stops anything, and takes back keys only (rule I30).

use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use quorate_core::backup::staging;
use quorate_core::condition::{RestorePhase, Status};
use quorate_core::reason::Code;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::process::Kind;
use quorate_harness::programs::etcd;
use quorate_harness::sites::{FEDERATION, THREE};
use rustix::process::Signal;
use serde_json::json;

use crate::support::operator::{ONE, Operator, eventually, operate};
use crate::support::tenants::quorate;
use crate::support::versions::{install, own_programs, running};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations, Suite::Backup],
    &[
        Case::new("revocations_stay_and_a_lease_that_has_ended_is_short", users_and_leases)
            .on(&[Minor::V3_6]),
        Case::new("data_beyond_the_quota_stop_no_member", too_large).on(&[Minor::V3_6]),
        Case::new("a_state_of_a_later_minor_stops_no_member", later_minor).on(&[Minor::V3_6]),
        Case::new("nothing_is_sealed_without_the_private_key", seal_without_key).on(&[Minor::V3_6]),
        Case::new("the_password_of_a_copied_user_is_kept", copied_password).on(&[Minor::V3_6]),
        Case::new("lines_that_go_too_early_lose_no_write", interrupted).on(&[Minor::V3_6]),
        Case::new("the_voters_of_a_lost_site_move", voters_lost).on(&[Minor::V3_6]),
        Case::new("old_files_are_found_with_backups_turned_off", turned_off).on(&[Minor::V3_6]),
    ],
);

async fn now(operator: &Operator) -> Result<String> {
    Ok(format!("--revision={}", operator.client("east").await?.barrier().await?))
}

fn users_and_leases(minor: Minor) -> Result<Outcome> {
    operate(minor, &ONE, async |operator| {
        operator.raise(&[]).await?;
        operator.ctl("east", &["user", "add", "stolen", "--no-password"]).await?;
        operator.save().await?;
        let granted = operator.ctl("east", &["lease", "grant", "30"]).await?;
        let lease = granted.split(' ').nth(1).context("no lease")?;
        operator.ctl("east", &["put", "lock/0", "v", "--lease", lease]).await?;
        let at = now(operator).await?;
        operator.ctl("east", &["lease", "revoke", lease]).await?;
        operator.save().await?;
        operator.ctl("east", &["user", "delete", "stolen"]).await?;
        operator.fill("late", 1).await?;
        let shown = operator.recover(&[&at]).await?;
        ensure!(shown["rollback"]["users"] == json!({"stolen": "deleted"}), "{shown}");
        ensure!(shown["rollback"]["guessedExamples"] == json!(["lock/0"]), "{shown}");
        ensure!(!operator.ctl("east", &["user", "list"]).await?.contains("stolen"), "the user is back");
        eventually(async || operator.has(&[("lock", 0), ("late", 0)]).await).await?;
        operator.recover(&[&at, "--epoch=1", "--earlier-users"]).await?;
        ensure!(
            operator.ctl("east", &["user", "list"]).await?.contains("stolen"),
            "the earlier users are missing"
        );
        Ok(())
    })
}

/// The lines are also written by hand, so that the agents have to refuse.
fn too_large(minor: Minor) -> Result<Outcome> {
    operate(minor, &THREE, async |operator| {
        let before = operator.raise(&[]).await?;
        let client = operator.client("east").await?;
        for number in 0..20 {
            client.put(&format!("large/{number}"), vec![number; 1 << 20]).await?;
        }
        operator.save().await?;
        let (revision, etcds) = (client.barrier().await?, operator.etcds());
        let lines = format!(
            "restore: {{mode: Snapshot, confirm: {}/2, revision: {revision}}}",
            before.uid.context("no uid")?
        );
        operator.apply(&operator.spec_with(&["etcd: {quotaBytes: 16Mi}", &lines]))?;
        operator.reports("RestoreTooLarge").await?;
        operator
            .refused(&["recover", &format!("--revision={revision}"), "--dry-run"], "RestoreTooLarge")
            .await?;
        ensure!(operator.etcds() == etcds, "a member was stopped");
        operator.apply(&operator.spec_with(&[]))?;
        operator.all_serve().await.map(drop)
    })
}

fn later_minor(minor: Minor) -> Result<Outcome> {
    operate(minor, &THREE, async |operator| {
        own_programs(operator, minor)?;
        install(operator, &THREE, "3.5", &etcd(Minor::V3_5)?)?;
        let update = "update: {soakSeconds: 0, allowDowngrade: true}";
        let uid = operator.raise(&[update]).await?.uid.context("no uid")?;
        // etcd marks its data with their version a moment after its start. A new user causes a full snapshot.
        eventually(async || {
            let status = operator.ctl("east", &["endpoint", "status", "-w=json"]).await?;
            ensure!(status.contains(r#""storageVersion":"3.6"#), "{status}");
            Ok(())
        })
        .await?;
        operator.ctl("east", &["user", "add", "someone", "--no-password"]).await?;
        operator.fill("early", 3).await?;
        operator.save().await?;
        let revision = operator.client("east").await?.barrier().await?;
        let older = |more: &[&str]| {
            let spec = operator.spec_with(&[&[update], more].concat());
            let line = spec.lines().find(|line| line.starts_with("  version:")).context("no version")?;
            operator.apply(&spec.replace(line, "  version: \"3.5\""))
        };
        older(&[])?;
        let is_over = |status: &Status| running(status, "3.5") == 3 && status.decision == "Done";
        operator.until("three voters of 3.5", |now| now.values().all(is_over)).await?;
        let etcds = operator.etcds();
        operator.refused(&["recover", &format!("--revision={revision}"), "--dry-run"], "BackupNewer").await?;
        older(&[&format!("restore: {{mode: Snapshot, confirm: {uid}/2, revision: {revision}}}")])?;
        operator.reports("BackupNewer").await?;
        operator.fill("late", 1).await?;
        ensure!(operator.etcds() == etcds, "a member was stopped");
        older(&[])?;
        operator.all_serve().await.map(drop)
    })
}

fn seal_without_key(minor: Minor) -> Result<Outcome> {
    operate(minor, &ONE, async |operator| {
        let (kept, keys) = (operator.aside("east")?, operator.site("east")?.state().join("credentials"));
        Command::new("age-keygen").arg("-o").arg(&kept).output()?;
        let public = String::from_utf8(Command::new("age-keygen").arg("-y").arg(&kept).output()?.stdout)?;
        let backup =
            format!("backup: {{encryption: {{recipients: [{}], identitySecret: keys}}}}", public.trim());
        operator.raise(&[&backup]).await?;
        operator.reports("BackupKeyMissing").await?;
        operator.apply(&operator.spec_with(&[&backup, "hibernate: true"]))?;
        let is_refused =
            |status: &Status| status.reason.as_ref().is_some_and(|why| why.code == Code::BackupKeyMissing);
        operator.until("the refusal", |now| now.values().all(is_refused)).await?;
        operator.fill("late", 1).await?;
        fs::create_dir_all(&keys)?;
        fs::copy(kept, keys.join("demo.keys.key"))?;
        operator.seal(&[&backup]).await
    })
}

/// The hint is followed, and the password of before is valid in the end.
fn copied_password(minor: Minor) -> Result<Outcome> {
    operate(minor, &ONE, async |operator| {
        let issue = async |folder: &str, code| {
            quorate(operator, "east", &format!("user issue a --prefix /a/ --password --to {folder}"), code)
                .await
        };
        let open = async |more: &[&str]| {
            operator.apply(&operator.spec_with(&[&["etcd: {authentication: false}"], more].concat()))?;
            operator.start_all().await?;
            eventually(async || Ok(operator.status().await?.authentication.context("not confirmed")?)).await
        };
        open(&[]).await?;
        issue("first", 0).await?;
        let file = operator.aside("east")?.display().to_string();
        operator.ctl("east", &["snapshot", "save", &file]).await?;
        operator.power_cut().await?;
        operator.expect_another_cluster();
        fs::remove_dir_all(operator.state("east")?)?;
        fs::remove_dir_all(operator.backup_folder("east")?)?;
        open(&[&format!("bootstrap: {{from: {{store: 'file://{file}'}}}}")]).await?;
        let hint = issue("first", 2).await?;
        ensure!(hint.contains("copy the files username and password"), "{hint}");
        let (first, second) = (operator.folder().join("first"), operator.folder().join("second"));
        fs::create_dir(&second)?;
        for name in ["username", "password"] {
            fs::copy(first.join(name), second.join(name))?;
        }
        issue("second", 0).await?;
        ensure!(
            fs::read(first.join("password"))? == fs::read(second.join("password"))?,
            "it has another password"
        );
        Ok(())
    })
}

/// A frozen supervisor does not stop its etcd. It is that of the first site, which proposes the vote only after that.
fn interrupted(minor: Minor) -> Result<Outcome> {
    operate(minor, &THREE, async |operator| {
        let is = |phase| {
            move |status: &Status| status.restore.as_ref().is_some_and(|restore| restore.phase == phase)
        };
        operator.raise(&[]).await?;
        let leader = operator.leader().await?;
        if leader == "east" {
            operator.move_leader(&leader, "north").await?;
        }
        let at = now(operator).await?;
        operator.fill("late", 5).await?;
        let rollback = ["recover", FEDERATION, &at, "--yes", "--wait=false"];
        operator.json("east", &rollback).await?;
        operator
            .until("the request at all sites", |now| now.values().all(is(RestorePhase::Requested)))
            .await?;
        operator.reports("RestoreRequested").await?;
        operator.expect_another_cluster();
        operator.json("north", &rollback).await?;
        let staged = operator.backup_folder("east")?.join(staging::FILE);
        eventually(async || Ok(staged.metadata()?)).await?;
        let frozen = operator.mesh.run.of("east", Kind::Member).pop().context("no supervisor")?;
        frozen.signal(Signal::STOP);
        operator.json("west", &rollback).await?;
        operator.until("a stopped member", |now| now.values().any(is(RestorePhase::MembersStopped))).await?;
        operator.apply(&operator.spec_with(&[]))?;
        operator.until("the interruption", |now| now.values().all(is(RestorePhase::Interrupted))).await?;
        frozen.signal(Signal::CONT);
        let chosen = operator.recover(&[]).await?;
        ensure!(chosen["mode"] == "Survivors", "{chosen}");
        operator.has(&[("late", 5)]).await
    })
}

fn voters_lost(minor: Minor) -> Result<Outcome> {
    operate(minor, &["east", "west"], async |operator| {
        let spec = operator.spec(&["east, members: 0", "west, members: 1"], &["allowSingleVoter: true"]);
        operator.bootstrap(&spec, &["west"]).await?;
        operator.client("west").await?.put("before/0", "").await?;
        operator.save_now("west").await?;
        operator.kill_site("west").await?;
        operator.expect_another_cluster();
        let recover = ["recover", FEDERATION, "--lost-site", "west", "--yes", "--wait=false"];
        let chosen = eventually(async || operator.json("east", &recover).await).await?;
        ensure!(chosen["lossRevisions"].is_null(), "nobody knows how much is lost: {chosen}");
        eventually(async || operator.has(&[("before", 1)]).await).await
    })
}

fn turned_off(minor: Minor) -> Result<Outcome> {
    operate(minor, &ONE, async |operator| {
        operator.raise(&[]).await?;
        operator.fill("before", 3).await?;
        operator.save().await?;
        operator.apply(&operator.spec_with(&["backup: {localCopies: None}"]))?;
        operator.reports("NoBackup").await?;
        operator.wipe("east")?;
        operator.recover(&[]).await?;
        operator.has(&[("before", 3)]).await
    })
}
