//! The store of an agent accepts connections, and never answers.

use anyhow::{Context as _, Result};
use quorate_core::condition::{ConditionType, Status};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::sites::on_loopback;
use rustix::process::{Pid, Signal, kill_process};

use super::stores::TestStore;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[Case::new("is_reported_with_its_revision", reported).on(&[Minor::V3_6])],
);

fn reported(minor: Minor) -> Result<Outcome> {
    on_loopback(minor, &["east"], |sites| async move {
        let store = TestStore::start("gofakes3", &sites.folder().join("store"));
        let backup = format!("backup: {{changesIntervalSeconds: 10, store: {:?}}}", store.url);
        sites.apply(&sites.spec(&["east"], &["members: 1", "allowSingleVoter: true", &backup]))?;
        sites.start_with("east", |agent| _ = agent.envs(store.environment.clone())).await?;
        let is_stored = |status: &Status| {
            status.holds(ConditionType::BackupReady)
                && status.backup.store_revision.is_some_and(|stored| Some(stored) == status.backup.revision)
        };
        let stored = sites
            .until_executor("a backup in the store", is_stored)
            .await?
            .backup
            .store_revision
            .context("none")?;
        let server = Pid::from_child(&store.server.as_ref().context("no server")?.0);
        kill_process(server, Signal::STOP)?;
        sites.client("east").await?.put("later", "").await?;
        let lacks = format!("has revision {stored} of {}", stored + 1);
        sites.reported(&["BackupReady=False BackupNotCopied", "has hung", &lacks]).await?;
        kill_process(server, Signal::CONT)?;
        sites.until_executor("the rest in the store", is_stored).await.map(|_| Outcome::default())
    })
}
