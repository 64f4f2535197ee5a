//! The end-to-end cases on one machine, in a folder for each subject. The name of a case is its path here.

mod backup;
mod bootstrap;
mod cli;
mod compat;
mod faults;
mod maintenance;
mod membership;
mod remedies;
mod security;
mod snapshot;
mod support;
mod tools;

use std::process::ExitCode;

use quorate_harness::case::{self, Cases};

fn all() -> impl Iterator<Item = &'static Cases> {
    let subjects = [
        backup::CASES,
        bootstrap::CASES,
        cli::CASES,
        compat::CASES,
        faults::CASES,
        maintenance::CASES,
        membership::CASES,
        remedies::CASES,
        security::CASES,
        snapshot::CASES,
        tools::CASES,
    ];
    subjects.into_iter().flatten()
}

fn main() -> anyhow::Result<ExitCode> {
    case::main(all())
}
