//! The platform of an agent in a Kubernetes cluster: waits until this replica is the active one, then starts all watches.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use futures::channel::mpsc;
use futures::future::BoxFuture;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt as _};
use quorate_agent::adapters::RootStore;
use quorate_agent::fault::Fault;
use quorate_agent::host::{Host, Site};
use quorate_agent::platform::Platform;
use quorate_agent::registry::Registry;
use quorate_agent::store::StateFolder;
use quorate_api::config::{Kubernetes, Peer, SiteConfig};
use quorate_core::id::{FederationKey, ObjectName};
use quorate_link::pki::SitePki;
use quorate_link::shutdown::Shutdown;
use tokio::net::TcpListener;

use crate::client::{apis, client};
use crate::members::MemberObjects;
use crate::network::gateway_address::GatewayAddress;
use crate::queue::Queue;
use crate::reconcile::Context;
use crate::resources::{snapshots, spec_watcher};
use crate::site::root_store::SiteSecret;
use crate::site::{self, lease, locations, mesh_service, standby};
use crate::watch::cache::ClusterCache;
use crate::watch::objects::News;
use crate::watch::record_watch;
use crate::{host, names, users};

/// How long the servers of a standby replica may take to stop when it becomes the active one.
const STANDBY_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// The Kubernetes cluster, with this agent as the active replica.
pub struct Active {
    client: Client,
    /// So that no new list waits behind the requests of federations.
    watch_client: Client,
    section: Kubernetes,
    config: Arc<SiteConfig>,
    election: lease::LeaderElection,
    context: Arc<Context>,
    news: (mpsc::UnboundedSender<News>, mpsc::UnboundedReceiver<News>),
    users: users::Users,
    controllers: Vec<BoxFuture<'static, ()>>,
    record_watch: record_watch::RecordWatch,
}

impl Active {
    /// Waits until this replica is the active one, then loads the site's persistent data into the state folder. A
    /// waiting replica is healthy, so it answers the probes of its pod.
    pub async fn become_active(
        section: &Kubernetes,
        config: &Arc<SiteConfig>,
        executable: &Path,
    ) -> Result<Self, Fault> {
        // The Lease has its own client, so that its renewal does not queue behind the requests of federations.
        let (client, apart, watch_client) = (client().await?, client().await?, client().await?);
        let leases: Api<Lease> = Api::namespaced(apart, section.namespace.as_str());
        let pod = std::env::var("POD_NAME").unwrap_or_else(|_| config.address.to_string());
        // A replaced pod has the same name as the old one; the uid tells them apart.
        let me = format!("{pod}_{}", std::env::var("POD_UID").unwrap_or_default());
        let mut election = lease::LeaderElection::new(leases, section.service.as_str(), &me);
        let address = config.http();
        let listener = TcpListener::bind(address).await;
        let listener =
            listener.map_err(|error| Fault::new(format!("cannot listen on {address}: {error}")))?;
        let router =
            Router::new().route("/livez", get(async || "ok\n")).route("/readyz", get(async || "ok\n"));
        let waiting = Shutdown::new();
        waiting.spawn(quorate_agent::http::serve(listener, router, waiting.clone()));
        tokio::select! {
            () = election.acquire() => {}
            () = standby::run(&client, section, config, executable, &waiting) => {}
        }
        waiting.finish(STANDBY_SHUTDOWN_TIMEOUT).await;
        site::load(&client, section, config).await?;
        locations::load(&client, section, config).await?;
        let context = Context {
            config: Arc::clone(config),
            site: Arc::new(section.clone()),
            api: MemberObjects { client: client.clone() },
            cache: ClusterCache::new(),
            queue: Queue::default(),
        };
        Ok(Self {
            client,
            watch_client,
            section: section.clone(),
            config: Arc::clone(config),
            election,
            context: Arc::new(context),
            news: mpsc::unbounded(),
            users: users::Users::default(),
            controllers: Vec::new(),
            record_watch: record_watch::RecordWatch::default(),
        })
    }

    /// The client of the API server.
    pub const fn client(&self) -> &Client {
        &self.client
    }

    /// Adds a controller that runs beside those of quorate, for as long as this replica is the active one.
    pub fn add_controller(&mut self, controller: BoxFuture<'static, ()>) {
        self.controllers.push(controller);
    }

    /// Runs the site-wide tasks of the active agent until dropped; ends when another replica is active.
    async fn work(mut self, registry: Arc<Registry>, pki: SitePki, shutdown: Shutdown) {
        let requests =
            snapshots::answer(self.client.clone(), &self.section, Arc::clone(&registry), shutdown.clone());
        let spec_watcher =
            spec_watcher::SpecWatcher::new(Arc::clone(&self.context), registry.clone(), shutdown.clone());
        let renewed = tokio::sync::Notify::new();
        let beside = async {
            mesh_service::route_here(&self.client, &self.section, &self.config, &renewed).await;
            let led = mesh_service::route_loop(&self.client, &self.section, &self.config, &renewed);
            let trust = site::trust(self.client.clone(), self.section.clone(), pki, &self.config);
            let trust = futures::future::join(
                trust,
                Box::pin(locations::store(&self.client, &self.section, &self.config)),
            );
            let records = self.record_watch.follow(&self.client, &self.section, &self.context.cache.objects);
            let others = futures::future::join_all(self.controllers);
            let users = self.users.follow(&self.client, &self.section, &registry, &spec_watcher);
            let made = futures::future::join4(records, led, others, Box::pin(users));
            futures::future::join4(spec_watcher.run(self.news.1), requests, trust, made).await;
        };
        tokio::select! {
            () = beside => {}
            holder = self.election.renew_loop(&renewed) => {
                tracing::error!(holder, "another replica is active; this one stops");
                shutdown.start();
            }
            () = shutdown.signalled() => self.election.release().await,
        }
    }
}

impl Platform for Active {
    fn host(&self, site: Site, _: &[FederationKey]) -> Arc<dyn Host> {
        let (context, client, news) =
            (Arc::clone(&self.context), self.watch_client.clone(), self.news.0.clone());
        site.shutdown.spawn_until(async move {
            Box::pin(context.cache.follow(&client, (&context.config, &context.site), &news)).await;
        });
        site.shutdown.spawn_until(standby::follow(self.client.clone(), self.section.clone(), site.clone()));
        let gateway = GatewayAddress {
            client: self.client.clone(),
            section: Arc::clone(&self.context.site),
            cache: self.context.cache.clone(),
            mesh: Arc::clone(&site.mesh),
        };
        site.shutdown.spawn_until(gateway.follow());
        let (context, users, record_watch) =
            (Arc::clone(&self.context), self.users.clone(), self.record_watch.clone());
        Arc::new(host::KubernetesHost { site, context, users, record_watch })
    }

    fn root_store(&self) -> Option<Box<dyn RootStore>> {
        Some(Box::new(SiteSecret::new(&self.client, &self.section)))
    }

    fn recorded<'a>(&'a self, _: &'a StateFolder) -> BoxFuture<'a, Result<Vec<FederationKey>, Fault>> {
        let apis = apis::<Secret>(&self.client, &self.section);
        Box::pin(async move {
            let records = ListParams::default().labels(&format!("{}=record", names::KIND));
            let mut found = Vec::new();
            for (_, api) in apis {
                let secrets = api.list(&records).await.map_err(|error| Fault::from_error(&error))?;
                let key = |secret: &Secret| {
                    let namespace = ObjectName::new(&secret.namespace()?).ok()?;
                    let name = ObjectName::new(secret.labels().get(names::FEDERATION)?).ok()?;
                    Some(FederationKey { namespace, name })
                };
                found.extend(secrets.items.iter().filter_map(key));
            }
            Ok(found)
        })
    }

    /// They never change: the chart restarts the agents with other ones.
    fn peers(&self) -> tokio::sync::watch::Receiver<Vec<Peer>> {
        tokio::sync::watch::channel(self.config.peers.clone()).1
    }

    fn start(self: Box<Self>, site: Site, registry: Arc<Registry>) {
        site.shutdown.spawn(self.work(registry, site.pki, site.shutdown.clone()));
    }
}
