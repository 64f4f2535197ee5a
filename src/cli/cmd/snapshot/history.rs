//! `quorate snapshot history`: every version of a key that the backups have.

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::Arc;

use quorate_backup::remote::Meter;
use quorate_backup::work;
use quorate_link::clock::rfc3339;
use quorate_snapshot::keyspace::{Collector, Keyspace, Selection, scan};
use quorate_snapshot::moment::second;
use quorate_snapshot::timeline::Timeline;
use serde_json::json;

use super::etcd::failed;
use super::source::Source;
use crate::cmd::Outcome;
use crate::failure::Failure;
use crate::output::Plain;
use crate::output::keys::{KeyList, fields, printable};
use crate::output::progress::Bar;
use crate::output::table::bytes;

/// Show when a key was written and deleted
///
/// It reads all files of one epoch, up to the state that --at or --revision names.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshot history s3://backups/main /registry/namespaces/shop
  $ quorate snapshot history s3://backups/main /service/db/config --values -o json")]
pub(super) struct Args {
    #[command(flatten)]
    source: Source,
    /// The key
    key: OsString,
    /// Print the values too
    #[arg(long)]
    values: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
}

pub(super) async fn run(Args { source, key, values, output }: Args) -> Outcome {
    let (selection, found) = (Selection::Key(key.into_encoded_bytes()), source.find().await?);
    let epoch = found.as_ref().map(|found| found.moment.epoch);
    let until = found.as_ref().filter(|_| source.when.at.is_some()).map(|found| found.moment.revision);
    let until = until.or(source.when.revision).unwrap_or(u64::MAX);
    let (mut list, mut shown, mut gaps) = (KeyList::new(output), 0, Vec::new());
    let mut show = |mut versions: Keyspace, times: &Timeline| {
        while let Some(version) = versions.next_version().map_err(|error| source.damaged(error))? {
            if !(shown + 1..=until).contains(&version.mod_revision) {
                continue;
            }
            shown = version.mod_revision;
            let (seen, mut fields) = (times.time_of(shown).map(second), fields(&version, values));
            (fields["seen"], fields["deleted"]) =
                (json!(seen.map(|at| rfc3339(at.cast_unsigned()))), json!(version.deleted));
            let what = match values {
                _ if version.deleted => "deleted".to_owned(),
                true => format!("written: {}", printable(&version.value)),
                false => format!("written, {}", bytes(version.value.len() as u64)),
            };
            let seen = seen.map_or_else(|| "time unknown".to_owned(), |at| source.when.show(at));
            list.add(&version.key, &format!("revision {shown:<11} {seen:<27} {what}"), fields);
        }
        Ok::<(), Failure>(())
    };
    if let Some(found) = found {
        let (meter, mut covered): (Arc<dyn Meter>, _) = (Arc::new(Bar::strict("reading")), 0);
        let mut files = found.location.backup(source.of.as_deref()).map_err(failed)?.1.to_vec();
        files.sort_by_key(|file| (file.last, file.full));
        meter.total(files.iter().map(|file| file.size).sum());
        for file in files {
            if covered >= file.last.min(until) {
                continue;
            }
            let first = if file.full { file.oldest.unwrap_or(0) } else { file.first };
            gaps.extend((covered > 0 && first > covered + 1).then(|| [covered + 1, first - 1]));
            covered = file.last;
            let (artefact, selection) =
                (found.location.artefact(&file, &meter).await.map_err(failed)?, selection.clone());
            let read = work(move || {
                let (mut rows, sidecar) = (Collector::new(selection)?, artefact.sidecar()?);
                scan::of_file(&artefact, file.full, &mut |row| rows.add(row))?;
                Ok((rows.finish()?, sidecar.map_or_default(|sidecar| sidecar.times)))
            });
            let (versions, times) = read.await.map_err(|error| source.damaged(error))?;
            show(versions, &times)?;
        }
    } else {
        show(super::keys::read(&source, selection).await?.0, &Timeline::default())?;
    }
    list.finish(&json!({"gaps": gaps, "epoch": epoch}))?;
    if shown == 0 {
        eprintln!("the backups of this epoch have no version of that key");
    }
    if let Some(epoch) = epoch.filter(|epoch| *epoch > 1) {
        eprintln!(
            "this is epoch {epoch}, which began with a restore; --epoch {} shows the time before it",
            epoch - 1
        );
    }
    if let Some([_, last]) = gaps.last() {
        eprintln!("up to revision {last} the backups do not have every change");
    }
    Ok(ExitCode::SUCCESS)
}
