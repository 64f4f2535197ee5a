//! Backup files (docs/internals/backup.md), created by a separate process: its memory and CPU use do not affect etcd and
//! the supervisor.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::process::{ExitCode, Stdio};
use std::sync::Arc;

use futures::stream::{self, BoxStream, StreamExt as _};
use quorate_api::member::SegmentPart;
use quorate_backup::Error;
use quorate_backup::changes::{Leases, since};
use quorate_backup::full::{Identity, of_database, segment, willing};
use quorate_link::causes::chain;
use quorate_link::etcd::EtcdClient;
use quorate_link::options::Options;
use quorate_snapshot::timeline::Timeline;
use rustix::process::{Resource, Rlimit, getrlimit, nice, setrlimit};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, ChildStdout};
use tonic::Status;

use crate::volume::Volume;
use crate::{rescue, sample, subprocess};

/// The hidden subcommand.
pub const SUBCOMMAND: &str = "__segment";
/// Exit code if etcd cannot provide the changes any more and a full backup is needed.
const GAP: u8 = 3;
/// Size of one part of the stream.
const PART: usize = 256 << 10;
/// Memory limit of the process: the largest response of etcd (256 MiB), and as much again while it is decoded.
const MEMORY: u64 = 640 << 20;

/// The input of the process: JSON on its standard input.
#[derive(Serialize, Deserialize)]
struct SegmentJob {
    options: Options,
    epoch: u32,
    after: Option<u64>,
    /// A member without a leader is read as it is.
    #[serde(default)]
    alone: bool,
    #[serde(default)]
    times: Timeline,
    /// A database file that is read instead of etcd.
    #[serde(default)]
    database: Option<String>,
}

/// Starts the process and returns its output as a stream.
pub(crate) async fn made(
    options: &Arc<Options>,
    epoch: u32,
    after: Option<u64>,
    alone: bool,
    times: Timeline,
) -> Result<BoxStream<'static, Result<SegmentPart, Status>>, Status> {
    started(&SegmentJob { options: Options::clone(options), epoch, after, alone, times, database: None })
        .await
}

/// The same for everything that the log of a fenced member has.
pub(crate) async fn of_fenced(
    options: &Arc<Options>,
    epoch: u32,
) -> Result<BoxStream<'static, Result<SegmentPart, Status>>, Status> {
    let replayed =
        rescue::of_fenced(options).await.map_err(|reason| Status::unavailable(reason.to_string()))?;
    let (options, database) = (Options::clone(options), Some(replayed.database()));
    let order = SegmentJob { options, epoch, after: None, alone: true, times: Timeline::default(), database };
    // The copy lives as long as the stream.
    Ok(started(&order).await?.inspect(move |_| _ = &replayed).boxed())
}

async fn started(order: &SegmentJob) -> Result<BoxStream<'static, Result<SegmentPart, Status>>, Status> {
    let failed = |error: io::Error| Status::internal(format!("cannot run the backup process: {error}"));
    let order = serde_json::to_vec(order).map_err(|error| failed(error.into()))?;
    let mut child = subprocess::command()
        .map_err(failed)?
        .arg(SUBCOMMAND)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .map_err(failed)?;
    if let Some(mut input) = child.stdin.take() {
        input.write_all(&order).await.map_err(failed)?;
    }
    let output = child.stdout.take().ok_or_else(|| failed(io::ErrorKind::BrokenPipe.into()))?;
    Ok(stream::unfold(Some((child, output)), |running| async {
        let (mut child, mut output) = running?;
        match part(&mut output).await {
            Ok(data) if !data.is_empty() => Some((Ok(SegmentPart { data }), Some((child, output)))),
            Ok(_) => ended(&mut child).await.err().map(|status| (Err(status), None)),
            Err(error) => Some((Err(Status::internal(error.to_string())), None)),
        }
    })
    .boxed())
}

async fn part(output: &mut ChildStdout) -> io::Result<Vec<u8>> {
    let mut data = Vec::with_capacity(PART);
    output.take(PART as u64).read_to_end(&mut data).await?;
    Ok(data)
}

/// Waits for the process to exit. If it failed, the error contains what it wrote to standard error.
async fn ended(child: &mut Child) -> Result<(), Status> {
    let mut text = String::new();
    if let Some(mut errors) = child.stderr.take() {
        // If standard error cannot be read, only the exit status is reported.
        let _ = errors.read_to_string(&mut text).await;
    }
    let status = child.wait().await.map_err(|error| Status::internal(error.to_string()))?;
    let text = text.trim();
    match status.code() {
        Some(0) => Ok(()),
        Some(code) if code == i32::from(GAP) => Err(Status::out_of_range(text)),
        _ => Err(Status::unavailable(format!("the backup process failed ({status}): {text}"))),
    }
}

/// Entry point of the process.
pub async fn run() -> ExitCode {
    let failed = match make().await {
        Ok(()) => return ExitCode::SUCCESS,
        Err(error) => error,
    };
    let _ = writeln!(io::stderr(), "{}", chain(&failed));
    ExitCode::from(if matches!(failed, Error::Gap { .. }) { GAP } else { 1 })
}

async fn make() -> Result<(), Error> {
    let io = |name: &str| {
        let name = name.to_owned();
        move |source| Error::Io { name, source }
    };
    limit().map_err(io("/proc/self"))?;
    let mut order = Vec::new();
    io::stdin().read_to_end(&mut order).map_err(io("standard input"))?;
    let SegmentJob { options, epoch, after, alone, times, database } =
        serde_json::from_slice(&order).map_err(|error| io("standard input")(error.into()))?;
    let identity = Identity {
        federation: uuid::Uuid::from_u128(options.uid.0),
        epoch,
        ..Identity::of(0, options.slot.site.to_string())
    };
    // Bypasses the line buffer of the standard output.
    let out = io::stdout().as_fd().try_clone_to_owned().map_err(io("standard output"))?;
    let out = File::from(out);
    if let Some(name) = database {
        let file = File::open(&name).map_err(io(&name))?;
        return of_database(&identity, &file, out).map_err(|source| Error::File { name, source });
    }
    let client: EtcdClient = sample::client(&options).await.ok_or_else(|| {
        let source = io::Error::other("the certificates of the member cannot be used");
        Error::Io { name: options.certificates.client_cert.display().to_string(), source }
    })?;
    // The connection first: its handshake has a time limit that a busy machine can exceed at a low priority. If it fails,
    // the backup reports it.
    let _ = client.status().await;
    nice(10).map_err(|error| io("/proc/self")(error.into()))?;
    let volume = Volume::new(options.volume.clone(), options.outside_mark.clone());
    // etcd's database file is on this volume: it is read directly instead of through etcd.
    let client = client.with_data(&volume.data());
    let client = if alone && after.is_none() { willing(&client).await?.0 } else { client };

    match after {
        None => segment(&client, &identity, ("standard output".to_owned(), out), times, &|_, _| {})
            .await
            .map(drop),
        // This process has no other work, so a full pipe may block it.
        Some(after) => {
            let path = volume.root().join("leases.json");
            let before = Leases::read(&path);
            let mut known = before.clone();
            since(&client, &identity, after, out, &mut known, times).await?;
            if known != before
                && let Err(error) = known.write(&path)
            {
                // The next run asks etcd for the leases again.
                tracing::debug!(%error, "cannot write {}", path.display());
            }
            Ok(())
        }
    }
}

/// Makes this process the first candidate of the OOM killer, and limits its memory.
fn limit() -> io::Result<()> {
    std::fs::write("/proc/self/oom_score_adj", "1000")?;
    let before = getrlimit(Resource::Data);
    setrlimit(Resource::Data, Rlimit { current: Some(MEMORY), ..before })?;
    Ok(())
}
