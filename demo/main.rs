//! The program that `quorate demo` runs.

use std::process::ExitCode;

use clap::Parser;
use quorate_cli::cmd::demo::{Args, QUORATE};
use quorate_cli::failure::Failure;

/// Run three sites with a real etcd on this machine, to try out failures, moves and recovery
#[derive(Debug, Parser)]
#[command(name = "quorate-demo")]
struct Demo {
    #[command(flatten)]
    args: Args,
}

fn run() -> anyhow::Result<ExitCode> {
    let Demo { args } = Demo::parse();
    let beside = std::env::current_exe()?.with_file_name("quorate");
    let quorate = std::env::var_os(QUORATE).map_or(beside, Into::into);
    anyhow::ensure!(
        quorate.is_file(),
        "there is no {}; start the demo with `quorate demo`",
        quorate.display()
    );
    tokio::runtime::Runtime::new()?.block_on(quorate_demo::run(args, quorate))
}

fn main() -> ExitCode {
    run().unwrap_or_else(|error| Failure::from(error).report())
}
