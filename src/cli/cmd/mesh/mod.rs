//! `quorate mesh`: sets up and changes a mesh.

mod cluster;
mod connect;
mod init;
mod install;
mod invite;
mod join;
mod sites_file;

use clap::Subcommand;

pub(super) use self::install::diagnose;
use super::Outcome;

/// The trust domain of a mesh whose operator names none.
const TRUST_DOMAIN: &str = "quorate.internal";

/// Set up the mesh: agents in Kubernetes clusters, root certificates, and trust between sites
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A mesh of three Kubernetes clusters:
  $ quorate mesh install --context east --context west --context north

A machine beside those clusters:
  vm$ quorate mesh init --site vm --address 192.0.2.7 --export vm.json
  $ quorate mesh add --machine vm.json --via east
  vm$ quorate mesh join mesh.json

A mesh of two machines:
  east$ quorate mesh init --site east --trust-domain example.com --address 10.0.1.1
  west$ quorate mesh init --site west --trust-domain example.com --address 10.0.2.1 --mesh <id that east printed>
  east$ quorate mesh invite --config /etc/quorate/quorate.yaml
  west$ quorate mesh accept --config /etc/quorate/quorate.yaml <token that east printed>")]
pub(super) struct Args {
    #[command(subcommand)]
    command: Sub,
}

#[derive(Debug, Subcommand)]
enum Sub {
    Install(install::Install),
    Add(install::Add),
    Remove(install::Remove),
    Init(init::Args),
    Join(join::Args),
    Connect(connect::Args),
    Invite(invite::Invite),
    Accept(invite::Accept),
}

pub(super) async fn run(args: Args) -> Outcome {
    let Args { command } = args;
    match command {
        Sub::Install(args) => Box::pin(install::install(args)).await,
        Sub::Add(args) => Box::pin(install::add(args)).await,
        Sub::Remove(args) => Box::pin(install::remove(args)).await,
        Sub::Init(args) => init::run(&args),
        Sub::Join(args) => join::run(args).await,
        Sub::Connect(args) => connect::run(args).await,
        Sub::Invite(args) => invite::invite(args).await,
        Sub::Accept(args) => invite::accept(args).await,
    }
}
