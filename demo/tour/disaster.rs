//! Automatic backups, and a restore: two of three disks are lost at once, and the federation is restored from the
//! copies of the third site.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use quorate_core::backup::reports;
use quorate_core::condition::Status;
use quorate_core::id::Epoch;
use quorate_link::etcd::EtcdClient;

use super::{FAILOVER, SETTLED, Tour, VOTERS, ms};
use crate::{FEDERATION, UP};
use quorate_cli::client::Client;
use quorate_harness::mesh;
use quorate_harness::process::Kind;
use quorate_harness::verify::verify;
use quorate_harness::watch::{Statuses, settled_as};
use quorate_harness::writer::Writer;

/// Time limit after the first acknowledged write, until which two other sites must hold a backup.
const SAVED: Duration = Duration::from_mins(1);
/// Poll interval for the backups.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time limit for the status of a member.
const ANSWERS: Duration = Duration::from_secs(1);
/// By how much a restore increases the revisions.
const BUMP: i64 = 1_000_000_000;

/// The number of sites that hold a backup, and its last revision: the lowest that a site with a member reports.
fn saved(now: &Statuses) -> (usize, u64) {
    let reported = |status: &Status| (status.backup.sites.len(), status.backup.revision.unwrap_or_default());
    now.values().filter(|status| !status.members.is_empty()).map(reported).min().unwrap_or_default()
}

impl Tour<'_> {
    /// Waits for the first backups until the time limit.
    pub(super) async fn first_backups(&mut self) -> Result<()> {
        let until = self.zero + Duration::from_millis(self.figures.quorate_ms) + SAVED;
        let sites = loop {
            let sites = self.holders().await.unwrap_or_default();
            // After the time limit, the current number is the figure.
            if sites == VOTERS || self.now() > until {
                break sites;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        let (_, revision) = saved(&self.watch.statuses());
        self.figures.backup_sites = sites.saturating_sub(1);
        self.announce(&format!(
            "{sites} sites hold a full snapshot and incremental backups up to revision {revision}, without any configuration"
        ));
        Ok(())
    }

    /// The number of sites that hold a full snapshot and later incremental backups.
    async fn holders(&self) -> Option<usize> {
        let client = Client::new(self.stage.mesh.sites.first()?.socket());
        let view = client.view(mesh::NAMESPACE, FEDERATION).await.ok()??.view?;
        Some(reports(&view).filter(|(_, copies)| copies.chain.is_some() && copies.last > copies.full).count())
    }

    /// A client of the first member of a site that responds.
    async fn client_of(&self, name: &str) -> Result<EtcdClient> {
        let site = self.stage.mesh.site(name)?;
        for ordinal in 0..2 {
            let client = site.client_of(ordinal).await?.with_deadline(ANSWERS);
            if client.status().await.is_ok() {
                return Ok(client);
            }
        }
        bail!("no member of {name} answers")
    }

    /// Applies a manifest with a voter at each of three sites and the lines `more`; waits for these voters in `epoch`.
    async fn three(&self, sites: &[String], more: &str, epoch: Epoch) -> Result<()> {
        let shape: Vec<(&str, usize)> = sites.iter().map(|site| (site.as_str(), 1)).collect();
        let manifest = mesh::with_etcd(mesh::spread(FEDERATION, &shape), self.stage.minor) + more;
        self.stage.mesh.sites.iter().try_for_each(|site| site.apply(FEDERATION, &manifest))?;
        for site in &self.stage.mesh.sites {
            if self.stage.mesh.run.of(&site.name, quorate_harness::process::Kind::Agent).is_empty() {
                self.stage.mesh.start(site)?;
                self.stage.mesh.up(site, UP).await?;
            }
        }
        let there = |now: &Statuses| {
            let risen = |site: &String| now.get(site).is_some_and(|status| status.epoch == epoch);
            settled_as(now, &shape) && sites.iter().all(risen)
        };
        self.watch.until("a voter at each of three sites", SETTLED, there).await.map(drop)
    }

    /// Loses two disks at once, and restores a backup.
    pub(super) async fn disaster(&mut self) -> Result<bool> {
        let sites = self.stage.sites.clone();
        let [first, second, third] = sites.as_slice() else { return Ok(false) };
        self.stage.story.chapter(&format!(
            "disaster recovery: the disks of {first} and {second} are lost at once, including the backups there"
        ));
        let statuses = self.watch.statuses();
        let old = statuses.values().next().context("no status")?.clone();
        let uid = old.uid.context("no uid")?;
        self.three(&sites, "", old.epoch).await?;

        let writer = Writer::start(self.home.voters(VOTERS, FAILOVER).await?, self.stage.clock);
        self.stable(&writer, super::STABLE).await?;
        // Everything that is acknowledged by now is backed up first, and must exist after the restore.
        let survivor = self.client_of(third).await?;
        let (promised, revision) =
            (writer.acknowledged(), survivor.status().await?.header.revision.cast_unsigned());
        let all = |now: &Statuses| saved(now) >= (VOTERS, revision);
        self.watch.until("a backup of everything so far", 2 * SAVED, all).await?;
        for site in [first, second] {
            self.stage.mesh.run.kill_site(site)?;
        }
        for site in [first, second] {
            let site = self.stage.mesh.site(site)?;
            self.stage.mesh.gone(site, &[Kind::Agent, Kind::Member, Kind::Etcd], FAILOVER).await?;
            for folder in ["federations", "backups"] {
                std::fs::remove_dir_all(site.state().join(folder))?;
            }
        }
        writer.stop().await;
        let lived = survivor.status().await?.header.revision;
        self.announce(&format!(
            "their data are lost; {third} has data up to revision {lived}, but no quorum"
        ));

        let at = self.now();
        let epoch = old.epoch.next();
        let restore = format!("  restore: {{mode: Snapshot, confirm: {uid}/{epoch}}}\n");
        self.announce(&format!("applied in all sites: {}", restore.trim()));
        let again = async {
            loop {
                // Only the restored etcd has such a high revision, and it answers a barrier only with quorum.
                if let Ok(restored) = self.client_of(third).await
                    && let Ok(revision) = restored.barrier().await
                    && revision >= BUMP
                {
                    return (self.now(), revision - BUMP);
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        let (answered, settled) =
            tokio::join!(tokio::time::timeout(SETTLED, again), self.three(&sites, &restore, epoch));
        settled?;
        let (answered, recovered) = answered.context("the restored etcd did not respond in time")?;
        self.figures.dr_ms = ms(answered.saturating_sub(at));
        self.figures.dr_recovered_revision = recovered;
        self.figures.dr_loss_revisions = lived - recovered;
        let proof = verify(&self.home.voters(VOTERS, FAILOVER).await?, promised).await?;
        self.figures.dr_hash_ok = proof.lost == 0;
        self.announce(&format!(
            "{third} served revision {recovered} again after {} ms; lost: {} revisions, and {} of {promised} writes that were backed up",
            self.figures.dr_ms, self.figures.dr_loss_revisions, proof.lost
        ));
        self.announce(&format!("HashKV {:08x} on all three voters", proof.hash));
        self.show_members();
        Ok(proof.lost == 0)
    }
}
