//! Keeps etcd available to the applications of this Kubernetes cluster: the client Service, the Secret that they need,
//! and the members of other sites as fallbacks while no local one is ready.
//!
//! The proxies of the Kubernetes cluster switch between them, not the agent: it may be down together with the member.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_agent::fault::Fault;
use quorate_agent::host::Site;
use quorate_api::config::Kubernetes;
use quorate_core::federation::observed::MemberEndpoint;
use quorate_core::id::{FederationKey, Slot};
use quorate_link::causes::chain;
use quorate_link::clock::Clock;
use quorate_link::etcd::EtcdClient;
use quorate_link::repeats::Repeats;
use tokio::sync::watch;

use super::topology::{Certificate, Topology};
use super::{client_secret, exposure, peer_routing};
use crate::members::MemberObjects;
use crate::names;
use crate::objects::port;
use crate::watch::cache::ClusterCache;

/// Interval of checks of the applications' certificate; it is renewed at two thirds of its ninety days.
const RENEW_INTERVAL: Duration = Duration::from_mins(30);
/// Delay after a failure, and the maximum after several: a remote member may admit this site only after a restart.
const RECONCILE_RETRY: Duration = Duration::from_secs(1);
const RECONCILE_RETRY_MAX: Duration = Duration::from_mins(5);
/// Timeout for a request to a remote member.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// When a remote member serves again, the fallback connections from its site are closed after this delay: kube-proxy
/// there has to know the member first.
const FAILBACK_DELAY: Duration = Duration::from_secs(5);

/// Keeps one federation available to the applications here.
pub(crate) struct ClientAccess {
    pub(crate) site: Site,
    pub(crate) section: Arc<Kubernetes>,
    pub(crate) federation: FederationKey,
    pub(crate) member_objects: MemberObjects,
    pub(crate) cache: ClusterCache,
    /// The federation's folder in memory.
    pub(crate) folder: PathBuf,
    /// Counts the requests to check all objects.
    pub(crate) renewals: watch::Receiver<u64>,
    pub(crate) topology: watch::Receiver<Topology>,
    /// Counts the requests to move applications of other sites back to their own members.
    pub(crate) releases: watch::Sender<u64>,
    /// The count of changes of roots with which the Secret of applications is up to date.
    pub(crate) written: watch::Sender<Option<u64>>,
}

impl Topology {
    /// The remote members that can be fallbacks: they admit applications of other sites, and are not known to be down.
    fn usable_fallbacks(&self) -> impl Iterator<Item = &MemberEndpoint> {
        let usable = |slot: &Slot| self.fallbacks.as_ref().is_none_or(|all| all.contains(slot));
        self.remote.iter().filter(move |endpoint| !endpoint.clients.is_empty() && usable(&endpoint.slot))
    }

    /// Whether the pod of a local slot is taken out of the client Service. For kube-proxy a `terminating` pod ranks with
    /// the fallbacks until kubelet reports its failed probes, and in a busy cluster its etcd has stopped by then.
    fn routes_away(&self, slot: &Slot, terminating: bool) -> bool {
        self.leaves.contains(slot) || terminating && self.usable_fallbacks().next().is_some()
    }

    /// The URL of a member for clients. A provided certificate need not have the names of single members.
    /// At a gateway the name of a member leads to its peer port.
    fn url(&self, federation: &FederationKey, slot: &Slot) -> String {
        let behind_gateway = self.remote.iter().any(|endpoint| endpoint.slot == *slot && endpoint.gateway);
        let host = if self.certificate.provided().is_some() || behind_gateway {
            names::clients_host(federation)
        } else {
            names::host(federation, &slot.name(&federation.name))
        };
        format!("https://{host}:{}", port::MEMBER.client)
    }

    /// The URLs of all members that applications here may use. A member that is down for a while stays in the list:
    /// clients skip it by themselves, and rarely read the list again.
    fn client_urls(&self, federation: &FederationKey, before: &BTreeSet<String>) -> BTreeSet<String> {
        let url = |slot: &Slot| self.url(federation, slot);
        let remote =
            self.remote.iter().filter(|endpoint| !endpoint.clients.is_empty()).map(|endpoint| &endpoint.slot);
        let now = self.slots.iter().chain(remote).map(url);
        let all: BTreeSet<String> = before.iter().cloned().chain(now).collect();
        match &self.all {
            None => all,
            Some(slots) => {
                let there: BTreeSet<String> = slots.iter().map(url).collect();
                all.intersection(&there).cloned().collect()
            }
        }
    }
}

/// Completed work that need not be repeated.
#[derive(Default)]
struct Applied {
    service: bool,
    /// When the Secret was checked last, and with which URLs.
    secret: Option<(Clock, BTreeSet<String>)>,
    /// The remote members that are fallbacks, with the sequence number of their addresses.
    offered: BTreeMap<Slot, u64>,
    /// Whether only the members that are wanted as fallbacks have slices.
    sorted: bool,
    /// The remote members that served at the last check.
    served: BTreeSet<Slot>,
}

impl ClientAccess {
    /// Keeps all of it current until dropped.
    pub(crate) async fn run(mut self) {
        let mut roots = self.site.mesh.client_roots();
        let mut seen = self.cache.changes.of(&self.federation);
        let (mut done, mut wait, repeats) = (Applied::default(), RECONCILE_RETRY, Repeats::default());
        let (clock, mut failback_at, mut renewed) = (Clock::start(), None, (0, 0));
        loop {
            let here =
                self.topology.borrow_and_update().sites.iter().flatten().any(|s| *s == self.site.config.site);
            let mut failed = false;
            seen.mark_unchanged();
            // Compares the numbers, because the wait below has already consumed the notification.
            let asked = (*self.renewals.borrow_and_update(), *roots.borrow_and_update());
            if std::mem::replace(&mut renewed, asked) != asked {
                done = Applied { served: done.served, ..Applied::default() };
            }
            if here {
                let permit = self.cache.permit().await;
                // Stays marked as changed: the sites may have changed during the wait.
                let now = self.topology.borrow().clone();
                let served = now.remote.iter().filter(|endpoint| !endpoint.clients.is_empty());
                let served: BTreeSet<Slot> = served.map(|endpoint| endpoint.slot.clone()).collect();
                if !served.is_subset(&done.served) {
                    failback_at = Some(clock.elapsed() + FAILBACK_DELAY);
                }
                done.served = served;
                // Boxed: this task waits most of the time, and there may be a thousand of them.
                if let Err(error) = Box::pin(self.reconcile(&now, &mut done)).await {
                    failed = true;
                    if repeats.is_new(error.to_string()) {
                        tracing::warn!(federation = %self.federation, %error, "a fallback member may be missing");
                    }
                }
                drop(permit);
            }
            let needed = here && self.topology.borrow().scope.is_some();
            self.written.send_replace((!needed || done.secret.is_some()).then_some(renewed.1));
            if failback_at.is_some_and(|at| at <= clock.elapsed()) {
                failback_at = None;
                self.releases.send_modify(|count| *count += 1);
            }
            wait = if failed { (wait * 2).min(RECONCILE_RETRY_MAX) } else { RECONCILE_RETRY };
            let next = if failed { wait } else { RENEW_INTERVAL };
            let next = failback_at.map_or(next, |at| at.saturating_sub(clock.elapsed()).min(next));
            tokio::select! {
                changed = self.topology.changed() => if changed.is_err() { return },
                changed = self.renewals.changed() => if changed.is_err() { return },
                changed = roots.changed() => if changed.is_err() { return },
                // A pod that replaces another one may need its label changed again.
                _ = seen.changed() => {}
                () = tokio::time::sleep(next) => {}
            }
        }
    }

    async fn reconcile(&self, now: &Topology, done: &mut Applied) -> Result<(), Fault> {
        // First, because the removal of the member does not wait for this.
        for slot in &now.slots {
            let pod = names::pod(&slot.name(&self.federation.name));
            let Some(pod) = self.cache.pods.get(self.federation.namespace.as_str(), &pod) else { continue };
            let leaves = now.routes_away(slot, pod.metadata.deletion_timestamp.is_some());
            if exposure::leaves(&pod) != leaves {
                self.member_objects.set_serving(&self.federation, slot, !leaves).await?;
            }
        }
        if !done.service {
            done.service =
                self.member_objects.clients(&self.federation, &self.site.config.site, &self.section).await?;
        }
        let Some(scope) = now.scope.filter(|_| now.certificate != Certificate::Unknown) else {
            return Ok(());
        };
        let listed = done.secret.as_ref().map(|(_, names)| names.clone());
        let before = match listed {
            Some(names) => names,
            None => client_secret::listed(&self.member_objects, &self.federation).await?,
        };
        let all = now.client_urls(&self.federation, &before);
        if done.secret.as_ref().is_none_or(|(at, names)| at.elapsed() >= RENEW_INTERVAL || *names != all) {
            let provided = now.certificate.provided().map(Arc::as_ref);
            client_secret::reconcile(
                &self.member_objects,
                &self.federation,
                &self.site.pki.scoped(scope),
                &self.folder,
                &all,
                provided,
            )
            .await?;
            done.secret = Some((Clock::start(), all));
        }
        self.update_fallbacks(now, done).await
    }

    /// Adds remote members as fallbacks, each once it admits this site, and removes those that are no longer suitable.
    async fn update_fallbacks(&self, now: &Topology, done: &mut Applied) -> Result<(), Fault> {
        let wanted = one_for_each_address(now.usable_fallbacks());
        if now.fallbacks.is_some()
            && (!done.sorted || done.offered.keys().any(|slot| !wanted.contains_key(slot)))
        {
            let stay: Vec<&MemberEndpoint> = wanted.values().copied().collect();
            done.sorted = self.member_objects.remove_fallbacks(&self.federation, &stay).await?;
            done.offered.retain(|slot, _| wanted.contains_key(slot));
        }
        let mut result = Ok(());
        for (slot, endpoint) in wanted {
            if done.offered.get(slot) == Some(&endpoint.seq) {
                continue;
            }
            let mut admitted = endpoint.clone();
            peer_routing::admit(&self.site.config, &mut admitted.clients);
            match self.probe_fallback(&admitted, &now.url(&self.federation, slot)).await {
                Ok(()) => {
                    self.member_objects.add_fallback(&self.federation, &admitted).await?;
                    done.offered.insert(slot.clone(), endpoint.seq);
                }
                // The other members are still tried.
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// Tests a remote member with the request of an application. It may not know the root of this site yet, since etcd
    /// reads roots only at its start, or a firewall may block the connection: then it is no usable fallback.
    async fn probe_fallback(&self, endpoint: &MemberEndpoint, url: &str) -> Result<(), Fault> {
        let address = endpoint.clients.first().ok_or_else(|| {
            let slot = &endpoint.slot;
            Fault::new(format!("{slot} has no address for clients within peerCIDRs and outside this host"))
        })?;
        let tls = client_secret::identity(&self.folder)?;
        let asked = async {
            let client = EtcdClient::connect_at(url, Some(&address.to_string()), &tls).await?;
            client.status().await
        };
        match tokio::time::timeout(RESPONSE_TIMEOUT, asked).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(Fault::new(format!(
                "{} does not admit clients of this site at {address}: {}; it reads their root at its next start",
                endpoint.slot,
                chain(&error)
            ))),
            Err(_) => Err(Fault::new(format!(
                "{} does not answer clients of this site at {address}; is that port open between the clusters?",
                endpoint.slot
            ))),
        }
    }
}

/// Of the members behind one gateway, the first stands for all: the gateway chooses a ready one. With a slice for each,
/// Cilium would drop the address when one of the slices is deleted.
fn one_for_each_address<'a>(
    endpoints: impl Iterator<Item = &'a MemberEndpoint>,
) -> BTreeMap<&'a Slot, &'a MemberEndpoint> {
    let mut all: BTreeMap<_, _> = endpoints.map(|endpoint| (&endpoint.slot, endpoint)).collect();
    let mut addresses = BTreeSet::new();
    all.retain(|_, endpoint| addresses.insert(endpoint.clients.clone()));
    all
}

#[cfg(test)]
mod tests {
    use quorate_core::federation::layout::default_zone;
    use quorate_core::id::{ObjectName, SiteName};

    use super::*;

    fn slot(site: &str) -> Slot {
        Slot { site: SiteName::new(site).unwrap(), ordinal: 0, zone: default_zone() }
    }

    fn endpoint(site: &str, clients: &[&str]) -> MemberEndpoint {
        let clients = clients.iter().map(|address| address.parse().unwrap()).collect();
        MemberEndpoint { slot: slot(site), seq: 1, addresses: Vec::new(), clients, gateway: false }
    }

    #[test]
    fn a_remote_member_stands_by_while_it_serves_and_is_alive() {
        let remote = vec![endpoint("west", &["10.0.0.2:2379"]), endpoint("north", &[])];
        let now = Topology { remote, ..Topology::default() };
        let sites = |now: &Topology| {
            now.usable_fallbacks().map(|endpoint| endpoint.slot.site.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(sites(&now), ["west"], "nobody is known to be away");
        assert_eq!(sites(&Topology { fallbacks: Some(vec![slot("west")]), ..now.clone() }), ["west"]);
        assert!(sites(&Topology { fallbacks: Some(vec![slot("north")]), ..now }).is_empty());
    }

    #[test]
    fn the_members_behind_one_gateway_are_one_fallback() {
        let (west, north) = (endpoint("west", &["10.0.0.2:8443"]), endpoint("north", &["10.0.0.3:8443"]));
        let second = MemberEndpoint { slot: Slot { ordinal: 1, ..slot("west") }, ..west.clone() };
        let offered = one_for_each_address([&second, &west, &north].into_iter());
        assert!(offered.into_keys().eq([&north.slot, &west.slot]));
    }

    #[test]
    fn clients_avoid_a_terminating_pod_if_there_is_a_fallback() {
        let now = Topology { remote: vec![endpoint("west", &["10.0.0.2:2379"])], ..Topology::default() };
        assert!(now.routes_away(&slot("east"), true));
        assert!(!now.routes_away(&slot("east"), false));
        assert!(!Topology { fallbacks: Some(Vec::new()), ..now }.routes_away(&slot("east"), true));
    }

    #[test]
    fn a_list_of_members_keeps_who_is_away_and_drops_who_has_left() {
        let key = FederationKey {
            namespace: ObjectName::new("etcd").unwrap(),
            name: ObjectName::new("main").unwrap(),
        };
        let url = |site: &str| format!("https://main-{site}-0.etcd.svc:2379");
        let mut now = Topology {
            slots: vec![slot("east")],
            remote: vec![endpoint("west", &["10.0.0.2:2379"])],
            ..Topology::default()
        };
        let first = now.client_urls(&key, &BTreeSet::new());
        assert_eq!(first, BTreeSet::from([url("east"), url("west")]));
        now.remote = vec![endpoint("west", &[])];
        assert_eq!(now.client_urls(&key, &first), first);
        now.remote = vec![MemberEndpoint { gateway: true, ..endpoint("west", &["10.0.0.2:8443"]) }];
        now.all = Some(vec![slot("east"), slot("west")]);
        assert_eq!(
            now.client_urls(&key, &first),
            ["https://main-client.etcd.svc:2379".to_owned(), url("east")].into()
        );
        now.all = Some(vec![slot("east")]);
        assert_eq!(now.client_urls(&key, &first), BTreeSet::from([url("east")]));
    }
}
