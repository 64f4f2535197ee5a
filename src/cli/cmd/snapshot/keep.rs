//! `quorate snapshot keep`: a continuous backup that runs unattended, within a share of its disk.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use axum::routing::get;
use quorate_backup::encryption::Identities;
use quorate_backup::follow::{Follow, Pace, WriteOutcome};
use quorate_backup::full::Identity;
use quorate_backup::history;
use quorate_backup::journal::{self, Journal};
use quorate_backup::location::Location;
use quorate_backup::prune::{Request, verify_and_prune};
use quorate_backup::remote::Silent;
use quorate_backup::room::Room;
use quorate_backup::store::Store;
use quorate_core::federation::spec::BackupSpec;
use quorate_link::backoff::Backoff;
use quorate_link::clock::Clock;
use quorate_link::durable;
use quorate_link::shutdown::Shutdown;
use quorate_snapshot::manifest::{Entry, Kind};

use super::encryption::PublicKeys;
use super::etcd::{Member, failed};
use super::follow::print_line;
use super::save::{identity, to_write};
use crate::cmd::Outcome;
use crate::failure::{Exit, Failure};

const SET_RETRY: Duration = Duration::from_secs(5);
const SET_RETRY_MAX: Duration = Duration::from_mins(10);
const METRIC: &str = "quorate_host_backup_age_seconds";

/// Back up into a folder as a service: like `follow`, and it also verifies, prunes and tries again after errors
///
/// It makes a full snapshot twice a day. The chart runs it for the etcd of the Kubernetes cluster itself.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshot keep /var/backups/etcd --endpoint http://127.0.0.1:2379 --metrics-port 2382")]
pub(super) struct Args {
    /// Folder of the backup, which is used for nothing else
    #[arg(value_name = "FOLDER")]
    folder: String,
    #[command(flatten)]
    member: Member,
    #[command(flatten)]
    keys: PublicKeys,
    /// Time between two incremental backups
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    every: u64,
    /// The most that the backups take of their disk
    #[arg(long, value_name = "PERCENT", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=80))]
    share: u64,
    /// Serve the age of the backup at /metrics of this port
    #[arg(long, value_name = "PORT")]
    metrics_port: Option<u16>,
    /// The address of that port
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1")]
    metrics_address: IpAddr,
}

pub(super) async fn run(args: Args) -> Outcome {
    if args.folder.contains("://") {
        return Err(Failure::message(Exit::Usage, "this command needs a folder")
            .hint("`quorate snapshot follow` writes to a bucket"));
    }
    durable::create_folder(args.folder.as_ref()).map_err(|error| Failure::new(Exit::Usage, error))?;
    let (shutdown, mut wait) = (Shutdown::new(), Backoff::new(SET_RETRY, SET_RETRY_MAX));
    shutdown.on_signals()?;
    // When a verified backup last had every change, in Unix seconds; 0 until this process has verified one.
    let complete_s = Arc::new(AtomicU64::new(0));
    if let Some(port) = args.metrics_port {
        let served =
            serve_age(SocketAddr::new(args.metrics_address, port), Arc::clone(&complete_s), &shutdown);
        served.await.map_err(|error| Failure::new(Exit::Usage, error))?;
    }
    while !shutdown.started() {
        let before = complete_s.load(Ordering::Relaxed);
        if let Err(failure) = Box::pin(args.one_set(&complete_s, &shutdown)).await {
            eprintln!("{failure}");
        }
        if complete_s.load(Ordering::Relaxed) > before {
            wait.reset();
        }
        let _ = tokio::time::timeout(wait.pause(), shutdown.signalled()).await;
    }
    Ok(ExitCode::SUCCESS)
}

async fn serve_age(
    address: SocketAddr,
    complete_s: Arc<AtomicU64>,
    shutdown: &Shutdown,
) -> anyhow::Result<()> {
    let listener = tokio::net::TcpListener::bind(address)
        .await
        .with_context(|| format!("cannot listen on {address}"))?;
    let metrics = move || {
        let age = match complete_s.load(Ordering::Relaxed) {
            0 => "+Inf".to_owned(),
            at => Clock::unix_seconds().saturating_sub(at).to_string(),
        };
        std::future::ready(format!(
            "# HELP {METRIC} Time since a verified backup had every change.\n# TYPE {METRIC} gauge\n{METRIC} {age}\n"
        ))
    };
    let router = axum::Router::new().route("/metrics", get(metrics));
    shutdown.spawn(quorate_agent::http::serve(listener, router, shutdown.clone()));
    Ok(())
}

/// Deletes what a killed process has left of an upload.
fn remove_partial_uploads(folder: &Path) -> std::io::Result<()> {
    let files = folder.join("data").read_dir().into_iter().flatten().flatten();
    files
        .filter(|file| file.file_name().as_encoded_bytes().contains(&b'#'))
        .try_for_each(|file| std::fs::remove_file(file.path()))
}

impl Args {
    /// Writes damaged manifests anew, from the entries that are left.
    async fn repair(&self, identity: &Identity) -> Result<(), quorate_backup::Error> {
        let store = Store::open(&self.folder)?;
        for folder in
            Path::new(&self.folder).join(journal::folder("")).read_dir().into_iter().flatten().flatten()
        {
            let federation = folder.file_name().to_string_lossy().into_owned();
            let mut journal = Journal::salvage(&store, &federation).await?;
            if journal.is_damaged() {
                eprintln!("warning: the manifest of {federation} is damaged, and is written anew");
                let epoch = journal.entries.iter().map(|entry| entry.epoch).max().unwrap_or(1);
                journal.repair(Entry { federation, epoch, ..identity.entry(Kind::Checkpoint, None) }).await?;
            }
        }
        Ok(())
    }

    /// Lists the folder; a full snapshot is as large as the `database` until there is one.
    async fn room(&self, database: u64) -> Result<(Room, Location), Failure> {
        let location = Location::open(&self.folder).await.map_err(failed)?;
        let (files, sizes) = (
            || location.backups.values().flatten(),
            rustix::fs::statvfs(&self.folder).context("cannot measure the disk")?,
        );
        let full = files()
            .filter(|file| file.full)
            .max_by_key(|file| file.created)
            .map_or(database, |file| file.size);
        let (disk, free) = (sizes.f_blocks * sizes.f_frsize, sizes.f_bavail * sizes.f_frsize);
        Ok((
            Room {
                disk,
                free,
                share: disk / 100 * self.share,
                used: files().map(|file| file.size).sum(),
                full,
            },
            location,
        ))
    }

    /// Verifies and prunes the backups of this etcd, and those from before a restore, of which the last set always stays.
    async fn prune(&self, own: &str, database: u64) -> Result<(), Failure> {
        let (room, location) = self.room(database).await?;
        for name in location.backups.keys() {
            let request = Request {
                url: &self.folder,
                of: Some(name),
                newest: None,
                max_bytes: Some(room.retained() / location.backups.len() as u64),
                changes_hours: Some(BackupSpec::KEEP_CHANGES_H),
                identities: &Identities::default(),
                dry_run: false,
            };
            match verify_and_prune(request, Box::new(Silent))
                .await
                .with_context(|| format!("{name} is not verified"))
            {
                Err(error) if name == own => return Err(error.into()),
                Err(error) => eprintln!("warning: {error:#}"),
                Ok(_) => {}
            }
        }
        Ok(())
    }

    /// Makes a full snapshot, and incremental backups until the next one is due.
    async fn one_set(&self, complete_s: &AtomicU64, shutdown: &Shutdown) -> Result<(), Failure> {
        let (client, begun) = (self.member.connect().await?, Clock::start());
        let mut identity = identity(&client, &self.keys).await?;
        client.barrier().await.context("etcd has no quorum")?;
        self.repair(&identity).await.map_err(failed)?;
        let database = client.status().await.context("etcd does not answer")?.db_size.cast_unsigned();
        let (name, (room, location)) = (identity.federation.to_string(), self.room(database).await?);
        if let Some(last) =
            location.backups.get(&name).into_iter().flatten().max_by_key(|file| (file.epoch, file.last))
        {
            let restored =
                history::differs(&client, &location, last).await.context("etcd does not answer")?;
            identity.epoch = u32::try_from(last.epoch + u64::from(restored)).unwrap_or(u32::MAX);
        }
        let no_room = |why| Failure::message(Exit::Usage, format!("{}: {why}", self.folder));
        if room.admits(room.full, database).is_err() && room.free > 2 * database {
            self.prune(&name, database).await?;
        }
        self.room(database).await?.0.admits(room.full, database).map_err(no_room)?;
        let store = to_write(&self.folder, &identity).await?;
        let folder = Path::new(&self.folder).join(journal::folder(&name));
        remove_partial_uploads(&folder)?;
        let (mut follow, entry) =
            Follow::begin(&client, &store, &identity, &|_, _| {}).await.map_err(failed)?;
        print_line(&entry);
        let mut changes = follow.changes().await.map_err(failed)?;
        let pace =
            Pace { every: Duration::from_secs(self.every), size: room.step().min(16 << 20), hash_each: 10 };
        // Changes get the time at which they are read, so they do not wait for the verification.
        let (pruned, mut written) =
            tokio::join!(self.prune(&name, database), follow.write(&mut changes, pace, shutdown.signalled()));
        pruned?;
        let (room, _) = self.room(database).await?;
        // With less, one full snapshot would follow the other.
        room.admits(room.full * 2, 0).map_err(no_room)?;
        let path = |entry: Entry| entry.segment.map(|file| folder.join(file.key));
        let mut files = Vec::from_iter(path(entry));
        loop {
            match written.map_err(failed)? {
                WriteOutcome::Written(entry) => files.extend(entry.and_then(|entry| path(*entry))),
                WriteOutcome::Broken(why) => {
                    return Err(Failure::message(Exit::Usage, format!("{why}; a full snapshot follows")));
                }
            }
            if let Some(gone) = files.iter().find(|file| !file.is_file()).map(|file| file.display()) {
                return Err(Failure::message(
                    Exit::Usage,
                    format!("{gone} is missing; a full snapshot follows"),
                ));
            }
            complete_s.store(Clock::unix_seconds(), Ordering::Relaxed);
            let (room, _) = self.room(database).await?;
            if shutdown.started() || room.is_tight() || begun.elapsed().as_secs() >= BackupSpec::FULL_S.into()
            {
                return Ok(());
            }
            room.admits(pace.size, 0).map_err(no_room)?;
            written = follow.write(&mut changes, pace, shutdown.signalled()).await;
        }
    }
}
