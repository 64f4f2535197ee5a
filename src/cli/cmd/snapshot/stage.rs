//! `quorate snapshot stage`: builds and verifies the data of a seed. A running agent of 0.3 calls it after its program
//! was replaced; later ones send a job.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use quorate_backup::export::{self, Seed, Seeded};
use quorate_backup::remote::Silent;
use quorate_core::backup::{Needs, StagedData};
use quorate_core::id::{Epoch, Revision};
use quorate_core::restart::upgrade::minor;
use quorate_snapshot::moment::Moment;
use quorate_snapshot::restore::BUMP;

use super::source::Source;
use crate::cmd::Outcome;
use crate::failure::Failure;
use crate::output::{json, print};

/// Write exactly the requested state as one file, and print what it is
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshot stage s3://backups/main seed.qseg --revision 4711 --raise-for-epoch 2")]
pub(super) struct Args {
    #[command(flatten)]
    source: Source,
    /// File to write, with the extension .qseg
    file: PathBuf,
    /// Continue after all revisions of the epochs before this one, and of all backup files
    #[arg(long, value_name = "NUMBER")]
    raise_for_epoch: Option<u64>,
}

pub(super) async fn run(Args { source, file, raise_for_epoch }: Args) -> Outcome {
    print(&json::json(&build(source, file, raise_for_epoch, Seed::default()).await?)?);
    Ok(ExitCode::SUCCESS)
}

pub(in crate::cmd) async fn build(
    source: Source,
    file: PathBuf,
    raise_for_epoch: Option<u64>,
    seed: Seed,
) -> Result<StagedData, Failure> {
    source.when.in_the_past()?;
    let found = source.at(&source.when).find().await?;
    let (moment, (epoch, highest)) =
        found.as_ref().map_or_default(|found| (Some(found.moment), found.highest));
    // Each epoch of which this place has no backup has raised the revisions too.
    let floor = raise_for_epoch.map_or(0, |new| highest + new.saturating_sub(epoch + 1).min(BUMP) * 2 * BUMP);
    let seed = Seed { floor, ..seed };
    let Seeded { built, size, storage_version } = source
        .read(found, Arc::new(Silent), move |chain, until| export::seed(chain, &file, until, &seed))
        .await?;
    let revision = built.revision;
    let guess = super::source::guessed(&built).map_or_default(|guess| format!("; {guess}"));
    let state = moment.map_or_else(
        || format!("revision {revision}"),
        |moment| source.when.describe(Moment { revision, ..moment }),
    );
    Ok(StagedData {
        uid: source.of.as_ref().and_then(|of| of.parse().ok()),
        reach: (Epoch(moment.unwrap_or_default().epoch), Revision(revision.cast_signed())),
        text: format!("{state}, from {}{guess}", source.name()).into(),
        needs: Some(Needs { minor: storage_version.as_deref().map(minor), size }),
        users: None,
    })
}
