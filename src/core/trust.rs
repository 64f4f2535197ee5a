//! Which CA roots the running etcds have read, and how a member joins voters that have not read those of its site
//! (docs/internals/networking.md). etcd reads roots only at its start, and two voters cannot be restarted without a pause.
//! So a *sponsor*, a site that all voters trust, signs the peer certificates of that member until they have. Pure.

use crate::adopt::CertificateKind;
use crate::federation::view::{Desired, MemberView, View};
use crate::id::{Digest, SiteName, Slot};
use crate::rotation::MemberRoots;

/// The roots that an agent trusts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Roots {
    /// The peer root with which each site signs.
    pub peers: Vec<(SiteName, Digest)>,
    /// All roots of all sites.
    pub all: Vec<Digest>,
}

impl Roots {
    /// The peer root of a site.
    pub fn of(&self, site: &SiteName) -> Option<Digest> {
        self.peers.iter().find(|(name, _)| name == site).map(|(_, root)| *root)
    }

    /// The sites whose peer root is among these.
    pub fn sites<'a>(&'a self, among: &'a [Digest]) -> impl Iterator<Item = &'a SiteName> {
        self.peers.iter().filter(|(_, root)| among.contains(root)).map(|(site, _)| site)
    }

    /// Whether the files of a member have the peer roots of all sites.
    pub fn delivered(&self, held: &MemberRoots) -> bool {
        self.peers.iter().all(|(_, root)| held.files.contains(root))
    }

    /// The sites whose peer root a running etcd would read at a restart, and has not read.
    pub fn unread<'a>(&'a self, held: &'a MemberRoots) -> impl Iterator<Item = &'a SiteName> {
        let unread = |root: &Digest| held.loaded.as_ref().is_some_and(|loaded| !loaded.contains(root));
        self.peers
            .iter()
            .filter(move |(_, root)| held.files.contains(root) && unread(root))
            .map(|(site, _)| site)
    }

    /// Whether a running etcd still trusts a site that another one has replaced, and would not after a restart.
    pub fn trusts_replaced(&self, held: &MemberRoots) -> bool {
        let withdrawn = |root: &Digest| !self.all.contains(root) && !held.files.contains(root);
        held.loaded.iter().flatten().any(withdrawn) && self.unread(held).next().is_some()
    }
}

/// The members to which those of a site have to connect.
fn peers(view: &View) -> impl Iterator<Item = &MemberView> {
    view.voters().filter(|m| !m.liveness.dead() && !m.external())
}

/// A voter that has not read the peer root of a site.
pub fn distrusting<'a>(view: &'a View, site: &SiteName) -> Option<&'a MemberView> {
    peers(view).find(|m| m.options.as_ref().is_some_and(|options| options.distrusts(site)))
}

/// Whether every voter is known to have read the peer root of a site.
pub fn trusted_by_all(view: &View, site: &SiteName) -> bool {
    let trusts = |m: &MemberView| m.options.as_ref().is_some_and(|options| options.trusts.contains(site));
    view.leader.is_some() && peers(view).filter(|m| m.site() != Some(site)).all(trusts)
}

/// The members of other sites to which the applications of a site are led while no local one serves. Those of a site
/// whose roots a voter has not read come last: the applications have hardly read these roots either. Slow
/// members come before these, and after all others.
pub fn fallbacks(view: &View, own: &SiteName) -> Vec<Slot> {
    let alive = view
        .voters()
        .filter(|m| m.liveness.alive() && !m.external() && !m.tiebreaker && m.site() != Some(own));
    let rank = |m: &MemberView| {
        (m.site().is_some_and(|site| distrusting(view, site).is_some()), view.slow.contains(&m.id))
    };
    let best = alive.clone().map(rank).min();
    alive.filter(|m| Some(rank(m)) == best).filter_map(|m| m.slot.clone()).collect()
}

/// The sites that can sign for the members of another one. During an adoption the external CA signs for all.
pub fn sponsors<'a>(
    view: &'a View,
    desired: &Desired,
    site: &'a SiteName,
) -> impl Iterator<Item = &'a SiteName> {
    let able = |name: &SiteName| view.reachable(name).is_some_and(|observation| observation.sponsoring);
    let hosts = || peers(view).filter_map(MemberView::site);
    // An older agent would refuse the certificates in its probes, and take its link to the member for broken.
    let older = hosts().any(|host| view.reachable(host).is_some_and(|observation| !observation.sponsoring));
    let possible = desired.adopts.is_none() && able(site) && !older;
    hosts().filter(move |host| possible && *host != site && able(host) && distrusting(view, host).is_none())
}

/// Whether a sponsor signs a certificate for a site: only for a member that an acknowledged intent has added, under its
/// listed name, and only while a voter needs that.
pub fn signs(view: &View, site: &SiteName, kind: &CertificateKind) -> bool {
    let mut members =
        view.members.iter().filter(|m| m.site() == Some(site) && !m.liveness.dead() && !m.external());
    let listed = members.any(|m| match kind {
        CertificateKind::PeerServer { slot, host } => {
            m.slot.as_ref() == Some(slot) && m.peer_url.host() == host
        }
        CertificateKind::PeerClient { slot } => m.slot.as_ref() == Some(slot),
        CertificateKind::Probe => true,
    });
    listed && distrusting(view, site).is_some()
}

#[cfg(test)]
mod tests;
