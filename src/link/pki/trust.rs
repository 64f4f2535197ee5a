//! The roots of all sites of the mesh: `trust/<site>/{agent,peer,client}.crt`.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quorate_core::id::{Digest, SiteName};
use quorate_core::trust::Roots;

use super::{Error, digests};
use crate::durable::{self, PUBLIC, write_file};
use crate::identity;
use crate::tls::pem;

/// The root certificates of one site, PEM; several during a rotation.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct SiteRoots {
    /// For the agent of the site.
    pub agent: String,
    /// For the peer ports of the members at the site.
    pub peer: String,
    /// For the client ports of the members at the site, and for its applications. Missing for sites that were added by
    /// an earlier version, until their agents send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
}

impl SiteRoots {
    /// Whether both can belong to one site: every root that both contain is equal.
    pub fn agrees(&self, other: &Self) -> bool {
        self.difference(other).is_none()
    }

    /// When the first agent root became valid: of two installations of a site, the later one has the later root.
    pub fn created(&self) -> Option<SystemTime> {
        let chain = pem::certificates(Path::new(""), self.agent.as_bytes()).ok()?;
        Some(identity::Validity::of(chain.first()?).ok()?.not_before)
    }

    /// The first root that both contain and that differs.
    fn difference(&self, other: &Self) -> Option<&'static str> {
        let client = self.client.as_ref().zip(other.client.as_ref());
        let all = [
            ("agent", self.agent == other.agent),
            ("peer", self.peer == other.peer),
            ("client", client.is_none_or(|(own, other)| own == other)),
        ];
        all.into_iter().find_map(|(which, same)| (!same).then_some(which))
    }
}

const ANNOUNCED: &str = "quorate.announced/1";

/// The roots of a site that has rotated them, as its agent sends them.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Announced {
    /// Rises with each change.
    pub generation: u64,
    /// What is to be trusted.
    pub roots: SiteRoots,
    /// All roots that the site has had.
    pub lineage: Vec<Digest>,
}

impl Announced {
    /// Whether these roots are of the same installation of the site.
    pub fn succeeds(&self, roots: &SiteRoots) -> bool {
        digests(&roots.agent).first().is_some_and(|root| self.lineage.contains(root))
    }
}

/// The folder with the roots of all sites.
#[derive(Debug, Clone)]
pub struct TrustFolder {
    folder: PathBuf,
}

impl TrustFolder {
    /// Uses a folder; it need not exist yet.
    pub fn new(folder: PathBuf) -> Self {
        Self { folder }
    }

    /// The folder itself.
    pub fn path(&self) -> &Path {
        &self.folder
    }

    /// The file with the agent roots of a site.
    pub fn agent_path(&self, site: &str) -> PathBuf {
        self.folder.join(site).join("agent.crt")
    }

    /// The file with the peer roots of a site.
    pub fn peer_path(&self, site: &str) -> PathBuf {
        self.folder.join(site).join("peer.crt")
    }

    /// The file with the client roots of a site, if its agent has sent them.
    pub fn client_path(&self, site: &str) -> PathBuf {
        self.folder.join(site).join("client.crt")
    }

    /// The sites that have a folder, sorted.
    pub fn sites(&self) -> Result<Vec<String>, Error> {
        let fail = |source| Error::Read(pem::Error::Io { path: self.folder.clone(), source });
        let entries = match fs::read_dir(&self.folder) {
            Ok(entries) => entries,
            Err(source) if source.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(source) => return Err(fail(source)),
        };
        let mut sites = Vec::new();
        for entry in entries {
            let name = entry.map_err(fail)?.file_name().to_string_lossy().into_owned();
            // Mounted folders hold entries such as `..data`.
            if identity::check_site(&name).is_ok() {
                sites.push(name);
            }
        }
        sites.sort();
        Ok(sites)
    }

    /// The roots of a site, if there are any.
    pub fn read(&self, site: &str) -> Result<Option<SiteRoots>, Error> {
        identity::check_site(site)?;
        let agent = self.agent_path(site);
        let peer = self.peer_path(site);
        if !agent.exists() && !peer.exists() {
            return Ok(None);
        }
        let text = |path: &Path| -> Result<String, Error> {
            let text = pem::read(path)?;
            pem::roots(path, &text)?;
            Ok(String::from_utf8_lossy(&text).into_owned())
        };
        let client = self.client_path(site);
        let client = client.exists().then(|| text(&client)).transpose()?;
        Ok(Some(SiteRoots { agent: text(&agent)?, peer: text(&peer)?, client }))
    }

    /// Replaces the roots of a site that are given; false if they were the same.
    pub fn write(&self, site: &str, roots: &SiteRoots) -> Result<bool, Error> {
        identity::check_site(site)?;
        let mut changed = false;
        let client = roots.client.iter().map(|text| (self.client_path(site), text));
        let all = [(self.agent_path(site), &roots.agent), (self.peer_path(site), &roots.peer)];
        for (path, text) in all.into_iter().chain(client) {
            pem::roots(&path, text.as_bytes())?;
            changed |= write_file(&path, text.as_bytes(), PUBLIC)?;
        }
        Ok(changed)
    }

    /// Trusts a site. Fails if the site is trusted with other roots, which an operator has to check first.
    pub fn add(&self, site: &str, roots: &SiteRoots) -> Result<bool, Error> {
        Ok(self.is_new(site, roots)? && self.write(site, roots)?)
    }

    /// Whether [`Self::add`] would write these roots, with its errors. Those from before a rotation are not new.
    pub fn is_new(&self, site: &str, roots: &SiteRoots) -> Result<bool, Error> {
        if self.announced(site)?.is_some_and(|newer| newer.succeeds(roots)) {
            return Ok(false);
        }
        self.check_new(site, roots).map(|()| true)
    }

    /// Trusts a site that was installed again, and none of its earlier roots.
    pub fn replace(&self, site: &str, roots: &SiteRoots) -> Result<bool, Error> {
        self.check_roots(site, roots)?;
        let changed = self.write(site, roots)?;
        let stale = [roots.client.is_none().then(|| self.client_path(site)), Some(self.announced_path(site))];
        for path in stale.into_iter().flatten().filter(|path| changed && path.exists()) {
            fs::remove_file(&path).map_err(|source| Error::Read(pem::Error::Io { path, source }))?;
        }
        Ok(changed)
    }

    /// Ends the trust in a site; false if there was none.
    pub fn forget(&self, site: &str) -> Result<bool, Error> {
        identity::check_site(site)?;
        let (path, hidden) = (self.folder.join(site), self.folder.join(format!(".{site}")));
        if !path.exists() {
            return Ok(false);
        }
        // In one step, so that no reader finds a part of its roots.
        let earlier = if hidden.exists() { fs::remove_dir_all(&hidden) } else { Ok(()) };
        let removed =
            earlier.and_then(|()| fs::rename(&path, &hidden)).and_then(|()| fs::remove_dir_all(&hidden));
        removed.map_err(|source| Error::Read(pem::Error::Io { path, source }))?;
        durable::sync_folder(&self.folder)?;
        Ok(true)
    }

    /// The names of all roots. A site whose files cannot be read is left out.
    pub fn digests(&self) -> Roots {
        let mut found = Roots::default();
        for site in self.sites().unwrap_or_default() {
            let Some((name, SiteRoots { agent, peer, client })) =
                SiteName::new(&site).ok().zip(self.read(&site).ok().flatten())
            else {
                continue;
            };
            found.peers.extend(digests(&peer).first().map(|root| (name, *root)));
            found.all.extend([agent, peer].iter().chain(&client).flat_map(|text| digests(text)));
        }
        found
    }

    /// The peer root with which a site signs, PEM.
    pub fn signing_peer_root(&self, site: &str) -> Result<String, Error> {
        const END: &str = "-----END CERTIFICATE-----";
        let all = self.peer_bundle(&[site])?;
        Ok(format!("{}{END}\n", all.split(END).next().unwrap_or_default()))
    }

    fn announced_path(&self, site: &str) -> PathBuf {
        self.folder.join(site).join("announced.json")
    }

    /// What a site has announced last, unless it was introduced again since.
    fn announced(&self, site: &str) -> Result<Option<Announced>, Error> {
        let Some(known) = self.read(site)? else { return Ok(None) };
        let last: Option<Announced> = durable::read(&self.announced_path(site), ANNOUNCED)?;
        Ok(last.filter(|last| last.succeeds(&known)))
    }

    /// Whether [`TrustFolder::follow`] would change something.
    pub fn is_news(&self, site: &str, announced: &Announced) -> Result<bool, Error> {
        let last = self.announced(site)?;
        if last.as_ref() == Some(announced) {
            return Ok(false);
        }
        let SiteRoots { agent, peer, client } = &announced.roots;
        for text in [agent, peer].into_iter().chain(client) {
            pem::roots(&self.folder.join(site), text.as_bytes())?;
        }
        let newer = last.is_none_or(|last| last.generation < announced.generation);
        if newer && self.read(site)?.is_some_and(|known| announced.succeeds(&known)) {
            return Ok(true);
        }
        Err(Error::NotNewer { site: site.to_owned(), path: self.folder.join(site) })
    }

    /// Trusts the roots that the agent of a trusted site has announced; false if they were known.
    pub fn follow(&self, site: &str, announced: &Announced) -> Result<bool, Error> {
        let news = self.is_news(site, announced)?;
        if news {
            self.write(site, &announced.roots)?;
            durable::write(&self.announced_path(site), ANNOUNCED, announced)?;
        }
        Ok(news)
    }

    /// Whether `replace` would succeed.
    pub(super) fn check_roots(&self, site: &str, roots: &SiteRoots) -> Result<(), Error> {
        pem::roots(&self.agent_path(site), roots.agent.as_bytes())?;
        pem::roots(&self.peer_path(site), roots.peer.as_bytes())?;
        if let Some(client) = &roots.client {
            pem::roots(&self.client_path(site), client.as_bytes())?;
        }
        Ok(())
    }

    /// Whether `add` would succeed.
    pub(super) fn check_new(&self, site: &str, roots: &SiteRoots) -> Result<(), Error> {
        self.check_roots(site, roots)?;
        match self.read(site)?.and_then(|old| old.difference(roots)) {
            None => Ok(()),
            Some(which) => {
                let path = self.folder.join(site).join(format!("{which}.crt"));
                Err(Error::OtherRoot { site: site.to_owned(), which, path })
            }
        }
    }

    /// Adds the client root that the agent of a trusted site has sent; false if it was known.
    pub fn add_client(&self, site: &str, client: &str) -> Result<bool, Error> {
        let Some(known) = self.read(site)? else { return Ok(false) };
        // During a rotation a hello may be ahead of the announcement.
        let sent = digests(client);
        if known.client.as_deref().is_some_and(|own| digests(own).iter().any(|root| sent.contains(root))) {
            return Ok(false);
        }
        self.add(site, &SiteRoots { client: Some(client.to_owned()), ..known })
    }

    /// All agent roots of `sites` in one text.
    pub fn agent_bundle<S: AsRef<str>>(&self, sites: &[S]) -> Result<String, Error> {
        self.bundle(sites, Self::agent_path)
    }

    /// All peer roots of `sites` in one text: what `--peer-trusted-ca-file` needs.
    pub fn peer_bundle<S: AsRef<str>>(&self, sites: &[S]) -> Result<String, Error> {
        self.bundle(sites, Self::peer_path)
    }

    /// The client roots of `sites` in one text, as far as they are known.
    pub fn client_bundle<S: AsRef<str>>(&self, sites: &[S]) -> Result<String, Error> {
        let known: Vec<&S> = sites.iter().filter(|site| self.client_path(site.as_ref()).exists()).collect();
        self.bundle(&known, Self::client_path)
    }

    fn bundle<S: AsRef<str>>(&self, sites: &[S], path: fn(&Self, &str) -> PathBuf) -> Result<String, Error> {
        let mut bundle = String::new();
        for site in sites {
            identity::check_site(site.as_ref())?;
            let path = path(self, site.as_ref());
            let text = pem::read(&path)?;
            pem::roots(&path, &text)?;
            bundle.push_str(String::from_utf8_lossy(&text).trim_end());
            bundle.push('\n');
        }
        Ok(bundle)
    }
}
