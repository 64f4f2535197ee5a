//! The folder with the credentials of an application. The application owns it and root renews it, so no link in it is followed.

use std::cell::RefCell;
use std::fs::File;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_core::users::layout::{Credentials, Files, Layout};
use quorate_link::durable;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

/// Opens a regular file that has no other name; none if it does not exist.
fn open(path: &Path) -> Result<Option<File>> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = match rustix::fs::open(path, flags, Mode::empty()) {
        Err(Errno::NOENT | Errno::NOTDIR) => return Ok(None),
        Err(Errno::LOOP) => bail!("{} is a symbolic link", path.display()),
        opened => File::from(opened.with_context(|| format!("cannot open {}", path.display()))?),
    };
    let metadata = file.metadata()?;
    ensure!(metadata.is_file(), "{} is not a regular file", path.display());
    ensure!(metadata.nlink() == 1, "{} is a hard link", path.display());
    Ok(Some(file))
}

/// The present credentials. A file that is not text counts as missing.
pub(super) fn read(folder: &Path) -> Result<Credentials> {
    let refusal = RefCell::new(open(&folder.join("endpoints")).err());
    let credentials = Layout::Standard.read(|name| {
        let file = open(&folder.join(name)).map_err(|error| refusal.replace(Some(error))).ok()??;
        std::io::read_to_string(file).ok()
    });
    refusal.into_inner().map_or(Ok(credentials), Err)
}

/// Writes the files with the owner of their folder, so that the application can still read them after a renewal.
pub(super) fn write(folder: &Path, files: &Files) -> Result<()> {
    // `username` is first: it tells whose files these are if the command is interrupted.
    for (name, text) in files.iter().rev() {
        let (path, secret) = (folder.join(name), matches!(name.as_str(), "tls.key" | "password"));
        durable::write_file(&path, text.as_bytes(), if secret { durable::PRIVATE } else { durable::PUBLIC })?;
        let file = open(&path)?.with_context(|| format!("{} was removed meanwhile", path.display()))?;
        if file.metadata()?.uid() == 0 {
            let owner = folder.metadata()?;
            fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
        }
    }
    if !files.contains_key("password") && folder.join("password").exists() {
        std::fs::remove_file(folder.join("password"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_linked_file_is_neither_read_nor_given_away() {
        let files = Files::from([("password".to_owned(), "secret".to_owned())]);
        for kind in ["symbolic link", "hard link"] {
            let (other, own) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
            write(other.path(), &files).unwrap();
            assert_eq!(read(other.path()).unwrap().password.as_deref(), Some("secret"));
            let link = if kind == "hard link" { std::fs::hard_link } else { std::os::unix::fs::symlink };
            link(other.path().join("password"), own.path().join("password")).unwrap();
            for result in [read(own.path()).map(drop), write(own.path(), &files)] {
                assert!(result.unwrap_err().to_string().ends_with(kind));
            }
        }
    }
}
