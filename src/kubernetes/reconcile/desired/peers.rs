//! Exposes the local members to other sites, and routes the names in peer URLs to the members there.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt as _;
use quorate_agent::fault::Fault;
use quorate_api::config::{ExposureMode, SiteConfig};
use quorate_api::routes::leads_out;
use quorate_core::federation::observed::MemberEndpoint;
use quorate_core::id::{SiteName, Slot};

use super::Common;
use crate::network::exposure::{self, AddressSources};
use crate::objects::{self, Id, Kind, Port, route};
use crate::reconcile::calls::{Call, Reply, Timer, Work};
use crate::reconcile::inputs::{Inputs, Requested};
use crate::reconcile::plan::{Plan, Step, Subject};
use crate::watch::cache::Located;
use crate::watch::objects::Role;

/// How long the Services of removed members and of an earlier exposure stay. Other sites switch within seconds.
const UNUSED_MS: u64 = 60_000;

pub(super) fn plan(plan: &mut Plan<'_>, common: &Common<'_>) {
    let Inputs { federation, config, requested, cluster, memory, .. } = plan.inputs;
    let was_exposed = !memory.facts.published.is_empty()
        || cluster.objects.roles().any(|(_, role)| matches!(role, Role::Slot { endpoint: Some(_), .. }));
    let exposed = is_exposed(requested, &config.site, was_exposed);
    let services = expose(plan, if exposed { &common.slots } else { &[] });
    let mut switched = true;
    for slot in &common.slots {
        switched &= publish(plan, slot, exposed);
    }
    let all = [plan.facts.published.as_slice(), &requested.others.endpoints].concat();
    let is_removed = |name: &str| {
        let mut known = requested.others.slots.iter().flatten();
        requested.others.slots.is_some() && known.all(|slot| slot.name(&federation.name) != name)
    };
    let mut deleted = Vec::new();
    for (id, role) in cluster.objects.roles() {
        let unused = match role {
            Role::Exposure(_) | Role::Route(_) => switched && services.iter().all(|one| one.name != id.name),
            Role::Alias => is_removed(&id.name),
            Role::Slice { member, .. } => is_removed(member),
            _ => false,
        };
        // A site may publish a member before the list of the leader has it.
        let is_published = |name: &str| all.iter().any(|one| one.slot.name(&federation.name) == name);
        let member = if let Role::Slice { member, .. } = role { member } else { &*id.name };
        if unused && !is_published(member) && plan.has_lasted(Timer::Unused(id.clone()), UNUSED_MS) {
            deleted.push(id);
        }
    }
    for id in deleted {
        plan.push(&Subject::Unused, Step::Delete(id.clone()));
    }
    for remote in &requested.others.endpoints {
        if let Err(fault) = alias(plan, remote, &all) {
            plan.push(&Subject::Alias(remote.slot.clone()), Step::Fail(fault));
        }
    }
}

/// Whether other sites have to reach the local members. Once they do, only a member list and a spec without another
/// site end that.
fn is_exposed(requested: &Requested, own: &SiteName, was_exposed: bool) -> bool {
    let (sites, all) = (&requested.sites, requested.others.slots.as_deref().unwrap_or_default());
    sites.iter().chain(all.iter().map(|slot| &slot.site)).any(|site| site != own)
        || (was_exposed && (sites.is_empty() || all.is_empty()))
}

/// The Services for other sites, and the routes to them. Returns the Services.
fn expose(plan: &mut Plan<'_>, slots: &[Slot]) -> Vec<Id> {
    let Inputs { federation, site, cluster, .. } = plan.inputs;
    let (mut services, mut refusal) = (Vec::new(), None);
    for mut service in objects::exposing_services(federation, &site.exposure, slots) {
        let id = Kind::Service.named(&service.name_any());
        plan.apply(&Subject::Exposure, id.clone(), &service);
        if let Some(((resource, parent), seen)) =
            route::resource(&site.exposure).zip(cluster.objects.all.get(&id))
        {
            service.metadata.uid = Some(seen.uid.to_string());
            let id = Kind::TlsRoute.named(&id.name);
            if let Some(Role::Route(Err(why))) = cluster.objects.role(&id) {
                refusal = Some(Fault::new(format!("Gateway {} has not accepted {id}: {why}", parent.name)));
            }
            plan.apply(&Subject::Exposure, id, &route::to(&service, &resource, parent));
        }
        services.push(id);
    }
    if let Some(fault) = refusal {
        plan.push(&Subject::Exposure, Step::Fail(fault));
    }
    services
}

/// Stores changed addresses with a higher number, before other sites learn them. Returns whether these have the
/// addresses of the present exposure.
fn publish(plan: &mut Plan<'_>, slot: &Slot, exposed: bool) -> bool {
    let Inputs { federation, site, cluster, memory, unix_s, .. } = plan.inputs;
    let (name, subject) = (slot.name(&federation.name), Subject::Address(slot.clone()));
    let id = Kind::Service.named(&name);
    let stored =
        match cluster.objects.all.get(&id).filter(|seen| !seen.deleting).map(|seen| seen.role.as_ref()) {
            Some(Role::Slot { endpoint, .. }) => {
                Some(endpoint.as_deref().filter(|stored| stored.slot == *slot))
            }
            _ => None,
        };
    if !exposed {
        // Otherwise the next agent would expose it again.
        if stored.flatten().is_some() {
            plan.push(&subject, Step::Publish(id, None));
        }
        return true;
    }
    let last = stored.flatten().or_else(|| memory.facts.published.iter().find(|old| old.slot == *slot));
    plan.facts.published.extend(last.cloned());
    let serves =
        Port::of(&site.exposure).contains(&Port::Client) && cluster.pod(&name).is_some_and(exposure::serves);
    let Located { addresses, hosts } = reachable_at(plan, slot, Port::Peer);
    let clients = if serves { reachable_at(plan, slot, Port::Client).addresses } else { Vec::new() };
    // Without an address the last published ones stay valid.
    if addresses.is_empty() || stored.is_none() {
        return false;
    }
    let gateway = site.exposure.mode == ExposureMode::Gateway;
    let resolved = !gateway && !hosts.is_empty();
    // A slot that is used again has a new Service without the old number, which must not decrease.
    let seq = (last.map_or(0, |last| last.seq) + 1).max(unix_s);
    let next = MemberEndpoint { slot: slot.clone(), seq, addresses, hosts, clients, gateway };
    if stored.flatten().is_none_or(|old| *old != MemberEndpoint { seq: old.seq, ..next.clone() }) {
        if gateway {
            // The address of a gateway is known before it leads to a member.
            plan.push(&subject, Step::After(Subject::Exposure));
        }
        plan.push(&subject, Step::Publish(id, Some(next.clone())));
    }
    last.is_some_and(|last| last.gateway == gateway && (resolved || last.addresses == next.addresses))
}

/// The addresses of a port of a member.
fn reachable_at(plan: &mut Plan<'_>, slot: &Slot, port: Port) -> Located {
    let Inputs { federation, site, cluster, .. } = plan.inputs;
    let exposure = &site.exposure;
    if exposure.mode == ExposureMode::Gateway {
        return cluster.gateway.clone();
    }
    let service = objects::exposing(exposure, &federation.name, slot).map(|name| Kind::Service.named(&name));
    let nodes: Vec<&Node> = cluster.nodes.iter().flatten().map(AsRef::as_ref).collect();
    let sources = AddressSources {
        exposure,
        pod: cluster.pod(&slot.name(&federation.name)),
        service: match service.and_then(|id| cluster.objects.role(&id)) {
            Some(Role::Exposure(service)) => Some(service),
            _ => None,
        },
        port: (port, port.exposed(exposure, slot)),
        nodes: &nodes,
    };
    let (mut found, hosts) = (BTreeSet::from_iter(exposure::addresses(&sources)), exposure::hosts(&sources));
    for (host, port) in &hosts {
        match plan.call(&Subject::Dns, Call::Local(Work::Resolve(host.clone()))) {
            Some(Reply::Addresses(all)) => found.extend(all.iter().map(|ip| SocketAddr::new(*ip, *port))),
            _ => return Located::default(),
        }
    }
    let hosts = hosts.iter().map(|(host, port)| format!("{host}:{port}")).collect();
    Located { addresses: found.into_iter().collect(), hosts }
}

/// Routes to a remote member, if its addresses are permitted and no other member of `all` has one of them.
fn alias(plan: &mut Plan<'_>, remote: &MemberEndpoint, all: &[MemberEndpoint]) -> Result<(), Fault> {
    let Inputs { federation, config, cluster, .. } = plan.inputs;
    let (slot, mut endpoint) = (&remote.slot, remote.clone());
    if let Some((other, address)) = shared(remote, all) {
        return Err(Fault::new(format!(
            "{slot} and {other} are both published at {address}: traffic for one would reach the other; give each an \
             address or a port of its own (mesh.exposure of their clusters)"
        )));
    }
    admit(config, &mut endpoint.addresses);
    admit(config, &mut endpoint.clients);
    if endpoint.addresses.is_empty() {
        let addresses = &remote.addresses;
        return Err(Fault::new(format!(
            "{slot} is published at {addresses:?}: none is within peerCIDRs and outside this host"
        )));
    }
    let (name, subject) = (slot.name(&federation.name), Subject::Alias(slot.clone()));
    let slices = objects::alias_slices(federation, &endpoint);
    let (mut first, mut last) = (Vec::new(), Vec::new());
    for (id, role) in cluster.objects.roles() {
        match role {
            Role::Slice { member, fallback: false, seq, backends } if *member == name => {
                if *seq > endpoint.seq {
                    return Ok(()); // newer, and published before this agent started
                }
                if !has(&slices, id) {
                    // Cilium drops the backends of a deleted slice even if another one has them too, until that changes.
                    if overlap(&slices, backends) { &mut first } else { &mut last }
                        .push(Step::Delete(id.clone()));
                }
            }
            _ => {}
        }
    }
    plan.apply(&subject, Kind::Service.named(&name), &objects::alias_service(federation, &endpoint));
    for step in first {
        plan.push(&subject, step);
    }
    for slice in &slices {
        plan.apply(&subject, Kind::EndpointSlice.named(&slice.name_any()), slice);
    }
    for step in last {
        plan.push(&subject, step);
    }
    Ok(())
}

pub(super) fn has(slices: &[EndpointSlice], id: &Id) -> bool {
    slices.iter().any(|slice| slice.metadata.name.as_deref() == Some(&id.name))
}

/// Whether one of the slices has one of these backends.
pub(super) fn overlap(slices: &[EndpointSlice], backends: &[SocketAddr]) -> bool {
    slices.iter().flat_map(objects::backends).any(|backend| backends.contains(&backend))
}

/// Another member that is published at an address of this one, without a gateway to tell them apart (docs/internals/networking.md).
fn shared<'a>(endpoint: &MemberEndpoint, all: &'a [MemberEndpoint]) -> Option<(&'a Slot, SocketAddr)> {
    let others =
        all.iter().filter(|other| other.slot != endpoint.slot && !(other.gateway && endpoint.gateway));
    let places = others.flat_map(|other| other.addresses.iter().map(|address| (&other.slot, *address)));
    places.into_iter().find(|(_, address)| endpoint.addresses.contains(address))
}

/// Removes the addresses that a slice must not contain, whatever another site reports.
pub(super) fn admit(config: &SiteConfig, addresses: &mut Vec<SocketAddr>) {
    addresses.retain(|address| config.admits(address.ip()) && leads_out(address.ip()));
}

#[cfg(test)]
mod tests {
    use quorate_core::federation::layout::default_zone;

    use super::*;

    #[test]
    fn two_members_are_never_at_one_address() {
        let at = |site: &str, ordinal: u32, address: &str| MemberEndpoint {
            slot: Slot { site: SiteName::new(site).unwrap(), ordinal, zone: default_zone() },
            seq: 1,
            addresses: vec![address.parse().unwrap()],
            hosts: Vec::new(),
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

    #[test]
    fn members_are_exposed_while_another_site_may_need_them() {
        let names =
            |text: &str| text.split_whitespace().map(|name| SiteName::new(name).unwrap()).collect::<Vec<_>>();
        let slot = |site| Slot { site, ordinal: 0, zone: default_zone() };
        for (sites, members, new, exposed) in [
            ("east", "east", false, false),
            ("east", "", false, true),
            ("", "east", false, true),
            ("east west", "east", true, true),
            ("east", "east west", true, true),
        ] {
            let mut now = Requested { sites: names(sites), ..Requested::default() };
            now.others.slots = Some(names(members).into_iter().map(slot).collect());
            let found = [false, true].map(|before| is_exposed(&now, &names("east")[0], before));
            assert_eq!(found, [new, exposed], "{sites}; {members}");
        }
    }
}
