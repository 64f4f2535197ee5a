//! `quorate-verdict`: prints the last line of a run, and fails if a limit of `e2e/limits.yaml` is missed.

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
}

fn main() -> Result<ExitCode> {
    let misses = match Verdict::parse() {
        Verdict::Tests { suite, report, skipped, partial } => {
            let xml = std::fs::read_to_string(&report).with_context(|| format!("no {}", report.display()))?;
            let line = summary::of(&suite, &report::parse(&xml)?, skipped);
            let sections = limits::table()?
                .into_iter()
                .filter(|s| s.name == "tests" || *s.suite.as_ref().unwrap_or(&s.name) == suite);
            let misses = report_misses(sections.flat_map(|section| section.misses(&line, partial)));
            println!(
                "total: {} passed, {} failed, {skipped} skipped\n{line}",
                line["passed"], line["failed"]
            );
            misses
        }
        Verdict::Figures { section } => {
            let (section, mut last) = (limits::section(&section)?, String::new());
            for line in std::io::stdin().lock().lines() {
                last = line?;
                println!("{last}");
            }
            report_misses(section.misses(&serde_json::from_str(&last).unwrap_or(Value::Null), false))
        }
    };
    Ok(if misses == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn report_misses(misses: impl IntoIterator<Item = String>) -> usize {
    misses.into_iter().inspect(|miss| eprintln!("limit missed: {miss} (e2e/limits.yaml)")).count()
}
