//! The members of the federation: who they are, their files and processes, and clients of them.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_backup::journal::Journal;
use quorate_backup::store::Store;
use quorate_core::condition::{MemberStatus, Status};
use quorate_link::clock::Clock;
use quorate_link::etcd::EtcdClient;
use quorate_link::pki::Root;
use tokio::process::Command;

use super::{FEDERATION, PACE, Sites, UP, WAIT_TIMEOUT, backup_folder, executes};
use crate::mesh::CLIENT_PORT;
use crate::observer::metrics;
use crate::process::{Kind, Process};
use crate::programs::{binary, etcd};
use crate::watch::member_ids;
use crate::writer::Writer;

/// `east-0` for the member `main-east-0`.
pub fn slot_of(member: &MemberStatus) -> &str {
    member.name.strip_prefix(FEDERATION).and_then(|rest| rest.strip_prefix('-')).unwrap_or(&member.name)
}

impl Sites {
    /// The ids of all members in the current statuses.
    pub fn members(&self) -> BTreeSet<String> {
        let statuses = self.watch.statuses();
        statuses.values().flat_map(|status| &status.members).map(|member| member.id.clone()).collect()
    }

    /// The id of the only member of a site.
    pub fn member(&self, site: &str) -> Result<String> {
        let mut ids = member_ids(&self.watch.statuses(), site);
        ensure!(ids.len() == 1, "{site} has not one member but {ids:?}");
        ids.pop_first().context("no member")
    }

    /// What the executor reports of the member in a slot; any other site's report while there is no executor.
    pub fn in_slot(&self, slot: &str) -> Result<MemberStatus> {
        let statuses = self.watch.statuses();
        let mut members =
            statuses.values().filter(executes).chain(statuses.values()).flat_map(|s| &s.members);
        members
            .find(|member| slot_of(member) == slot)
            .cloned()
            .with_context(|| format!("{slot} has no member"))
    }

    /// The id of the member in a slot.
    pub fn id(&self, slot: &str) -> Result<String> {
        Ok(self.in_slot(slot)?.id)
    }

    /// The site of the leader, according to etcd itself.
    pub async fn leader(&self) -> Result<String> {
        let clock = Clock::start();
        loop {
            if let Some(site) = self.mesh.leader().await {
                return Ok(site.name.clone());
            }
            if clock.elapsed() > UP {
                bail!("no leader within {UP:?}:\n{}", self.watch.describe());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// The site of the leader, and the two others of three.
    pub async fn leader_and_followers(&self) -> Result<[String; 3]> {
        let leader = self.leader().await?;
        let second = self.other_than(&[&leader])?;
        let third = self.other_than(&[&leader, &second])?;
        Ok([leader, second, third])
    }

    /// The raft term, as the leader reports it.
    pub async fn term(&self) -> Result<u64> {
        Ok(self.client(&self.leader().await?).await?.status().await?.header.raft_term)
    }

    /// Moves leadership from one site to another, as an operator does.
    pub async fn move_leader(&self, from: &str, to: &str) -> Result<()> {
        let to = u64::from_str_radix(&self.member(to)?, 16)?;
        self.client(from).await?.move_leader(to).await.context("moving leadership by hand")
    }

    /// The folder of the first member of a site.
    pub fn volume(&self, site: &str) -> Result<PathBuf> {
        Ok(self.site(site)?.member(FEDERATION, &format!("{FEDERATION}-{site}-0")))
    }

    /// The entries in the archive of that member.
    pub fn archive(&self, site: &str) -> Result<Vec<String>> {
        let entries = std::fs::read_dir(self.volume(site)?.join("archive")).into_iter().flatten().flatten();
        Ok(entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect())
    }

    /// The process ids of all etcds, by site.
    pub fn etcds(&self) -> Vec<(String, i32)> {
        let all = self.mesh.run.processes().into_iter().filter(|process| process.kind == Kind::Etcd);
        all.map(|process| (process.site, process.pid)).collect()
    }

    /// The etcd processes of a site.
    pub fn etcds_at(&self, site: &str) -> Vec<Process> {
        self.mesh.run.of(site, Kind::Etcd)
    }

    /// Waits until a site runs an etcd, and returns its process.
    pub async fn etcd_at(&self, site: &str) -> Result<Process> {
        self.wait_for(&format!("an etcd at {site}"), || Ok(self.etcds_at(site).into_iter().next())).await
    }

    async fn metrics_of(&self, site: &str) -> Result<String> {
        metrics(self.etcd_at(site).await?.flag("listen-metrics-urls").context("no metrics")?).await
    }

    /// Waits until the etcd of a site answers, whether it reaches others or not.
    pub async fn serves(&self, site: &str) -> Result<()> {
        let clock = Clock::start();
        while let Err(error) = self.metrics_of(site).await {
            ensure!(clock.elapsed() < WAIT_TIMEOUT, "the etcd of {site} does not start: {error:#}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }

    /// The sum of a metric of etcd, by the beginning of its line, over the members of these sites.
    pub async fn metric_sum(&self, sites: &[&str], name: &str) -> Result<u64> {
        let mut all = 0.0;
        for site in sites {
            let text = self.metrics_of(site).await?;
            let value =
                text.lines().filter(|line| line.starts_with(name)).find_map(|line| line.rsplit(' ').next());
            all += value.with_context(|| format!("etcd does not count {name}"))?.parse::<f64>()?;
        }
        Ok(format!("{all:.0}").parse()?)
    }

    /// A client of the first member of a site, with the certificate of a user.
    pub async fn client(&self, site: &str) -> Result<EtcdClient> {
        self.site(site)?.client().await
    }

    /// Such a client for each site.
    pub async fn clients(&self) -> Result<Vec<EtcdClient>> {
        futures::future::try_join_all(self.mesh.sites.iter().map(crate::mesh::Site::client)).await
    }

    /// A client of each voter that the executor reports.
    pub async fn voters(&self) -> Result<Vec<EtcdClient>> {
        self.voters_of(&self.until_executor("an executor", |_| true).await?).await
    }

    pub(super) async fn voters_of(&self, status: &Status) -> Result<Vec<EtcdClient>> {
        let mut clients = Vec::new();
        for member in status.members.iter().filter(|m| m.role == "voter") {
            let ordinal = member.name.rsplit('-').next().and_then(|ordinal| ordinal.parse().ok());
            let ordinal = ordinal.with_context(|| format!("{} has no ordinal", member.name))?;
            clients.push(self.site(&member.site)?.client_of(ordinal).await?);
        }
        Ok(clients)
    }

    /// Starts a writer for all sites, and waits for its first acknowledged write.
    pub async fn start_writer(&self) -> Result<Writer> {
        let writer = Writer::paced(self.clients().await?, self.clock, PACE);
        self.next_write(&writer).await?;
        Ok(writer)
    }

    /// Runs etcdctl at the member of a site, as its operator would.
    pub async fn ctl(&self, site: &str, arguments: &[&str]) -> Result<String> {
        let site = self.site(site)?;
        let pair = site.user_pair();
        let mut ctl = Command::new(etcd(self.minor)?.join("etcdctl"));
        ctl.arg(format!("--endpoints=https://{}:{CLIENT_PORT}", site.address)).arg("--command-timeout=60s");
        ctl.arg(format!("--cacert={}", site.pki()?.root_path(Root::Client).display()));
        ctl.arg(format!("--cert={}", pair.cert.display())).arg(format!("--key={}", pair.key.display()));
        let output = ctl.args(arguments).output().await?;
        ensure!(
            output.status.success(),
            "etcdctl {arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs `quorate snapshots --now` at a site.
    pub async fn save_now(&self, site: &str) -> Result<()> {
        let mut now = Command::new(binary()?);
        now.args(["snapshots", FEDERATION, "--now", "--state-dir"]).arg(self.site(site)?.state());
        let output = now.output().await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// The manifest of the backups that a site holds.
    pub async fn backups(&self, site: &str) -> Result<Journal> {
        let uid = self.watch.statuses().values().find_map(|status| status.uid).context("no uid")?;
        let store = Store::open(&backup_folder(self.site(site)?).display().to_string())?;
        Ok(Journal::read(&store, &uid.to_string()).await?)
    }

    /// Verifies the backups that a site holds; they have to reach this revision.
    pub async fn verify_backups(&self, site: &str, revision: i64) -> Result<()> {
        let mut verify = Command::new(binary()?);
        verify.args(["snapshot", "verify", "-o", "json"]).arg(backup_folder(self.site(site)?));
        let output = verify.output().await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let found: serde_json::Value = serde_json::from_slice(&output.stdout)?;
        ensure!(found["revision"].as_i64() >= Some(revision), "not up to {revision}: {found}");
        Ok(())
    }
}
