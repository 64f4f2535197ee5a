//! Finds the key pairs in the files of a tenant, and tries which ports admit them.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_link::pki::Pair;
use quorate_link::tls::pem;
use walkdir::WalkDir;

use crate::impostor::Port;

/// A reset can overtake the alert with which a server refuses.
const ATTEMPTS: usize = 20;

/// Copies of key pairs, which outlast a renewal.
pub struct KeyPairs {
    folder: tempfile::TempDir,
    /// Each with the file that it was found in.
    pub all: Vec<(PathBuf, Pair)>,
}

impl KeyPairs {
    /// Every key below these folders, with the certificate beside it.
    pub fn below(folders: &[PathBuf]) -> Result<Self> {
        let mut found = Self { folder: tempfile::tempdir()?, all: Vec::new() };
        let files = folders.iter().flat_map(WalkDir::new).flatten().map(walkdir::DirEntry::into_path);
        for key in files.filter(|path| path.extension().is_some_and(|ending| ending == "key")) {
            let copy = Pair::at(found.folder.path(), &found.all.len().to_string());
            fs::copy(&key, &copy.key)?;
            fs::copy(key.with_extension("crt"), &copy.cert)
                .with_context(|| format!("{} has no certificate", key.display()))?;
            found.all.push((key, copy));
        }
        Ok(found)
    }

    /// Those that a port admits. Only a TLS alert counts as a refusal, so that a closed port proves nothing.
    pub async fn admitted(&self, port: &Port) -> Result<Vec<&Path>> {
        // The handshake needs some root, and accepts any server.
        let is_root = |cert: &&PathBuf| pem::read(cert).and_then(|text| pem::roots(cert, &text)).is_ok();
        let roots =
            self.all.iter().map(|(_, pair)| &pair.cert).find(is_root).context("no CA of a supervisor")?;
        let mut admitted = Vec::new();
        for (origin, pair) in &self.all {
            for attempt in 1.. {
                match port.handshake(&rustls::version::TLS13, roots, pair).await {
                    Ok(_) => admitted.push(origin.as_path()),
                    Err(error) if format!("{error:#}").contains("received fatal alert") => {}
                    Err(error) if attempt == ATTEMPTS => {
                        return Err(error.context(format!("{} at {port:?}", origin.display())));
                    }
                    Err(_) => {
                        tokio::time::sleep(Duration::from_millis(100)).await;
                        continue;
                    }
                }
                break;
            }
        }
        Ok(admitted)
    }
}
