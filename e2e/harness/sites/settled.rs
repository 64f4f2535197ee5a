//! Starts three settled voters from a copy, which saves most of the time of a bootstrap.
//!
//! The first case that needs a copy bootstraps a federation, cuts its power and stores the folders of its sites in
//! `target/settled`. Every case, the first one too, then starts from those folders. There is one copy for each build of
//! quorate, each etcd and each list of sites.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_link::clock::Clock;
use quorate_plain_etcd::in_checkout;

use super::{Sites, UP};
use crate::mesh::Site;
use crate::programs::etcd;
use crate::watch::Statuses;

/// The folders of a site that are copied: the state of its agent, and the certificate of its user.
const PARTS: [&str; 2] = ["state", "user"];
/// The files of a volume that name the folder of the case.
const WITH_PATHS: [&str; 2] = ["member.json", "etcd.log"];
/// The file of a copy with the folder of the case that made it.
const ORIGIN: &str = "origin";
/// Copies that were made longer ago are of earlier builds, and are removed.
const OLD: Duration = Duration::from_hours(24);

fn copy(from: &Path, to: &Path) -> Result<()> {
    // Most of a write-ahead log is preallocated space.
    let status = Command::new("cp").args(["-a", "--sparse=always"]).arg(from).arg(to).status()?;
    ensure!(status.success(), "cannot copy {} to {}", from.display(), to.display());
    Ok(())
}

fn remove(folder: &Path) -> Result<()> {
    if folder.exists() { Ok(fs::remove_dir_all(folder)?) } else { Ok(()) }
}

/// Backups would be as old as the copy. A federation without any makes its first one at once.
fn remove_backups(site: &Site) -> Result<()> {
    remove(&site.state().join("backups"))
}

impl Sites {
    /// Starts all agents with one settled voter at each of the first three sites, led by the first one as after a
    /// bootstrap. The settings of the sites must be unchanged.
    pub async fn start_settled(&self) -> Result<Statuses> {
        let voters: Vec<&str> = self.names.iter().take(3).map(String::as_str).collect();
        let (spec, folder) = (self.one_voter_each(&voters), self.copy_folder()?);
        let lock = File::create(folder.with_extension("lock"))?;
        let lock = tokio::task::spawn_blocking(move || lock.lock().map(|()| lock)).await??;
        if !folder.exists() {
            self.bootstrap(&spec, &voters).await?;
            self.power_cut().await?;
            self.save(&folder)?;
        }
        drop(lock);
        self.restore(&folder, &voters)?;
        self.apply(&spec)?;
        self.start_all().await?;
        self.lead_from_first(&voters).await?;
        self.settled(&voters).await
    }

    fn copy_folder(&self) -> Result<PathBuf> {
        let (all, program) = (in_checkout("target/settled"), fs::metadata(self.mesh.binary())?);
        fs::create_dir_all(&all)?;
        for entry in fs::read_dir(&all)?.flatten() {
            let age = entry.metadata()?.modified().map(|made| Clock::wall().duration_since(made));
            if matches!(age, Ok(Ok(age)) if age > OLD) {
                // Another case may be removing it too.
                let _ = fs::remove_dir_all(entry.path()).or_else(|_| fs::remove_file(entry.path()));
            }
        }
        let mut key = DefaultHasher::new();
        // With the day, so that no case uses a copy that is about to be removed.
        let day = Clock::unix_seconds() / OLD.as_secs();
        (program.modified()?, program.len(), etcd(self.minor)?, day).hash(&mut key);
        for site in &self.mesh.sites {
            (&site.name, site.address, &site.zones).hash(&mut key);
        }
        Ok(all.join(format!("{:016x}", key.finish())))
    }

    fn save(&self, folder: &Path) -> Result<()> {
        let part = tempfile::tempdir_in(folder.parent().context("no parent")?)?;
        for site in &self.mesh.sites {
            remove_backups(site)?;
            let to = part.path().join(&site.name);
            fs::create_dir(&to)?;
            PARTS.iter().try_for_each(|name| copy(&site.folder.join(name), &to))?;
        }
        fs::write(part.path().join(ORIGIN), self.folder().display().to_string())?;
        Ok(fs::rename(part.keep(), folder)?)
    }

    fn restore(&self, folder: &Path, voters: &[&str]) -> Result<()> {
        for site in &self.mesh.sites {
            File::create(site.log())?;
            for name in PARTS {
                remove(&site.folder.join(name))?;
                copy(&folder.join(&site.name).join(name), &site.folder)?;
            }
        }
        let (origin, here) = (fs::read_to_string(folder.join(ORIGIN))?, self.folder().display().to_string());
        for site in voters {
            for name in WITH_PATHS {
                let file = self.volume(site)?.join(name);
                fs::write(&file, fs::read_to_string(&file)?.replace(&origin, &here))?;
            }
        }
        Ok(())
    }

    /// Any member may win the election. Leadership is moved while no agent runs: the agents would count the move as
    /// unplanned, and two of those freeze the membership.
    async fn lead_from_first(&self, voters: &[&str]) -> Result<()> {
        let first = *voters.first().context("no voters")?;
        let clock = Clock::start();
        for site in voters {
            let client = self.client(site).await?.with_deadline(Duration::from_secs(1));
            while let Err(error) = client.barrier().await {
                ensure!(clock.elapsed() < UP, "the copy does not start at {site}: {error}");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        let leader = self.leader().await?;
        if leader != first {
            self.kill_agents(&self.names).await?;
            let id = self.client(first).await?.status().await?.header.member_id;
            self.client(&leader).await?.move_leader(id).await?;
            self.mesh.sites.iter().try_for_each(remove_backups)?;
            self.until("no agent to answer", Statuses::is_empty).await?;
            self.start_all().await?;
        }
        Ok(())
    }
}
