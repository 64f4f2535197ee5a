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
