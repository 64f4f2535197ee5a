//! CA roots: which ones each agent trusts, which ones each etcd has read, and who signs peer certificates. The phases of
//! a rotation have a model of their own, in `scripts/rotation.rs`; here it only asks for restarts.

use std::sync::Arc;

use quorate_core::controller::{Failure, Sponsorship, Stale};
use quorate_core::federation::member::Process;
use quorate_core::id::{Digest, Slot};
use quorate_core::reason::{Code, Reason};
use quorate_core::rotation::MemberRoots;
use quorate_core::trust::{self, Roots};

use crate::site::{Site, Volume};
use crate::world::World;

/// How long a member is away for a restart.
const RESTART_MS: u64 = 1_500;

/// How long changed roots take to reach the files of a pod.
const DELIVERY_MS: u64 = 6_000;

/// A set of peer roots. Each site has eight bits, one for each of its installations.
pub type RootSet = u64;

const fn roots_of(s: usize) -> RootSet {
    0xff << (8 * s)
}

fn digests(set: RootSet) -> Vec<Digest> {
    (0..64_u8).filter(|bit| set >> bit & 1 == 1).map(|bit| Digest([bit; 32])).collect()
}

/// The trust of one site.
#[derive(Debug, Clone, Default)]
pub struct Trust {
    /// Its own peer root.
    pub own: RootSet,
    /// The root that signs the probes of its agent.
    pub probe: RootSet,
    /// The roots that its agent trusts.
    pub trusted: RootSet,
    /// The same for the controller.
    pub roots: Arc<Roots>,
    /// The roots in the files of its members, until this time.
    earlier: (RootSet, u64),
}

impl Trust {
    /// The roots that an etcd reads if it starts now.
    pub const fn files(&self, now: u64) -> RootSet {
        if now < self.earlier.1 { self.earlier.0 } else { self.trusted }
    }
}

impl World {
    /// All sites have their first roots, and trust each other.
    pub(crate) fn introduce_all(&mut self) {
        let all = (0..self.sites.len()).map(|s| 1 << (8 * s)).sum();
        for s in 0..self.sites.len() {
            self.sites[s].trust.own = 1 << (8 * s);
            self.sites[s].trust.probe = 1 << (8 * s);
            self.set_trusted(s, all);
        }
    }

    /// The agent of a site trusts these roots from now on.
    pub(crate) fn set_trusted(&mut self, s: usize, trusted: RootSet) {
        let peer =
            |(o, name): (usize, &_)| Some((Clone::clone(name), *digests(trusted & roots_of(o)).first()?));
        let roots =
            Roots { peers: self.names.iter().enumerate().filter_map(peer).collect(), all: digests(trusted) };
        let (now, trust) = (self.now, &mut self.sites[s].trust);
        trust.earlier = (trust.files(now), if self.setup.images { now + DELIVERY_MS } else { now });
        (trust.trusted, trust.roots) = (trusted, Arc::new(roots));
    }

    /// Whether the agents of two sites accept each other.
    pub(crate) fn connected(&self, a: usize, b: usize) -> bool {
        let (a, b) = (&self.sites[a].trust, &self.sites[b].trust);
        a.trusted & b.own != 0 && b.trusted & a.own != 0
    }

    /// The sites whose agents answer that of `s` with roots that it does not trust.
    pub(crate) fn untrusted(&self, s: usize) -> Vec<Reason> {
        let trusted = self.sites[s].trust.trusted;
        let answers = |(o, site): &(usize, &Site)| {
            trusted & site.trust.own == 0 && !site.gone && self.links.both(s, *o)
        };
        let reason = |(o, site): (usize, &Site)| {
            Reason::new(if trusted & roots_of(o) == 0 { Code::SiteUntrusted } else { Code::RootsDiffer })
                .site(&site.name)
        };
        self.sites.iter().enumerate().filter(answers).map(reason).collect()
    }

    /// `quorate mesh connect` for all sites. It changes nothing at one that trusts other roots for a site, unless that is
    /// `replaced`. Returns whether it has changed anything.
    pub(crate) fn connect(&mut self, replaced: Option<usize>) -> bool {
        let mut changed = false;
        for s in 0..self.sites.len() {
            let before = self.sites[s].trust.trusted;
            let kept = before & !replaced.map_or(0, roots_of);
            let new = self.sites.iter().enumerate().filter(|(o, _)| kept & roots_of(*o) == 0);
            let trusted = new.fold(kept, |all, (_, site)| all | site.trust.own);
            if trusted != before {
                self.set_trusted(s, trusted);
                changed = true;
            }
        }
        changed
    }

    /// A site is installed again: it has new roots, and trusts no other site.
    pub(crate) fn new_roots(&mut self, s: usize) {
        let own = self.sites[s].trust.own << 1;
        self.sites[s].trust = Trust { own, probe: own, ..Trust::default() };
        self.set_trusted(s, own);
    }

    /// The running etcds were started before the sites without a member were set up.
    pub(crate) fn set_up_late(&mut self) {
        let hosts = self
            .sites
            .iter()
            .filter(|site| !site.volumes.is_empty())
            .fold(0, |all, site| all | site.trust.own);
        self.clusters.iter_mut().flat_map(|cluster| &mut cluster.nodes).for_each(|node| node.trusts = hosts);
    }

    /// The answer of a supervisor about its roots.
    pub(crate) fn held(&self, s: usize, slot: &Slot) -> Option<MemberRoots> {
        let site = &self.sites[s];
        let v = site.volumes.iter().position(|volume| volume.slot == *slot && volume.supervised)?;
        let loaded = self.node(s, v).filter(|node| node.running).map(|node| digests(node.trusts));
        let files = site.trust.files(self.now);
        let issuers = digests(site.volumes[v].issuer.unwrap_or(site.trust.own) & files);
        Some(MemberRoots { files: digests(files), loaded, issuers, ..MemberRoots::default() })
    }

    /// Changes the issuer of the peer certificates. A sponsor decides as its agent would, by its own view.
    pub(crate) fn sponsor(&mut self, s: usize, change: &Sponsorship) -> Result<(), Failure> {
        let issuer = match change.sponsor.as_ref().and_then(|sponsor| self.site(sponsor)) {
            Some(o) => {
                let view = self.agent(o).and_then(|agent| agent.controller.view());
                let view = view.filter(|_| self.links.both(s, o) && self.connected(s, o));
                let signs = |(slot, url): &(Slot, quorate_core::id::PeerUrl)| {
                    let kind = quorate_core::adopt::CertificateKind::PeerServer {
                        slot: slot.clone(),
                        host: url.host().into(),
                    };
                    view.is_some_and(|view| trust::signs(view, &self.names[s], &kind))
                };
                let root = self.sites[o].trust.own;
                let has = |(slot, _): &(Slot, _)| {
                    self.sites[s].volumes.iter().any(|v| v.slot == *slot && v.issuer == Some(root))
                };
                if !change.slots.iter().all(|slot| has(slot) || signs(slot)) {
                    return Err(Failure::new("the sponsor has not signed"));
                }
                Some(root)
            }
            None => None,
        };
        let site = &mut self.sites[s];
        site.trust.probe = issuer.unwrap_or(site.trust.own);
        for volume in
            site.volumes.iter_mut().filter(|volume| change.slots.iter().any(|(slot, _)| *slot == volume.slot))
        {
            volume.issuer = issuer;
            if let Some((c, at)) = volume.node {
                self.clusters[c].set_root(at, site.trust.probe);
            }
        }
        Ok(())
    }

    /// Whether the agent of a site and a member's peer port accept each other's certificates.
    pub(crate) fn accepts_probe(
        &self,
        s: usize,
        node: &super::etcd::Node,
        target: &quorate_core::controller::Target,
    ) -> bool {
        let trust = &self.sites[s].trust;
        let named = [&target.site].into_iter().chain(&target.sponsor).filter_map(|site| self.site(site));
        let roots = named.fold(0, |all, o| all | roots_of(o)) & trust.trusted;
        node.trusts & trust.probe != 0 && roots & node.root == node.root
    }

    /// All running etcds have to read their roots again.
    pub(crate) fn rotate(&mut self, urgent: bool) -> bool {
        for site in &mut self.sites {
            let stale = |volume: &Volume| Stale { slot: volume.slot.clone(), starts: volume.starts, urgent };
            site.setup.stale =
                site.volumes.iter().filter(|v| v.process == Process::Running).map(stale).collect();
        }
        !self.clusters.is_empty()
    }

    pub(crate) fn reread(&mut self, s: usize, slot: &Slot) {
        let v = self.volume(s, slot);
        if self.sites[s].volumes[v].process == Process::Running {
            let leads = self.leading(s).is_some_and(|node| self.sites[s].volumes[v].node == Some(node));
            self.note(|| format!("rereads{}", if leads { " as leader" } else { "" }), Some(s));
            self.interrupt(s, v, RESTART_MS);
        }
    }
}
