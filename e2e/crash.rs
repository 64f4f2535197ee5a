//! Agents that crash at a given point of a step, with the feature `crash-points` of the agent.
//!
//! A crash point consists of a step, the number of an effect in its run and that effect, as in `Promote 7 Send`; see
//! `src/agent/federation/crash.rs`.

use std::time::Duration;

use anyhow::{Result, bail};
use quorate_demo::mesh::Site;
use quorate_demo::process::Kind;
use quorate_link::clock::Clock;

use crate::field::{Field, UP};

/// The file in an agent's state folder that contains the crash point. The agent deletes it when it crashes.
const FILE: &str = "crash-point";

impl Field {
    /// The first agent that reaches this point will crash.
    pub fn arm(&self, moment: &str) -> Result<()> {
        self.mesh.sites.iter().try_for_each(|site| std::fs::write(site.state().join(FILE), moment))?;
        Ok(())
    }

    /// Waits until an agent has crashed, and returns its site. The other agents continue.
    pub async fn dead_agent(&self, patience: Duration) -> Result<String> {
        let clock = Clock::start();
        let reached = |site: &&Site| !site.state().join(FILE).exists();
        let dead = loop {
            if let Some(site) = self.mesh.sites.iter().find(reached) {
                break site.name.clone();
            }
            if clock.elapsed() > patience {
                bail!(
                    "no agent reached the crash point (is the binary built with --all-features?):\n{}",
                    self.watch.describe()
                );
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        };
        for other in self.mesh.sites.iter().filter(|other| other.name != dead) {
            // Leadership may move, but no other agent may crash.
            let _ = std::fs::remove_file(other.state().join(FILE));
        }
        self.gone(&dead, &[Kind::Agent], UP).await?;
        Ok(dead)
    }
}
