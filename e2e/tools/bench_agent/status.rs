//! The statuses in the API server: a change counts as reported when a client of the API can see it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Result, bail};
use futures::{StreamExt as _, TryStreamExt as _};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Client, ResourceExt as _};
use quorate_core::condition::{ConditionStatus, ConditionType, Status};
use quorate_link::clock::Clock;
use tokio::sync::watch;

use crate::cluster::{FEDERATION, objects};

/// Time limit for a change to appear.
const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

/// The current status of each federation.
#[derive(Clone, Default)]
pub(crate) struct Shown {
    all: Arc<Mutex<BTreeMap<String, Status>>>,
    changes: watch::Sender<u64>,
}

impl Shown {
    /// Watches the statuses until dropped.
    pub(crate) async fn follow(self, client: Client) -> Result<()> {
        let api = objects(&client, FEDERATION, None);
        let mut seen = watcher(api, watcher::Config::default()).default_backoff().applied_objects().boxed();
        while let Some(object) = seen.try_next().await? {
            let Some(status) = object.data.get("status") else { continue };
            let status = serde_json::from_value(status.clone())?;
            let key = format!("{}/{}", object.namespace().unwrap_or_default(), object.name_any());
            self.all.lock().unwrap_or_else(PoisonError::into_inner).insert(key, status);
            self.changes.send_modify(|count| *count += 1);
        }
        bail!("the watch of the API server ended")
    }

    /// Number of idle federations with all voters, and what the first other one waits for.
    pub(crate) fn idle(&self) -> (usize, Option<String>) {
        let all = self.all.lock().unwrap_or_else(PoisonError::into_inner);
        let idle = |status: &Status| {
            let good = status.arithmetic.voters == 3 && status.arithmetic.alive == 3;
            let ready = status
                .conditions
                .iter()
                .any(|c| c.kind == ConditionType::Ready && c.status == ConditionStatus::True);
            good && ready && status.plan.is_empty()
        };
        let other = all.iter().find(|(_, status)| !idle(status));
        let reported = other.map(|(name, status)| format!("{name}: {}", status.decision));
        (all.values().filter(|status| idle(status)).count(), reported)
    }

    /// Waits until so many federations are idle.
    pub(crate) async fn until_idle(&self, count: usize) -> Result<()> {
        let mut changes = self.changes.subscribe();
        if tokio::time::timeout(5 * WAIT_TIMEOUT, changes.wait_for(|_| self.idle().0 >= count)).await.is_err()
        {
            bail!("fewer than {count} federations become idle: {:?}", self.idle());
        }
        Ok(())
    }

    /// Waits until all federations are idle at the same time. It looks only once a second, to leave the processors to the agent.
    pub(crate) async fn until_all_idle(&self, count: usize) {
        while self.idle().0 < count {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Waits until a member is reported as alive, or as not alive. Returns the time in milliseconds.
    pub(crate) async fn until(&self, federation: &str, member: &str, alive: bool) -> Result<u64> {
        let clock = Clock::start();
        let shown = || {
            let all = self.all.lock().unwrap_or_else(PoisonError::into_inner);
            let members = all.get(federation).map_or_default(|status| status.members.as_slice());
            members.iter().any(|m| m.name == member && (m.state == "alive") == alive)
        };
        let mut changes = self.changes.subscribe();
        if tokio::time::timeout(WAIT_TIMEOUT, changes.wait_for(|_| shown())).await.is_err() {
            bail!("{member} is not reported with alive = {alive} within {WAIT_TIMEOUT:?}");
        }
        Ok(clock.now_ms())
    }
}
