//! One site with its Kubernetes cluster, and the time in which both run.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::config::SiteConfig;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::agent::Agent;
use super::controller::Federation;
use super::rules::Rules;
use super::server::Server;
use super::specs::{self, NAME};
use super::store::{Actor, Key, Store, Write, items, key};

/// The time without a write after which nothing is expected any more: longer than unused objects stay.
const QUIET_MS: u64 = 75_000;
/// The time in which that has to be reached.
const SETTLE_MS: u64 = 20 * 60_000;

/// A broken rule, or an outcome that is not the expected one.
pub(super) type Checked = Result<(), String>;

pub(super) struct World {
    pub(super) server: Server,
    pub(super) config: Arc<SiteConfig>,
    pub(super) federation: watch::Sender<Federation>,
    pub(super) agent: Option<Arc<Agent>>,
    /// What the file of the operator has.
    pub(super) spec: Value,
    pub(super) rules: Rules,
    /// The number of changes after which the controllers of Kubernetes had nothing to do.
    idle_at: Option<usize>,
}

pub(super) fn federated_etcd() -> Key {
    key("federatedetcds", NAME)
}

impl World {
    /// With an agent, and without the `FederatedEtcd`.
    pub(super) fn new(config: Arc<SiteConfig>, spec: Value) -> Self {
        let (server, federation) = (Server::new(), watch::Sender::default());
        let mut this =
            Self { server, config, federation, agent: None, spec, rules: Rules::default(), idle_at: None };
        this.store(|store| store.add_node(None));
        this.start_agent();
        this
    }

    /// With a federation that runs.
    pub(super) async fn settled(settings: &Value, spec: Value) -> Self {
        let mut this = Self::new(specs::config(settings).into(), spec);
        this.apply(&json!({}));
        this.settle().await.unwrap();
        this
    }

    pub(super) fn store<T>(&mut self, work: impl FnOnce(&mut Store) -> T) -> T {
        self.idle_at = None;
        self.server.with(|state| work(&mut state.store))
    }

    pub(super) fn get(&self, key: &Key) -> Option<Arc<Value>> {
        self.server.with(|state| state.store.get(key))
    }

    /// Edits the file with a merge patch, and applies it.
    pub(super) fn apply(&mut self, edit: &Value) {
        super::fields::merge(&mut self.spec, edit, false);
        let object = specs::object(&self.spec);
        // A namespace that ends refuses a new one.
        let _ = self
            .store(|store| store.write(Actor::Person, &federated_etcd(), Write::Apply("kubectl"), &object));
    }

    pub(super) fn annotate(&mut self, name: &str, value: &str) {
        let patch = json!({"metadata": {"annotations": {name: value}}});
        self.store(|store| store.merge(Actor::Person, &federated_etcd(), &patch));
    }

    pub(super) fn start_agent(&mut self) {
        self.agent.get_or_insert_with(|| Agent::start(&self.server, &self.config, &self.federation));
    }

    pub(super) fn kill_agent(&mut self) {
        self.agent.take().inspect(|agent| agent.shutdown.start());
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.server.with(|state| state.store.clock.now_ms())
    }

    pub(super) fn version(&self) -> usize {
        self.server.with(|state| state.store.journal.len())
    }

    /// Lets time pass, in which Kubernetes works and the rules are checked.
    pub(super) async fn pass(&mut self, ms: u64) -> Checked {
        let end_ms = self.now_ms() + ms;
        while self.now_ms() < end_ms {
            let tick_ms = if self.idle_at.is_some() { 1_000 } else { fastrand::u64(50..500) };
            tokio::time::sleep(Duration::from_millis(tick_ms.min(end_ms - self.now_ms()))).await;
            self.server.with(|state| {
                self.rules.check(state, &self.federation.borrow())?;
                let version = state.store.journal.len();
                if self.idle_at != Some(version) {
                    state.store.step();
                    self.idle_at = (state.store.journal.len() == version).then_some(version);
                }
                self.rules.check(state, &self.federation.borrow())
            })?;
        }
        Ok(())
    }

    /// A pending deletion has to turn from `Reconciling` to `Stalled` after its grace.
    fn is_about_to_stall(&self) -> bool {
        let is_in_grace = |one: &Value| {
            one["type"] == "Reconciling" && one["status"] == "True" && one["reason"] == "DeletionPending"
        };
        self.get(&federated_etcd())
            .is_some_and(|object| items(&object["status"]["conditions"]).any(is_in_grace))
    }

    /// Waits until the agent has nothing to do, and nothing has been written for a while.
    pub(super) async fn settle(&mut self) -> Checked {
        let (mut quiet_ms, deadline_ms) = (0, self.now_ms() + SETTLE_MS);
        while quiet_ms < QUIET_MS {
            let version = self.version();
            self.pass(5_000).await?;
            let mut pending = self.agent.as_ref().unwrap().progress().pending;
            pending.retain(|one| one.failure.is_some());
            let is_quiet = self.version() == version && pending.is_empty() && !self.is_about_to_stall();
            quiet_ms = if is_quiet { quiet_ms + 5_000 } else { 0 };
            if self.now_ms() > deadline_ms {
                return Err(format!("it does not come to rest: {pending:?}"));
            }
        }
        Ok(())
    }
}
