//! The subcommands, one file each. They contain no decisions: agents and members decide.

mod adopt;
mod agent;
mod apply;
mod ask;
mod bundle;
mod certs;
mod check_etcd;
mod check_ways;
mod client_urls;
mod completion;
mod confirm;
mod crds;
pub mod demo;
mod diff;
mod doctor;
mod endpoints;
pub mod explain;
mod gateway;
mod help;
mod install;
mod member;
mod members;
mod mesh;
mod own_folder;
mod past;
mod plan;
mod recover;
mod simulate;
mod snapshot;
mod snapshots;
mod space;
pub mod status;
mod target;
mod undo;
mod upgrade;
mod user;
mod validate;
mod version;

use std::ffi::OsString;
use std::future::Future;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Command, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::failure::{EXIT_CODES, Exit, Failure};

/// Run one etcd cluster across several Kubernetes clusters, availability zones or machines
#[derive(Debug, Parser)]
#[command(name = "quorate", version = version::short(), after_help = EXIT_CODES, disable_help_subcommand = true)]
#[command(propagate_version = true, subcommand_required = true, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Sub,
}

#[derive(Debug, Subcommand)]
enum Sub {
    Status(status::Args),
    Members(members::Args),
    Endpoints(endpoints::Args),
    User(user::Args),
    Plan(plan::Args),
    Apply(apply::Args),
    Diff(diff::Args),
    Simulate(simulate::Args),
    Upgrade(upgrade::Args),
    Space(space::Args),
    Certs(certs::Args),
    Snapshots(snapshots::Args),
    Undo(undo::Args),
    Recover(recover::Args),
    Promote(recover::promote::Args),
    Explain(explain::Args),
    Doctor(doctor::Args),
    SupportBundle(bundle::Args),
    Snapshot(snapshot::Args),
    Validate(validate::Args),
    Mesh(mesh::Args),
    Adopt(adopt::Args),
    Agent(agent::Args),
    Member(member::Args),
    /// Run three sites with a real etcd on this machine, to try out failures, moves and recovery
    #[command(after_help = "\
Examples:
  $ quorate demo
  $ quorate demo --once -o json")]
    Demo(demo::Args),
    Crds(crds::Args),
    #[command(hide = true)]
    Install(install::Args),
    #[command(hide = true)]
    OwnFolder(own_folder::Args),
    #[command(hide = true)]
    Gateway(gateway::Args),
    #[command(hide = true)]
    Ask(ask::Args),
    #[command(hide = true)]
    CheckEtcd(check_etcd::Args),
    #[command(hide = true)]
    CheckWays(check_ways::Args),
    Completion(completion::Args),
    Version(version::Args),
    Help(help::Args),
}

/// The result of a command.
type Outcome = Result<ExitCode, Failure>;

/// Runs the command that the arguments name.
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let args: Vec<OsString> = args.into_iter().collect();
    // This comes first: the process is about to exec etcd, and the other arguments are etcd's.
    if args.get(1).is_some_and(|arg| arg == quorate_member::process::helper::SUBCOMMAND) {
        let error = quorate_member::exec_etcd(args.into_iter().skip(2));
        return Failure::new(Exit::Bug, anyhow::Error::new(error).context("cannot execute etcd")).report();
    }
    if args.get(1).is_some_and(|arg| arg == quorate_member::segment::SUBCOMMAND) {
        let runtime = engine();
        return runtime
            .map_or_else(|failure| failure.report(), |r| r.block_on(quorate_member::segment::run()));
    }
    let program = args.first().map(OsString::as_os_str).map(Path::new);
    let (mut command, name) = (command(program), name(program));
    let matches = command.try_get_matches_from_mut(args);
    match matches.and_then(|mut matches| Cli::from_arg_matches_mut(&mut matches)) {
        Ok(cli) => run(cli.command, name).unwrap_or_else(|failure| failure.report()),
        Err(error) => {
            // clap returns help and version as errors too; all others are wrong arguments.
            let code = if error.use_stderr() { Exit::Usage as u8 } else { 0 };
            let _ = error.print();
            ExitCode::from(code)
        }
    }
}

fn run(command: Sub, name: &'static str) -> Outcome {
    match command {
        Sub::Status(args) => wait(status::run(args)),
        Sub::Members(args) => wait(members::run(args)),
        Sub::Endpoints(args) => wait(endpoints::run(args)),
        Sub::User(args) => wait(user::run(args)),
        Sub::Plan(args) => wait(plan::run(args)),
        Sub::Apply(args) => wait(apply::run(args)),
        Sub::Diff(args) => wait(diff::run(args)),
        Sub::Ask(args) => wait(ask::run(args)),
        Sub::CheckEtcd(args) => wait(check_etcd::run(args)),
        Sub::CheckWays(args) => wait(check_ways::run(args)),
        Sub::Simulate(args) => wait(simulate::run(args)),
        Sub::Upgrade(args) => wait(upgrade::run(args)),
        Sub::Space(args) => engine()?.block_on(space::run(args)),
        Sub::Certs(args) => wait(certs::run(args)),
        Sub::Snapshots(args) => wait(snapshots::run(args)),
        Sub::Undo(args) => engine()?.block_on(undo::run(args)),
        Sub::Recover(args) => engine()?.block_on(recover::run(args)),
        Sub::Promote(args) => engine()?.block_on(recover::promote::run(args)),
        Sub::Doctor(args) => wait(doctor::run(args)),
        Sub::SupportBundle(args) => wait(bundle::run(args)),
        Sub::Explain(args) => explain::run(&args),
        Sub::Snapshot(args) => engine()?.block_on(snapshot::run(args)),
        Sub::Validate(args) => validate::run(&args),
        Sub::Mesh(args) => wait(mesh::run(args)),
        Sub::Adopt(args) => wait(adopt::run(args)),
        Sub::Agent(args) => agent::run(&args),
        Sub::Member(args) => member::run(&args),
        Sub::Gateway(args) => wait(gateway::run(args)),
        Sub::Demo(_) => demo::run(),
        Sub::Crds(args) => crds::run(&args),
        Sub::Install(args) => install::run(&args),
        Sub::OwnFolder(args) => own_folder::run(&args),
        Sub::Completion(args) => Ok(completion::run(&args)),
        Sub::Version(args) => version::run(&args),
        Sub::Help(args) => help::run(&args, name),
    }
}

fn builder(threads: bool) -> tokio::runtime::Builder {
    let mut builder = if threads {
        tokio::runtime::Builder::new_multi_thread()
    } else {
        tokio::runtime::Builder::new_current_thread()
    };
    builder.enable_all();
    builder
}

fn runtime(threads: bool) -> Result<tokio::runtime::Runtime, Failure> {
    Ok(builder(threads).build()?)
}

/// For work on backups. Idle threads end soon: each keeps memory that other threads need to read large files.
fn engine() -> Result<tokio::runtime::Runtime, Failure> {
    Ok(builder(true).thread_keep_alive(Duration::from_millis(50)).build()?)
}

fn wait(work: impl Future<Output = Outcome>) -> Outcome {
    runtime(false)?.block_on(work)
}

/// The name of the call: `quorate`, or `kubectl quorate` as a plugin of kubectl.
fn name(program: Option<&Path>) -> &'static str {
    let plugin =
        program.and_then(Path::file_name).is_some_and(|name| name.to_string_lossy().starts_with("kubectl-"));
    if plugin { "kubectl quorate" } else { "quorate" }
}

/// The command line under the name of the call.
pub fn command(program: Option<&Path>) -> Command {
    let name = name(program);
    renamed(Cli::command().bin_name(name), name).override_help(help::first_page(name))
}

/// Replaces the name of the program in all examples.
fn renamed(command: Command, name: &str) -> Command {
    let help =
        command.get_after_help().map(|help| help.to_string().replace("$ quorate", &format!("$ {name}")));
    let command = match help {
        Some(help) => command.after_help(help),
        None => command,
    };
    command.mut_subcommands(|sub| renamed(sub, name))
}

#[cfg(test)]
mod tests;
