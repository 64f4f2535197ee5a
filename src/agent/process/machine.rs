//! The platform of an agent on a machine: specs are files in a folder, and members are processes.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_api::config::Peer;
use quorate_core::id::FederationKey;
use tokio::sync::watch;

use super::{Addresses, ProcessHost};
use crate::adapters::RootStore;
use crate::fault::Fault;
use crate::host::{Host, Site};
use crate::manifests::Folder;
use crate::platform::Platform;
use crate::registry::Registry;
use crate::store::StateFolder;

/// How often manifests are read.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The machine that the agent runs on.
pub struct Machine {
    /// The peers of the configuration file as it is now.
    pub peers: watch::Receiver<Vec<Peer>>,
}

impl Platform for Machine {
    fn recorded<'a>(&'a self, state: &'a StateFolder) -> BoxFuture<'a, Result<Vec<FederationKey>, Fault>> {
        Box::pin(std::future::ready(Ok(state.federations())))
    }

    fn root_store(&self) -> Option<Box<dyn RootStore>> {
        None
    }

    fn host(&self, site: Site, recorded: &[FederationKey]) -> Arc<dyn Host> {
        let addresses = Arc::new(Addresses::load(Arc::clone(&site.config), recorded));
        Arc::new(ProcessHost { site, addresses })
    }

    fn peers(&self) -> watch::Receiver<Vec<Peer>> {
        self.peers.clone()
    }

    fn start(self: Box<Self>, site: Site, registry: Arc<Registry>) {
        let Site { config, shutdown, .. } = site;
        let folder = Folder::new(config.manifests.clone())
            .at(config.site.clone(), config.zones.clone())
            .remembering(config.state_dir.join("manifests.json"));
        shutdown.spawn_until(manifests(registry, folder));
    }
}

/// Reads the manifests until dropped.
async fn manifests(registry: Arc<Registry>, mut folder: Folder) {
    let mut tick = tokio::time::interval(POLL_INTERVAL);
    loop {
        tick.tick().await;
        let scanned = tokio::task::spawn_blocking(move || {
            let changes = folder.scan();
            (folder, changes)
        });
        let Ok((back, changes)) = scanned.await else { return };
        folder = back;
        for manifest in changes.changed {
            tracing::info!(federation = %manifest.key, digest = %manifest.digest.short(), "manifest read");
            registry.manifest(manifest).await;
        }
        for key in changes.deleted {
            tracing::warn!(federation = %key, "manifest deleted; members run until it is deleted everywhere");
            registry.deleted(&key).await;
        }
        let problem = |(path, problem): (&PathBuf, &String)| format!("{}: {problem}", path.display());
        registry.set_files(folder.files());
        registry.set_problems(folder.problems().iter().map(problem).collect());
        registry.done("manifests are read");
    }
}
