//! The certificates of a site: three roots, the leaves below them, and the roots of the other sites.
//!
//! Root keys stay in `<stateDir>/pki` (mode 0600) and never leave their site; only root certificates are exchanged. An
//! existing root is replaced only by a rotation.

mod authority;
mod credentials;
mod external;
pub mod invite;
mod leaf;
mod ring;
mod scope;
mod trust;
mod unscoped;

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quorate_core::users::layout::KeyPair;

use crate::clock::Clock;
use crate::durable;
use crate::identity::{self, Validity};
use crate::tls::pem;
use authority::Authority;
pub use authority::Root;
pub use credentials::expiry;
pub use external::ExternalPeers;
pub use leaf::{ETCD_ROOT, Leaf, peer_common_name};
pub use ring::{RING, Ring, digests, held, trusted};
pub use scope::Scope;
pub use trust::{Announced, SiteRoots, TrustFolder};
pub use unscoped::UNSCOPED;

/// Held while the key and the certificate of a pair are replaced by those of another issuer, and do not match.
static REPLACING: parking_lot::RwLock<()> = parking_lot::RwLock::new(());

/// Why certificates could not be created or read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A name that is not allowed in a certificate.
    #[error(transparent)]
    Name(#[from] identity::Error),
    /// A file could not be written.
    #[error(transparent)]
    Write(#[from] durable::Error),
    /// A file could not be read or holds something else.
    #[error(transparent)]
    Read(#[from] pem::Error),
    /// The certificate could not be made.
    #[error("cannot make the certificate {}", path.display())]
    Make {
        /// Which one.
        path: PathBuf,
        /// The error of rcgen.
        #[source]
        source: rcgen::Error,
    },
    /// A root without its key.
    #[error(
        "{} has no key beside it; restore the key, or move the root away and trust the new one at all sites",
        path.display()
    )]
    RootWithoutKey {
        /// The root certificate.
        path: PathBuf,
    },
    /// A root with the key of another.
    #[error("{} and its key do not belong together; restore both from one copy", path.display())]
    RootWithOtherKey {
        /// The root certificate.
        path: PathBuf,
    },
    /// A certificate of an external CA that does not fit its leaf.
    #[error("{} cannot be used: {why}", path.display())]
    Unfit {
        /// The certificate.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// There are no roots.
    #[error("{} does not exist; restore the folder from its backup, or run `quorate mesh init` for a new site", path.display())]
    NotInitialised {
        /// The first root that is missing.
        path: PathBuf,
    },
    /// Another root is trusted for that site already.
    #[error(
        "site {site} is already trusted with another {which} root in {}; if the site was installed again, add --replace {site}",
        path.display()
    )]
    OtherRoot {
        /// The other site.
        site: String,
        /// agent, peer or client.
        which: &'static str,
        /// The file that holds the root that is trusted.
        path: PathBuf,
    },
    /// A site announces roots that do not follow those that are trusted.
    #[error("the roots that site {site} announces do not succeed those in {}", path.display())]
    NotNewer {
        /// The other site.
        site: String,
        /// The folder with the roots that are trusted.
        path: PathBuf,
    },
}

/// A certificate file and its key file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pair {
    /// The certificate (chain), PEM.
    pub cert: PathBuf,
    /// The key, PEM, mode 0600.
    pub key: PathBuf,
}

impl Pair {
    /// `<folder>/<name>.crt` and `<folder>/<name>.key`.
    pub fn at(folder: &Path, name: &str) -> Self {
        Self { cert: folder.join(format!("{name}.crt")), key: folder.join(format!("{name}.key")) }
    }

    /// The texts of both files; empty if one cannot be read.
    fn read(&self) -> KeyPair {
        let [cert, key] =
            [&self.cert, &self.key].map(|path| std::fs::read_to_string(path).unwrap_or_default());
        KeyPair { cert, key }
    }
}

/// What a site needs to issue certificates.
#[derive(Debug, Clone)]
pub struct SitePki {
    folder: PathBuf,
    site: String,
    trust_domain: String,
    /// The federation for which it issues; none for the certificates of agents and operators.
    scope: Option<Scope>,
}

impl SitePki {
    /// Creates what is missing in `<state_dir>/pki`: three roots, the leaf of the agent, and the trust in the local
    /// site. Running it again changes nothing but a leaf that is due for renewal.
    pub fn init(state_dir: &Path, site: &str, trust_domain: &str) -> Result<Self, Error> {
        let pki = Self::new(state_dir, site, trust_domain)?;
        pki.repair()?;
        if Root::ALL.iter().all(|root| !pki.root_path(*root).exists()) {
            unscoped::none(&pki.folder)?;
        }
        for root in Root::ALL {
            authority::create_if_missing(&pki.root_pair(root), root, site, Clock::wall())?;
        }
        pki.ensure(&Leaf::Agent, &pki.agent_pair())?;
        // Roots that were replaced before their first use may have left outdated trust.
        let (trust, own) = (pki.trust(), pki.roots()?);
        let accepted = |known: SiteRoots| {
            known.agent.contains(own.agent.trim_end()) && known.peer.contains(own.peer.trim_end())
        };
        if !trust.read(site)?.is_some_and(accepted) {
            trust.write(site, &own)?;
        }
        Ok(pki)
    }

    /// Imports three existing roots with their keys, from a folder with the same file names. Call it before
    /// [`SitePki::init`], which creates what is missing. Only the first certificate of each chain is used: other sites
    /// are to trust exactly that one, whichever CA is above it.
    pub fn take_roots(state_dir: &Path, from: &Path) -> Result<(), Error> {
        const END: &str = "-----END CERTIFICATE-----";
        Self::check_roots(from)?;
        for root in Root::ALL {
            let [given, own] =
                [from, &state_dir.join("pki")].map(|folder| Pair::at(folder, root.file_name()));
            let chain = String::from_utf8_lossy(&pem::read(&given.cert)?).into_owned();
            let first = chain.find(END).map_or(chain.as_str(), |end| &chain[..end + END.len()]);
            durable::write_file(&own.key, &pem::read(&given.key)?, durable::PRIVATE)?;
            durable::write_file(&own.cert, format!("{first}\n").as_bytes(), durable::PUBLIC)?;
        }
        unscoped::none(&state_dir.join("pki"))
    }

    /// Checks that a folder has the roots for [`Self::take_roots`], each with its key.
    pub fn check_roots(folder: &Path) -> Result<(), Error> {
        Root::ALL.iter().try_for_each(|root| Authority::load(&Pair::at(folder, root.file_name())).map(drop))
    }

    /// Opens the roots that `init` created.
    pub fn open(state_dir: &Path, site: &str, trust_domain: &str) -> Result<Self, Error> {
        let pki = Self::new(state_dir, site, trust_domain)?;
        for root in Root::ALL {
            let path = pki.root_path(root);
            if !path.exists() {
                return Err(Error::NotInitialised { path });
            }
            pki.authority(root, None)?;
        }
        Ok(pki)
    }

    fn new(state_dir: &Path, site: &str, trust_domain: &str) -> Result<Self, Error> {
        identity::check_site(site)?;
        identity::check_trust_domain(trust_domain)?;
        Ok(Self {
            folder: state_dir.join("pki"),
            site: site.into(),
            trust_domain: trust_domain.into(),
            scope: None,
        })
    }

    /// The same site, which issues certificates that only one federation accepts.
    #[must_use]
    pub fn scoped(&self, scope: Scope) -> Self {
        Self { scope: Some(scope), ..self.clone() }
    }

    /// The same mesh with the name of another site: only for names, never for keys.
    fn of_site(&self, site: &str) -> Self {
        Self { site: site.to_owned(), ..self.clone() }
    }

    /// The folder with all of these files.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The local site.
    pub fn site(&self) -> &str {
        &self.site
    }

    /// The trust domain.
    pub fn trust_domain(&self) -> &str {
        &self.trust_domain
    }

    /// The file with the roots of a kind that are to be trusted; the one that signs is first.
    pub fn root_path(&self, root: Root) -> PathBuf {
        self.root_pair(root).cert
    }

    fn root_pair(&self, root: Root) -> Pair {
        Pair::at(&self.folder, root.file_name())
    }

    /// Whether a file in the folder is a root, its key or its history, which cannot be created again.
    pub fn is_root(file: &str) -> bool {
        [RING, UNSCOPED].contains(&file)
            || Root::ALL.iter().any(|root| {
                file.strip_prefix(root.file_name()).is_some_and(|ending| matches!(ending, ".crt" | ".key"))
            })
    }

    /// The leaf of the agent.
    pub fn agent_pair(&self) -> Pair {
        Pair::at(&self.folder, "agent")
    }

    /// The leaf with which the agent is a client of the local etcds.
    pub fn etcd_client_pair(&self) -> Pair {
        Pair::at(&self.folder, "etcd-client")
    }

    /// Renews both leaves of the agent if that is due; true if its own one has changed.
    pub fn renew(&self) -> Result<bool, Error> {
        let renewed = self.ensure(&Leaf::Agent, &self.agent_pair())?;
        if self.etcd_client_pair().cert.exists() {
            self.ensure(&Leaf::AgentEtcdClient, &self.etcd_client_pair())?;
        }
        Ok(renewed)
    }

    /// The roots of all sites, including the local one.
    pub fn trust(&self) -> TrustFolder {
        TrustFolder::new(self.folder.join("trust"))
    }

    /// The roots of the local site, as other sites need them.
    pub fn roots(&self) -> Result<SiteRoots, Error> {
        let text =
            |root| pem::read(&self.root_path(root)).map(|text| String::from_utf8_lossy(&text).into_owned());
        let client = Some(text(Root::Client)?);
        Ok(SiteRoots { agent: text(Root::Agent)?, peer: text(Root::Peer)?, client })
    }

    /// The roots with which applications of this site verify members: their `ca.crt`. The local root comes first, then
    /// those of all sites of the mesh: an application reads this file once, and has to trust the members of a site that
    /// joins later.
    pub fn server_bundle(&self) -> Result<String, Error> {
        let roots = self.client_roots(&self.trust().sites()?)?;
        match self.scope {
            Some(scope) => scope.constrain(Root::Client, &roots),
            None => Ok(roots),
        }
    }

    /// The client roots of the local site and of other sites.
    pub fn client_roots<S: AsRef<str>>(&self, sites: &[S]) -> Result<String, Error> {
        let own = pem::read(&self.root_path(Root::Client))?;
        let others: Vec<&str> = sites.iter().map(AsRef::as_ref).filter(|site| *site != self.site).collect();
        Ok(format!("{}\n{}", String::from_utf8_lossy(&own).trim_end(), self.trust().client_bundle(&others)?))
    }

    /// Issues the leaf again if it is missing, damaged, due (two thirds of its validity are over), or a different one. A
    /// valid one of a sponsor stays.
    pub fn ensure(&self, leaf: &Leaf, pair: &Pair) -> Result<bool, Error> {
        // Several tasks renew these two, and would mix their keys and certificates.
        static SHARED: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
        let _alone = matches!(leaf, Leaf::Agent | Leaf::AgentEtcdClient).then(|| SHARED.lock());
        let now = Clock::wall();
        let authority = self.authority(leaf.root(), Some(leaf))?;
        let member = matches!(leaf, Leaf::PeerServer { .. } | Leaf::PeerClient { .. });
        let _whole = member.then(|| REPLACING.read());
        if leaf::is_current(leaf, &pair.read(), &authority, self, now)
            || (member && self.is_sponsored(pair)?)
        {
            return Ok(false);
        }
        if self.scope.is_some() {
            self.note_unscoped(pair, &authority);
        }
        leaf::issue(leaf, pair, &authority, self, now)?;
        Ok(true)
    }

    /// Whether another site of the mesh has signed a peer certificate.
    fn is_sponsored(&self, pair: &Pair) -> Result<bool, Error> {
        let (trust, now) = (self.trust(), Clock::wall());
        let signed =
            |site: &str| trust.peer_bundle(&[site]).is_ok_and(|roots| leaf::is_signed_by(pair, &roots, now));
        Ok(pair.cert.exists() && !signed(&self.site) && trust.sites()?.iter().any(|site| signed(site)))
    }

    /// Signs a peer certificate for another site. The names come from the leaf, only the public key from the request.
    pub fn sponsor(&self, site: &str, leaf: &Leaf, request: &str) -> Result<String, Error> {
        let authority = self.authority(Root::Peer, Some(leaf))?;
        external::signed(&authority, &self.of_site(site), leaf, request, &self.root_path(Root::Peer))
    }

    /// Replaces the certificate of a sponsor by one of this site.
    pub fn end_sponsorship(&self, leaf: &Leaf, pair: &Pair) -> Result<(), Error> {
        let _alone = REPLACING.write();
        if self.is_sponsored(pair)? { self.issue_at(leaf, pair, Clock::wall()) } else { Ok(()) }
    }

    /// Issues the leaf as if it were `now`.
    pub fn issue_at(&self, leaf: &Leaf, pair: &Pair, now: SystemTime) -> Result<(), Error> {
        leaf::issue(leaf, pair, &self.authority(leaf.root(), Some(leaf))?, self, now)
    }
}

/// Whether two thirds of the validity period of the certificate in `path` are over.
pub fn needs_renewal(path: &Path) -> Result<bool, Error> {
    Ok(validity(path)?.renewal() <= Clock::wall())
}

/// The validity of the first certificate in `path`.
pub fn validity(path: &Path) -> Result<Validity, Error> {
    let chain = pem::certificates(path, &pem::read(path)?)?;
    let first = chain.first().ok_or(identity::Error::Certificate)?;
    Ok(Validity::of(first)?)
}

#[cfg(test)]
mod tests;
