//! The roots of a site that has begun to rotate them. One file has all keys and the phase, so that each step is atomic;
//! the files of the first roots are derived from it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_core::id::Digest;
use quorate_core::rotation::{MemberRoots, Rotation, Set};
use serde::{Deserialize, Serialize};

use super::authority::{self, Authority};
use super::{Announced, Error, Leaf, Root, SitePki, SiteRoots};
use crate::clock::Clock;
use crate::durable::{self, PRIVATE, PUBLIC};
use crate::identity;
use crate::options::Certificates;
use crate::tls::pem;

/// The name of the file.
pub const RING: &str = "roots.json";
const FORMAT: &str = "quorate.roots/1";

/// The content of the file.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ring {
    /// The state.
    pub rotation: Rotation,
    /// Certificate and key of each root that is not retired, PEM.
    roots: BTreeMap<Digest, (String, String)>,
}

impl Ring {
    fn add(&mut self, mut pair: impl FnMut(Root) -> Result<(String, String), Error>) -> Result<Set, Error> {
        let mut set = [Digest([0; 32]); 3];
        for (name, root) in set.iter_mut().zip(Root::ALL) {
            let pair = pair(root)?;
            *name = *digests(&pair.0).first().ok_or(identity::Error::Certificate)?;
            self.roots.insert(*name, pair);
        }
        Ok(set)
    }

    fn pair(&self, set: Option<Set>, root: Root) -> Result<&(String, String), Error> {
        let found = set.and_then(|set| self.roots.get(&set[root as usize]));
        found.ok_or_else(|| Error::RootWithoutKey { path: RING.into() })
    }

    /// All roots of a kind that are to be trusted; the one that signs is first.
    fn bundle(&self, root: Root) -> Result<String, Error> {
        let mut sets = self.rotation.sets.clone();
        sets.sort_by_key(|set| Some(*set) != self.rotation.signing(false));
        sets.into_iter().map(|set| Ok(format!("{}\n", self.pair(Some(set), root)?.0.trim_end()))).collect()
    }

    /// Begins a rotation.
    pub fn begin(&mut self, site: &str, compromised: bool) -> Result<(), Error> {
        if self.spare_has_aged() {
            self.rotation.discard_spare();
        }
        let mut fresh = || self.add(|root| authority::fresh(root, site, Clock::wall()));
        let fresh = [fresh()?, fresh()?];
        self.rotation.begin(compromised, fresh);
        Ok(())
    }

    /// Whether a third of the validity of the roots that were made in advance is over. New ones cost a restart of each member.
    fn spare_has_aged(&self) -> bool {
        let validity = || {
            let (text, _) = self.pair(self.rotation.sets.get(1).copied(), Root::Agent).ok()?;
            identity::Validity::of(pem::certificates(Path::new(RING), text.as_bytes()).ok()?.first()?).ok()
        };
        validity().is_some_and(|valid| {
            let validity = valid.not_after.duration_since(valid.not_before).unwrap_or_default();
            valid.not_before + validity / 3 <= Clock::wall()
        })
    }

    /// Ends the phase. A rotation that has to follow begins in the same step.
    pub fn advance(&mut self, site: &str) -> Result<(), Error> {
        self.rotation.advance();
        if self.rotation.phase.is_none() && self.rotation.again { self.begin(site, true) } else { Ok(()) }
    }

    /// The announcement for other sites.
    pub fn announced(&self) -> Result<Announced, Error> {
        let Rotation { generation, sets, retired, .. } = &self.rotation;
        let (agent, peer, client) =
            (self.bundle(Root::Agent)?, self.bundle(Root::Peer)?, self.bundle(Root::Client)?);
        let lineage = retired.iter().chain(sets.iter().flatten()).copied().collect();
        Ok(Announced {
            generation: *generation,
            roots: SiteRoots { agent, peer, client: Some(client) },
            lineage,
        })
    }

    /// All files with their content, this one first. Keys of retired roots are left out.
    pub fn files(&self) -> Result<Vec<(String, Vec<u8>)>, Error> {
        let mut kept = self.clone();
        kept.roots.retain(|name, _| self.rotation.sets.iter().any(|set| set.contains(name)));
        let mut files = vec![(RING.to_owned(), durable::encode(Path::new(RING), FORMAT, &kept)?)];
        for root in Root::ALL {
            let key = self.pair(self.rotation.signing(false), root)?.1.clone();
            files.push((format!("{}.key", root.file_name()), key.into_bytes()));
            files.push((format!("{}.crt", root.file_name()), self.bundle(root)?.into_bytes()));
        }
        Ok(files)
    }
}

impl SitePki {
    /// None if the site has never rotated.
    pub fn ring(&self) -> Result<Option<Ring>, Error> {
        Ok(durable::read(&self.folder.join(RING), FORMAT)?)
    }

    /// The stored ring, or one with the first roots.
    pub fn ring_or_first(&self) -> Result<Ring, Error> {
        if let Some(ring) = self.ring()? {
            return Ok(ring);
        }
        let text = |path: &Path| Ok::<_, Error>(String::from_utf8_lossy(&pem::read(path)?).into_owned());
        let mut ring = Ring { rotation: Rotation::of([Digest([0; 32]); 3]), roots: BTreeMap::new() };
        let first =
            ring.add(|root| Ok((text(&self.root_pair(root).cert)?, text(&self.root_pair(root).key)?)))?;
        ring.rotation = Rotation::of(first);
        Ok(ring)
    }

    /// Writes all its files, and the trust in the local site.
    pub fn store(&self, ring: &Ring) -> Result<(), Error> {
        for (name, content) in ring.files()? {
            let public = Path::new(&name).extension().is_some_and(|ending| ending == "crt");
            durable::write_file(&self.folder.join(name), &content, if public { PUBLIC } else { PRIVATE })?;
        }
        self.trust().write(&self.site, &ring.announced()?.roots).map(drop)
    }

    /// Completes a [`SitePki::store`] that was interrupted.
    pub fn repair(&self) -> Result<(), Error> {
        self.ring()?.map_or(Ok(()), |ring| self.store(&ring))
    }

    /// The root of a kind that signs now.
    pub(super) fn authority(&self, root: Root, leaf: Option<&Leaf>) -> Result<Authority, Error> {
        let Some(ring) = self.ring()? else { return Authority::load(&self.root_pair(root)) };
        let (cert, key) = ring.pair(
            ring.rotation.signing(matches!(leaf, Some(Leaf::User { .. } | Leaf::Application { .. }))),
            root,
        )?;
        Authority::of(&self.folder.join(RING), cert.as_bytes(), key)
    }
}

/// The names of the certificates in a PEM text; none if it cannot be read.
pub fn digests(text: &str) -> Vec<Digest> {
    let found = pem::certificates(Path::new(""), text.as_bytes()).unwrap_or_default();
    found.iter().map(|certificate| Digest::of(certificate)).collect()
}

/// The roots that an etcd with these files reads if it starts now.
pub fn trusted(files: &Certificates) -> Vec<Digest> {
    let texts = [&files.peer_roots, &files.client_roots].map(std::fs::read_to_string);
    texts.iter().flatten().flat_map(|text| digests(text)).collect()
}

/// The roots in the files of a member, and those of them that have signed its certificates.
pub fn held(files: &Certificates) -> Result<MemberRoots, Error> {
    let read = |paths: &[&PathBuf]| -> Result<Vec<_>, Error> {
        let all = paths.iter().map(|path| Ok(pem::certificates(path, &pem::read(path)?)?));
        Ok(all.collect::<Result<Vec<_>, Error>>()?.concat())
    };
    let roots = read(&[&files.agent_roots, &files.peer_roots, &files.client_roots])?;
    let leaves = read(&[&files.api_cert, &files.client_cert, &files.peer_cert, &files.peer_client_cert])?;
    let leaves = leaves.iter().map(|leaf| identity::parse(leaf)).collect::<Result<Vec<_>, _>>()?;
    let mut held = MemberRoots::default();
    for der in &roots {
        let root = identity::parse(der)?;
        let mut named = leaves.iter().filter(|leaf| leaf.issuer() == root.subject());
        if named.any(|leaf| leaf.verify_signature(Some(root.public_key())).is_ok()) {
            held.issuers.push(Digest::of(der));
        }
        held.files.push(Digest::of(der));
    }
    Ok(held)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn site(name: &str) -> (tempfile::TempDir, SitePki) {
        let folder = tempfile::tempdir().unwrap();
        let pki = SitePki::init(folder.path(), name, "t.test").unwrap();
        (folder, pki)
    }

    fn rotated(pki: &SitePki, steps: usize) -> Ring {
        let mut ring = pki.ring_or_first().unwrap();
        ring.begin(pki.site(), false).unwrap();
        (0..steps).for_each(|_| ring.rotation.advance());
        ring
    }

    #[test]
    fn a_crash_after_any_file_leaves_roots_that_sign_and_the_next_start_completes_them() {
        for written in 1..7 {
            let (folder, pki) = site("east");
            let old_key = std::fs::read_to_string(pki.root_pair(Root::Peer).key).unwrap();
            let ring = rotated(&pki, 3);
            for (name, content) in ring.files().unwrap().into_iter().take(written) {
                std::fs::write(pki.folder().join(name), content).unwrap();
            }
            let opened = SitePki::open(folder.path(), "east", "t.test").unwrap();
            assert!(opened.ensure(&Leaf::Agent, &pki.agent_pair()).unwrap(), "the old root is retired");
            let pki = SitePki::init(folder.path(), "east", "t.test").unwrap();
            let roots = ring.announced().unwrap().roots;
            assert_eq!(
                (pki.roots().unwrap(), pki.trust().read("east").unwrap()),
                (roots.clone(), Some(roots))
            );
            let stored = std::fs::read_to_string(pki.folder().join(RING)).unwrap();
            assert!(!stored.contains(old_key.lines().nth(2).unwrap()));
            // A version that knows no rotation signs with these.
            Authority::load(&pki.root_pair(Root::Peer)).unwrap();
        }
    }

    #[test]
    fn other_sites_never_go_back_unless_the_site_is_introduced_again() {
        let ((_a, east), (_b, west), (_c, again)) = (site("east"), site("west"), site("east"));
        let (trust, first) = (west.trust(), east.roots().unwrap());
        let mut ring = rotated(&east, 0);
        let early = ring.announced().unwrap();
        assert!(trust.follow("east", &early).is_err(), "it is not trusted");
        trust.add("east", &first).unwrap();
        (0..3).for_each(|_| ring.rotation.advance());
        let late = ring.announced().unwrap();
        assert_eq!(
            [&early, &late, &late].map(|announced| trust.follow("east", announced).unwrap()),
            [true, true, false]
        );
        assert!(trust.follow("east", &early).is_err());
        assert!(!trust.add("east", &first).unwrap(), "the values of a chart still have them");
        assert!(trust.add("east", &again.roots().unwrap()).is_err());
        assert_eq!(trust.read("east").unwrap(), Some(late.roots.clone()));

        trust.write("east", &again.roots().unwrap()).unwrap();
        assert!(trust.follow("east", &late).is_err());
        assert!(trust.follow("east", &rotated(&again, 0).announced().unwrap()).unwrap());
    }
}
