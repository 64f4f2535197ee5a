//! Untrusted certificates and bad input against a running agent: each causes one clear error with place and remedy, no
//! data are lost, no client gets access, and another federation of the same agent continues.

mod data;
mod host;
mod house;
mod spec;
mod trust;
mod wire;

use std::process::ExitCode;

use anyhow::Result;
use quorate_e2e::suite::{self, Case};

fn main() -> Result<ExitCode> {
    let cases: Vec<Case> = [data::CASES, host::CASES, spec::CASES, trust::CASES, wire::CASES].concat();
    suite::main("bad-input", cases.leak(), &[])
}
