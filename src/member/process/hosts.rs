//! A hosts file of its own for a joining etcd, so that members need no DNS records (docs/internals/networking.md).
//!
//! etcd compares peer URLs by their addresses while it joins, and loses half a minute over a name that has none. It
//! never dials these addresses, because its supervisor carries the traffic.

use std::fmt::Write as _;
use std::io;
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_core::id::PeerUrl;
use quorate_link::durable;
use quorate_link::transport::way::resolves;
use rustix::mount::{MountPropagationFlags, mount_bind, mount_change};
use rustix::thread::{CapabilitySet, UnshareFlags};

/// The variable that names the file to the helper.
pub(crate) const VARIABLE: &str = "QUORATE_HOSTS";
const HOSTS: &str = "/etc/hosts";
/// A machine without DNS may get no answer at all.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Those of the URLs whose names do not resolve.
pub(crate) async fn unresolved<'a>(urls: impl Iterator<Item = &'a PeerUrl>) -> Vec<PeerUrl> {
    let missing =
        async |url: &PeerUrl| (!resolves(url.0.split_once("://")?.1, TIMEOUT).await).then(|| url.clone());
    futures::future::join_all(urls.map(missing)).await.into_iter().flatten().collect()
}

/// Whether this process may give etcd a hosts file, as root on a machine may.
pub(crate) fn may_mount() -> bool {
    rustix::thread::capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::SYS_ADMIN))
}

/// Writes a copy of the hosts file to a folder, in which each URL has an address of the discard prefix (RFC 6666).
pub(crate) fn write(folder: &Path, urls: &[PeerUrl]) -> Result<PathBuf, durable::Error> {
    let (path, mut text) = (folder.join("hosts"), std::fs::read_to_string(HOSTS).unwrap_or_default() + "\n");
    for (number, url) in (1..).zip(urls) {
        let _ = writeln!(text, "{} {}", Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, number), url.host());
    }
    durable::write_file(&path, text.as_bytes(), durable::PUBLIC).map(|_| path)
}

/// Makes a file the hosts file of the calling thread, and of the program that it becomes.
pub(super) fn mount(file: &Path) -> io::Result<()> {
    #[expect(deprecated, reason = "it is unsound only with the flag FILES")]
    rustix::thread::unshare(UnshareFlags::NEWNS)?;
    // Disks that the host mounts or unmounts later still do so here, and nothing goes the other way.
    mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?;
    Ok(mount_bind(file, HOSTS)?)
}
