//! An attacker with the certificate of one site, and nothing else: it can delay changes, but not cause any.

mod siege;
mod words;

// The cases of a non-participant apply here too.
#[expect(dead_code, reason = "the other suite needs more of it")]
#[path = "../bad_input/house.rs"]
mod house;
#[path = "../bad_input/trust.rs"]
mod trust;
#[path = "../bad_input/wire.rs"]
mod wire;

use std::process::ExitCode;

use anyhow::Result;
use quorate_e2e::suite::{self, Case};

fn main() -> Result<ExitCode> {
    // The short form of those is in the other suite.
    let shared = [trust::CASES, wire::CASES].concat().into_iter().map(|case| Case { short: None, ..case });
    let cases: Vec<Case> = words::CASES.iter().copied().chain(shared).collect();
    suite::main("hostile", cases.leak(), &[])
}
