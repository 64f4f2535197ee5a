//! `quorate-verdict`: prints the last line of a run, and fails if a limit of `e2e/limits.yaml` is missed. It also
//! keeps the results of the cases.

mod results;

use std::io::BufRead as _;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::Parser as _;
use quorate_verdict::{limits, report, summary};
use serde_json::Value;

/// Judges a run by the table of limits
#[derive(Debug, clap::Parser)]
enum Verdict {
    /// Summarises a JUnit report of nextest
    Tests {
        /// The suite, which may have a section of its own in the table
        suite: String,
        /// The report
        report: PathBuf,
        /// How many tests are marked as ignored
        #[arg(long, default_value_t = 0)]
        skipped: usize,
        /// Only a part of the suite has run, so that figures may be missing
        #[arg(long)]
        partial: bool,
    },
    /// Copies stdin to stdout, and judges the JSON object on its last line
    Figures {
        /// The section of the table
        section: String,
    },
    #[command(flatten)]
    Results(results::Command),
}

fn main() -> ExitCode {
    match run(Verdict::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::from(2)
        }
    }
}

fn run(command: Verdict) -> Result<bool> {
    match command {
        Verdict::Tests { suite, report, skipped, partial } => {
            let xml = std::fs::read_to_string(&report).with_context(|| format!("no {}", report.display()))?;
            let line = summary::of(&suite, &report::parse(&xml)?, skipped);
            let kept =
                judge(&[limits::of_suite("tests")?, limits::of_suite(&suite)?].concat(), &line, partial);
            println!(
                "total: {} passed, {} failed, {skipped} skipped\n{line}",
                line["passed"], line["failed"]
            );
            Ok(kept)
        }
        Verdict::Figures { section } => {
            let (section, mut last) = (limits::section(&section)?, String::new());
            for line in std::io::stdin().lock().lines() {
                last = line?;
                println!("{last}");
            }
            Ok(judge(&[section], &serde_json::from_str(&last).unwrap_or(Value::Null), false))
        }
        Verdict::Results(command) => command.run(),
    }
}

/// Prints the targets and the limits that are missed. Returns whether all limits are kept.
fn judge(sections: &[limits::Section], figures: &Value, partial: bool) -> bool {
    for miss in sections.iter().flat_map(|section| section.missed_targets(figures)) {
        eprintln!("target missed: {miss}");
    }
    let misses = sections.iter().flat_map(|section| section.misses(figures, partial));
    misses.inspect(|miss| eprintln!("limit missed: {miss} (e2e/limits.yaml)")).count() == 0
}
