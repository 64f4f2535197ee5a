//! The members to which etcd may connect, and where they are (docs/internals/networking.md).
//!
//! Only the member lists of etcds say who is a member. The agent adds the addresses that other sites have published.
//! Both are stored on the volume, so that a member restarts without its agent.

mod known;
pub(crate) mod proxy;

use std::fs::File;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use quorate_api::routes::{Routes, permits};
use quorate_core::id::PeerUrl;
use quorate_link::causes::chain;
use quorate_link::clock::Clock;
use quorate_link::etcd::peer_port::{PeerPort, PeerProbe};
use quorate_link::options::{FILE, Options};
use quorate_link::repeats::Failing;
use quorate_link::tls::EtcdTls;
use quorate_link::transport::way::Way;
use quorate_snapshot::inspect;
use tokio::sync::watch;

pub(crate) use self::known::Known;
use crate::guard::{Permit, StartMode};
use crate::process::command;
use crate::volume::Volume;

/// How often the list of the local etcd is read. A removed member can be reached for so long.
const REFRESH: Duration = Duration::from_secs(10);
/// The least time between two searches for a name that is not listed.
const SEARCH_PAUSE: Duration = Duration::from_millis(100);
/// How long a joiner waits for the version of its cluster. A leader decides it within four seconds.
const UNDECIDED: Duration = Duration::from_secs(10);

/// The etcd that was started last.
#[derive(Clone)]
struct Local {
    address: SocketAddr,
    election: Duration,
}

/// One for each supervisor.
pub(crate) struct Peers {
    options: Arc<Options>,
    volume: Volume,
    known: watch::Sender<Known>,
    local: Mutex<Option<Local>>,
    /// Started at the end of the last search.
    searched: tokio::sync::Mutex<Option<Clock>>,
}

impl Peers {
    /// Reads what the last supervisor has stored. It contains no promise, so a damaged file is only reported.
    pub(crate) fn load(options: Arc<Options>) -> Self {
        let volume = Volume::new(options.volume.clone(), options.outside_mark.clone());
        let stored = volume.peers().unwrap_or_else(|error| {
            tracing::warn!(
                error = chain(&error),
                "other members are dialled by their names until the agent sends their addresses"
            );
            None
        });
        let known = watch::Sender::new(stored.unwrap_or_default());
        Self { options, volume, known, local: Mutex::default(), searched: tokio::sync::Mutex::default() }
    }

    /// Takes note of an etcd that is about to start.
    pub(crate) fn starting(&self, permit: &Permit) {
        let grant = &permit.grant;
        let port =
            command::peer_ports(&self.options, permit).first().copied().unwrap_or(self.options.ports.peer);
        *self.local.lock() = Some(Local {
            address: self.options.address(port),
            election: Duration::from_millis(grant.settings.election_ms.into()),
        });
        // etcd compares its data with the other members before it answers on its peer port.
        let stored = if permit.how == StartMode::Resume { self.in_database() } else { Vec::new() };
        // It is stored in any case, since the volume may have been emptied.
        self.known.send_modify(|known| {
            if permit.how != StartMode::Resume || known.members.is_empty() && stored.is_empty() {
                known.members = grant.initial_cluster.iter().map(|(_, url)| url.clone()).collect();
            }
            let more: Vec<_> = stored.into_iter().filter(|url| !known.lists(url)).collect();
            known.members.extend(more);
        });
    }

    /// The peer URLs in the database of the stopped etcd. The guard reports a database that cannot be read.
    fn in_database(&self) -> Vec<PeerUrl> {
        let database = File::open(self.volume.data().join("member/snap/db")).ok();
        let members = database.and_then(|file| inspect::stored(&file).ok()).map(|stored| stored.members);
        let urls = members.into_iter().flatten().flat_map(|member| member.peer_urls);
        urls.map(|url| PeerUrl(url.into())).collect()
    }

    /// Takes the routes of the agent. Returns the stored ones that it lacks.
    pub(crate) fn follow(&self, routes: Option<Routes>) -> Routes {
        let mut lacking = Routes::default();
        self.known.send_if_modified(|known| {
            let before = known.routes.clone();
            lacking.members = known.follow(routes);
            known.routes != before
        });
        lacking
    }

    /// Keeps the list current and stores each change; never ends.
    pub(crate) async fn keep(self: Arc<Self>) {
        let refresh = async {
            loop {
                tokio::time::sleep(REFRESH).await;
                if let Some(members) = self.list_of(None).await {
                    self.known.send_if_modified(|known| {
                        std::mem::replace(&mut known.members, members) != known.members
                    });
                }
            }
        };
        let store = async {
            let (mut changes, failing) = (self.known.subscribe(), Failing::default());
            changes.mark_changed();
            // Never fails: `self` holds the sender.
            while changes.changed().await.is_ok() {
                let known = changes.borrow_and_update().clone();
                if known == Known::default() {
                    continue;
                }
                if let Err(error) = self.volume.write_peers(&known) {
                    if failing.is_new(&chain(&error)) {
                        tracing::warn!(error = chain(&error), "cannot store the addresses of other members");
                    }
                    tokio::time::sleep(REFRESH).await;
                    changes.mark_changed();
                }
            }
        };
        futures::future::join(refresh, store).await;
    }

    fn election(&self) -> Duration {
        self.local.lock().as_ref().map_or(Duration::ZERO, |local| local.election)
    }

    fn way(&self, url: &PeerUrl) -> Way {
        let known = self.known.borrow();
        let (networks, own) = (known.routes.networks.clone(), self.options.bind);
        Way::to(
            url,
            known.routes.to(url).unwrap_or_default(),
            Arc::new(move |ip| permits(&networks, own, ip)),
        )
    }

    /// Whether the site of a member has published its address.
    pub(crate) fn has_route(&self, url: &PeerUrl) -> bool {
        self.known.borrow().routes.to(url).is_some_and(|addresses| !addresses.is_empty())
    }

    /// Whether a member has this URL. For one that is not known the other members are asked too: a member that has
    /// missed some changes learns of them from a leader that it does not list yet, and has to answer that one.
    async fn is_member(&self, url: &PeerUrl) -> bool {
        if self.known.borrow().lists(url) {
            return true;
        }
        let mut searched = self.searched.lock().await;
        let Known { members, .. } = self.known.borrow().clone();
        if known::contains(&members, url) {
            return true;
        }
        let since = searched.map_or(SEARCH_PAUSE, |clock| clock.elapsed());
        tokio::time::sleep(SEARCH_PAUSE.saturating_sub(since)).await;
        let sources = std::iter::once(None).chain(members.iter().map(Some));
        let lists: FuturesUnordered<_> = sources.map(|source| self.list_of(source)).collect();
        let found =
            lists.any(|list| std::future::ready(list.is_some_and(|list| known::contains(&list, url)))).await;
        if found {
            self.known.send_modify(|known| known.members.push(url.clone()));
        }
        *searched = Some(Clock::start());
        found
    }

    /// Delays a joiner while its cluster has not decided its version: etcd would exit, and could never be started again.
    pub(crate) async fn await_version(&self, permit: &Permit) {
        let members = permit.grant.initial_cluster.iter().filter(|_| permit.how == StartMode::Join);
        let others: Vec<_> =
            members.map(|(_, url)| url).filter(|url| **url != permit.grant.peer_url).collect();
        let decided = async {
            while self.is_undecided(&others).await {
                tokio::time::sleep(SEARCH_PAUSE).await;
            }
        };
        if tokio::time::timeout(UNDECIDED, decided).await.is_err() {
            tracing::warn!("starting etcd although no other member has named the version of the cluster");
        }
    }

    /// Whether some of these members answer, and none of them knows the version of the cluster.
    async fn is_undecided(&self, others: &[&PeerUrl]) -> bool {
        let mut pending: FuturesUnordered<_> = others.iter().map(|url| self.probe(Some(url))).collect();
        let mut answered = false;
        while let Some(probed) = pending.next().await {
            match probed {
                Some(probe) if probe.cluster_version != "not_decided" => return false,
                probed => answered |= probed.is_some(),
            }
        }
        answered
    }

    /// The peer URLs that another member lists, or else the local one.
    async fn list_of(&self, other: Option<&PeerUrl>) -> Option<Vec<PeerUrl>> {
        let urls = self.probe(other).await?.members.into_iter().flat_map(|member| member.peer_urls);
        Some(urls.map(|url| PeerUrl(url.into())).collect::<Vec<_>>()).filter(|urls| !urls.is_empty())
    }

    /// Asks another member, or else the local one. Learners answer on their peer port too.
    async fn probe(&self, other: Option<&PeerUrl>) -> Option<PeerProbe> {
        let local = self.local.lock().as_ref().map(|local| local.address);
        let tls = EtcdTls::of_peer(&self.options.certificates).ok()?;
        // On a machine the agent may give a running member another peer URL, and a certificate for it.
        let own = || {
            Options::load(&self.volume.root().join(FILE))
                .map_or_else(|_| self.options.peer_url.clone(), |now| now.peer_url)
        };
        let url = other.cloned().unwrap_or_else(own);
        let port = PeerPort::new(&url.0, tls).ok()?;
        let port = match other.map(|url| self.way(url)) {
            Some(way) => port.by(move || way.clone()),
            None => port.at(local?.to_string()),
        };
        let probed = Box::pin(port.probe()).await;
        probed.inspect_err(|error| tracing::debug!(?other, error = chain(error), "no member list")).ok()
    }
}
