//! Lists a folder in which people keep other things too. `object_store` fails at the first entry that it cannot read or
//! name, so one `lost+found` would hide every snapshot.

use std::io::{self, ErrorKind};
use std::path::Path;

use walkdir::WalkDir;
use walkdir::os::unix::MetadataExt as _;

use super::Object;

/// Everything in a store.
#[derive(Debug, Default)]
pub struct Survey {
    /// The objects, by their keys.
    pub objects: Vec<Object>,
    /// Files and folders that may contain a backup but cannot be read, each with the cause.
    pub unreadable: Vec<(String, String)>,
}

/// Fails only if the folder itself cannot be listed.
pub(super) fn folder(root: &Path) -> io::Result<Survey> {
    let kind = root.metadata()?.file_type();
    if kind.is_file() {
        return Err(io::Error::other("it is a file, and this command needs a folder"));
    } else if !kind.is_dir() {
        return Err(io::Error::other("it is a pipe or a device; write the snapshot to a file first"));
    }
    root.read_dir()?;
    let key = |path: &Path| path.strip_prefix(root).unwrap_or(path).to_owned();
    let mut survey = Survey::default();
    let walk = WalkDir::new(root).min_depth(1).follow_links(true).into_iter();
    for entry in walk.filter_entry(|entry| entry.file_name() != "lost+found") {
        match entry.and_then(|entry| Ok((entry.metadata()?, key(entry.path())))) {
            Ok((found, key)) if found.is_file() => match key.to_str() {
                Some(key) if is_staged(key) => {}
                Some(key) if !key.contains(|c: char| c.is_ascii_control()) => {
                    survey.objects.push(Object {
                        key: key.to_owned(),
                        size: found.len(),
                        modified: found.mtime(),
                    });
                }
                _ => {
                    let cause = "its name is not UTF-8 or has a control character; rename it";
                    survey
                        .unreadable
                        .push((key.to_string_lossy().escape_debug().to_string(), cause.to_owned()));
                }
            },
            Ok(_) => {}
            // Nothing is missed behind a link to a parent, a dangling link, or a file that was just deleted.
            Err(error) => {
                if let Some(cause) = error.io_error().filter(|cause| cause.kind() != ErrorKind::NotFound) {
                    let key = key(error.path().unwrap_or(root));
                    survey.unreadable.push((key.display().to_string(), cause.to_string()));
                }
            }
        }
    }
    survey.objects.sort_by(|one, other| one.key.cmp(&other.key));
    survey.unreadable.sort();
    Ok(survey)
}

/// Whether this is the name of an unfinished upload: `NAME#1`.
fn is_staged(key: &str) -> bool {
    let digits = |end: &str| !end.is_empty() && end.bytes().all(|byte| byte.is_ascii_digit());
    key.rsplit_once('#').is_some_and(|(_, end)| digits(end))
}
