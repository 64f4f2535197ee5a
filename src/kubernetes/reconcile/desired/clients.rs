//! Keeps etcd available to the applications of this Kubernetes cluster: the client Service, the Secret that they need,
//! and the members of other sites as fallbacks while no local one is ready.
//!
//! The proxies of the Kubernetes cluster switch between them, not the agent: it may be down together with the member.

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt as _;
use quorate_api::crd::ClientTlsStatus;
use quorate_core::federation::observed::MemberEndpoint;
use quorate_core::id::{SiteName, Slot};

use super::{Certificate, Common, peers};
use crate::names;
use crate::network::exposure;
use crate::objects::{self, Id, Kind, port};
use crate::reconcile::calls::{Call, Endpoints, Reply, Timer, Work};
use crate::reconcile::inputs::{Inputs, Member, Requested};
use crate::reconcile::plan::{Object, Plan, Step, Subject};
use crate::watch::objects::Role;

/// When a remote member serves again, the fallback connections from its site are closed after this delay: kube-proxy
/// there has to know the member first.
const FAILBACK_MS: u64 = 5_000;
/// If kube-proxy takes longer, applications connect to a fallback again. So connections are also closed after these
/// delays, unless some site still needs its fallback: each close can fail a request.
const FAILBACK_REPEAT_MS: [u64; 3] = [15_000, 45_000, 135_000];

/// `files` are the digests of those of the running members.
pub(super) fn plan(plan: &mut Plan<'_>, common: &Common<'_>, files: Vec<(Slot, u64)>) {
    let Inputs { config, requested, .. } = plan.inputs;
    let backup_port = common.section.client_service.backup_port.as_ref();
    plan.facts.anonymous = common.manifest.and(backup_port).is_some_and(|port| port.anonymous == Some(true));
    if let Some(certificate) = common.certificate {
        report_tls(plan, common, certificate, files);
    }
    if !requested.sites.contains(&config.site) {
        return;
    }
    service(plan, common);
    if let Some(certificate) = secret(plan, common) {
        fall_back(plan, certificate, &common.slots);
    }
    fail_back(plan);
}

/// Sends the applications of other sites back to their own members.
fn fail_back(plan: &mut Plan<'_>) {
    let Inputs { config, requested, .. } = plan.inputs;
    let mut occasions: Vec<_> =
        serving(requested).map(|remote| (Timer::Serves(remote.slot.clone()), FAILBACK_MS)).collect();
    let needs_no_fallback = |site: &SiteName| {
        *site == config.site
            || requested.others.tiebreakers.contains(site)
            || fallbacks(requested).any(|remote| remote.slot.site == *site)
    };
    if !occasions.is_empty() && requested.sites.iter().all(needs_no_fallback) {
        occasions.extend(FAILBACK_REPEAT_MS.map(|after_ms| (Timer::AllServe, after_ms)));
    }
    for (condition, after_ms) in occasions {
        if plan.has_lasted(condition.clone(), after_ms) {
            for (local, _) in
                requested.members.iter().filter(|(_, member)| matches!(member, Member::Runs { .. }))
            {
                let release = Work::Release { local: local.clone(), condition: condition.clone(), after_ms };
                plan.call(&Subject::Failback, Call::Local(release));
            }
        }
    }
}

/// The remote members that admit applications of other sites.
fn serving(requested: &Requested) -> impl Iterator<Item = &MemberEndpoint> {
    requested
        .others
        .endpoints
        .iter()
        .filter(|endpoint| !endpoint.clients.is_empty() && requested.others.serves(&endpoint.slot))
}

/// Those of them that are not known to be down.
pub(super) fn fallbacks(requested: &Requested) -> impl Iterator<Item = &MemberEndpoint> {
    let usable = requested.others.fallbacks.as_ref();
    serving(requested).filter(move |endpoint| usable.is_none_or(|all| all.contains(&endpoint.slot)))
}

/// Without a valid spec an existing client Service stays unchanged, and so does that of an external etcd until it is
/// handed over.
fn service(plan: &mut Plan<'_>, Common { manifest, section, .. }: &Common<'_>) {
    let Inputs { federation, cluster, .. } = plan.inputs;
    let id = Kind::Service.named(&names::clients(&federation.name));
    let applies = if cluster.objects.all.contains_key(&id) {
        manifest.is_some()
    } else {
        manifest.is_some_and(|manifest| manifest.spec.adopt.is_none())
            || matches!(
                plan.call(&Subject::ClientService, Call::FindClientService),
                Some(Reply::Whether(false))
            )
    };
    if applies {
        plan.apply(&Subject::ClientService, id, &objects::clients(federation, section));
    }
}

/// The URL of a member for clients. A provided certificate need not have the names of single members.
/// At a gateway the name of a member leads to its peer port.
fn url(
    Inputs { federation, requested, .. }: &Inputs<'_>,
    certificate: Certificate<'_>,
    slot: &Slot,
) -> String {
    let behind_gateway =
        requested.others.endpoints.iter().any(|remote| remote.slot == *slot && remote.gateway);
    let host = if certificate.provided.is_some() || behind_gateway {
        names::clients_host(federation)
    } else {
        names::host(federation, &slot.name(&federation.name))
    };
    format!("https://{host}:{}", port::MEMBER.client)
}

/// The Secret of applications. Returns the certificate of the members once its files exist.
fn secret<'a>(plan: &mut Plan<'_>, common: &Common<'a>) -> Option<Certificate<'a>> {
    let inputs @ Inputs { federation, requested, client_roots, .. } = plan.inputs;
    let scope = requested.scope?;
    let Some(certificate) = common.certificate else {
        plan.push(&Subject::ClientSecret, Step::Wait(Subject::Secrets));
        return None;
    };
    let url = |slot| url(&inputs, certificate, slot);
    let serves = |slot: &&Slot| requested.others.serves(slot);
    let endpoints = Endpoints {
        serving: common
            .slots
            .iter()
            .filter(serves)
            .chain(serving(requested).map(|remote| &remote.slot))
            .map(url)
            .collect(),
        possible: requested.others.slots.as_ref().map(|all| all.iter().filter(serves).map(url).collect()),
    };
    let (provided, checks) = (certificate.provided.cloned(), requested.renewals + client_roots);
    let issue = Call::Local(Work::IssueClient { scope, endpoints, provided, checks });
    let Reply::Files(files) = plan.call(&Subject::ClientSecret, issue)? else { return None };
    let id = Kind::Secret.named(&names::client_secret(&federation.name));
    let secret = Object::secret(id, objects::client_secret(federation, [].into()), None, *files);
    plan.push(&Subject::ClientSecret, Step::Apply(secret));
    Some(certificate)
}

/// Adds remote members as fallbacks, each once it admits this site, and removes those that are no longer suitable.
fn fall_back(plan: &mut Plan<'_>, certificate: Certificate<'_>, local: &[Slot]) {
    let inputs @ Inputs { federation, config, requested, cluster, .. } = plan.inputs;
    let existing = || {
        cluster.objects.roles().filter_map(|(id, role)| match role {
            Role::Slice { member, fallback: true, backends, .. } => Some((id, member, backends)),
            _ => None,
        })
    };
    let delete = |plan: &mut Plan<'_>, id: &Id| plan.push(&Subject::Fallbacks, Step::Delete(id.clone()));
    let mut wanted = Vec::new();
    for (slot, endpoint) in one_for_each_address(fallbacks(requested)) {
        let mut endpoint = endpoint.clone();
        peers::admit(config, &mut endpoint.clients);
        let slices = objects::fallback_slices(federation, &endpoint);
        wanted.extend(
            endpoint.clients.first().map(|address| (slot, slot.name(&federation.name), *address, slices)),
        );
    }
    // OVN-Kubernetes mixes up slices with different port numbers, so there fallbacks exist only while they are needed.
    let mut pods = local.iter().filter_map(|slot| cluster.pod(&slot.name(&federation.name)));
    let withheld = pods.any(|pod| pod.annotations().contains_key(names::OVN) && exposure::serves(pod));
    // A slice with the address of a wanted member serves until that of this member replaces it.
    for (id, member, backends) in existing().filter(|_| withheld || requested.others.fallbacks.is_some()) {
        if withheld
            || !wanted.iter().any(|(_, name, _, slices)| name == member || peers::overlap(slices, backends))
        {
            delete(plan, id);
        }
    }
    for (slot, name, address, slices) in wanted {
        // The member may not have read the root of this site yet, or a firewall may block the connection.
        let probe = Work::Probe { slot: slot.clone(), address, url: url(&inputs, certificate, slot) };
        if plan.call(&Subject::Probe(slot.clone()), Call::Local(probe)).is_none() || withheld {
            continue;
        }
        // Cilium drops an address with any slice that has it. So the one that stays is written again afterwards.
        let mut same: Vec<_> =
            existing().filter(|(_, _, backends)| peers::overlap(&slices, backends)).collect();
        same.sort_by_key(|(_, member, _)| **member != name);
        if same.iter().any(|(_, member, _)| **member != name) {
            for (id, ..) in same {
                delete(plan, id);
            }
        }
        for slice in &slices {
            plan.apply(&Subject::Fallbacks, Kind::EndpointSlice.named(&slice.name_any()), slice);
        }
        let outdated = existing().filter(|(id, member, _)| **member == name && !peers::has(&slices, id));
        outdated.for_each(|(id, ..)| delete(plan, id));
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

/// `status.clientTls`: how far the members are from admitting exactly the clients of `clientService.tls`.
fn report_tls(
    plan: &mut Plan<'_>,
    common: &Common<'_>,
    certificate: Certificate<'_>,
    files: Vec<(Slot, u64)>,
) {
    let Inputs { federation, requested, cluster, .. } = plan.inputs;
    let observed = common.section.client_service.tls.clone();
    let Some(declared) = cluster.objects.declared.as_ref().filter(|_| common.manifest.is_some()) else {
        return;
    };
    if observed.is_none() && declared.client_tls.is_none() {
        return;
    }
    let stopped =
        common.slots.iter().find(|slot| !matches!(requested.member(slot), Some(Member::Runs { .. })));
    let is_resuming = |slot: &Slot| {
        let is_reported = declared.client_tls.as_ref().is_some_and(|status| status.observed == observed);
        is_reported
            && cluster.objects.all.contains_key(&Kind::StatefulSet.named(&slot.name(&federation.name)))
    };
    let pending = match stopped {
        // A restarted agent supervises its members one after the other.
        Some(slot) if is_resuming(slot) => return,
        Some(slot) => {
            Some(format!("member {} is stopped, or was not asked yet", slot.name(&federation.name)))
        }
        None if files.len() < common.slots.len() => return,
        None => {
            let survey = Work::Survey { provided: certificate.provided.cloned(), files };
            let Some(Reply::Pending(pending)) = plan.call(&Subject::TlsStatus, Call::Local(survey)) else {
                return;
            };
            pending.clone()
        }
    };
    let (reason, message) = match (certificate.problem, pending) {
        (Some(problem), _) => (ClientTlsStatus::INVALID, problem.clone()),
        (None, Some(pending)) => (ClientTlsStatus::PENDING, pending),
        (None, None) => (ClientTlsStatus::READY, "members admit the given clients".to_owned()),
    };
    // After `tls` was removed the status stays until no member admits those clients any more.
    let stays = observed.is_some() || reason != ClientTlsStatus::READY;
    let status = stays.then(|| Box::new(ClientTlsStatus { observed, reason: reason.to_owned(), message }));
    if status != declared.client_tls {
        plan.call(&Subject::TlsStatus, Call::ReportTls { uid: declared.uid.clone(), status });
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::federation::layout::default_zone;

    use super::*;

    fn slot(site: &str) -> Slot {
        Slot { site: SiteName::new(site).unwrap(), ordinal: 0, zone: default_zone() }
    }

    fn endpoint(site: &str, clients: &[&str]) -> MemberEndpoint {
        let clients = clients.iter().map(|address| address.parse().unwrap()).collect();
        MemberEndpoint {
            slot: slot(site),
            seq: 1,
            addresses: Vec::new(),
            hosts: Vec::new(),
            clients,
            gateway: false,
        }
    }

    #[test]
    fn a_remote_member_stands_by_while_it_serves_and_is_alive() {
        let mut now = Requested::default();
        now.others.endpoints = vec![endpoint("west", &["10.0.0.2:2379"]), endpoint("north", &[])];
        for (usable, expected) in [(None, &["west"][..]), (Some("west"), &["west"]), (Some("north"), &[])] {
            now.others.fallbacks = usable.map(|site| vec![slot(site)]);
            assert_eq!(fallbacks(&now).map(|one| one.slot.site.as_str()).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn the_members_behind_one_gateway_are_one_fallback() {
        let (west, north) = (endpoint("west", &["10.0.0.2:8443"]), endpoint("north", &["10.0.0.3:8443"]));
        let second = MemberEndpoint { slot: Slot { ordinal: 1, ..slot("west") }, ..west.clone() };
        let offered = one_for_each_address([&second, &west, &north].into_iter());
        assert!(offered.into_keys().eq([&north.slot, &west.slot]));
    }
}
