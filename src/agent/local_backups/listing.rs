//! Lists the folder of one uid at a place: its files, the extent of its manifest, and its labels.
//!
//! A label is an object whose name says something about the whole folder. Older versions ignore it.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use quorate_backup::journal::folder;
use quorate_backup::store::Store;
use quorate_backup::work;
use quorate_core::id::{Epoch, FederationKey, FileId, Revision, SiteName, Uid};

use crate::fault::Fault;

/// What is known about a folder beyond its manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Label {
    /// The namespace and the name of the federation, as `NAMESPACE.NAME`. The URL of a store does not tell them.
    Name(String),
    /// The federation was deleted on purpose when its backups had reached this far, at this time in seconds since 1970.
    Deleted((Epoch, Revision), u64),
    /// The etcd of this epoch lacks the state that the backups have at this revision (rule I19).
    Diverged((Epoch, Revision)),
    /// This standby has started this epoch, with the old one up to this revision (rule I26).
    Promoted((Epoch, Revision), SiteName),
}

impl Label {
    pub(crate) fn name(federation: &FederationKey) -> Self {
        Self::Name(format!("{}.{}", federation.namespace, federation.name))
    }

    fn parse(text: &str) -> Option<Self> {
        let (kind, rest) = text.split_once('-')?;
        let mut numbers = rest.split('-').map(|number| number.parse::<u64>().ok());
        let mut reach = || Some((Epoch(numbers.next()??), Revision(numbers.next()??.try_into().ok()?)));
        match kind {
            "name" => Some(Self::Name(rest.to_owned())),
            "deleted" => Some(Self::Deleted(reach()?, numbers.next()??)),
            "diverged" => Some(Self::Diverged(reach()?)),
            "promoted" => Some(Self::Promoted(reach()?, rest.splitn(3, '-').nth(2)?.parse().ok()?)),
            _ => None,
        }
    }

    /// Its key in a store.
    pub(crate) fn key(&self, uid: Uid) -> String {
        format!("{}/label/{self}", folder(&uid.to_string()))
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => write!(f, "name-{name}"),
            Self::Deleted((epoch, revision), at) => write!(f, "deleted-{epoch}-{revision}-{at}"),
            Self::Diverged((epoch, revision)) => write!(f, "diverged-{epoch}-{revision}"),
            Self::Promoted((epoch, revision), site) => write!(f, "promoted-{epoch}-{revision}-{site}"),
        }
    }
}

/// The labels of a folder.
pub(crate) async fn labels(store: &Store, uid: Uid) -> Result<Vec<Label>, Fault> {
    let objects = store.list(&format!("{}/label", folder(&uid.to_string()))).await;
    let objects = objects.map_err(|error| Fault::from_error(&error))?;
    Ok(objects.iter().filter_map(|object| Label::parse(object.key.rsplit('/').next()?)).collect())
}

/// The content of a folder.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// The backup files, each with its size and modification time if those were read.
    pub(crate) files: BTreeMap<FileId, Option<(u64, i64)>>,
    /// The number of manifest entries, and the highest sequence number among them.
    pub(super) entries: (u64, u64),
    pub(super) labels: Vec<Label>,
}

/// The id in the name of a backup file.
pub(super) fn file_id(name: &str) -> Option<FileId> {
    name.strip_suffix(".qseg")?.parse().ok()
}

impl Listing {
    /// One request for each thousand objects of a bucket. In a folder each size costs a system call, so only those of
    /// `measured` (sorted) are read; all if that is none.
    pub(crate) async fn of(store: &Store, uid: Uid, measured: Option<Vec<FileId>>) -> Result<Self, Fault> {
        let folder = folder(&uid.to_string());
        if let Some(path) = store.folder().map(|root| root.join(&folder)) {
            let unreadable = format!("cannot list {}", path.display());
            let listed = work(move || Self::on_disk(&path, measured.as_deref())).await;
            return listed.map_err(|error| Fault::new(format!("{unreadable}: {error}")));
        }
        let mut listing = Self::default();
        for object in store.list(&folder).await.map_err(|error| Fault::from_error(&error))? {
            let mut parts = object.key.rsplit('/');
            if let Some((name, kind)) = parts.next().zip(parts.next()) {
                listing.add(kind, name, Some((object.size, object.modified)));
            }
        }
        Ok(listing)
    }

    /// The files come first: an entry that retires one is written before that is deleted.
    fn on_disk(path: &Path, measured: Option<&[FileId]>) -> io::Result<Self> {
        let mut listing = Self::default();
        for kind in ["data", "manifest", "label"] {
            let entries = match path.join(kind).read_dir() {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                entries => entries?,
            };
            for entry in entries {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                let wanted = file_id(&name)
                    .is_some_and(|id| measured.is_none_or(|ids| ids.binary_search(&id).is_ok()));
                match wanted.then(|| std::fs::metadata(entry.path())).transpose() {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    found => listing.add(kind, &name, found?.map(|file| (file.len(), file.mtime()))),
                }
            }
        }
        Ok(listing)
    }

    fn add(&mut self, kind: &str, name: &str, measures: Option<(u64, i64)>) {
        match kind {
            "data" => self.files.extend(file_id(name).map(|id| (id, measures))),
            "label" => self.labels.extend(Label::parse(name)),
            "manifest" => {
                if let Some(seq) = name.strip_suffix(".json").and_then(|seq| seq.parse().ok()) {
                    self.entries = (self.entries.0 + 1, self.entries.1.max(seq));
                }
            }
            _ => {}
        }
    }
}
