//! The folder of `FederatedEtcd` files. It is read every second, so that no file system has to send notifications.
//!
//! One malformed file never affects the others, and an empty, missing or unmounted folder is never a deletion:
//! [`quorate_core::deletion`] decides that, also across a restart of the agent.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_api::manifest::{self, Manifest};
use quorate_api::text;
use quorate_core::deletion::{self, Doubt, FolderId, FolderState};
use quorate_core::id::{FederationKey, SiteName, ZoneName};
use quorate_link::durable;
use serde::{Deserialize, Serialize};

/// Larger files are rejected.
const LIMIT: u64 = 1024 * 1024;
/// A file counts as deleted after this many reads without it: an editor may remove a file before it writes it again.
const MISSING_SCANS: u32 = 3;
/// The file name extension that deletes the federations that the file describes.
const DELETED: &str = "deleted";
const FORMAT: &str = "quorate.manifests/1";

/// Changes since the last read of the folder.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// New or changed federations.
    pub changed: Vec<Arc<Manifest>>,
    /// Federations that were deleted here. This counts as drift until they are deleted at every site.
    pub deleted: Vec<FederationKey>,
}

/// `manifests.json`: the file of each federation, and the deleted federations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Memory {
    described: Vec<(FederationKey, Origin)>,
    deleted: BTreeSet<FederationKey>,
}

/// Where a federation was described last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Origin {
    file: PathBuf,
    folder: FolderId,
    /// It vanished together with all others. The deletion of one of them proves nothing about the rest.
    #[serde(default)]
    together: bool,
}

/// The content of all files.
#[derive(Debug, Default)]
struct Scanned {
    federations: BTreeMap<FederationKey, (PathBuf, Arc<Manifest>)>,
    /// Described in a file with the extension that deletes.
    deleted: BTreeSet<FederationKey>,
    problems: BTreeMap<PathBuf, String>,
}

impl Scanned {
    fn problem(&mut self, path: &Path, text: &str) {
        let all = self.problems.entry(path.to_owned()).or_default();
        if !all.is_empty() {
            all.push_str("; ");
        }
        all.push_str(text);
    }
}

/// The documents in a file.
fn documents(bytes: &[u8]) -> Result<Vec<manifest::Document>, String> {
    if bytes.len() as u64 > LIMIT {
        return Err(format!("the file is too large: the limit is {} MiB", LIMIT >> 20));
    }
    let text = text::decode(bytes).map_err(|problem| problem.to_string())?;
    manifest::parse_each(&text).map_err(|error| error.to_string())
}

/// The folder as it was read last.
#[derive(Debug, Default)]
pub struct Folder {
    path: PathBuf,
    known: BTreeMap<FederationKey, Arc<Manifest>>,
    places: BTreeMap<FederationKey, Origin>,
    deleted: BTreeSet<FederationKey>,
    /// Deletions reported since the start.
    reported: BTreeSet<FederationKey>,
    /// How many reads in a row did not find a federation.
    absent: BTreeMap<FederationKey, u32>,
    texts: BTreeMap<PathBuf, Vec<u8>>,
    found: Scanned,
    problems: BTreeMap<PathBuf, String>,
    here: Option<(SiteName, Vec<ZoneName>)>,
    /// The state file, and its content.
    memory: Option<(PathBuf, Memory)>,
}

/// The error if a manifest names a zone that the local site does not have.
pub fn misfit((site, zones): &(SiteName, Vec<ZoneName>), manifest: &Manifest) -> Option<String> {
    let (number, cluster) =
        manifest.spec.clusters.iter().enumerate().find(|(_, cluster)| cluster.name == *site)?;
    let absent = cluster.zones.iter().flatten().find(|zone| !zones.contains(zone))?;
    let there: Vec<&str> = zones.iter().map(ZoneName::as_str).collect();
    Some(format!(
        "spec.clusters[{number}].zones: site {site} has no zone {absent}, it has {}; use one of these, or add it to \
         `zones` in the configuration of its agent",
        there.join(", ")
    ))
}

impl Folder {
    /// The folder at `path`; it does not have to exist.
    pub fn new(path: PathBuf) -> Self {
        Self { path, ..Self::default() }
    }

    /// Keeps the state in a file, and starts with what that file contains.
    #[must_use]
    pub fn remembering(self, file: PathBuf) -> Self {
        let memory: Memory = match durable::read(&file, FORMAT) {
            Ok(memory) => memory.unwrap_or_default(),
            Err(error) => {
                tracing::warn!(error = crate::chain(&error), "manifest state unreadable; starting empty");
                Memory::default()
            }
        };
        let (places, deleted) = (memory.described.iter().cloned().collect(), memory.deleted.clone());
        Self { places, deleted, memory: Some((file, memory)), ..self }
    }

    /// Sets the local site and its zones: a file that names other zones for this site is rejected.
    #[must_use]
    pub fn at(self, site: SiteName, zones: Vec<ZoneName>) -> Self {
        Self { here: Some((site, zones)), ..self }
    }

    /// The problems of each file.
    pub fn problems(&self) -> &BTreeMap<PathBuf, String> {
        &self.problems
    }

    /// The file that describes each federation.
    pub fn files(&self) -> BTreeMap<FederationKey, PathBuf> {
        self.places.iter().map(|(key, place)| (key.clone(), place.file.clone())).collect()
    }

    /// Reads the folder.
    pub fn scan(&mut self) -> Changes {
        let (folder, entries, files) = match read(&self.path) {
            Ok(read) => (Some(read.folder), read.entries, read.files),
            Err(error) => {
                self.note(BTreeMap::from([(self.path.clone(), format!("{error}; nothing is changed"))]));
                (None, 0, BTreeMap::new())
            }
        };
        if folder.is_some() && (files != self.texts || self.texts.is_empty()) {
            self.found = self.parse(&files);
            self.texts = files;
        }
        let mut problems = self.found.problems.clone();
        let described = self.found.federations.len();
        if folder.is_some() && self.texts.is_empty() {
            problems.insert(self.path.clone(), "no *.yaml file in it; nothing is changed".to_owned());
        }
        let unclear = !self.found.problems.is_empty();
        let state = FolderState { folder, entries, described, unclear };
        let mut changes = Changes { changed: self.changed(folder), deleted: Vec::new() };
        self.judge(state, &mut problems);
        changes.deleted.extend(self.deleted.difference(&self.reported).cloned());
        self.reported.clone_from(&self.deleted);
        if folder.is_some() {
            self.note(problems);
        }
        self.remember();
        changes
    }

    /// The federations in the folder: returns the new and changed ones, and updates where each is described.
    fn changed(&mut self, folder: Option<FolderId>) -> Vec<Arc<Manifest>> {
        let mut changed = Vec::new();
        let Some(folder) = folder else { return changed };
        for (key, (file, manifest)) in &self.found.federations {
            self.deleted.remove(key);
            self.absent.remove(key);
            self.places.insert(key.clone(), Origin { file: file.clone(), folder, together: false });
            if self.known.get(key) != Some(manifest) {
                changed.push(Arc::clone(manifest));
                self.known.insert(key.clone(), Arc::clone(manifest));
            }
        }
        changed
    }

    /// The federations that are missing from the folder: deleted or, in doubt, left unchanged.
    fn judge(&mut self, state: FolderState, problems: &mut BTreeMap<PathBuf, String>) {
        let there = |key: &FederationKey| state.folder.is_some() && self.found.federations.contains_key(key);
        let absent: Vec<(FederationKey, Origin)> = self
            .places
            .iter()
            .filter(|(key, _)| !there(key))
            .map(|(key, place)| (key.clone(), place.clone()))
            .collect();
        for (key, place) in &absent {
            let logged = state.folder.is_some() && self.found.deleted.contains(key);
            let verdict = if place.together {
                Err(Doubt::AllAtOnce)
            } else {
                deletion::vanished(place.folder, absent.len(), state)
            };
            if let (Err(doubt), false) = (verdict, logged) {
                if let Some(place) = self.places.get_mut(key) {
                    place.together |= doubt == Doubt::AllAtOnce;
                }
                self.absent.remove(key);
                // An error in its own file is explanation enough.
                problems.entry(place.file.clone()).or_insert_with(|| {
                    format!(
                        "{key} is no longer described; nothing is changed, because {doubt}; to delete it, put its \
                         manifest into {}.{DELETED}",
                        place.file.display()
                    )
                });
                continue;
            }
            let scans = self.absent.entry(key.clone()).or_default();
            *scans += 1;
            if logged || *scans >= MISSING_SCANS {
                self.absent.remove(key);
                self.places.remove(key);
                self.known.remove(key);
                self.deleted.insert(key.clone());
            }
        }
    }

    fn parse(&self, files: &BTreeMap<PathBuf, Vec<u8>>) -> Scanned {
        let mut found = Scanned::default();
        let mut described = BTreeMap::<FederationKey, Vec<(PathBuf, Manifest)>>::new();
        for (path, text) in files {
            let documents = match documents(text) {
                Ok(documents) => documents,
                Err(error) => {
                    found.problem(path, &error);
                    continue;
                }
            };
            for document in documents {
                match document {
                    Err(error) => found.problem(path, &error.to_string()),
                    Ok(manifest) if path.extension() == Some(OsStr::new(DELETED)) => {
                        found.deleted.insert(manifest.key);
                    }
                    Ok(manifest) => {
                        described.entry(manifest.key.clone()).or_default().push((path.clone(), manifest));
                    }
                }
            }
        }
        for (key, files) in described {
            self.choose(&key, files, &mut found);
        }
        found
    }

    /// Selects the file if several describe a federation: the one that did so before. Users copy a file before they
    /// change it; neither the copy nor, after an error in the original, its content may become effective.
    fn choose(&self, key: &FederationKey, mut files: Vec<(PathBuf, Manifest)>, found: &mut Scanned) {
        let before = self.places.get(key).map(|place| &place.file);
        let mut own = files.iter().position(|(path, _)| Some(path) == before);
        if own.is_none() {
            if let Some(before) = before.filter(|path| found.problems.contains_key(*path)) {
                let text = format!("{key} is described in {}, which has a mistake", before.display());
                for (path, _) in &files {
                    found.problem(path, &text);
                }
                return;
            }
            own = Some(0);
        }
        let (path, manifest) = files.remove(own.unwrap_or_default());
        for (other, _) in &files {
            found.problem(other, &format!("{key} is described in {} already", path.display()));
        }
        match self.here.as_ref().and_then(|here| misfit(here, &manifest)) {
            Some(misfit) => found.problem(&path, &format!("{key}: {misfit}")),
            None => drop(found.federations.insert(key.clone(), (path, Arc::new(manifest)))),
        }
    }

    fn note(&mut self, problems: BTreeMap<PathBuf, String>) {
        for (path, problem) in &problems {
            if self.problems.get(path) != Some(problem) {
                tracing::warn!(file = %path.display(), problem, "a manifest cannot be used; others are unaffected");
            }
        }
        self.problems = problems;
    }

    /// Writes the state that a restart needs, if it changed.
    fn remember(&mut self) {
        let Some((file, written)) = &mut self.memory else { return };
        let described = self.places.iter().map(|(key, place)| (key.clone(), place.clone())).collect();
        let memory = Memory { described, deleted: self.deleted.clone() };
        if memory == *written {
            return;
        }
        match durable::write(file, FORMAT, &memory) {
            Ok(_) => *written = memory,
            // Retried with the next read. A federation missing from the state file is never reported as deleted later.
            Err(error) => {
                tracing::warn!(error = crate::chain(&error), "the manifest state cannot be written");
            }
        }
    }
}

struct Read {
    folder: FolderId,
    /// Entries that do not belong to the file system itself.
    entries: usize,
    files: BTreeMap<PathBuf, Vec<u8>>,
}

fn read(folder: &Path) -> std::io::Result<Read> {
    let found = fs::metadata(folder)?;
    let folder_id = FolderId { device: found.dev(), inode: found.ino() };
    let mut read = Read { folder: folder_id, entries: 0, files: BTreeMap::new() };
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // Editors leave hidden files.
        if name.starts_with('.') || name == "lost+found" {
            continue;
        }
        read.entries += 1;
        let named = name.strip_suffix(&format!(".{DELETED}")).unwrap_or(&name);
        let end = Path::new(named).extension();
        if !end.is_some_and(|end| end == "yaml" || end == "yml") {
            continue;
        }
        // One byte over the limit is enough to reject the file.
        let mut text = Vec::new();
        fs::File::open(&path)?.take(LIMIT + 1).read_to_end(&mut text)?;
        read.files.insert(path, text);
    }
    Ok(read)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "apiVersion: quorate.dev/v1alpha1\nkind: FederatedEtcd\nmetadata: {name: NAME, namespace: etcd}\n\
                        spec:\n  clusters: [{name: east}, {name: west}, {name: north}]\n";

    #[test]
    fn a_mistake_stops_one_file_and_emptiness_deletes_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| fs::write(folder.path().join(file), text).unwrap();
        let mut scanner = Folder::new(folder.path().to_owned());
        assert_eq!(scanner.scan(), Changes::default());
        assert_eq!(scanner.problems().len(), 1, "an empty folder is told");
        write("a.yaml", &GOOD.replace("NAME", "a"));
        write("b.yaml", "kind: [");
        let changes = scanner.scan();
        assert_eq!(changes.changed.len(), 1);
        assert!(scanner.problems().keys().next().unwrap().ends_with("b.yaml"));
        assert_eq!(scanner.scan(), Changes::default());
        write("b.yaml", &GOOD.replace("NAME", "b"));
        assert_eq!(scanner.scan().changed.len(), 1);
        assert!(scanner.problems().is_empty());
        // An unreadable file is no deletion, a removed one is.
        write("a.yaml", "kind: [");
        assert_eq!(settled(&mut scanner), Changes::default());
        fs::remove_file(folder.path().join("a.yaml")).unwrap();
        assert_eq!(scanner.scan(), Changes::default(), "one look may be between a removal and a writing");
        assert_eq!(deleted(&mut scanner), ["etcd/a"]);
        fs::remove_file(folder.path().join("b.yaml")).unwrap();
        assert_eq!(settled(&mut scanner), Changes::default(), "an empty folder is never a deletion");
        let problem = &scanner.problems()[&folder.path().join("b.yaml")];
        assert!(problem.contains("etcd/b") && problem.contains("empty"), "{problem}");
        // It is a deletion as soon as the folder contains something else: then it is no bare mount point.
        write("readme.txt", "hello");
        assert_eq!(deleted(&mut scanner), ["etcd/b"]);
        write("b.yaml", &GOOD.replace("NAME", "b"));
        assert_eq!(scanner.scan().changed.len(), 1, "declared again, with the same text");
    }

    #[test]
    fn a_copy_of_a_file_never_comes_into_force() {
        let folder = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| fs::write(folder.path().join(file), text).unwrap();
        let old = GOOD.replace("NAME", "main");
        let new = old.clone() + "  backup: {changesIntervalSeconds: 10}\n";
        let mut scanner = Folder::new(folder.path().to_owned());
        write("main.yaml", &old);
        assert_eq!(scanner.scan().changed.len(), 1);
        // "-" sorts before ".".
        write("main-old.yaml", &old);
        assert_eq!(settled(&mut scanner), Changes::default());
        assert!(scanner.problems()[&folder.path().join("main-old.yaml")].contains("main.yaml already"));
        write("main.yaml", &new);
        let changed = scanner.scan().changed;
        assert_eq!(
            (changed.len(), changed[0].spec.backup.as_ref().unwrap().changes_interval_seconds),
            (1, Some(10))
        );
        write("main.yaml", "kind: [");
        assert_eq!(settled(&mut scanner), Changes::default());
        assert!(scanner.problems()[&folder.path().join("main-old.yaml")].contains("has a mistake"));
        // Only once the original is removed does the copy count as the same file under a new name.
        fs::remove_file(folder.path().join("main.yaml")).unwrap();
        assert_eq!(settled(&mut scanner).changed.len(), 1);
    }

    /// Reads often enough to detect a deletion; returns all changes.
    fn settled(scanner: &mut Folder) -> Changes {
        let mut all = Changes::default();
        for _ in 0..=MISSING_SCANS {
            let Changes { changed, deleted } = scanner.scan();
            all.changed.extend(changed);
            all.deleted.extend(deleted);
        }
        all
    }

    fn deleted(scanner: &mut Folder) -> Vec<String> {
        settled(scanner).deleted.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn another_folder_or_a_common_loss_is_no_deletion_but_a_word_is() {
        let root = tempfile::tempdir().unwrap();
        let (folder, memory) = (root.path().join("federations"), root.path().join("manifests.json"));
        fs::create_dir(&folder).unwrap();
        let write = |file: &str, text: &str| fs::write(folder.join(file), text).unwrap();
        let open = || Folder::new(folder.clone()).remembering(memory.clone());
        for name in ["a", "b"] {
            write(&format!("{name}.yaml"), &GOOD.replace("NAME", name));
        }
        write("readme.txt", "hello");
        let mut scanner = open();
        assert_eq!(scanner.scan().changed.len(), 2);
        // The folder is moved away and replaced by another one, as when a file system is not mounted.
        let aside = root.path().join("aside");
        fs::rename(&folder, &aside).unwrap();
        assert_eq!(deleted(&mut scanner), Vec::<String>::new());
        fs::create_dir(&folder).unwrap();
        write("readme.txt", "hello");
        assert_eq!(deleted(&mut scanner), Vec::<String>::new());
        let reports = |scanner: &Folder, words: &str| {
            ["a.yaml", "b.yaml"].iter().all(|file| scanner.problems()[&folder.join(file)].contains(words))
        };
        assert!(reports(&scanner, "another one than before"), "{:?}", scanner.problems());
        assert_eq!(deleted(&mut open()), Vec::<String>::new(), "nor for an agent that starts now");
        fs::remove_dir_all(&folder).unwrap();
        fs::rename(&aside, &folder).unwrap();
        assert_eq!(settled(&mut scanner), Changes::default());
        // Both vanish at once.
        for name in ["a", "b"] {
            fs::rename(folder.join(format!("{name}.yaml")), root.path().join(name)).unwrap();
        }
        assert_eq!(deleted(&mut scanner), Vec::<String>::new());
        assert!(reports(&scanner, "at once"), "{:?}", scanner.problems());
        // One of them is explicitly deleted.
        fs::rename(root.path().join("a"), folder.join("a.yaml.deleted")).unwrap();
        assert_eq!(deleted(&mut scanner), ["etcd/a"]);
        assert_eq!(deleted(&mut scanner), Vec::<String>::new(), "told once");
        assert_eq!(deleted(&mut open()), ["etcd/a"], "and again by an agent that starts");
    }

    #[test]
    fn what_is_removed_while_the_agent_is_away_is_a_deletion() {
        let root = tempfile::tempdir().unwrap();
        let (folder, memory) = (root.path().join("federations"), root.path().join("manifests.json"));
        fs::create_dir(&folder).unwrap();
        for name in ["a", "b"] {
            fs::write(folder.join(format!("{name}.yaml")), GOOD.replace("NAME", name)).unwrap();
        }
        let open = || Folder::new(folder.clone()).remembering(memory.clone());
        assert_eq!(open().scan().changed.len(), 2);
        fs::remove_file(folder.join("a.yaml")).unwrap();
        let mut scanner = open();
        let found = settled(&mut scanner);
        assert_eq!((found.changed.len(), found.deleted.len()), (1, 1));
        assert_eq!(deleted(&mut open()), ["etcd/a"]);
        fs::write(folder.join("a.yaml"), GOOD.replace("NAME", "a")).unwrap();
        let found = settled(&mut open());
        assert_eq!((found.changed.len(), found.deleted.len()), (2, 0));
    }

    #[test]
    fn a_zone_that_the_own_site_has_not_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let zones = ["a", "b"].map(|zone| ZoneName::new(zone).unwrap()).to_vec();
        let mut scanner = Folder::new(folder.path().to_owned()).at(SiteName::new("west").unwrap(), zones);
        let file = folder.path().join("main.yaml");
        let text = GOOD.replace("NAME", "main");
        // The zones of another site are not checked here.
        let other = text.replace("{name: east}", "{name: east, zones: [z9]}");
        fs::write(&file, &other).unwrap();
        assert_eq!(scanner.scan().changed.len(), 1, "{:?}", scanner.problems());
        fs::write(&file, text.replace("{name: west}", "{name: west, zones: [a, z9]}")).unwrap();
        assert_eq!(scanner.scan(), Changes::default());
        let problem = &scanner.problems()[&file];
        assert!(
            problem.starts_with("etcd/main: spec.clusters[1].zones: site west has no zone z9, it has a, b"),
            "{problem}"
        );
    }
}
