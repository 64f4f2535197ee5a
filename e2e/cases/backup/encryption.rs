//! Encrypted backups, with the keys and the program of age itself.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::page::{self, Runner};
use quorate_harness::sites::THREE;

use crate::support::lab::Lab;
use crate::support::operator::{Operator, eventually, files, operate};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations, Suite::Backup],
    &[Case::new("turned_on_rotated_and_restored_by_the_site_with_the_key", rotation).on(&[Minor::V3_6])],
);

const SECRET: &str = "a-value-that-no-copy-may-show";

fn shell(line: &str) -> Result<String> {
    let output = Command::new("bash").args(["-o", "pipefail", "-c", line]).output()?;
    ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Waits until a place has everything, for this key. Returns its newest full snapshot.
async fn encrypted(operator: &Operator, folder: &Path, key: &str) -> Result<String> {
    let (place, revision) = (folder.display().to_string(), operator.client("east").await?.barrier().await?);
    eventually(async || {
        operator.refused(&["snapshot", "verify", &place], "is encrypted").await?;
        let verified = operator.json("east", &["snapshot", "verify", &place, "--identity", key]).await?;
        ensure!(verified["revision"] == revision, "{verified}");
        let listed = operator.json("east", &["snapshot", "list", &place]).await?;
        let full = listed.as_array().into_iter().flatten().rfind(|file| file["kind"] == "full");
        Ok(format!("{place}/{}", full.and_then(|file| file["file"].as_str()).context("no snapshot")?))
    })
    .await
}

fn rotation(minor: Minor) -> Result<Outcome> {
    let lab = Lab::new(minor)?;
    let ([old, new, restored], etcdutl) =
        (["old.key", "new.key", "restored"].map(|name| lab.file(name)), lab.programs().join("etcdutl"));
    operate(minor, &THREE, async |operator| {
        let (store, keys) =
            (operator.aside("east")?, operator.site("west")?.state().join("credentials/demo.keys.key"));
        let documented = |key: &str, file: &str| {
            let (database, etcdutl) = (format!("{restored}.db"), etcdutl.display().to_string());
            let texts = [
                ("etcdutl", etcdutl.as_str()),
                ("main.db", &database),
                ("/var/lib/etcd", &restored),
                ("main.key", key),
                ("FILE.qseg", file),
            ];
            page::adapted("backup/encryption.md", Runner::Backups, &texts)
        };
        let encrypt = |key: &str| {
            let [generate, _, _] = documented(key, "")?;
            let public = shell(&format!("{generate} && age-keygen -y {key}"))?;
            let encryption = format!("encryption: {{recipients: [{public}], identitySecret: keys}}");
            let backup = format!(
                "backup: {{store: 'file://{}', changesIntervalSeconds: 10, {encryption}}}",
                store.display()
            );
            operator.apply(&operator.spec_with(&[&backup]))
        };
        operator.raise(&[]).await?;
        operator.fill("plain", 3).await?;
        operator.save().await?;
        encrypt(&old)?;
        operator.reports("BackupKeyMissing").await?;
        fs::create_dir_all(keys.parent().context("no folder")?)?;
        fs::copy(&old, &keys)?;
        operator.backup_ready().await?;
        let revision = operator.client("east").await?.put("secret/1", SECRET).await?;
        operator.fill("later", 1).await?;
        encrypted(operator, &store, &old).await?;

        shell(&format!("head -qc 3 {}/q1/*/data/*.qseg | grep -Ex '(age)+'", store.display()))?;
        encrypt(&new)?;
        shell(&format!("cat {new} >> {}", keys.display()))?;
        let mut full = String::new();
        for folder in [
            store.clone(),
            operator.backup_folder("west")?,
            operator.backup_folder("east")?,
            operator.backup_folder("north")?,
        ] {
            full = encrypted(operator, &folder, &new).await?;
            ensure!(files(&folder)?.len() >= 3, "older files are gone");
            let all = shell(&format!(
                "find {} -type f -exec cat {{}} \\; -exec zstd -dcfq {{}} \\;",
                folder.display()
            ))?;
            ensure!(!all.contains(SECRET), "{} shows the value", folder.display());
        }
        shell(&documented(&new, &full)?[1..].join(" && "))?;
        let value = operator
            .run("east", &["snapshot", "get", &format!("{restored}/member/snap/db"), "secret/1"])
            .await?;
        ensure!(value.stdout == SECRET.as_bytes(), "{value:?}");

        // North has no key, and finds the damage all the same.
        let good = fs::read(&full)?;
        fs::write(
            &full,
            good.iter().enumerate().map(|(at, byte)| byte ^ u8::from(at == 900)).collect::<Vec<_>>(),
        )?;
        operator.save_now("east").await?;
        encrypted(operator, &operator.backup_folder("north")?, &new).await?;

        operator.recover(&[&format!("--revision={revision}")]).await?;
        operator.has(&[("plain", 3), ("secret", 1), ("later", 0)]).await?;
        operator.fill("last", 2).await?;
        operator.save_now("east").await?;
        THREE.iter().try_for_each(|site| operator.wipe(site))?;
        operator.reports("DataLost").await?;
        operator.recover(&["--from=snapshot"]).await?;
        operator.has(&[("secret", 1), ("last", 2)]).await?;
        let staged = operator.backup_folder("west")?.join("staged");
        operator.wait_for("the end of the readable copy", || Ok((!staged.exists()).then_some(()))).await
    })
}
