//! Keeps the peers of the mesh current: those of the configuration, and with discovery the trusted sites, which DNS locates.

use std::net::SocketAddr;
use std::sync::Arc;

use quorate_api::config::{Discovery, Peer, SiteConfig};
use quorate_api::routes::permits;
use quorate_core::id::SiteName;
use quorate_link::durable;
use quorate_link::repeats::Failing;
use quorate_link::shutdown::Shutdown;
use quorate_link::tls::TlsStore;
use tokio::sync::watch;

use super::Mesh;
use super::locations::{self, Target};
use crate::dns::{Dns, MIN_TTL};
use crate::fault::Fault;

/// The file in the state folder with the last answers, for a start while DNS fails.
pub const LOCATIONS: &str = "locations.json";
const FORMAT: &str = "quorate.locations/1";

/// The source of the peers and their addresses.
pub(crate) struct Directory {
    pub(crate) config: Arc<SiteConfig>,
    pub(crate) mesh: Arc<Mesh>,
    pub(crate) tls: TlsStore,
    /// The peers of the configuration as it is now.
    pub(crate) configured: watch::Receiver<Vec<Peer>>,
    pub(crate) shutdown: Shutdown,
}

impl Directory {
    /// Connects to the peers, and follows their changes until the shutdown.
    pub(crate) fn start(self) {
        match durable::read(&self.config.state_dir.join(LOCATIONS), FORMAT) {
            Ok(last) => *self.mesh.locations.lock() = last.unwrap_or_default(),
            Err(error) => {
                tracing::warn!(error = crate::chain(&error), "the last addresses of the peers are unknown");
            }
        }
        self.update_peers();
        self.shutdown.clone().spawn_until(async move {
            let mut configured = self.configured.clone();
            let file = async {
                while configured.changed().await.is_ok() {
                    self.update_peers();
                    tracing::info!(
                        peers = self.mesh.peers().len(),
                        "the peers of the configuration have changed"
                    );
                }
            };
            futures::future::join(file, self.discover()).await;
        });
    }

    fn update_peers(&self) {
        let trusted = match self.config.discovery.as_ref().map(|_| self.mesh.pki.trust().sites()) {
            None => Vec::new(),
            Some(Ok(sites)) => sites.iter().filter_map(|site| SiteName::new(site).ok()).collect(),
            Some(Err(_)) => self.mesh.peers(),
        };
        let trusted =
            trusted.into_iter().filter(|site| *site != self.config.site).map(|site| (site, Vec::new()));
        let configured = super::endpoints(&self.configured.borrow());
        if let Err(error) =
            self.mesh.set_peers(trusted.chain(configured).collect(), &self.tls, &self.shutdown)
        {
            tracing::error!(error = crate::chain(&error), "the changed peers cannot be used");
        }
    }

    async fn discover(&self) {
        let Some(discovery) = &self.config.discovery else { return };
        let (dns, failing) = (Dns::new(discovery.nameservers.clone()), Failing::default());
        loop {
            match self.locate(&dns, discovery).await {
                Ok(()) if failing.is_over() => tracing::info!("discovery works again"),
                Err(error) if failing.is_new(&error.to_string()) => {
                    tracing::warn!(%error, "discovery fails; the last addresses stay");
                }
                Ok(()) | Err(_) => {}
            }
            tokio::time::sleep(MIN_TTL).await;
            self.update_peers();
        }
    }

    /// Applies the current records. A target that cannot be used is an error, after the others were applied.
    async fn locate(&self, dns: &Dns, discovery: &Discovery) -> Result<(), Fault> {
        let permitted =
            |address: &SocketAddr| permits(&self.config.peer_cidrs, self.config.address, address.ip());
        let (mut targets, mut result) = (Vec::new(), Ok(()));
        for (host, port) in dns.targets(&discovery.name()).await? {
            match dns.addresses(&host, port).await {
                Ok(all) if all.iter().any(permitted) => {
                    targets.push(Target { host, addresses: all.into_iter().filter(permitted).collect() });
                }
                Ok(_) => {
                    result = Err(Fault::new(format!(
                        "{host} has no address within peerCIDRs and outside this host"
                    )));
                }
                Err(error) => result = Err(error),
            }
        }
        let before = self.mesh.locations.lock().clone();
        let now = locations::updated(&before, &self.config.site, &self.mesh.peers(), &targets);
        self.mesh.locations.lock().clone_from(&now);
        for (peer, addresses) in now.iter().filter(|(peer, addresses)| before.get(*peer) != Some(addresses)) {
            tracing::info!(%peer, ?addresses, "peer located");
        }
        durable::write(&self.config.state_dir.join(LOCATIONS), FORMAT, &now)
            .map_err(|error| Fault::from_error(&error))?;
        result
    }
}
