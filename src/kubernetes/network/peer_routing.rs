//! Publishes the addresses of local members to other sites, and routes the names in peer URLs to the members there.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Service};
use kube::ResourceExt as _;
use kube::api::{Api, DynamicObject, Patch, PatchParams};
use quorate_agent::fault::Fault;
use quorate_agent::peers::leads_out;
use quorate_api::config::{ExposureMode, Kubernetes, SiteConfig};
use quorate_core::federation::observed::MemberEndpoint;
use quorate_core::id::{FederationKey, Slot};
use quorate_link::backoff::Backoff;
use quorate_link::clock::Clock;
use tokio::sync::watch;

use super::exposure::{self, AddressSources};
use super::topology::{Topology, update};
use crate::members::MemberObjects;
use crate::names;
use crate::objects::{self, Port, route};
use crate::watch::cache::ClusterCache;

/// Delay before host names of load balancers are resolved again, and failed writes are retried.
const RECONCILE_RETRY: Duration = Duration::from_secs(10);
/// A gateway accepts a new route within about this time.
const FIRST_RETRY: Duration = Duration::from_secs(1);
/// How long Services of an earlier exposure stay. Other sites switch to new addresses within seconds.
const OLD_EXPOSURE_GRACE: Duration = Duration::from_mins(1);

/// The addresses of one federation's members.
pub(crate) struct PeerRouting {
    pub(crate) config: Arc<SiteConfig>,
    pub(crate) section: Arc<Kubernetes>,
    pub(crate) federation: FederationKey,
    pub(crate) member_objects: MemberObjects,
    pub(crate) cache: ClusterCache,
    /// Counts the requests to check all objects.
    pub(crate) renewals: watch::Receiver<u64>,
    pub(crate) topology: watch::Sender<Topology>,
}

impl PeerRouting {
    /// Keeps local and remote addresses current until dropped.
    pub(crate) async fn run(self) {
        let mut renewals = self.renewals.clone();
        let mut topology = self.topology.subscribe();
        let mut seen = self.cache.changes.of(&self.federation);
        // The sequence number of the addresses to which each remote member is routed.
        let mut routed: BTreeMap<Slot, u64> = BTreeMap::new();
        let mut exposed: Option<Vec<Slot>> = None;
        let mut known: Option<Vec<Slot>> = None;
        let (clock, mut left, mut renewed) = (Clock::start(), None, 0);
        let mut retry = Backoff::new(FIRST_RETRY, RECONCILE_RETRY);
        loop {
            let permit = self.cache.permit().await;
            let (slots, remote, all) = {
                let now = topology.borrow_and_update();
                (self.slots_to_expose(&now, exposed.as_deref()).to_vec(), now.remote.clone(), now.all.clone())
            };
            seen.mark_unchanged();
            let mut again = false;
            // Compares the number, because the wait below has already consumed the notification.
            let asked = *renewals.borrow_and_update();
            if std::mem::replace(&mut renewed, asked) != asked {
                exposed = None;
                routed.clear();
            }
            if exposed.as_ref() != Some(&slots) {
                // Boxed: this task waits most of the time, and there may be a thousand of them.
                again |= self.needs_retry("expose", &Box::pin(self.expose(&slots)).await);
                if !again {
                    exposed = Some(slots.clone());
                    left = Some(clock.elapsed() + OLD_EXPOSURE_GRACE);
                }
            }
            if known != all {
                known.clone_from(&all);
                left = Some(clock.elapsed() + OLD_EXPOSURE_GRACE);
            }
            // The address of a gateway is known before it leads to a member.
            let addressed = if again && self.is_behind_gateway() {
                Ok(false)
            } else {
                Box::pin(self.publish_addresses(&slots)).await
            };
            again |= self.needs_retry("publish", &addressed);
            if addressed == Ok(true) && left.is_some_and(|until| until <= clock.elapsed()) {
                again |=
                    self.needs_retry("clear", &Box::pin(self.delete_unused(&slots, known.as_deref())).await);
                routed.retain(|slot, _| known.as_ref().is_none_or(|known| known.contains(slot)));
                left = left.filter(|_| again);
            }
            let endpoints = [self.topology.borrow().published.as_slice(), &remote].concat();
            for endpoint in &remote {
                let known = routed.get(&endpoint.slot);
                if known.is_some_and(|known| *known >= endpoint.seq) {
                    continue;
                }
                let result = Box::pin(self.route_to(endpoint, &endpoints)).await;
                if result.is_ok() {
                    routed.insert(endpoint.slot.clone(), endpoint.seq);
                }
                again |= self.needs_retry("route", &result);
            }
            drop(permit);
            let named =
                !matches!(self.section.exposure.mode, ExposureMode::PodNetwork | ExposureMode::Gateway)
                    && !slots.is_empty();
            let delay = if again {
                retry.pause()
            } else {
                retry.reset();
                RECONCILE_RETRY
            };
            let pause = async {
                if again || named || left.is_some() {
                    tokio::time::sleep(delay).await;
                } else {
                    futures::future::pending::<()>().await;
                }
            };
            // Not `published`: a host name with rotating addresses would be resolved and published without a pause.
            let differs = |now: &Topology| {
                self.slots_to_expose(now, exposed.as_deref()) != slots
                    || now.remote != remote
                    || now.all != all
            };
            tokio::select! {
                closed = async { topology.wait_for(differs).await.is_err() } => if closed { return },
                changed = renewals.changed() => if changed.is_err() { return },
                _ = seen.changed() => {}
                () = pause => {}
            }
        }
    }

    fn is_behind_gateway(&self) -> bool {
        self.section.exposure.mode == ExposureMode::Gateway
    }

    fn slots_to_expose<'a>(&self, now: &'a Topology, exposed: Option<&[Slot]>) -> &'a [Slot] {
        now.slots_to_expose(
            &self.config.site,
            !now.published.is_empty() || exposed.is_some_and(|slots| !slots.is_empty()),
        )
    }

    /// Logs a new error. Returns whether a retry is necessary.
    fn needs_retry<T>(&self, what: &str, result: &Result<T, Fault>) -> bool {
        if let Err(error) = result
            && self.member_objects.repeats.is_new(format!("{} {what}: {error}", self.federation))
        {
            tracing::warn!(federation = %self.federation, what, %error, "cannot update the addresses of members");
        }
        result.is_err()
    }

    async fn expose(&self, slots: &[Slot]) -> Result<(), Fault> {
        let owner = self.member_objects.owner(&self.federation).await?;
        let owner = objects::Owner { federation: &self.federation, reference: owner.as_ref() };
        let mut routed = Ok(());
        for service in objects::exposing_services(&owner, &self.section.exposure, slots) {
            let service = self.member_objects.apply(&self.federation, &service).await?;
            routed = routed.and(self.apply_route(&service).await);
        }
        routed
    }

    /// Applies the `TLSRoute` to a Service if it needs one, and fails until the gateway has accepted it.
    async fn apply_route(&self, service: &Service) -> Result<(), Fault> {
        let Some((resource, parent)) = route::resource(&self.section.exposure) else { return Ok(()) };
        let (client, name) = (self.member_objects.client.clone(), service.name_any());
        let routes =
            Api::<DynamicObject>::namespaced_with(client, self.federation.namespace.as_str(), &resource);
        let patch = Patch::Apply(route::to(service, &resource, parent));
        let applied = routes.patch(&name, &PatchParams::apply(names::MANAGER).force(), &patch).await;
        route::accepted(&applied.map_err(|error| Fault::from_error(&error))?.data["status"], parent).map_err(
            |why| Fault::new(format!("Gateway {} has not accepted TLSRoute {name}: {why}", parent.name)),
        )
    }

    /// Deletes the Services of removed members, local and remote, and those that exposed members in another way.
    async fn delete_unused(&self, slots: &[Slot], all: Option<&[Slot]>) -> Result<(), Fault> {
        if let Some(all) = all {
            self.member_objects.unalias(&self.federation, all).await?;
        }
        let owner = objects::Owner { federation: &self.federation, reference: None };
        let stay = objects::exposing_services(&owner, &self.section.exposure, slots);
        self.member_objects.unexpose(&self.federation, &stay).await
    }

    /// Publishes changed addresses, after their number is durable. Returns whether every member has addresses.
    async fn publish_addresses(&self, slots: &[Slot]) -> Result<bool, Fault> {
        let Topology { mut published, slots: local, .. } = self.topology.borrow().clone();
        let (mut all_known, gateway) = (true, self.is_behind_gateway());
        // Otherwise the next agent would expose them again.
        for hidden in published.iter().filter(|old| local.contains(&old.slot) && !slots.contains(&old.slot)) {
            self.member_objects.store_endpoint(&self.federation, &hidden.slot, None).await?;
        }
        published.retain(|endpoint| slots.contains(&endpoint.slot));
        for slot in slots {
            let addresses = self.addresses(slot, Port::Peer).await;
            all_known &= !addresses.is_empty();
            let clients =
                if self.serves_others(slot) { self.addresses(slot, Port::Client).await } else { Vec::new() };
            let old = published.iter_mut().find(|endpoint| endpoint.slot == *slot);
            let same = |old: &MemberEndpoint| {
                old.addresses == addresses && old.clients == clients && old.gateway == gateway
            };
            // Without an address the last published ones stay valid.
            if addresses.is_empty() || old.as_deref().is_some_and(same) {
                continue;
            }
            // A slot that is used again has a new Service without the old number, which must not decrease.
            let seq = (old.as_ref().map_or(0, |old| old.seq) + 1).max(Clock::unix_seconds());
            let endpoint = MemberEndpoint { slot: slot.clone(), seq, addresses, clients, gateway };
            self.member_objects.store_endpoint(&self.federation, slot, Some(&endpoint)).await?;
            tracing::info!(federation = %self.federation, %slot, seq, addresses = ?endpoint.addresses, "published");
            match old {
                Some(old) => *old = endpoint,
                None => published.push(endpoint),
            }
        }
        update(&self.topology, |now| now.published = published);
        Ok(all_known)
    }

    /// Whether applications of other sites may use the member of a slot now.
    fn serves_others(&self, slot: &Slot) -> bool {
        let pod = names::pod(&slot.name(&self.federation.name));
        let pod = self.cache.pods.get(self.federation.namespace.as_str(), &pod);
        Port::of(&self.section.exposure).contains(&Port::Client)
            && pod.is_some_and(|pod| exposure::serves(&pod))
    }

    async fn addresses(&self, slot: &Slot, port: Port) -> Vec<SocketAddr> {
        if self.is_behind_gateway() {
            return self.cache.gateway.lock().clone();
        }
        let (namespace, name) = (self.federation.namespace.as_str(), &self.federation.name);
        let exposure = &self.section.exposure;
        let pod = self.cache.pods.get(namespace, &names::pod(&slot.name(name)));
        let service = objects::exposing(exposure, name, slot);
        let service = service.and_then(|service| self.cache.services.get(namespace, &service));
        let nodes = self.cache.nodes.of("");
        let nodes: Vec<&Node> = nodes.iter().map(AsRef::as_ref).collect();
        let seen = AddressSources {
            exposure,
            pod: pod.as_deref(),
            service: service.as_deref(),
            port: (port, port.exposed(exposure, slot)),
            nodes: &nodes,
        };
        let mut found: BTreeSet<SocketAddr> = exposure::addresses(&seen).into_iter().collect();
        for (host, port) in exposure::hosts(&seen) {
            match self.cache.dns.addresses(&host, port).await {
                Ok(addresses) => found.extend(addresses),
                Err(error) => tracing::debug!(host, %error, "cannot resolve the name of a load balancer"),
            }
        }
        found.into_iter().collect()
    }

    /// Routes to a remote member, if its addresses are permitted and no other member of `all` has one of them.
    async fn route_to(&self, remote: &MemberEndpoint, all: &[MemberEndpoint]) -> Result<(), Fault> {
        if let Some((other, address)) = shared(remote, all) {
            let slot = &remote.slot;
            let text = format!(
                "{slot} and {other} are both published at {address}: traffic for one would reach the other; give each \
                 an address or a port of its own (mesh.exposure of their clusters)"
            );
            return Err(Fault::new(text));
        }
        let mut endpoint = remote.clone();
        for addresses in [&mut endpoint.addresses, &mut endpoint.clients] {
            admit(&self.config, addresses);
        }
        if endpoint.addresses.is_empty() {
            let (slot, addresses) = (&remote.slot, &remote.addresses);
            let text = format!(
                "{slot} is published at {addresses:?}: none is within peerCIDRs and outside this host"
            );
            return Err(Fault::new(text));
        }
        let owner = self.member_objects.owner(&self.federation).await?;
        let owner = objects::Owner { federation: &self.federation, reference: owner.as_ref() };
        let service = objects::alias_service(&owner, &endpoint);
        let slices = objects::alias_slices(&owner, &endpoint);
        self.member_objects.alias(&self.federation, &endpoint, &service, slices).await
    }
}

/// Another member that is published at an address of this one, without a gateway to tell them apart (docs/design/networking.md).
fn shared<'a>(endpoint: &MemberEndpoint, all: &'a [MemberEndpoint]) -> Option<(&'a Slot, SocketAddr)> {
    let others =
        all.iter().filter(|other| other.slot != endpoint.slot && !(other.gateway && endpoint.gateway));
    let places = others.flat_map(|other| other.addresses.iter().map(|address| (&other.slot, *address)));
    places.into_iter().find(|(_, address)| endpoint.addresses.contains(address))
}

/// Removes the addresses that a slice must not contain, whatever another site reports.
pub(crate) fn admit(config: &SiteConfig, addresses: &mut Vec<SocketAddr>) {
    addresses.retain(|address| config.admits(address.ip()) && leads_out(address.ip()));
}

#[cfg(test)]
mod tests {
    use quorate_core::federation::layout::default_zone;
    use quorate_core::id::SiteName;

    use super::*;

    #[test]
    fn two_members_are_never_at_one_address() {
        let at = |site: &str, ordinal: u32, address: &str| MemberEndpoint {
            slot: Slot { site: SiteName::new(site).unwrap(), ordinal, zone: default_zone() },
            seq: 1,
            addresses: vec![address.parse().unwrap()],
            clients: Vec::new(),
            gateway: false,
        };
        let (one, two) = (at("east", 0, "10.0.0.1:2380"), at("west", 0, "10.0.0.1:2381"));
        assert_eq!(shared(&one, &[one.clone(), two.clone()]), None);
        let three = at("west", 1, "10.0.0.1:2380");
        let all = [one.clone(), two, three.clone()];
        assert_eq!(shared(&one, &all), Some((&three.slot, three.addresses[0])));
        assert_eq!(shared(&three, &all), Some((&one.slot, one.addresses[0])));
        let behind = all.clone().map(|endpoint| MemberEndpoint { gateway: true, ..endpoint });
        assert_eq!(shared(&behind[0], &behind), None);
        assert!(shared(&behind[0], &all).is_some());
    }

    #[test]
    fn a_slice_never_leads_to_this_host() {
        for bad in ["127.0.0.1", "::1", "169.254.169.254", "fe80::1", "0.0.0.0", "224.0.0.1"] {
            assert!(!leads_out(bad.parse().unwrap()), "{bad}");
        }
        assert!(leads_out("10.99.0.11".parse().unwrap()));
        let config = quorate_api::config::parse(
            "site: east\ntrustDomain: t.test\nmesh: 6f0c8d1e-0000-4000-8000-000000000001\naddress: 10.0.0.1\n\
             peerCIDRs: [10.99.0.0/16, 127.0.0.0/8]\n",
        );
        let addresses = ["10.99.0.11:2379", "127.0.0.1:2379", "192.0.2.1:2379"];
        let mut addresses = addresses.map(|address| address.parse().unwrap()).to_vec();
        admit(&config.unwrap(), &mut addresses);
        assert_eq!(addresses, ["10.99.0.11:2379".parse::<SocketAddr>().unwrap()]);
    }
}
