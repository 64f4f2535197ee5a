//! The routes to the members of other sites, for the probes of the agent and for its supervisors.

use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_api::config::SiteConfig;
use quorate_api::member::WatchRequest;
use quorate_api::routes::{Routes, permits};
use quorate_core::federation::observed::MemberEndpoint;
use quorate_core::id::{ObjectName, PeerUrl};
use quorate_link::transport::way::Way;
use tokio::sync::watch;

/// What an agent tells its supervisors. Each change begins another stream of reports, and so does each connection.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Subscription {
    /// Whether they are to send samples of their etcds.
    pub(super) samples: bool,
    routes: Routes,
}

impl Subscription {
    pub(super) fn request(&self) -> WatchRequest {
        WatchRequest { samples: self.samples, routes: serde_json::to_vec(&self.routes).unwrap_or_default() }
    }
}

/// One for each federation.
pub struct Routing {
    site: Arc<SiteConfig>,
    pub(super) subscription: watch::Sender<Subscription>,
    /// What a supervisor has stored and this agent has not received since its start.
    pub(super) stored: Mutex<Routes>,
}

impl Routing {
    pub(super) fn new(site: Arc<SiteConfig>) -> Self {
        let routes = Routes { networks: site.peer_cidrs.clone(), members: Vec::new() };
        Self {
            site,
            subscription: watch::Sender::new(Subscription { samples: false, routes }),
            stored: Mutex::default(),
        }
    }

    /// Takes the present addresses of the members.
    pub fn follow<'a>(
        &self,
        federation: &ObjectName,
        endpoints: impl IntoIterator<Item = &'a MemberEndpoint>,
    ) {
        let routes = Routes::new(federation, &self.site.peer_cidrs, endpoints);
        self.subscription.send_if_modified(|now| std::mem::replace(&mut now.routes, routes) != now.routes);
    }

    /// The way to a member, the same as that of the supervisors.
    pub fn way(&self, url: &PeerUrl) -> Way {
        let current = self.subscription.borrow().routes.to(url);
        let published = current.or_else(|| self.stored.lock().to(url)).unwrap_or_default();
        let site = Arc::clone(&self.site);
        Way::to(url, published, Arc::new(move |ip: IpAddr| permits(&site.peer_cidrs, site.address, ip)))
    }
}
