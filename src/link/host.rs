//! Translates errors of the operating system into reasons that name the path or address.

use std::error::Error;
use std::fmt::Display;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

use quorate_core::reason::{Code, Reason};

use crate::causes::chain;

/// The host fault behind an error; none if the operating system did not cause it.
pub fn problem(error: &(dyn Error + 'static)) -> Option<Reason> {
    let causes = std::iter::successors(Some(error), |&this| this.source());
    // Libraries wrap the error of the operating system in others of the same type.
    let codes = causes.filter_map(|this| this.downcast_ref::<io::Error>().map(code));
    codes.min_by_key(|code| *code == Code::HostFault).map(|code| Reason::new(code).detail(chain(error)))
}

/// The host fault behind an I/O error; `what` describes the failed operation and its path.
pub fn refused(what: impl Display, error: &io::Error) -> Reason {
    Reason::new(code(error)).detail(format!("{what}: {error}"))
}

fn code(error: &io::Error) -> Code {
    use io::ErrorKind as Kind;
    match error.kind() {
        Kind::StorageFull | Kind::QuotaExceeded => Code::DiskFull,
        Kind::ReadOnlyFilesystem | Kind::PermissionDenied => Code::StateNotWritable,
        _ => Code::HostFault,
    }
}

/// Whether a process can listen on this address now, or why not.
pub fn listens(address: SocketAddr) -> Result<(), Reason> {
    match TcpListener::bind(address) {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            Err(Reason::new(Code::PortInUse).detail(address.to_string()))
        }
        Err(error) => {
            Err(Reason::new(Code::HostFault).detail(format!("cannot listen on {address}: {error}")))
        }
    }
}

/// Whether the disk below a path is full.
pub fn full(path: &Path) -> Option<Reason> {
    /// Less free space than this counts as none: it holds one page of etcd's database, or some lines of its log.
    const ROOM: u64 = 64 * 1024;
    let disk = rustix::fs::statvfs(path).ok()?;
    let room = disk.f_bavail.saturating_mul(disk.f_frsize);
    let inodes = if free_inodes(path) == Some(0) { " (no inode is free)" } else { "" };
    (room < ROOM || !inodes.is_empty())
        .then(|| Reason::new(Code::DiskFull).detail(format!("{}{inodes}", path.display())))
}

/// How many more files the disk below a path can have; none if it does not count them.
pub fn free_inodes(path: &Path) -> Option<u64> {
    rustix::fs::statvfs(path).ok().filter(|disk| disk.f_files > 0).map(|disk| disk.f_favail)
}

/// The host fault that the last log lines of a process report, if any; `place` is where the process writes.
pub fn last_words(words: &str, place: &str) -> Option<Reason> {
    let code = match words.to_lowercase() {
        words if words.contains("no space left on device") => Code::DiskFull,
        words if words.contains("disk quota exceeded") => Code::DiskFull,
        words if words.contains("read-only file system") => Code::StateNotWritable,
        _ => return None,
    };
    Some(Reason::new(code).detail(place))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::durable;

    #[test]
    fn a_full_or_read_only_disk_is_reported_with_its_path() {
        let refused = |kind: io::ErrorKind| {
            let path = std::path::PathBuf::from("/state/record.json");
            problem(&durable::Error::Io { action: "write", path, source: kind.into() })
        };
        let full = refused(io::ErrorKind::StorageFull).unwrap();
        assert_eq!(full.code, Code::DiskFull);
        assert!(full.detail.as_ref().unwrap().starts_with("cannot write /state/record.json: "), "{full:?}");
        assert_eq!(refused(io::ErrorKind::ReadOnlyFilesystem).unwrap().code, Code::StateNotWritable);
        assert_eq!(refused(io::ErrorKind::Other).unwrap().code, Code::HostFault);
        let reason = super::refused("cannot open /x", &io::ErrorKind::PermissionDenied.into());
        assert!(reason.to_string().contains("cannot open /x: "), "{reason}");
        assert_eq!(problem(&durable::Error::Checksum { path: "/x".into() }), None);
        let words = r#"{"level":"fatal","error":"write /v/0.wal: no space left on device"}"#;
        assert_eq!(last_words(words, "/v").unwrap().code, Code::DiskFull);
        assert_eq!(last_words("shutting down", "/v"), None);
        assert_eq!(super::full(tempfile::tempdir().unwrap().path()), None);
    }

    #[test]
    fn a_port_in_use_is_reported_with_its_address() {
        let holder = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = holder.local_addr().unwrap();
        let reason = listens(address).unwrap_err();
        assert_eq!((reason.code, reason.detail), (Code::PortInUse, Some(address.to_string().into())));
        drop(holder);
        listens(address).unwrap();
        // An address that is not of this host.
        assert_eq!(listens("192.0.2.1:1".parse().unwrap()).unwrap_err().code, Code::HostFault);
    }
}
