//! The federations of this site: one task each, started when a manifest or a record names the federation, until nothing
//! is left of it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_api::config::SiteConfig;
use quorate_api::manifest::Manifest;
use quorate_core::backup::Work;
use quorate_core::controller::{Declared, Input, Published};
use quorate_core::id::FederationKey;
use quorate_core::report::{CertificateReport, PeerReport, SaveReport, SiteReport};
use quorate_link::shutdown::Shutdown;
use quorate_link::telemetry::Recent;
use quorate_link::tls::store::Expiry;

use crate::backup::reader::Access;
use crate::handle::Handle;
use crate::host::{Accessor, Host, Opened, Site};
use crate::metrics::Metrics;
use crate::peers::Mesh;

/// The part of the start-up after which every federation that has run here has its task.
pub(crate) const RECORDS_READ: &str = "records are read";

struct Running {
    handle: Handle,
    access: Accessor,
    stop: Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>,
    /// Ends all that works for the federation.
    shutdown: Shutdown,
}

/// The running task and the declared spec of each federation at this site.
pub struct Registry {
    this: Weak<Self>,
    site: Site,
    host: Arc<dyn Host>,
    /// The last lines of this agent's log.
    log: Recent,
    running: Mutex<BTreeMap<FederationKey, Running>>,
    /// The spec of each federation, for its next task. Locked while a task is notified of a change, or replaced.
    declared: tokio::sync::Mutex<BTreeMap<FederationKey, Declared>>,
    /// The parts of the start-up that are not complete.
    awaited: Mutex<Vec<String>>,
    problems: Mutex<Vec<String>>,
    /// The file of each federation.
    files: Mutex<BTreeMap<FederationKey, PathBuf>>,
}

impl Registry {
    /// Starts no task yet.
    pub fn new(site: Site, host: Arc<dyn Host>, log: Recent) -> Arc<Self> {
        let awaited = vec!["manifests are read".to_owned(), RECORDS_READ.to_owned()];
        Arc::new_cyclic(|this| Self {
            this: this.clone(),
            site,
            host,
            log,
            running: Mutex::default(),
            declared: tokio::sync::Mutex::default(),
            awaited: Mutex::new(awaited),
            problems: Mutex::default(),
            files: Mutex::default(),
        })
    }

    /// Passes a manifest to its federation; starts the task if necessary.
    pub async fn manifest(&self, manifest: Arc<Manifest>) {
        if manifest.spec.has_site(&self.site.config.site) {
            self.host.reserve(&manifest.key).await;
        }
        let Manifest { key, spec, digest, paused, wave, .. } = Arc::unwrap_or_clone(manifest);
        let (spec, mut declared) =
            (Declared { spec: Arc::new(spec), digest, paused, wave }, self.declared.lock().await);
        declared.insert(key.clone(), spec.clone());
        self.federation(&key).await.send(Input::Spec(Some(spec))).await;
    }

    /// The manifest of a federation was deleted here. Without a task there is nothing to stop.
    pub async fn deleted(&self, key: &FederationKey) {
        self.withdraw(key, Input::Deleted).await;
    }

    /// No manifest describes the federation here any more; it keeps running unchanged.
    pub async fn undeclared(&self, key: &FederationKey) {
        self.withdraw(key, Input::Spec(None)).await;
    }

    async fn withdraw(&self, key: &FederationKey, input: Input) {
        let mut declared = self.declared.lock().await;
        declared.remove(key);
        self.send(key, input).await;
    }

    /// Reconciles a federation now, at an operator's request.
    pub async fn reconcile(&self, key: &FederationKey) {
        self.send(key, Input::Reconcile).await;
    }

    /// Backs a federation up now, at an operator's request; none without backups here.
    pub async fn save(&self, key: &FederationKey) -> Option<SaveReport> {
        self.handle(key)?.save(Work::Changes).await
    }

    /// What a command on this host needs to read the backups of a federation.
    pub async fn access(&self, key: &FederationKey) -> Option<Access> {
        let access = Arc::clone(&self.running.lock().get(key)?.access);
        let voter = self.published(key)?.view.as_ref().and_then(|view| {
            view.voters()
                .find(|m| m.liveness.alive() && m.site() == Some(&view.me) && !m.external())?
                .slot
                .clone()
        });
        Some(access(voter).await)
    }

    /// Has all sites of a federation check a version of etcd.
    pub async fn check(&self, key: &FederationKey, version: &str) {
        self.send(key, Input::Check(version.into())).await;
    }

    /// Has a federation compacted and defragmented, and its NOSPACE alarm ended.
    pub async fn reclaim(&self, key: &FederationKey) {
        self.send(key, Input::Reclaim).await;
    }

    fn handle(&self, key: &FederationKey) -> Option<Handle> {
        self.running.lock().get(key).map(|running| running.handle.clone())
    }

    async fn send(&self, key: &FederationKey, input: Input) {
        if let Some(handle) = self.handle(key) {
            handle.send(input).await;
        }
    }

    /// The task of a federation; starts it if necessary.
    pub async fn federation(&self, key: &FederationKey) -> Handle {
        if let Some(handle) = self.handle(key) {
            return handle;
        }
        let shutdown = self.site.shutdown.child();
        let Opened { task, handle, members, access, stop } = self.host.open(key, shutdown.clone()).await;
        {
            let mut running = self.running.lock();
            // One task per federation: a concurrent call may have been faster.
            if let Some(other) = running.get(key) {
                shutdown.start();
                return other.handle.clone();
            }
            running.insert(key.clone(), Running { access, handle: handle.clone(), stop, shutdown });
        }
        self.site.rotator.enter(key, members);
        let (this, name) = (self.this.clone(), key.clone());
        self.site.shutdown.spawn(async move {
            task.await;
            if let Some(this) = this.upgrade() {
                this.successor(&name).await;
            }
        });
        self.site.mesh.enter(key, handle.clone()).await;
        handle
    }

    /// Forgets a federation whose task has ended, and starts another task if it is declared. Returns the one that runs.
    pub fn successor<'a>(&'a self, key: &'a FederationKey) -> BoxFuture<'a, Option<Handle>> {
        async move {
            let declared = self.declared.lock().await;
            let (handle, shutdown) =
                self.running.lock().get(key).map(|task| (task.handle.clone(), task.shutdown.clone()))?;
            if !handle.ended() {
                return Some(handle);
            }
            // The agent stops, and may still have to stop the members.
            if shutdown.started() {
                return None;
            }
            shutdown.start();
            self.site.mesh.leave(key);
            self.site.rotator.leave(key);
            self.site.metrics.forget(key);
            self.running.lock().remove(key);
            let spec = declared.get(key)?.clone();
            let handle = self.federation(key).await;
            handle.send(Input::Spec(Some(spec))).await;
            Some(handle)
        }
        .boxed()
    }

    /// Stops all supervisors and their etcds, unless they are pods.
    pub async fn stop_members(&self) {
        let stops: Vec<_> = self.running.lock().values().map(|running| Arc::clone(&running.stop)).collect();
        futures::future::join_all(stops.iter().map(|stop| stop())).await;
    }

    /// Marks a part of the start-up as complete.
    pub fn done(&self, what: &str) {
        self.awaited.lock().retain(|awaited| awaited != what);
    }

    /// The parts of the start-up that are not complete. Peers and quorum do not belong to them.
    pub fn awaited(&self) -> Vec<String> {
        self.awaited.lock().clone()
    }

    /// Sets the problems with manifests and certificates.
    pub fn set_problems(&self, problems: Vec<String>) {
        *self.problems.lock() = problems;
    }

    /// The problems with manifests and certificates.
    pub fn problems(&self) -> Vec<String> {
        self.problems.lock().clone()
    }

    /// Sets the file of each federation.
    pub fn set_files(&self, files: BTreeMap<FederationKey, PathBuf>) {
        *self.files.lock() = files;
    }

    /// The file that describes a federation here.
    pub fn file(&self, key: &FederationKey) -> Option<PathBuf> {
        self.files.lock().get(key).cloned()
    }

    /// The state that a federation has published last.
    pub fn published(&self, key: &FederationKey) -> Option<Arc<Published>> {
        self.handle(key).map(|handle| handle.published())
    }

    /// The states that all federations have published last.
    pub fn all_published(&self) -> Vec<Arc<Published>> {
        self.running.lock().values().map(|running| running.handle.published()).collect()
    }

    /// The configuration of the site.
    pub fn config(&self) -> &SiteConfig {
        &self.site.config
    }

    /// The mesh.
    pub fn mesh(&self) -> &Arc<Mesh> {
        &self.site.mesh
    }

    /// The rotation of CA roots.
    pub fn rotator(&self) -> &crate::rotation::Rotator {
        &self.site.rotator
    }

    /// The report of this agent about itself and the mesh.
    pub fn report(&self) -> SiteReport {
        let Site { config, tls, mesh, .. } = &self.site;
        let expiries = tls.expiries().into_iter();
        let certificate = |expiry: Expiry| CertificateReport {
            what: expiry.what,
            ends: quorate_link::clock::seconds(expiry.not_after),
        };
        SiteReport {
            site: config.site.to_string(),
            mesh: config.mesh.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            protocol: crate::peers::PROTOCOL.1,
            state_dir: config.state_dir.clone(),
            manifests: config.manifests.clone(),
            peers: (mesh.peers().iter())
                .map(|peer| PeerReport {
                    machine: config.peers.iter().any(|one| one.machine && one.site == *peer),
                    trusted: tls.trusts(peer.as_str()),
                    ..mesh.contact(peer)
                })
                .collect(),
            certificates: expiries.map(certificate).collect(),
            problems: [self.problems(), tls.problems()].concat(),
        }
    }

    /// The last lines of this agent's log.
    pub fn log(&self) -> Vec<String> {
        self.log.lines()
    }

    /// The metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.site.metrics
    }
}
