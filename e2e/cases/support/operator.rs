//! What an operator does and checks in the cases about backups: commands, keys, disks.

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::{ConditionStatus, ConditionType, Status};
use quorate_harness::case::{Minor, Outcome};
use quorate_harness::process::Kind;
use quorate_harness::sites::{FEDERATION, Sites, UP, WAIT_TIMEOUT, on_sites, record_file};
use quorate_harness::watch::{Statuses, condition};
use quorate_link::clock::Clock;
use serde_json::Value;

pub(crate) const ONE: [&str; 1] = ["east"];
pub(crate) const OFTEN: &str = "backup: {changesIntervalSeconds: 10}";

/// The sites of a case, each with one voter.
pub(crate) struct Operator(Arc<Sites>);

impl Deref for Operator {
    type Target = Sites;

    fn deref(&self) -> &Sites {
        &self.0
    }
}

/// Runs a case; nothing is started yet.
pub(crate) fn operate(
    minor: Minor,
    names: &[&str],
    case: impl AsyncFnOnce(&Operator) -> Result<()> + Send,
) -> Result<Outcome> {
    on_sites(minor, names, |sites| async move { case(&Operator(sites)).await.map(|()| Outcome::default()) })
}

/// Waits until a check passes; its last error is that of the wait.
pub(crate) async fn eventually<T>(check: impl AsyncFn() -> Result<T>) -> Result<T> {
    let clock = Clock::start();
    loop {
        match check().await {
            Err(_) if clock.elapsed() < WAIT_TIMEOUT => {
                tokio::time::sleep(std::time::Duration::from_millis(250)).await;
            }
            result => return result,
        }
    }
}

/// Runs a command at a site, without a terminal.
pub(crate) async fn quorate(sites: &Sites, site: &str, args: &[&str]) -> Result<Output> {
    let site = sites.site(site)?;
    let mut command = tokio::process::Command::from(sites.mesh.command(site));
    command.env("QUORATE_STATE_DIR", site.state()).args(args);
    Ok(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).output().await?)
}

/// Puts one folder in the place of another, like a mount.
pub(crate) fn put(folder: &Path, at: &Path) -> Result<()> {
    if at.exists() {
        let hidden = tempfile::tempdir_in(folder.parent().context("no parent")?)?.keep();
        std::fs::rename(at, hidden.join("hidden"))?;
    }
    Ok(std::fs::rename(folder, at)?)
}

pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    ensure!(std::process::Command::new("cp").arg("-a").arg(from).arg(to).status()?.success(), "cannot copy");
    Ok(())
}

/// The backup files below a folder, oldest first.
pub(crate) fn files(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for uid in std::fs::read_dir(folder.join("q1"))? {
        for file in std::fs::read_dir(uid?.path().join("data"))? {
            found.push(file?.path());
        }
    }
    found.sort_by_key(|file| file.metadata().and_then(|file| file.modified()).ok());
    Ok(found)
}

impl Operator {
    fn voter_sites(&self) -> Vec<&str> {
        self.names.iter().map(String::as_str).collect()
    }

    /// The spec with these further lines.
    pub(crate) fn spec_with(&self, more: &[&str]) -> String {
        let single: &[&str] =
            if self.names.len() == 1 { &["members: 1", "allowSingleVoter: true"] } else { &[] };
        self.0.spec(&self.voter_sites(), &[single, more].concat())
    }

    /// Starts the agents with that spec.
    pub(crate) async fn raise(&self, more: &[&str]) -> Result<Status> {
        if self.names.len() == 3 && more.is_empty() {
            self.start_settled().await?;
        } else {
            self.apply(&self.spec_with(more))?;
            self.start_all().await?;
        }
        self.all_serve().await
    }

    /// Waits for all voters, and for a linearizable read.
    pub(crate) async fn all_serve(&self) -> Result<Status> {
        eventually(async || Ok(self.site("east")?.client().await?.barrier().await?)).await?;
        self.settled(&self.voter_sites()).await?;
        self.status().await
    }

    pub(crate) async fn run(&self, site: &str, args: &[&str]) -> Result<Output> {
        quorate(self, site, args).await
    }

    /// The JSON of a command that succeeds.
    pub(crate) async fn json(&self, site: &str, args: &[&str]) -> Result<Value> {
        let output = self.run(site, &[args, &["-o", "json"]].concat()).await?;
        ensure!(output.status.success(), "{args:?} at {site}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    /// Checks that a command is refused with these words.
    pub(crate) async fn refused(&self, args: &[&str], words: &str) -> Result<()> {
        let output = self.run("east", args).await?;
        let text = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success() && text.contains(words), "{args:?}: {}, {text}", output.status);
        Ok(())
    }

    /// The status at east, asked for now.
    pub(crate) async fn status(&self) -> Result<Status> {
        let socket = self.site("east")?.socket();
        Ok(serde_json::from_slice(
            &quorate_harness::socket::get(&socket, "/v1/federations/demo/main").await?.1,
        )?)
    }

    /// Waits until all sites report a reason.
    pub(crate) async fn reports(&self, reason: &str) -> Result<Status> {
        let has = |status: &Status| {
            status.reason.as_ref().is_some_and(|found| found.code.name() == reason)
                || status.conditions.iter().any(|condition| condition.reason == reason)
        };
        let all = |now: &Statuses| self.names.iter().all(|site| now.get(site).is_some_and(has));
        self.until(reason, all).await?.remove("east").context("no status")
    }

    pub(crate) async fn backup_ready(&self) -> Result<()> {
        let ready =
            |status: &Status| condition(status, ConditionType::BackupReady) == Some(ConditionStatus::True);
        self.until("BackupReady", |now| now.len() == self.names.len() && now.values().all(ready))
            .await
            .map(drop)
    }

    pub(crate) async fn fill(&self, prefix: &str, keys: usize) -> Result<()> {
        let client = self.site("east")?.client().await?;
        for n in 0..keys {
            client.put(&format!("{prefix}/{n}"), prefix).await?;
        }
        Ok(())
    }

    /// Checks the number of keys with each prefix.
    pub(crate) async fn has(&self, wanted: &[(&str, usize)]) -> Result<()> {
        let client = self.site("east")?.client().await?;
        for (prefix, keys) in wanted {
            let found = client.page(&format!("{prefix}/"), &format!("{prefix}0"), 1_000).await?.len();
            ensure!(found == *keys, "etcd has {found} keys {prefix}/*, and should have {keys}");
        }
        Ok(())
    }

    /// Checks that the files in a folder restore exactly what etcd holds now.
    pub(crate) async fn restores(&self, folder: &Path) -> Result<()> {
        let (uid, client) = (self.status().await?.uid.context("no uid")?, self.site("east")?.client().await?);
        let verify = ["snapshot", "verify", "--of", &uid.to_string(), &folder.to_string_lossy()];
        let (found, revision) = (self.json("east", &verify).await?, client.barrier().await?);
        ensure!(found["revision"] == revision, "etcd is at revision {revision}: {found}");
        ensure!(found["hashKV"] == client.hash_kv(revision).await?.hash, "etcd has other data: {found}");
        Ok(())
    }

    /// The same for the files of every site.
    pub(crate) async fn all_restore(&self) -> Result<()> {
        for site in &self.names {
            self.restores(&self.backup_folder(site)?)
                .await
                .with_context(|| format!("the backups at {site}"))?;
        }
        Ok(())
    }

    /// Runs `quorate snapshots --now`, and takes its success literally.
    pub(crate) async fn save(&self) -> Result<()> {
        self.json("east", &["snapshots", FEDERATION, "--now", "--timeout", "90"]).await?;
        self.all_restore().await
    }

    pub(crate) fn backup_folder(&self, site: &str) -> Result<PathBuf> {
        Ok(quorate_harness::sites::backup_folder(self.site(site)?))
    }

    /// The folder with the record and the volume of a site.
    pub(crate) fn state(&self, site: &str) -> Result<PathBuf> {
        Ok(record_file(self.site(site)?, FEDERATION).parent().context("no folder")?.to_owned())
    }

    /// A path for something that a site keeps aside.
    pub(crate) fn aside(&self, site: &str) -> Result<PathBuf> {
        Ok(self.site(site)?.folder.join("aside"))
    }

    /// Deletes the federation on purpose, and waits until its members have stopped. Returns its file.
    pub(crate) async fn delete(&self) -> Result<String> {
        let mut text = String::new();
        for site in &self.mesh.sites {
            let file = site.manifests().join(format!("{FEDERATION}.yaml"));
            text = std::fs::read_to_string(&file)?;
            std::fs::rename(&file, file.with_extension("yaml.deleted"))?;
        }
        self.reports("Deleted").await?;
        for site in &self.names {
            self.gone(site, &[Kind::Member, Kind::Etcd], UP).await?;
        }
        Ok(text)
    }

    /// Removes records and volumes of the deleted federation; its backups stay.
    pub(crate) async fn clear(&self) -> Result<()> {
        self.expect_another_cluster();
        for site in &self.mesh.sites {
            // The agent may still be writing that the supervisor has ended.
            eventually(async || Ok(std::fs::remove_dir_all(self.state(&site.name)?)?)).await?;
            std::fs::remove_file(site.manifests().join(format!("{FEDERATION}.yaml.deleted")))?;
        }
        Ok(())
    }

    /// Runs `quorate recover` at every site; returns what the first one has chosen.
    pub(crate) async fn recover(&self, more: &[&str]) -> Result<Value> {
        self.expect_another_cluster();
        let args = [&["recover", FEDERATION, "--yes", "--wait=false"], more].concat();
        let chosen = eventually(async || self.json("east", &args).await).await?;
        for site in self.names.iter().skip(1) {
            self.json(site, &args).await?;
        }
        let epoch =
            chosen["confirm"].as_str().and_then(|confirm| confirm.rsplit('/').next()).context("no epoch")?;
        let restored = |now: &Statuses| now.values().all(|status| status.epoch.to_string() == epoch);
        self.until("the new epoch", restored).await?;
        self.all_serve().await.map(|_| chosen)
    }

    /// Hibernates the federation, and waits for the seal.
    pub(crate) async fn seal(&self, more: &[&str]) -> Result<()> {
        self.apply(&self.spec_with(&[more, &["hibernate: true"]].concat()))?;
        let sealed = |status: &Status| status.hibernated.as_ref().is_some_and(|stopped| stopped.sealed);
        self.until("a sealed backup", |now| !now.is_empty() && now.values().all(sealed)).await.map(drop)
    }
}
