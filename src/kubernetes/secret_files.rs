//! Copies files between a folder in memory and a Secret, so that they outlive the pod.
//!
//! The code that uses these files is the same in every runtime.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use quorate_agent::fault::Fault;
use quorate_link::durable;

/// The files of a folder by name, without subfolders: the keys of a Secret cannot contain a slash.
pub(crate) fn read(folder: &Path) -> Result<BTreeMap<String, ByteString>, Fault> {
    let fault = |error: std::io::Error| Fault::new(format!("cannot read {}: {error}", folder.display()));
    let mut files = BTreeMap::new();
    let entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(files),
        Err(error) => return Err(fault(error)),
    };
    for entry in entries {
        let entry = entry.map_err(fault)?;
        if entry.file_type().map_err(fault)?.is_file() {
            let name = entry.file_name().to_string_lossy().into_owned();
            files.insert(name, ByteString(fs::read(entry.path()).map_err(fault)?));
        }
    }
    Ok(files)
}

/// One file of a Secret, as text.
pub fn text(secret: &Secret, name: &str) -> Option<String> {
    Some(String::from_utf8_lossy(&secret.data.as_ref()?.get(name)?.0).into_owned())
}

/// Writes the files of a Secret to a folder.
pub fn write(folder: &Path, secret: &Secret) -> Result<(), Fault> {
    for (name, ByteString(content)) in secret.data.iter().flatten() {
        // The keys of a Secret have no slash and are not `..`.
        let path: PathBuf = folder.join(name);
        durable::write_file(&path, content, durable::PRIVATE).map_err(|error| Fault::from_error(&error))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_comes_back() {
        let folder = tempfile::tempdir().unwrap();
        let (old, new) = (folder.path().join("old"), folder.path().join("new"));
        fs::create_dir_all(old.join("below")).unwrap();
        fs::write(old.join("a.key"), b"secret").unwrap();
        let secret = Secret { data: Some(read(&old).unwrap()), ..Secret::default() };
        write(&new, &secret).unwrap();
        assert_eq!(fs::read(new.join("a.key")).unwrap(), b"secret");
        assert_eq!(read(&new).unwrap().len(), 1, "only files");
        assert!(read(&folder.path().join("none")).unwrap().is_empty());
    }
}
