//! Where the members of one federation are, and how clients reach them. The runtime writes this value; the tasks for
//! peer routing, client access, users and the backup port watch it.

use std::sync::Arc;

use quorate_core::controller::RemoteMembers;
use quorate_core::federation::observed::MemberEndpoint;
use quorate_core::id::{SiteName, Slot};
use quorate_link::pki::Scope;
use quorate_link::tls::provided::Provided;
use tokio::sync::watch;

/// The members and sites of one federation, as seen from this site.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Topology {
    /// The sites whose applications use this etcd, once they are known; empty while it does not exist.
    pub(crate) sites: Option<Vec<SiteName>>,
    /// The local slots that have a Service.
    pub(crate) slots: Vec<Slot>,
    /// The slots of all sites, once they are known.
    pub(crate) all: Option<Vec<Slot>>,
    /// The addresses that this site publishes for its members.
    pub(crate) published: Vec<MemberEndpoint>,
    /// The addresses that other sites publish for their members.
    pub(crate) remote: Vec<MemberEndpoint>,
    /// The slots of the remote members that applications here may use, once that is known.
    pub(crate) fallbacks: Option<Vec<Slot>>,
    /// The local slots whose members are about to be removed.
    pub(crate) leaves: Vec<Slot>,
    /// The certificate of the client ports.
    pub(crate) certificate: Certificate,
    /// The scope of the certificates, once the federation has a uid.
    pub(crate) scope: Option<Scope>,
    /// Whether clients without a certificate may request a snapshot.
    pub(crate) anonymous: bool,
}

impl Topology {
    /// The local slots that other sites have to reach. Once they are `exposed`, only a member list and a spec without
    /// another site end that.
    pub(crate) fn slots_to_expose(&self, own: &SiteName, exposed: bool) -> &[Slot] {
        let (sites, all) =
            (self.sites.as_deref().unwrap_or_default(), self.all.as_deref().unwrap_or_default());
        let others = sites.iter().chain(all.iter().map(|slot| &slot.site)).any(|site| site != own);
        if others || (exposed && (sites.is_empty() || all.is_empty())) { &self.slots } else { &[] }
    }

    /// Takes over what the controller knows about the members of other sites.
    pub(crate) fn set_remote(
        &mut self,
        RemoteMembers { endpoints, slots, fallbacks, leaves }: RemoteMembers,
    ) {
        (self.remote, self.leaves) = (endpoints, leaves);
        for (known, next) in [(&mut self.all, slots), (&mut self.fallbacks, fallbacks)] {
            // An unknown value keeps the last one, unless that was the empty list of a deleted federation.
            if next.is_some() || known.as_ref().is_some_and(Vec::is_empty) {
                *known = next;
            }
        }
    }
}

/// Edits the topology, and wakes its watchers only if that has changed it. Returns the previous value.
pub(crate) fn update(topology: &watch::Sender<Topology>, edit: impl FnOnce(&mut Topology)) -> Topology {
    let mut before = Topology::default();
    topology.send_if_modified(|now| {
        before.clone_from(now);
        edit(now);
        *now != before
    });
    before
}

/// The certificate of the client ports of a federation.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) enum Certificate {
    /// The `FederatedEtcd` was not read yet.
    #[default]
    Unknown,
    Own,
    Provided(Arc<Provided>),
}

impl Certificate {
    pub(crate) fn provided(&self) -> Option<&Arc<Provided>> {
        if let Self::Provided(provided) = self { Some(provided) } else { None }
    }
}

#[test]
fn only_a_change_wakes_the_watchers() {
    let (topology, watcher) = watch::channel(Topology::default());
    update(&topology, |now| now.anonymous = false);
    assert!(!watcher.has_changed().unwrap());
    assert!(!update(&topology, |now| now.anonymous = true).anonymous);
    assert!(watcher.has_changed().unwrap() && watcher.borrow().anonymous);
}

#[test]
fn members_are_exposed_while_another_site_may_need_them() {
    let names =
        |text: &str| text.split_whitespace().map(|name| SiteName::new(name).unwrap()).collect::<Vec<_>>();
    let slot = |site| Slot { site, ordinal: 0, zone: quorate_core::federation::layout::default_zone() };
    let slots = |text| names(text).into_iter().map(slot).collect();
    for (sites, members, new, exposed) in [
        ("east", "east", false, false),
        ("east", "", false, true),
        ("", "east", false, true),
        ("east west", "east", true, true),
        ("east", "east west", true, true),
    ] {
        let now = Topology {
            sites: Some(names(sites)),
            all: Some(slots(members)),
            slots: slots("east"),
            ..Topology::default()
        };
        let found = [false, true].map(|before| !now.slots_to_expose(&names("east")[0], before).is_empty());
        assert_eq!(found, [new, exposed], "{sites}; {members}");
    }
}
