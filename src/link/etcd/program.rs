//! Finds the program of a version of etcd on this host, and checks it.

use std::path::{Path, PathBuf};

use quorate_core::federation::observed::Version;
use quorate_core::reason::{Code, Reason};
use tokio::process::Command;

use super::convert;
use super::flags::{self, Minor};
use crate::host;

/// A program that may be started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Program {
    /// Where it is.
    pub path: PathBuf,
    /// Its minor.
    pub minor: Minor,
    /// The version that it reports.
    pub version: Version,
}

/// Why there is no such program.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// This version of etcd is not installed.
    #[error("no etcd {version} in {}; install it there, or name another folder in etcdDir", folder.display())]
    NoBinary {
        /// The requested version.
        version: String,
        /// The folder that was searched.
        folder: PathBuf,
    },
    /// The program does not report its version.
    #[error("{} does not run", path.display())]
    Version {
        /// The program.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The program is another version.
    #[error("{} is etcd {found}, {wanted} was asked for; install that version, or change spec.version", path.display())]
    OtherVersion {
        /// The program.
        path: PathBuf,
        /// The version that it reports.
        found: String,
        /// The requested version.
        wanted: String,
    },
    /// The version lacks required fixes.
    #[error("{} is etcd {found}, which is too old; install {oldest} or a later patch of it", path.display())]
    TooOld {
        /// The program.
        path: PathBuf,
        /// The version that it reports.
        found: String,
        /// The oldest supported patch release.
        oldest: String,
    },
    /// The minor is not supported.
    #[error(transparent)]
    Minor(#[from] flags::Error),
}

impl Error {
    /// The reason that the status shows for the host of this site.
    pub fn problem(&self) -> Reason {
        match self {
            Self::NoBinary { version, folder } => {
                Reason::new(Code::EtcdMissing).detail(format!("{version} in {}", folder.display()))
            }
            Self::OtherVersion { path, found, wanted } => Reason::new(Code::EtcdOtherVersion)
                .detail(format!("{} is {found}, {wanted} is asked for", path.display())),
            Self::TooOld { path, found, oldest } => Reason::new(Code::EtcdTooOld)
                .detail(format!("{} is {found}, the oldest that will do is {oldest}", path.display())),
            Self::Version { .. } | Self::Minor(_) => {
                let other = || Reason::new(Code::HostFault).detail(self.to_string());
                host::problem(self).unwrap_or_else(other)
            }
        }
    }
}

/// Finds the etcd of a version (`3.6` or `3.6.16`): `<folder>/etcd-<version>/etcd`, then `<folder>/etcd-<minor>/etcd`,
/// then `<folder>/etcd`.
pub async fn find(folder: &Path, version: &str) -> Result<Program, Error> {
    let wanted: Minor = version.parse()?;
    let candidates = [format!("etcd-{version}/etcd"), format!("etcd-{wanted}/etcd"), "etcd".to_owned()];
    let Some(path) = candidates.into_iter().map(|path| folder.join(path)).find(|path| path.is_file()) else {
        return Err(Error::NoBinary { version: version.to_owned(), folder: folder.to_owned() });
    };
    let output = Command::new(&path).arg("--version").env_clear().kill_on_drop(true).output().await;
    let output = output.map_err(|source| Error::Version { path: path.clone(), source })?;
    let text = String::from_utf8_lossy(&output.stdout);
    let found = text.lines().find_map(|line| line.strip_prefix("etcd Version:")).unwrap_or_default().trim();
    let fits = found.parse::<Minor>().is_ok_and(|minor| minor == wanted)
        && (version.split('.').count() < 3 || version == found);
    let found = found.to_owned();
    if !fits {
        return Err(Error::OtherVersion { path, found, wanted: version.to_owned() });
    }
    let oldest = wanted.oldest_patch();
    // A pre-release such as 3.6.0-rc.1 is older than the patch itself. Its patch does not parse as a number, so it is
    // refused.
    let number = found.splitn(3, '.').nth(2).and_then(|patch| patch.parse::<u32>().ok());
    if number.is_none_or(|number| number < oldest) {
        return Err(Error::TooOld { path, found, oldest: format!("{wanted}.{oldest}") });
    }
    Ok(Program { path, minor: wanted, version: convert::version(&found) })
}
