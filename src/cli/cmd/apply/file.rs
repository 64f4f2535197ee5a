//! Where a federation's file is, and how one document of it is replaced while the others stay byte for byte.

use std::fmt;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_api::manifest::parse_each;
use quorate_core::id::FederationKey;
use quorate_core::report::{FederationReport, SiteReport};
use quorate_link::durable;

use crate::failure::{Exit, Failure};
use crate::pod::Pod;
use crate::text;

/// The file that holds, or will hold, a federation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ManifestFile {
    /// A file of its own that is not there yet.
    New(PathBuf),
    /// A file that describes it already.
    Known(PathBuf),
    /// An object in each of these clusters.
    Clusters(Vec<Pod>),
}

impl fmt::Display for ManifestFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::New(path) | Self::Known(path) => write!(f, "{}", path.display()),
            Self::Clusters(pods) => {
                let names: Vec<String> = pods.iter().map(ToString::to_string).collect();
                f.write_str(&names.join(", "))
            }
        }
    }
}

impl ManifestFile {
    /// The file that describes the federation at this site, else a new one in the manifest folder.
    pub(super) fn find(
        site: &SiteReport,
        report: Option<&FederationReport>,
        key: &FederationKey,
    ) -> Result<Self, Failure> {
        if let Some(file) = report.and_then(|report| report.file.clone()) {
            return Ok(Self::Known(file));
        }
        let path = site.manifests.join(format!("{}.{}.yaml", key.namespace, key.name));
        // Written a moment ago: the agent reads its folder once a second.
        if text::read(&path).is_ok_and(|text| document(&text, key).is_some()) {
            return Ok(Self::Known(path));
        }
        if path.exists() {
            let message = format!("{} is there already, and does not describe {key}", path.display());
            return Err(Failure::message(Exit::Usage, message).hint("correct that file, or move it away"));
        }
        Ok(Self::New(path))
    }

    /// What the file will hold: `document` in the place of the one that describes the federation now.
    pub(super) fn content(&self, key: &FederationKey, document: &str) -> Result<String, Failure> {
        let Self::Known(path) = self else { return Ok(document.to_owned()) };
        Ok(replaced(&text::read(path)?, key, document))
    }
}

/// The documents of a YAML file, each with the line before it that separates it. A line that begins with `---` always does.
fn split(text: &str) -> Vec<(&str, String)> {
    let mut parts = vec![("", String::new())];
    for line in text.split_inclusive('\n') {
        let separates = line.trim_end() == "---" || line.starts_with("--- ");
        if separates {
            parts.push((line, String::new()));
        } else if let Some((_, last)) = parts.last_mut() {
            last.push_str(line);
        }
    }
    parts
}

fn describes(part: &str, key: &FederationKey) -> bool {
    parse_each(part).is_ok_and(|documents| documents.iter().flatten().any(|manifest| manifest.key == *key))
}

/// The text of the document that describes a federation.
pub(in crate::cmd) fn document(text: &str, key: &FederationKey) -> Option<String> {
    split(text).into_iter().map(|(_, part)| part).find(|part| describes(part, key))
}

fn replaced(text: &str, key: &FederationKey, document: &str) -> String {
    let mut parts = split(text);
    match parts.iter_mut().find(|(_, part)| describes(part, key)) {
        Some((_, part)) => document.clone_into(part),
        // It was described a moment ago; a document with a mistake says nothing of whom it is about.
        None => parts.push(("---\n", document.to_owned())),
    }
    let ended = |text: String| if text.is_empty() || text.ends_with('\n') { text } else { text + "\n" };
    parts.iter().fold(String::new(), |text, (separator, part)| ended(ended(text + separator) + part))
}

/// Replaces a file atomically. One that exists keeps its encoding, mode and owner, and a link to it stays a link.
pub(in crate::cmd) fn write(path: &Path, content: &str) -> Result<(), Failure> {
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let (before, bytes) = (path.metadata().ok(), std::fs::read(&path).unwrap_or_default());
    let mode = before.as_ref().map_or(durable::PUBLIC, |file| file.mode() & 0o777);
    let hint = "run this command as the user of the agent, on the agent's machine";
    let written = durable::write_file(&path, &quorate_api::text::encode_like(&bytes, content), mode);
    written.map_err(|error| Failure::new(Exit::Usage, error).hint(hint))?;
    if let Some(file) = before {
        // Only root can give a file away; the file of any other user stays readable for that user.
        let _ = std::os::unix::fs::chown(&path, Some(file.uid()), Some(file.gid()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> FederationKey {
        serde_json::from_value(serde_json::json!({"namespace": "etcd", "name": name})).unwrap()
    }

    fn yaml(name: &str, sites: &str) -> String {
        format!(
            "# of {name}\napiVersion: quorate.dev/v1alpha1\nkind: FederatedEtcd\nmetadata: {{name: {name}, namespace: etcd}}\n\
             spec:\n  clusters: {sites}\n"
        )
    }

    #[test]
    fn one_document_is_replaced_and_the_others_stay() {
        let (a, b, new) = (yaml("a", "[{name: x}]"), yaml("b", "[{name: y}]"), yaml("a", "[{name: z}]"));
        let both = format!("{a}---\n{b}");
        assert_eq!(replaced(&both, &key("a"), &new), format!("{new}---\n{b}"));
        assert_eq!(replaced(&format!("---\n{a}"), &key("a"), &new), format!("---\n{new}"));
        assert_eq!(replaced(&a, &key("a"), new.trim_end()), new);
        assert_eq!(document(&both, &key("b")).unwrap(), b);
        assert_eq!(document(&both, &key("c")), None);
    }

    #[test]
    fn a_new_file_is_named_after_the_federation_and_never_hides_another_one() {
        let folder = tempfile::tempdir().unwrap();
        let site = SiteReport { manifests: folder.path().to_owned(), ..SiteReport::default() };
        let path = folder.path().join("etcd.main.yaml");
        assert_eq!(ManifestFile::find(&site, None, &key("main")).unwrap(), ManifestFile::New(path.clone()));
        std::fs::write(&path, "kind: [").unwrap();
        let refused = ManifestFile::find(&site, None, &key("main")).unwrap_err();
        assert!(refused.to_string().contains("does not describe etcd/main"), "{refused}");
    }
}
