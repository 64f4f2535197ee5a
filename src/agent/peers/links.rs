//! The outgoing connections to the peers, which may change while the agent runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::id::SiteName;
use quorate_link::shutdown::Shutdown;
use quorate_link::tls::TlsStore;
use quorate_link::transport::{Channel, DialError, dial};
use tokio::sync::Notify;

use super::locations::Locations;
use super::{Mesh, client};

/// The connection to one peer.
pub(super) struct Link {
    /// Empty if DNS locates the peer.
    endpoints: Vec<String>,
    channel: Channel,
    /// Notified when the peer connects: it is reachable again, so the delay before the next connection to it can end.
    called: Arc<Notify>,
    /// Ends its stream.
    stream: Option<Shutdown>,
}

/// Links that do not connect yet.
pub(super) fn of(
    peers: impl IntoIterator<Item = (SiteName, Vec<String>)>,
    locations: &Arc<Mutex<Locations>>,
    tls: &TlsStore,
) -> Result<BTreeMap<SiteName, Link>, DialError> {
    let link = |(site, endpoints): (SiteName, Vec<String>)| {
        let (peer, fixed, locations) = (site.clone(), endpoints.clone(), Arc::clone(locations));
        let channel = dial::connect_agent(site.as_str(), move || addresses(&peer, &fixed, &locations), tls)?;
        Ok((site, Link { endpoints, channel, called: Arc::default(), stream: None }))
    };
    peers.into_iter().map(link).collect()
}

/// The addresses for the next connection to a peer. One that works is not ended when DNS changes.
fn addresses(peer: &SiteName, endpoints: &[String], locations: &Mutex<Locations>) -> Vec<String> {
    match endpoints {
        [] => locations.lock().get(peer).into_iter().flatten().map(ToString::to_string).collect(),
        some => some.to_vec(),
    }
}

impl Mesh {
    /// Keeps a stream to each peer until `shutdown` is signalled.
    pub fn start(self: &Arc<Self>, shutdown: &Shutdown) {
        for (peer, link) in self.links.lock().iter_mut().filter(|(_, link)| link.stream.is_none()) {
            let stream_to_peer = client::stream_to_peer(
                Arc::clone(self),
                peer.clone(),
                link.channel.clone(),
                Arc::clone(&link.called),
            );
            link.stream.insert(shutdown.child()).spawn_until(stream_to_peer);
        }
    }

    /// Changes the peers. The streams to those that keep their endpoint are not interrupted.
    pub(super) fn set_peers(
        self: &Arc<Self>,
        peers: BTreeMap<SiteName, Vec<String>>,
        tls: &TlsStore,
        shutdown: &Shutdown,
    ) -> Result<(), DialError> {
        let mut next = of(peers, &self.locations, tls)?;
        let mut links = self.links.lock();
        for (site, old) in std::mem::take(&mut *links) {
            match next.get_mut(&site).filter(|new| new.endpoints == old.endpoints) {
                Some(new) => *new = old,
                None => old.stream.iter().for_each(Shutdown::start),
            }
        }
        *links = next;
        drop(links);
        self.start(shutdown);
        Ok(())
    }

    /// The names of all peers.
    pub fn peers(&self) -> Vec<SiteName> {
        self.links.lock().keys().cloned().collect()
    }

    /// The endpoint of a peer.
    pub(super) fn endpoint(&self, peer: &SiteName) -> Option<String> {
        self.links.lock().get(peer).map(|link| addresses(peer, &link.endpoints, &self.locations).join(", "))
    }

    pub(super) fn channel(&self, peer: &SiteName) -> Option<Channel> {
        self.links.lock().get(peer).map(|link| link.channel.clone())
    }

    pub(super) fn channels(&self) -> Vec<(SiteName, Channel)> {
        self.links.lock().iter().map(|(site, link)| (site.clone(), link.channel.clone())).collect()
    }

    /// A peer has connected to this agent.
    pub(super) fn called_by(&self, peer: &SiteName) {
        if let Some(link) = self.links.lock().get(peer) {
            // `notify_waiters` stores nothing: a call during a running stream must not shorten the delay after its end.
            link.called.notify_waiters();
        }
    }
}
