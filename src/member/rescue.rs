//! Recovers the data of a surviving member (docs/internals/agreement.md). An isolated etcd replays the member's log to the
//! last entry, on a copy of its archived directory. The resulting database is the initial data of a new cluster.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use quorate_core::reason::{Code, Reason};
use quorate_link::causes::chain;
use quorate_link::etcd::program::{self, Program};
use quorate_link::host;
use quorate_link::options::Options;
use quorate_snapshot::{seal, wal};

use crate::guard::{Permit, StartMode};
use crate::process::child::Child;
use crate::process::command;
use crate::process::logs::Logs;
use crate::sample;
use crate::volume::Volume;

/// A copy of a data directory whose log was replayed.
pub(crate) struct Replayed(Volume);

impl Replayed {
    fn file(&self) -> PathBuf {
        self.0.data().join("member/snap/db")
    }

    /// The path of its database, which ends with a checksum like a snapshot.
    pub(crate) fn database(&self) -> String {
        self.file().display().to_string()
    }
}

/// Removes the copy.
impl Drop for Replayed {
    fn drop(&mut self) {
        if let Err(error) = remove(self.0.root()) {
            tracing::warn!(%error, "cannot remove {}, which is no longer needed", self.0.root().display());
        }
    }
}

fn remove(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let (entry, to) = (entry?, to.to_owned());
        let to = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &to)?;
        } else {
            fs::copy(entry.path(), to)?;
        }
    }
    Ok(())
}

/// Copies a data directory from the archive of a volume, and replays its log there.
pub(crate) async fn replayed(
    options: &Options,
    volume: &Volume,
    permit: &Permit,
    folder: &str,
    log: File,
) -> Result<Replayed, Reason> {
    let from = volume.archive().join(folder);
    if !volume.archived().unwrap_or_default().iter().any(|known| known == folder) {
        return Err(unreplayed(&from, "it does not exist"));
    }
    replay(options, permit, (&from, volume.root().join("rescue")), log).await
}

/// The same for the directory of a fenced member, which is still in its place (rule I26).
pub(crate) async fn of_fenced(options: &Options) -> Result<Replayed, Reason> {
    let volume = Volume::new(options.volume.clone(), options.outside_mark.clone());
    let failed = |error: &(dyn std::error::Error + 'static)| unreplayed(&volume.data(), &chain(error));
    let grant = volume.grant().map_err(|error| failed(&error))?;
    let known = grant.zip(volume.incarnation().map_err(|error| failed(&error))?);
    let (grant, incarnation) = known.ok_or_else(|| unreplayed(&volume.data(), "it belongs to no member"))?;
    let log = Logs::new(volume.etcd_log()).open().map_err(|error| failed(&error))?;
    let permit = Permit { how: StartMode::Resume, incarnation, grant };
    replay(options, &permit, (&volume.data(), volume.root().join("replay")), log).await
}

fn unreplayed(from: &Path, why: &str) -> Reason {
    Reason::new(Code::HostFault).detail(format!("cannot replay the log of {}: {why}", from.display()))
}

async fn replay(
    options: &Options,
    permit: &Permit,
    (from, scratch): (&Path, PathBuf),
    log: File,
) -> Result<Replayed, Reason> {
    let failed = |why: String| unreplayed(from, &why);
    let scratch = Replayed(Volume::new(scratch, PathBuf::new()));
    let (begin, end) = (from.join("member"), scratch.0.data().join("member"));
    let place = scratch.0.root().to_owned();
    let copied = tokio::task::spawn_blocking(move || {
        remove(&place).and_then(|()| copy(&begin, &end)).map_err(|error| error.to_string())?;
        wal::commit_all(&end.join("wal")).map_err(|error| chain(&error))
    });
    let facts = copied.await.map_err(|error| error.to_string()).flatten().map_err(&failed)?;
    let last = facts.ok_or_else(|| failed("it has no log".to_owned()))?.index;
    let Program { path: etcd, minor, .. } = program::find(&options.etcd_dir, &permit.grant.settings.version)
        .await
        .map_err(|error| error.problem())?;
    let args = command::arguments(options, &scratch.0, minor, permit).map_err(|error| error.problem())?;
    let client = free().map_err(|error| failed(error.to_string()))?;
    let peer = free().map_err(|error| failed(error.to_string()))?;
    let child = Child::spawn(&etcd, &alone(args, client, peer), log)
        .map_err(|error| host::refused(format_args!("cannot start {}", etcd.display()), &error))?;
    let done = applied(options, client, last, child).await.map_err(&failed)?;
    tracing::info!(folder = %from.display(), index = last, status = %done, "the log was replayed");
    let file = scratch.file();
    let sealed = tokio::task::spawn_blocking(move || {
        seal::append(&File::options().read(true).write(true).open(file)?)
    });
    let sealed = sealed.await.map_err(io::Error::other).flatten();
    sealed.map_err(|error| failed(error.to_string()))?;
    Ok(scratch)
}

/// A free port on the loopback address, of IPv6 if the host has no other.
pub(crate) fn free() -> io::Result<SocketAddr> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
        .or_else(|_| TcpListener::bind((Ipv6Addr::LOCALHOST, 0)))?
        .local_addr()
}

/// Arguments for the same etcd in isolation: on random loopback ports, and without the other members of its old
/// cluster, from which it would request data.
fn alone(args: Vec<String>, client: SocketAddr, peer: SocketAddr) -> Vec<String> {
    let ours = ["listen-", "feature-gates", "experimental-", "corrupt-check", "compact-hash"];
    let stays = |arg: &String| !ours.iter().any(|flag| arg.trim_start_matches("--").starts_with(flag));
    let own = [
        format!("--listen-client-urls=https://{client}"),
        format!("--listen-peer-urls=https://{peer}"),
        "--force-new-cluster=true".to_owned(),
    ];
    args.into_iter().filter(stays).chain(own).collect()
}

/// Waits until etcd has applied everything up to an index, and stops it gracefully, so that the file contains all of
/// it.
async fn applied(options: &Options, at: SocketAddr, index: u64, mut child: Child) -> Result<String, String> {
    let client =
        sample::client_at(options, at).await.ok_or("the certificates of the member cannot be used")?;
    let there = child.until(&client, |status| status.applied_index >= index).await;
    there.map_err(|error| chain(&error))?;
    child.stop().await.map(|status| status.to_string()).map_err(|error| error.to_string())
}
