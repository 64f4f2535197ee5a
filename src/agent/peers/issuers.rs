//! Exchanges with each ping which certificates without a scope the sites have issued ([`quorate_core::isolation`]).

use std::sync::Arc;

use quorate_api::peer;
use quorate_core::id::{Digest, SiteName};
use quorate_core::isolation::{Issuers, Unscoped};
use quorate_link::clock;

use super::{FederationPeers, Mesh};

/// Limit for the roots in one message.
const ROOTS_MAX: usize = 256;

impl Mesh {
    fn set_issuer(&self, site: &SiteName, unscoped: Option<Unscoped>) {
        let mut issuers = self.issuers.lock();
        if issuers.get(site) != Some(&unscoped) {
            Arc::make_mut(&mut issuers).insert(site.clone(), unscoped);
        }
    }

    /// Reads what this site has issued. To be called before the first ping.
    pub(crate) fn read_unscoped(&self) -> Unscoped {
        let own = self.pki.unscoped();
        self.set_issuer(&self.site, Some(own.clone()));
        own
    }

    /// The certificates without a scope that this site has issued, as a ping carries them.
    pub(super) fn own_unscoped(&self) -> Option<peer::Unscoped> {
        let issuers = self.issuers.lock();
        let Unscoped { roots, until_s, until: _ } = issuers.get(&self.site)?.as_ref()?;
        Some(peer::Unscoped { roots: roots.iter().map(|root| root.0.to_vec()).collect(), until_s: *until_s })
    }

    /// Stores what the ping of a peer contains.
    pub(super) fn receive_unscoped(&self, site: &SiteName, unscoped: Option<peer::Unscoped>) {
        let read = |peer::Unscoped { roots, until_s }| Unscoped {
            roots: roots
                .into_iter()
                .take(ROOTS_MAX)
                .filter_map(|root| root.try_into().ok().map(Digest))
                .collect(),
            until_s,
            until: clock::rfc3339(until_s).into(),
        };
        self.set_issuer(site, unscoped.map(read));
    }
}

impl FederationPeers {
    /// What the sites of the mesh have reported, and this one.
    pub fn issuers(&self) -> Arc<Issuers> {
        Arc::clone(&self.mesh.issuers.lock())
    }
}
