//! `quorate snapshot import`: converts a backup of etcd-backup-restore.

use std::process::ExitCode;
use std::sync::Arc;

use quorate_backup::full::Identity;
use quorate_backup::import::import;
use quorate_backup::location::Location;
use quorate_backup::remote::Meter;
use quorate_link::durable::sha256_hex;
use uuid::Uuid;

use super::etcd::failed;
use super::save::to_write;
use crate::cmd::Outcome;
use crate::output::print;
use crate::output::progress::Bar;

/// Convert a backup of etcd-backup-restore into one of quorate; the old one is not changed
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshot import s3://old/etcd-main s3://backups/main
  $ quorate snapshot import /var/old /var/backups --as 6f0c8d1e-0000-4000-8000-000000000001")]
pub(super) struct Args {
    /// Folder or URL of the old backup
    #[arg(value_name = "SOURCE")]
    source: String,
    /// Folder or URL of the new backup
    #[arg(value_name = "PLACE")]
    place: String,
    /// The backup to use, if there are several: a name in the column OF of `snapshot list`
    #[arg(long, value_name = "NAME")]
    of: Option<String>,
    /// Uid of the federation that will continue the backup [default: derived from the name of the source]
    #[arg(long = "as", value_name = "UID")]
    uid: Option<Uuid>,
}

pub(super) async fn run(args: Args) -> Outcome {
    let meter: Arc<dyn Meter> = Arc::new(Bar::start("importing"));
    let from = Location::open(&args.source).await.map_err(failed)?;
    let name = format!("{} {}", args.source, args.of.as_deref().unwrap_or_default());
    let made = u128::from_str_radix(sha256_hex(name.as_bytes()).get(..32).unwrap_or_default(), 16);
    let uid = args.uid.unwrap_or_else(|| Uuid::from_u128(made.unwrap_or_default()));
    let identity = Identity { federation: uid, ..Identity::of(0, "import".into()) };
    let store = to_write(&args.place, &identity).await?;
    let entries = import(&from, args.of.as_deref(), &store, &identity, &meter).await.map_err(failed)?;
    drop(meter);
    let last =
        entries.iter().filter_map(|entry| entry.segment.as_ref()).map(|segment| segment.last_rev).max();
    print(&format!(
        "{} files up to revision {} imported into {} as {uid}\n",
        entries.len(),
        last.unwrap_or(0),
        args.place
    ));
    Ok(ExitCode::SUCCESS)
}
