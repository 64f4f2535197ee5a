//! `quorate snapshot job`: the subprocess of an agent. The commands for people do the work.

use std::process::ExitCode;
use std::sync::Arc;

use quorate_agent::local_backups::child::{Answer, Job};
use quorate_backup::export::{Seed, compact};
use quorate_backup::prune::{Request, verify_and_prune};
use quorate_backup::remote::Silent;

use super::encryption::PrivateKeys;
use super::source::Source;
use super::when::{self, When};
use super::{prune, stage};
use crate::cmd::Outcome;
use crate::failure::{Exit, Failure};
use crate::output::{json, print};

/// Do one job of an agent, and print its result as JSON
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshot job '{\"pack\": {\"place\": \"/var/backups\", \"of\": \"NAME\", \"file\": \"all.qseg\"}}'")]
pub(super) struct Args {
    /// The job, as JSON
    #[arg(value_name = "JSON", value_parser = |text: &str| serde_json::from_str::<Job>(text))]
    job: Job,
}

async fn work(job: Job) -> Result<Answer, Failure> {
    match job {
        Job::Prune { place, of, keep_changes_hours, max_bytes } => {
            let request = Request {
                url: &place,
                of: Some(&of),
                newest: None,
                max_bytes,
                changes_hours: Some(keep_changes_hours),
                identities: &PrivateKeys::default().with("")?,
                dry_run: false,
            };
            verify_and_prune(request, Box::new(Silent))
                .await
                .map_err(|error| prune::failure(&place, error))?;
        }
        Job::Stage { place, state, file } => {
            let at = state
                .at
                .as_deref()
                .map(when::time)
                .transpose()
                .map_err(|why| Failure::message(Exit::Usage, why))?;
            let mut seed = Seed { quota: state.quota, ..Seed::default() };
            if let Some(place) = state.users_from {
                let present = Source::new(place, state.of.clone(), When::default());
                let read = async { present.outline(present.find().await?).await }.await;
                let unknown = |failure: Failure| {
                    let way = "with spec.restore.earlierUsers the backup keeps its own ones";
                    Failure::message(
                        Exit::Usage,
                        format!("the present users cannot be read: {}; {way}", failure.causes()),
                    )
                };
                seed.accounts = Some(read.map_err(unknown)?.accounts);
            }
            let source =
                Source::new(place, state.of, When { revision: state.revision, at, epoch: state.epoch });
            return stage::build(source, file, state.raise_for_epoch, seed).await.map(Answer::Staged);
        }
        Job::Pack { place, of, file } => {
            let source = Source::new(place, Some(of), When::default());
            let found = source.find().await?;
            source
                .read(found, Arc::new(Silent), move |chain, until| compact(chain, &file, until, None))
                .await?;
        }
    }
    Ok(Answer::Done)
}

pub(super) async fn run(Args { job }: Args) -> Outcome {
    let answer = work(job).await.unwrap_or_else(|failure| Answer::Failed(failure.causes()));
    print(&json::json(&answer)?);
    Ok(ExitCode::SUCCESS)
}
