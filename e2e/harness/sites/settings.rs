//! Changes how the sites reach and trust each other. Agents that start later use the new settings.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};

use super::{FEDERATION, Sites};
use crate::mesh::{MESH_PORT, Site, TRUST_DOMAIN};
use crate::wan::Wan;

impl Sites {
    /// Puts a proxy into each direction of each link. Call it before the agents are started.
    pub fn stretch(&self) -> Result<Arc<Wan>> {
        let wan = Wan::start(self.net()?, &self.names)?;
        for (own, site) in (1..).zip(&self.mesh.sites) {
            let seen = |number: u8, other: &Site| {
                if number == own { other.address } else { Wan::proxy_address(number) }
            };
            let others = (1..).zip(&self.mesh.sites).map(|(number, other)| (other, seen(number, other)));
            site.name_members(others.clone())?;
            let peers: Vec<(String, String)> = others
                .filter(|(other, _)| other.name != site.name)
                .map(|(other, address)| (other.name.clone(), format!("{address}:{MESH_PORT}")))
                .collect();
            self.mesh.configure(site, &peers)?;
        }
        Ok(self.keep(wan))
    }

    /// Removes the names of the members of a site from the hosts file of another one.
    pub fn forget_name(&self, at: &str, of: &str) -> Result<()> {
        let (file, name) = (self.site(at)?.hosts(), format!(".{of}.{TRUST_DOMAIN}"));
        let known = std::fs::read_to_string(&file)?;
        ensure!(known.contains(&name), "{name} is not in the hosts file of {at}");
        let others: String = known.split_inclusive('\n').filter(|line| !line.contains(&name)).collect();
        Ok(std::fs::write(file, others)?)
    }

    /// Makes a site distrust another one, for processes that start later. [`Self::trust_again`] restores the trust.
    pub fn distrust(&self, one: &str, other: &str) -> Result<()> {
        let known = self.roots(one, other)?;
        Ok(std::fs::rename(&known, aside(&known))?)
    }

    /// Reverts [`Self::distrust`].
    pub fn trust_again(&self, one: &str, other: &str) -> Result<()> {
        let known = self.roots(one, other)?;
        Ok(std::fs::rename(aside(&known), &known)?)
    }

    /// The folder with another site's roots.
    fn roots(&self, one: &str, other: &str) -> Result<PathBuf> {
        let path = self.site(one)?.pki()?.trust().peer_path(other);
        Ok(path.parent().context("no folder")?.to_owned())
    }

    /// Configures another domain and port for the peers of a site, and adds the new name of its member to all hosts
    /// files. An agent that starts later uses them.
    pub fn readdress(&self, name: &str, domain: &str, port: u16) -> Result<()> {
        let site = self.site(name)?;
        for other in &self.mesh.sites {
            let mut hosts = std::fs::read_to_string(other.hosts())?;
            writeln!(hosts, "{} {FEDERATION}-{name}-0.{domain}", site.address)?;
            // The file is mounted, so it must be overwritten in place.
            std::fs::write(other.hosts(), hosts)?;
        }
        let config = std::fs::read_to_string(site.config())?;
        let old = config.lines().find(|line| line.starts_with("peerDomain:")).context("no peerDomain")?;
        let config = config.replace(old, &format!("peerDomain: {domain}\nports: {{peer: {port}}}"));
        std::fs::write(site.config(), config)?;
        Ok(())
    }
}

/// A path next to a folder, with a name that no site can have.
fn aside(folder: &Path) -> PathBuf {
    folder.with_extension("aside")
}
