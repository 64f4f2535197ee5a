//! Kills processes and removes data. Faults of the network are in [`crate::net`].

use std::time::Duration;

use anyhow::{Result, ensure};

use super::{Sites, UP};
use crate::mesh;
use crate::process::Kind;

impl Sites {
    /// Waits until no process of these kinds is left at a site, so that an agent can be started again.
    pub async fn gone(&self, site: &str, kinds: &[Kind], timeout: Duration) -> Result<()> {
        self.mesh.gone(self.site(site)?, kinds, timeout).await
    }

    /// Kills a whole site and waits until nothing of it is left.
    pub async fn kill_site(&self, site: &str) -> Result<()> {
        self.mesh.run.kill_site(site)?;
        self.gone(site, &[Kind::Agent, Kind::Member, Kind::Etcd, Kind::Other], UP).await
    }

    /// Kills the agents of these sites at once and waits for their end; their members keep running.
    pub async fn kill_agents<S: AsRef<str>>(&self, sites: &[S]) -> Result<()> {
        for site in sites {
            let killed = self.mesh.run.kill(site.as_ref(), Kind::Agent);
            ensure!(killed.len() == 1, "{} runs {} agents", site.as_ref(), killed.len());
        }
        for site in sites {
            self.gone(site.as_ref(), &[Kind::Agent], UP).await?;
        }
        Ok(())
    }

    /// Kills the processes of one kind at a site, and waits for their end.
    pub async fn kill(&self, site: &str, kind: Kind) -> Result<()> {
        if kind == Kind::Agent {
            return self.kill_agents(&[site]).await;
        }
        let killed = self.mesh.run.kill(site, kind);
        ensure!(!killed.is_empty(), "nothing to kill: no {kind:?} at {site}");
        // Others may have been started in their place by now.
        let left = || self.mesh.run.of(site, kind).iter().any(|process| killed.contains(&process.pid));
        self.wait_for("the end of what was killed", || Ok((!left()).then_some(()))).await
    }

    /// Kills everything that runs at any site, as a loss of power does.
    pub async fn power_cut(&self) -> Result<()> {
        for site in &self.names {
            self.mesh.run.kill(site, Kind::Agent);
            self.mesh.run.kill(site, Kind::Member);
            self.gone(site, &[Kind::Agent, Kind::Member, Kind::Etcd], UP).await?;
        }
        self.until("no agent to answer", crate::watch::Statuses::is_empty).await.map(drop)
    }

    /// Kills the etcd of a site and removes its data directory.
    pub fn wipe(&self, site: &str) -> Result<()> {
        mesh::wipe(&self.mesh, self.site(site)?)
    }
}
