//! Peer certificates that another site signs for a while; [`quorate_core::trust`] decides when.

use std::path::Path;

use quorate_core::adopt::CertificateRequest;
use quorate_core::id::{FederationKey, PeerUrl, SiteName, Slot, Uid};
use quorate_link::pki::{ExternalPeers, Pair, Scope, SitePki};

use crate::adoption::{AdoptionFiles, kinds_of};
use crate::fault::Fault;

/// The files of one federation for that. To them a sponsor is an external CA that is trusted already.
#[derive(Debug, Clone)]
pub struct Sponsored {
    pki: SitePki,
    federation: FederationKey,
    peers: ExternalPeers,
    /// The requests and certificates of the local slots.
    pub certificates: AdoptionFiles,
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn fault(error: quorate_link::pki::Error) -> Fault {
    Fault::from_error(&error)
}

impl Sponsored {
    /// `folder` is that of the federation, `certificates` that within a slot's.
    pub fn new(pki: &SitePki, federation: &FederationKey, folder: &Path, certificates: &'static str) -> Self {
        let own = folder.join("sponsor");
        let peers = ExternalPeers::new(pki.clone(), own.clone());
        let certificates = AdoptionFiles::new(peers.clone(), federation.clone(), folder, certificates, own);
        Self { pki: pki.clone(), federation: federation.clone(), peers, certificates }
    }

    fn issuer(&self, uid: Uid) -> SitePki {
        self.pki.scoped(Scope::of(&self.federation, uid))
    }

    /// From now on only certificates of this site are accepted for the requests.
    pub fn expect(&self, sponsor: &SiteName) -> Result<(), Fault> {
        let root = self.pki.trust().signing_peer_root(sponsor.as_str()).map_err(fault)?;
        self.peers.trust(Some(&root)).map(drop).map_err(fault)
    }

    /// The certificate with which the agent probes peer ports meanwhile.
    pub fn probe_pair(&self) -> Pair {
        self.peers.probe_pair()
    }

    /// Gives the members certificates of their own site again.
    pub fn end(&self, uid: Uid, slots: &[(Slot, PeerUrl)]) -> Result<(), Fault> {
        for kind in slots.iter().flat_map(kinds_of) {
            let (leaf, pair) = (self.certificates.leaf(uid, &kind), self.certificates.pair(&kind));
            self.issuer(uid).end_sponsorship(&leaf, &pair).map_err(fault)?;
        }
        self.peers.trust(None).map(drop).map_err(fault)
    }

    /// Signs the request of another site with the local peer root.
    pub fn sign(&self, site: &SiteName, uid: Uid, asked: &CertificateRequest) -> Result<String, Fault> {
        self.issuer(uid)
            .sponsor(site.as_str(), &self.certificates.leaf(uid, &asked.kind), &asked.request)
            .map_err(fault)
    }
}
