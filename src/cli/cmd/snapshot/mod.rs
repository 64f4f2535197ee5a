//! `quorate snapshot`: backups of any etcd, without an agent. Only `drill` starts an etcd.

mod compact;
mod diff;
mod drill;
pub(super) mod encryption;
pub(super) mod etcd;
mod export;
mod follow;
mod hand_over;
mod hash;
mod history;
mod import;
mod initial_cluster;
mod inspect;
mod job;
mod keep;
mod keys;
mod list;
mod prune;
mod restore;
mod save;
pub(super) mod source;
pub(super) mod stage;
mod verify;
pub(super) mod when;

use super::Outcome;

/// Back up, verify and restore any etcd, without an agent
#[derive(Debug, clap::Args)]
#[command(subcommand_required = true, arg_required_else_help = true)]
#[command(after_help = "\
SOURCE and PLACE are a file, a folder or a URL: s3://bucket/path, gs://bucket/path, az://container/path, file:///path.
Credentials come from the environment variables that the provider's own tools use. Backups of etcd-backup-restore can be
read directly; their files are never changed.")]
pub(super) struct Args {
    #[command(subcommand)]
    command: Sub,
}

#[derive(Debug, clap::Subcommand)]
enum Sub {
    Save(save::Args),
    Follow(follow::Args),
    Keep(keep::Args),
    List(list::Args),
    Keys(keys::Args),
    Get(keys::Get),
    History(history::Args),
    Diff(Box<diff::Args>),
    Inspect(inspect::Args),
    Verify(verify::Args),
    Drill(drill::Args),
    Hash(hash::Args),
    Restore(restore::Args),
    Compact(compact::Args),
    Export(export::Args),
    Import(import::Args),
    HandOver(hand_over::Args),
    Prune(prune::Args),
    #[command(hide = true)]
    Stage(stage::Args),
    #[command(hide = true)]
    Job(job::Args),
}

pub(super) async fn run(args: Args) -> Outcome {
    let outcome = match args.command {
        Sub::Save(args) => save::run(args).await,
        Sub::Follow(args) => follow::run(args).await,
        Sub::Keep(args) => Box::pin(keep::run(args)).await,
        Sub::Keys(args) => keys::run(args).await,
        Sub::Get(args) => keys::get(args).await,
        Sub::History(args) => history::run(args).await,
        Sub::Diff(args) => Box::pin(diff::run(*args)).await,
        Sub::Stage(args) => stage::run(args).await,
        Sub::Job(args) => Box::pin(job::run(args)).await,
        Sub::List(args) => list::run(args).await,
        Sub::Inspect(args) => inspect::run(args).await,
        Sub::Verify(args) => verify::run(args).await,
        Sub::Drill(args) => drill::run(args).await,
        Sub::Hash(args) => hash::run(args).await,
        Sub::Restore(args) => restore::run(args).await,
        Sub::Compact(args) => compact::run(args).await,
        Sub::Export(args) => export::run(args).await,
        Sub::Import(args) => import::run(args).await,
        Sub::HandOver(args) => hand_over::run(args).await,
        Sub::Prune(args) => prune::run(args).await,
    };
    quorate_backup::store::settled().await;
    outcome
}
