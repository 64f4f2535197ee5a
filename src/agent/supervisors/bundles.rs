//! The CA bundles of the local members of one federation: whom their ports admit (docs/internals/isolation.md).

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use quorate_core::id::SiteName;
use quorate_core::isolation::{BundleIndex, UserRoots};
use quorate_link::durable;
use quorate_link::options::Certificates;
use quorate_link::pki::{self, ExternalPeers, Root, Scope, SitePki};
use quorate_link::tls::pem;
use quorate_link::tls::provided::joined;

const INDEX: &str = "bundles.json";
const FORMAT: &str = "quorate.bundles/1";

/// The file beside the certificates of a member that explains its bundles.
pub(crate) fn index_path(files: &Certificates) -> PathBuf {
    files.client_roots.with_file_name(INDEX)
}

/// Reads the index of a member's bundles; empty for bundles of an agent before 0.3.
pub(super) fn index(path: &Path) -> BundleIndex {
    durable::read(path, FORMAT).ok().flatten().unwrap_or_default()
}

/// Where the roots in the bundles come from.
#[derive(Clone, Copy)]
pub struct Sources<'a> {
    /// The roots of all sites.
    pub pki: &'a SitePki,
    /// The peer CA of an etcd that is being adopted.
    pub external: &'a ExternalPeers,
    /// The other sites whose applications are admitted; while these are unknown, the same ones as before.
    pub shared: Option<&'a [SiteName]>,
}

/// Writes the bundles.
#[derive(Default)]
pub(crate) struct Bundles {
    user_roots: Mutex<UserRoots>,
    /// Whether applications are refused; none while that is unknown.
    closed: Mutex<Option<bool>>,
    written: AtomicU64,
}

impl Bundles {
    /// Counts the changes of any bundle.
    pub(crate) fn written(&self) -> u64 {
        self.written.load(Ordering::Acquire)
    }

    /// Takes whether applications are to be refused (rule I23); true if the bundles have to be written again.
    pub(crate) fn close(&self, closed: bool) -> bool {
        self.closed.lock().replace(closed).unwrap_or(false) != closed
    }

    pub(super) fn is_closed(&self) -> Option<bool> {
        *self.closed.lock()
    }

    /// Takes the CAs of users that sites have reported; true if the bundles have to be written again.
    pub(crate) fn trust_users(&self, reported: UserRoots) -> bool {
        let (mut known, mut changed) = (self.user_roots.lock(), false);
        for (site, roots) in reported {
            changed |= known.insert(site, roots.clone()).unwrap_or_default() != roots;
        }
        changed
    }

    /// Updates the CAs of users in an index. Those of a site that has not reported stay.
    fn update_users(&self, index: &mut BundleIndex, admitted: impl Fn(&SiteName) -> bool) {
        let mut known = self.user_roots.lock();
        for (site, roots) in std::mem::take(&mut index.user_roots) {
            known.entry(site).or_insert(roots);
        }
        index.user_roots.clone_from(&known);
        index
            .user_roots
            .retain(|site, roots| admitted(site) && pem::roots(Path::new(INDEX), roots.as_bytes()).is_ok());
        index.users.values_mut().for_each(|trusted| *trusted = false);
        index
            .users
            .extend(index.user_roots.values().flat_map(|roots| pki::digests(roots)).map(|root| (root, true)));
    }

    /// Writes those of one member, with `provided` roots of clients; returns the sites whose peer roots they contain.
    pub(super) fn write(
        &self,
        files: &Certificates,
        scope: Scope,
        sources: Sources<'_>,
        provided: &str,
    ) -> Result<Vec<String>, pki::Error> {
        let (Sources { pki, external, shared }, path) = (sources, index_path(files));
        let (trust, mut index) = (pki.trust(), index(&path));
        let sites = trust.sites()?;
        let mut derived = |constrained: String, roots: &str| {
            index.constrained.extend(pki::digests(&constrained).into_iter().zip(pki::digests(roots)));
            constrained
        };
        let peers = trust.peer_bundle(&sites)?;
        let peers = derived(scope.constrain(Root::Peer, &peers)?, &peers) + &external.bundle()?;
        let clients = if let (None, Ok(before)) = (shared, fs::read_to_string(&files.client_roots)) {
            before
        } else {
            let shared: Vec<&str> = shared.into_iter().flatten().map(SiteName::as_str).collect();
            let (roots, closed) = (pki.client_roots(&shared)?, self.is_closed() == Some(true));
            let anchors = if closed {
                scope.constrain_to_servers(&roots)
            } else {
                scope.constrain(Root::Client, &roots)
            };
            let anchors = derived(anchors?, &roots);
            index.closed.values_mut().for_each(|now| *now = false);
            index
                .closed
                .extend(pki::digests(&anchors).into_iter().filter(|_| closed).map(|root| (root, true)));
            self.update_users(&mut index, |site| {
                !closed && (site.as_str() == pki.site() || shared.contains(&site.as_str()))
            });
            // Federations get no client certificates below the roots of agents.
            index
                .user_roots
                .values()
                .fold(anchors + &trust.agent_bundle(&sites)?, |all, more| joined(&all, more))
        };
        let provided = if index.is_closed() { "" } else { provided };
        // First, so that it explains whatever a supervisor can find.
        let mut changed = durable::write(&path, FORMAT, &index)?;
        for (path, text) in [
            (&files.agent_roots, trust.agent_bundle(&[pki.site()])?),
            (&files.peer_roots, peers),
            (&files.client_roots, joined(&clients, provided)),
        ] {
            changed |= durable::write_file(path, text.as_bytes(), durable::PUBLIC)?;
        }
        self.written.fetch_add(changed.into(), Ordering::Release);
        Ok(sites)
    }
}
