//! Everything that the objects of a federation depend on.

use std::net::IpAddr;

use quorate_agent::fault::Fault;
use quorate_api::config::{Kubernetes, SiteConfig};
use quorate_core::controller::RemoteMembers;
use quorate_core::federation::observed::{MemberEndpoint, Placed};
use quorate_core::id::{FederationKey, SiteName, Slot, Uid};
use quorate_link::pki::Scope;

use super::calls::{Answer, Timer};
use crate::watch::cache::Cluster;

/// What the controller wants of a local slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Member {
    /// An address. Objects that it has from an earlier agent stay as they are.
    Placed,
    Runs {
        uid: Uid,
        /// The version of etcd, while a grant is being sent. Otherwise the image stays.
        version: Option<String>,
        /// Counts the requests to check its certificates.
        checks: u64,
    },
    /// No pod.
    Suspended,
    /// Nothing but its volume.
    Retired,
}

/// What the controller has asked for. It starts empty with each agent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Requested {
    /// Counts the changes of the other fields.
    pub(crate) revision: u64,
    pub(crate) members: Vec<(Slot, Member)>,
    /// The slot whose member may be evicted.
    pub(crate) evictable: Option<Slot>,
    /// The sites whose applications use this etcd; empty while they are unknown, or it does not exist.
    pub(crate) sites: Vec<SiteName>,
    /// The scope of the certificates, once the federation has a uid.
    pub(crate) scope: Option<Scope>,
    /// The last known value of each field.
    pub(crate) others: RemoteMembers,
    /// The federation was never bootstrapped, has left this site, or was deleted at every site.
    pub(crate) gone: bool,
    /// Counts the requests to check all certificates.
    pub(crate) renewals: u64,
}

impl Requested {
    pub(crate) fn member(&self, slot: &Slot) -> Option<&Member> {
        self.members.iter().find(|(own, _)| own == slot).map(|(_, member)| member)
    }

    /// Replaces also a slot with the same name in another zone.
    pub(crate) fn set_member(&mut self, slot: &Slot, member: Member) {
        self.members.retain(|(other, _)| other.ordinal != slot.ordinal);
        self.members.reserve_exact(1);
        self.members.push((slot.clone(), member));
        self.members.sort_by(|(one, _), (other, _)| one.cmp(other));
    }

    /// Whether no member is to run here any more.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.others.slots.as_ref().is_some_and(Vec::is_empty)
    }

    /// Takes what the controller knows about the members of other sites.
    pub(crate) fn set_others(&mut self, mut next: RemoteMembers) {
        let RemoteMembers { slots, fallbacks, .. } = std::mem::take(&mut self.others);
        for (known, next) in [(slots, &mut next.slots), (fallbacks, &mut next.fallbacks)] {
            // An unknown value keeps the last one, unless that was the empty list of a deleted federation.
            *next = next.take().or_else(|| known.filter(|known| !known.is_empty()));
        }
        self.others = next;
        if self.is_at_rest() {
            let unsupervised = self.members.iter_mut().filter(|(_, one)| !matches!(one, Member::Runs { .. }));
            unsupervised.for_each(|(_, member)| *member = Member::Retired);
        }
    }
}

/// What the controller reads about the local members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Facts {
    /// The addresses of the slots' Services. That of a deleted Service stays until there is another one.
    pub(crate) addresses: Vec<(Slot, IpAddr)>,
    /// The addresses for other sites, each once its number is durable.
    pub(crate) published: Vec<MemberEndpoint>,
    pub(crate) nodes: Vec<Placed>,
    /// The pods that are about to stop for a while, for example because their node is drained.
    pub(crate) leaving: Vec<Slot>,
    /// The pods that have to be replaced to get their resources.
    pub(crate) outdated: Vec<Slot>,
    /// The members whose volumes are on nodes that have not existed for a while, with the uids of their claims.
    pub(crate) stranded: Vec<(Slot, String)>,
    /// Why pods do not run, since their supervisors cannot report that.
    pub(crate) problems: Vec<(Slot, String)>,
    /// Whether clients without a certificate may request a snapshot.
    pub(crate) anonymous: bool,
    /// When the controller last had to restore a record, a mark or the Secret of a user.
    pub(crate) restore_ms: u64,
    /// The refusal of a namespace that was being deleted. Nothing is created until there is a new `FederatedEtcd`: the
    /// next namespace of that name may have another purpose, or be filled from a backup.
    pub(crate) namespace_ended: Option<Box<Fault>>,
}

impl Facts {
    pub(crate) fn address(&self, slot: &Slot) -> Option<IpAddr> {
        self.addresses.iter().find(|(own, _)| own == slot).map(|(_, address)| *address)
    }
}

/// What one reconcile leaves for the next one.
#[derive(Default)]
pub(crate) struct Memory {
    pub(crate) facts: Facts,
    pub(crate) answers: Vec<Answer>,
    /// The conditions that hold, each with the time since when.
    pub(crate) timers: Vec<(Timer, u64)>,
}

/// The arguments of [`super::desired::desired`].
#[derive(Clone, Copy)]
pub(crate) struct Inputs<'a> {
    pub(crate) federation: &'a FederationKey,
    pub(crate) config: &'a SiteConfig,
    /// The settings of the site, without those of the spec.
    pub(crate) site: &'a Kubernetes,
    pub(crate) requested: &'a Requested,
    pub(crate) cluster: &'a Cluster,
    pub(crate) memory: &'a Memory,
    /// Counts the changes of the roots that applications have to trust.
    pub(crate) client_roots: u64,
    /// The monotonic clock.
    pub(crate) now_ms: u64,
    pub(crate) unix_s: u64,
}
