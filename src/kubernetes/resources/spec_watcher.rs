//! Passes the spec of each `FederatedEtcd` to its controller, and starts the task that writes its status.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::channel::mpsc;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use kube::api::Api;
use quorate_agent::registry::Registry;
use quorate_api::manifest::Manifest;
use quorate_core::controller::Published;
use quorate_core::id::FederationKey;
use quorate_core::reason::{Code, Reason};
use quorate_link::shutdown::Shutdown;
use tokio::sync::{Mutex, watch};

use super::events::Events;
use super::status::{Observed, Request, StatusWriter};
use crate::client::resource;
use crate::declared::Declared;
use crate::queue::Queue;
use crate::reconcile::Context;
use crate::watch::Namespaces;
use crate::watch::objects::News;

/// The states that the task of a federation publishes, until it ends.
pub(crate) type Updates = watch::Receiver<Arc<Published>>;

/// What a `FederatedEtcd` asks of its controller.
pub(crate) enum Order {
    Spec(Arc<Manifest>),
    Deletion,
    /// It is gone without its members, which keep running.
    Release,
    Reconcile,
}

/// The controllers of the site: the [`Registry`], or those of a model.
pub(crate) trait Controllers: Send + Sync {
    /// Only a spec starts a task.
    fn send<'a>(&'a self, key: &'a FederationKey, order: Order) -> BoxFuture<'a, ()>;
    /// Starts the task if necessary.
    fn open<'a>(&'a self, key: &'a FederationKey) -> BoxFuture<'a, Updates>;
    /// The task that runs after one has ended.
    fn next<'a>(&'a self, key: &'a FederationKey) -> BoxFuture<'a, Option<Updates>>;
    fn state(&self, key: &FederationKey) -> Option<Arc<Published>>;
    /// Takes the problems of all objects, and whether a list of them is complete.
    fn report(&self, problems: Vec<String>, listed: bool);
}

impl Controllers for Registry {
    fn send<'a>(&'a self, key: &'a FederationKey, order: Order) -> BoxFuture<'a, ()> {
        match order {
            Order::Spec(manifest) => self.manifest(manifest).boxed(),
            Order::Deletion => self.deleted(key).boxed(),
            Order::Release => self.undeclared(key).boxed(),
            Order::Reconcile => self.reconcile(key).boxed(),
        }
    }

    fn open<'a>(&'a self, key: &'a FederationKey) -> BoxFuture<'a, Updates> {
        self.federation(key).map(|task| task.watch()).boxed()
    }

    fn next<'a>(&'a self, key: &'a FederationKey) -> BoxFuture<'a, Option<Updates>> {
        self.successor(key).map(|task| task.map(|task| task.watch())).boxed()
    }

    fn state(&self, key: &FederationKey) -> Option<Arc<Published>> {
        self.published(key)
    }

    fn report(&self, problems: Vec<String>, listed: bool) {
        self.set_problems(problems);
        if listed {
            self.done("manifests are read");
        }
    }
}

/// Follows the `FederatedEtcd`s of the site.
pub(crate) struct SpecWatcher {
    context: Arc<Context>,
    controllers: Arc<dyn Controllers>,
    shutdown: Shutdown,
    events: Events,
    statuses: Queue,
    known: Arc<Mutex<Watched>>,
}

#[derive(Default)]
struct Watched {
    /// The last state of each object.
    declared: BTreeMap<FederationKey, Arc<Declared>>,
    problems: BTreeMap<FederationKey, String>,
    /// The federations whose status is written.
    reporting: BTreeMap<FederationKey, watch::Sender<Observed>>,
    listed: Namespaces,
}

impl SpecWatcher {
    pub(crate) fn new(context: Arc<Context>, controllers: Arc<dyn Controllers>, shutdown: Shutdown) -> Self {
        let events = Events::new(context.api.client.clone());
        Self { context, controllers, shutdown, events, statuses: Queue::default(), known: Arc::default() }
    }

    /// Whether each valid object of the first list of a namespace has its task.
    pub(crate) async fn has_listed(&self, namespace: &str) -> bool {
        self.known.lock().await.listed.contains(namespace)
    }

    /// Runs until dropped.
    pub(crate) async fn run(&self, mut news: mpsc::UnboundedReceiver<News>) {
        while let Some(next) = news.next().await {
            match next {
                News::Applied(key, declared) => self.on_apply(&key, declared).await,
                News::Deleted(key, last) => self.on_delete(&key, &last).await,
                News::Listed(namespace) => {
                    let mut known = self.known.lock().await;
                    known.listed.insert(namespace.as_deref());
                    self.report_problems(&known, true);
                }
            }
        }
    }

    async fn on_apply(&self, key: &FederationKey, now: Arc<Declared>) {
        let before = self.known.lock().await.declared.insert(key.clone(), Arc::clone(&now));
        let before = before.filter(|before| before.uid == now.uid);
        // A new object is reconciled anyway.
        if now.reconcile.is_some() && before.as_ref().is_some_and(|before| before.reconcile != now.reconcile)
        {
            tracing::info!(federation = %key, asked = now.reconcile, "full reconcile requested");
            self.context.cache.objects.distrust(key);
            self.controllers.send(key, Order::Reconcile).await;
        }
        let observed = |request| Observed { uid: now.uid.clone(), generation: now.generation, request };
        self.set_problem(key, now.manifest.as_ref().err().filter(|_| !now.deleting)).await;
        match &now.manifest {
            _ if now.deleting && now.orphan => {
                if now.finalizer.is_some() {
                    tracing::warn!(federation = %key, "deleting the FederatedEtcd without its members, as annotated");
                    self.report(key, observed(Request::Release)).await;
                }
            }
            _ if now.deleting => {
                self.report(key, observed(Request::Deletion)).await;
                self.controllers.send(key, Order::Deletion).await;
            }
            Ok(manifest) => {
                if before.is_none_or(|before| before.manifest != now.manifest) {
                    tracing::info!(federation = %key, digest = %manifest.digest.short(), "FederatedEtcd read");
                    self.controllers.send(key, Order::Spec(Arc::clone(manifest))).await;
                }
                self.report(key, observed(Request::Spec(manifest.digest))).await;
            }
            // An invalid object changes nothing; the last valid state stays effective.
            Err(problem) if before.is_none_or(|before| before.generation != now.generation) => {
                tracing::error!(federation = %key, problem, "cannot apply a FederatedEtcd; nothing is changed");
                let reason =
                    Reason::new(Code::SpecRejected).site(&self.context.config.site).detail(problem.as_str());
                let observed = observed(Request::Rejected(Box::new(reason)));
                // The task of a federation that is gone may end at any moment.
                if self.controllers.state(key).is_some_and(|state| !state.gone || state.own.is_some()) {
                    self.report(key, observed).await;
                } else {
                    self.shutdown.spawn_until(Box::pin(self.writer(key).reject(observed)));
                }
            }
            Err(_) => {}
        }
    }

    /// Processes a deleted object: its finalizer was removed, by the agent or by the operator.
    async fn on_delete(&self, key: &FederationKey, last: &Declared) {
        self.known.lock().await.declared.remove(key);
        self.set_problem(key, None).await;
        // An etcd that was never bootstrapped has no members that could stay.
        let is_empty =
            self.controllers.state(key).is_some_and(|state| state.gone && state.status.uid.is_none());
        self.controllers
            .send(key, if last.orphan && !is_empty { Order::Release } else { Order::Deletion })
            .await;
    }

    async fn set_problem(&self, key: &FederationKey, problem: Option<&String>) {
        let mut known = self.known.lock().await;
        let before = match problem {
            Some(problem) => known.problems.insert(key.clone(), problem.clone()),
            None => known.problems.remove(key),
        };
        if before.as_ref() != problem {
            self.report_problems(&known, false);
        }
    }

    fn report_problems(&self, known: &Watched, listed: bool) {
        let all = known.problems.iter().map(|(key, problem)| format!("{key}: {problem}"));
        self.controllers.report(all.collect(), listed);
    }

    fn writer(&self, key: &FederationKey) -> StatusWriter {
        let Context { config, api, cache, .. } = &*self.context;
        let api = Api::namespaced_with(api.client.clone(), key.namespace.as_str(), &resource());
        StatusWriter {
            api,
            key: key.clone(),
            site: config.site.clone(),
            events: self.events.clone(),
            cache: cache.clone(),
            queue: self.statuses.clone(),
        }
    }

    /// Writes the status as long as the federation has a task, and starts one if it has none.
    async fn report(&self, key: &FederationKey, observed: Observed) {
        let mut known = self.known.lock().await;
        if let Some(reporting) = known.reporting.get(key) {
            reporting.send_if_modified(|last| std::mem::replace(last, observed) != *last);
            return;
        }
        let (sender, mut object) = watch::channel(observed);
        known.reporting.insert(key.clone(), sender);
        drop(known);
        let mut task = Some(self.controllers.open(key).await);
        let (key, writer, shutdown) = (key.clone(), self.writer(key), self.shutdown.clone());
        let (known, controllers) = (Arc::clone(&self.known), Arc::clone(&self.controllers));
        self.shutdown.spawn_until(async move {
            while let Some(updates) = task {
                writer.follow(&mut object, updates).await;
                // Under the lock, so that a new object either finds this writer or starts another.
                let mut known = known.lock().await;
                task = controllers.next(&key).await;
                // The task has ended before it could delete the objects and remove the finalizer.
                let held = known.declared.get(&key).filter(|last| last.deleting && last.finalizer.is_some());
                if let Some(last) = held.filter(|_| task.is_none() && !shutdown.started()) {
                    task = Some(controllers.open(&key).await);
                    controllers.send(&key, if last.orphan { Order::Release } else { Order::Deletion }).await;
                }
                if task.is_none() {
                    known.reporting.remove(&key);
                }
            }
        });
    }
}
