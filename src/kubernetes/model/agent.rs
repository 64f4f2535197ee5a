//! One run of an agent: the real watches, reconcile and status writer, with a modelled registry and modelled keys.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::channel::mpsc;
use futures::future::BoxFuture;
use k8s_openapi::ByteString;
use parking_lot::Mutex;
use quorate_agent::fault::Fault;
use quorate_api::config::SiteConfig;
use quorate_core::controller::{Names, Published};
use quorate_core::id::{FederationKey, Slot};
use quorate_link::shutdown::Shutdown;
use quorate_link::tls::provided::Provided;
use tokio::sync::watch;

use super::controller::{Controller, Federation, Own, edit};
use super::server::Server;
use super::specs;
use super::store::key;
use crate::members::MemberObjects;
use crate::queue::Queue;
use crate::reconcile::calls::{Files, Local, Reply, Work};
use crate::reconcile::inputs::Facts;
use crate::reconcile::{Context, Progress, Reconciler};
use crate::resources::spec_watcher::{Controllers, Order, SpecWatcher, Updates};
use crate::watch::cache::ClusterCache;

/// The one file of a member, and of applications, without a provided certificate.
pub(super) const OWN_CERTIFICATE: &str = "text";

struct Running {
    own: watch::Sender<Own>,
    updates: Updates,
    progress: watch::Receiver<Progress>,
}

pub(super) struct Agent {
    pub(super) context: Arc<Context>,
    pub(super) shutdown: Shutdown,
    server: Server,
    federation: watch::Sender<Federation>,
    running: Mutex<Option<Running>>,
}

impl Agent {
    pub(super) fn start(
        server: &Server,
        config: &Arc<SiteConfig>,
        federation: &watch::Sender<Federation>,
    ) -> Arc<Self> {
        let context = Arc::new(Context {
            config: Arc::clone(config),
            site: Arc::new(config.kubernetes.clone().unwrap()),
            api: MemberObjects { client: server.client() },
            cache: ClusterCache::new(),
            queue: Queue::default(),
        });
        context.cache.gateway.lock().addresses = vec!["10.2.0.1:8443".parse().unwrap()];
        let (server, federation, shutdown) = (server.clone(), federation.clone(), Shutdown::new());
        let this = Arc::new(Self {
            context: Arc::clone(&context),
            shutdown,
            server,
            federation,
            running: Mutex::default(),
        });
        let (watcher, news) =
            (SpecWatcher::new(Arc::clone(&context), this.clone(), this.shutdown.clone()), mpsc::unbounded());
        this.shutdown.spawn_until(async move { watcher.run(news.1).await });
        this.shutdown.spawn_until(async move {
            Box::pin(context.cache.follow(&context.api.client, (&context.config, &context.site), &news.0))
                .await;
        });
        // For the record.
        if this.federation.borrow().effective.is_some() {
            this.task();
        }
        this
    }

    pub(super) fn progress(&self) -> Progress {
        self.running.lock().as_ref().map_or_default(|task| task.progress.borrow().clone())
    }

    /// Starts the task if there is none. One that has ended passes its spec on.
    fn task(&self) -> Updates {
        let mut running = self.running.lock();
        if let Some(task) = running.as_ref().filter(|task| task.updates.has_changed().is_ok()) {
            return task.updates.clone();
        }
        let spec = running.take().and_then(|ended| ended.own.borrow().spec.clone());
        let (own, given) = watch::channel(Own { spec, deleted: false });
        let names = Names { site: self.context.config.site.clone(), federation: specs::federation() };
        let (published, updates) = watch::channel(Arc::new(Published::new(&names)));
        let (reconciler, task) = Reconciler::new(Arc::clone(&self.context), &names.federation);
        *running = Some(Running { own, updates: updates.clone(), progress: reconciler.progress.clone() });
        let (server, federation) = (self.server.clone(), self.federation.clone());
        let keys = Arc::new(Keys {
            server: server.clone(),
            federation: federation.clone(),
            files: Mutex::default(),
        });
        self.shutdown.spawn_until(async move {
            let (controller, roots) = (Controller { server, federation, reconciler }, watch::channel(0));
            futures::future::select(
                controller.run(given, published).boxed(),
                task.run(keys, roots.1).boxed(),
            )
            .await;
        });
        updates
    }
}

impl Controllers for Agent {
    fn send<'a>(&'a self, _: &'a FederationKey, order: Order) -> BoxFuture<'a, ()> {
        let own = match order {
            Order::Spec(manifest) => {
                self.task();
                Some(Own { spec: Some(manifest), deleted: false })
            }
            Order::Deletion => Some(Own { spec: None, deleted: true }),
            Order::Release => Some(Own::default()),
            Order::Reconcile => None,
        };
        if let Some((task, own)) = self.running.lock().as_ref().zip(own) {
            task.own.send_replace(own);
        }
        async {}.boxed()
    }

    fn open<'a>(&'a self, _: &'a FederationKey) -> BoxFuture<'a, Updates> {
        async {
            let updates = self.task();
            // As the real host does.
            let mut progress = self.running.lock().as_ref().unwrap().progress.clone();
            let _ =
                tokio::time::timeout(Duration::from_secs(5), progress.wait_for(|now| now.revision.is_some()))
                    .await;
            updates
        }
        .boxed()
    }

    fn next<'a>(&'a self, _: &'a FederationKey) -> BoxFuture<'a, Option<Updates>> {
        async { (!self.shutdown.started()).then(|| self.task()) }.boxed()
    }

    fn state(&self, _: &FederationKey) -> Option<Arc<Published>> {
        self.running.lock().as_ref().map(|task| Arc::clone(&task.updates.borrow()))
    }

    fn report(&self, _: Vec<String>, _: bool) {}
}

/// A certificate is a text: that of the annotation `certificate` if it is provided.
struct Keys {
    server: Server,
    federation: watch::Sender<Federation>,
    files: Mutex<BTreeMap<Option<Slot>, String>>,
}

impl Keys {
    fn issue(&self, slot: Option<Slot>, provided: Option<&Provided>) -> Reply {
        let (text, mut hasher) = (provided.map_or(OWN_CERTIFICATE, |one| &one.cert), DefaultHasher::new());
        text.hash(&mut hasher);
        self.files.lock().insert(slot, text.to_owned());
        Reply::Files(hasher.finish())
    }

    fn read(&self, name: Option<&str>, keep: bool) -> Reply {
        let secret = name.and_then(|name| self.server.with(|state| state.store.get(&key("secrets", name))));
        let problem = (name.is_some() && secret.is_none()).then(|| "there is no such Secret".to_owned());
        if !keep && problem.is_none() {
            let text = secret
                .map(|secret| secret["metadata"]["annotations"]["certificate"].as_str().unwrap().to_owned());
            edit(&self.federation, |now| now.certificate = text);
        }
        let [key, server_roots, client_roots] = Default::default();
        let provided = self.federation.borrow().certificate.clone().map(|cert| Provided {
            cert,
            key,
            server_roots,
            client_roots,
        });
        Reply::Certificate(provided.map(Arc::new), problem)
    }
}

impl Local for Keys {
    fn work(self: Arc<Self>, work: Work) -> BoxFuture<'static, Result<Reply, Fault>> {
        async move {
            tokio::time::sleep(Duration::from_millis(fastrand::u64(1..10))).await;
            let fails = self.server.with(|state| {
                state.calls += 1;
                state.fails()
            });
            if fails {
                return Err(Fault::new("a modelled failure"));
            }
            Ok(match work {
                Work::ReadSecrets { tls, keep, .. } => {
                    self.read(tls.as_ref().map(|tls| tls.secret_name.as_str()), keep)
                }
                Work::IssueMember(files) => self.issue(Some(files.member.slot), files.provided.as_deref()),
                Work::IssueClient { provided, .. } => self.issue(None, provided.as_deref()),
                Work::Resolve(_) => {
                    let last = if self.federation.borrow().rotating { fastrand::u8(2..) } else { 1 };
                    Reply::Addresses(vec![IpAddr::from([10, 3, 0, last])])
                }
                Work::Survey { .. } => Reply::Pending(None),
                Work::Probe { .. } => Reply::Done,
                Work::Release { .. } => {
                    self.server.with(|state| state.releases_ms.push(state.store.clock.now_ms()));
                    Reply::Done
                }
            })
        }
        .boxed()
    }

    fn files(&self, slot: Option<&Slot>) -> Result<Files, Fault> {
        Ok([("file".to_owned(), ByteString(self.files.lock()[&slot.cloned()].clone().into()))].into())
    }

    /// The paused clock would stand still for ever beside a loop that never waits, so that ends the task.
    fn reconciled(&self, _: &Facts, _: &Facts) {
        let spins = self.server.with(|state| {
            let (now_ms, (at_ms, count)) = (state.store.clock.now_ms(), state.reconciles);
            state.reconciles = (now_ms, if now_ms == at_ms { count + 1 } else { 0 });
            state.spins |= count > 200;
            state.spins
        });
        assert!(!spins);
    }
}
