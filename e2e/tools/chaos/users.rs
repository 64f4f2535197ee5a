//! Clients of this etcd that record and check all that they do and see, with etcd's own library: `e2e/stack/linear`.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use quorate_harness::mesh::CLIENT_PORT;
use quorate_harness::sites::Sites;
use quorate_link::pki::Root;
use serde::{Deserialize, Serialize};
use tokio::process::{Child, Command};

/// The process of the clients.
pub(crate) struct Users(Child);

/// The result of their checks.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Verdict {
    /// Operations, and those without an answer.
    pub(crate) operations: usize,
    pub(crate) unknown: usize,
    /// Keys, each checked separately, and those whose history is not linearizable.
    pub(crate) histories: usize,
    pub(crate) nonlinearizable: usize,
    /// Watched changes, restarted watches, and watches with changes that were out of order, missing or never made.
    pub(crate) events: usize,
    pub(crate) resumed: usize,
    pub(crate) watch_faults: usize,
    /// Leases, and those that expired too early.
    pub(crate) leases: usize,
    pub(crate) lease_faults: usize,
}

impl Users {
    /// Starts the clients, which save histories with errors in the folder.
    pub(crate) fn start(sites: &Sites, folder: &Path) -> Result<Self> {
        let program = std::env::var_os("QUORATE_LINEAR")
            .map(PathBuf::from)
            .context("QUORATE_LINEAR names no program")?;
        let mut users = Command::new(program);
        users.arg(folder).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        for site in &sites.mesh.sites {
            let (pki, pair) = (site.pki()?, site.user_pair());
            let files = [pki.root_path(Root::Client), pair.cert, pair.key];
            let files = files.map(|file| file.display().to_string()).join(",");
            users.arg(format!("https://{}:{CLIENT_PORT},{files}", site.address));
        }
        Ok(Self(users.spawn()?))
    }

    /// Stops the clients and returns their result.
    pub(crate) async fn judge(mut self) -> Result<Verdict> {
        drop(self.0.stdin.take());
        let output = self.0.wait_with_output().await?;
        ensure!(output.status.success(), "the users of etcd ended with {}", output.status);
        Ok(serde_json::from_slice(&output.stdout)?)
    }
}
