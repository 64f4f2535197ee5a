//! The file with which a machine and the clusters of a mesh learn of each other. It has addresses and root
//! certificates, and no secret.

use std::path::Path;

use quorate_api::config::is_endpoint;
use quorate_core::id::{BootId, SiteName};
use quorate_link::durable::{PUBLIC, write_file};
use quorate_link::pki::{Announced, SiteRoots, digests};
use serde::{Deserialize, Serialize};

use crate::failure::{Exit, Failure};
use crate::output::json::json;
use crate::text;

const FORMAT: &str = "quorate.sites/1";

/// Some sites of one mesh.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SitesFile {
    format: String,
    /// None from a machine that belongs to no mesh yet.
    pub(super) mesh: Option<String>,
    pub(super) trust_domain: String,
    pub(super) sites: Vec<Entry>,
    /// The site that has just left the mesh.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) removed: Option<SiteName>,
}

/// One site.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) name: SiteName,
    /// Where its agent is reached, each as `host:port`.
    pub(super) endpoints: Vec<String>,
    pub(super) machine: bool,
    pub(super) roots: SiteRoots,
    /// Its earlier roots, if it has rotated them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) announced: Option<Announced>,
}

impl Entry {
    /// Whether these are its roots, or were before a rotation.
    pub(super) fn continues(&self, known: &SiteRoots) -> bool {
        self.roots.agrees(known) || self.announced.as_ref().is_some_and(|newer| newer.succeeds(known))
    }

    fn problem(&self) -> Option<String> {
        let (name, SiteRoots { agent, peer, client }) = (&self.name, &self.roots);
        if self.endpoints.is_empty() || !self.endpoints.iter().all(|endpoint| is_endpoint(endpoint)) {
            return Some(format!("the endpoints of {name} are not host:port"));
        }
        let mut roots = [agent, peer].into_iter().chain(client);
        roots.any(|text| digests(text).is_empty()).then(|| format!("a root certificate of {name} is damaged"))
    }
}

impl SitesFile {
    pub(super) fn new(mesh: Option<String>, trust_domain: String, sites: Vec<Entry>) -> Self {
        Self { format: FORMAT.to_owned(), mesh, trust_domain, sites, removed: None }
    }

    /// `origin` is the command that writes the expected file.
    pub(super) fn read(path: &Path, origin: &str) -> Result<Self, Failure> {
        let hint = format!("`{origin}` writes this file; copy it unchanged");
        let content = text::read(path).map_err(|failure| failure.hint(&hint))?;
        Self::parse(&content).map_err(|why| {
            Failure::message(Exit::Usage, format!("{} cannot be used: {why}", path.display())).hint(hint)
        })
    }

    fn parse(content: &str) -> Result<Self, String> {
        if content.contains("PRIVATE KEY") {
            return Err("it contains a private key".to_owned());
        }
        let file: Self = serde_json::from_str(content).map_err(|error| error.to_string())?;
        if file.format != FORMAT {
            return Err(format!("it has the format {:?}, and this version reads {FORMAT:?}", file.format));
        }
        if file.mesh.as_ref().is_some_and(|id| id.parse::<BootId>().is_err()) {
            return Err("the id of its mesh is no UUID".to_owned());
        }
        if let Some(twice) =
            file.sites.iter().find(|one| file.sites.iter().filter(|other| other.name == one.name).count() > 1)
        {
            return Err(format!("it has the site {} twice", twice.name));
        }
        file.sites.iter().find_map(Entry::problem).map_or(Ok(file), Err)
    }

    /// Refuses a path at which another kind of file would be replaced, or that cannot be written.
    pub(super) fn check_place(path: &Path) -> Result<(), Failure> {
        let folder =
            path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."));
        let is_other = path.exists() && !text::read(path).is_ok_and(|content| content.contains(FORMAT));
        let problem = match tempfile::tempfile_in(folder) {
            _ if path == Path::new("-") => "is no file; the standard output has the report".to_owned(),
            _ if is_other => "exists, and is no file of a mesh".to_owned(),
            Err(error) => format!("cannot be written: {error}"),
            Ok(_) => return Ok(()),
        };
        Err(Failure::message(Exit::Usage, format!("{} {problem}", path.display()))
            .hint("name another file with --export"))
    }

    pub(super) fn write(&self, path: &Path) -> Result<(), Failure> {
        write_file(path, json(self)?.as_bytes(), PUBLIC)
            .map(drop)
            .map_err(|error| Failure::new(Exit::Usage, error))
    }
}
