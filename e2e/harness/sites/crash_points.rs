//! Agents that crash at a given point of a step, with the feature `crash-points` of the agent.
//!
//! A crash point consists of a step, the number of an effect in its run and that effect, as in `Promote 7 Send`; see
//! `src/agent/federation/crash.rs`.

use anyhow::Result;

use super::{Sites, UP};
use crate::mesh::Site;
use crate::process::Kind;

/// The file in an agent's state folder that contains the crash points. The agent deletes it when it crashes.
const FILE: &str = "crash-point";

impl Sites {
    /// The first agent that reaches one of these points, one on each line, will crash.
    pub fn arm(&self, points: &str) -> Result<()> {
        self.mesh.sites.iter().try_for_each(|site| std::fs::write(site.state().join(FILE), points))?;
        Ok(())
    }

    /// Waits until an agent has crashed, and returns its site. The other agents continue.
    pub async fn crashed_agent(&self, point: &str) -> Result<String> {
        let what = format!("an agent to reach {point:?}, which needs a build with --all-features");
        let reached = |site: &&Site| !site.state().join(FILE).exists();
        let crashed = self.wait_for(&what, || Ok(self.mesh.sites.iter().find(reached))).await?.name.clone();
        for other in self.mesh.sites.iter().filter(|other| other.name != crashed) {
            // Leadership may move, but no other agent may crash.
            let _ = std::fs::remove_file(other.state().join(FILE));
        }
        self.gone(&crashed, &[Kind::Agent], UP).await?;
        Ok(crashed)
    }
}
