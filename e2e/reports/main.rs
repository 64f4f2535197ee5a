//! Problems that users of etcd have reported, and similar ones, on plain etcds. `quorate` does what etcd's own tools do
//! there; where their result is dangerous, its own is safe.

mod agents;
mod damage;
mod files;
mod how_to;
mod lab;
mod later;
mod reach;
mod restored;
mod text;

use std::process::ExitCode;

use anyhow::Result;
use quorate_e2e::suite::{self, Case, Minor, Outcome};

use lab::Lab;

fn main() -> Result<ExitCode> {
    let cases: Vec<Case> = [
        agents::CASES,
        restored::CASES,
        damage::CASES,
        reach::CASES,
        files::CASES,
        how_to::CASES,
        later::CASES,
        text::CASES,
    ]
    .concat();
    suite::main("reports", cases.leak(), &[])
}

/// Runs a case, which returns the number of acknowledged writes that were lost.
fn on(minor: Minor, case: fn(&Lab) -> Result<usize>) -> Result<Outcome> {
    let lost = case(&Lab::new(minor)?)?;
    Ok(Outcome { lost, ..Outcome::default() })
}

/// A case for every minor. With `short` it is also part of `make test`, on etcd 3.6.
macro_rules! case {
    ($name:ident) => {
        quorate_e2e::suite::Case {
            name: concat!(module_path!(), "::", stringify!($name)),
            minors: quorate_e2e::suite::ALL,
            short: None,
            run: |minor| crate::on(minor, $name),
        }
    };
    ($name:ident, short) => {
        quorate_e2e::suite::Case { short: Some(quorate_e2e::suite::Minor::V3_6), ..case!($name) }
    };
}
pub(crate) use case;
