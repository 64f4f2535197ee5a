//! `quorate-suite SUITE FOLDER [FILTER]`: prints the summary line of a run from the results of its cases in the folder.
//! With nextest's filter it counts only the cases that were started, and the pending rows that the filter names.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use quorate_e2e::suite::{EXPECTED, Expected, Outcome, begun, file_of};
use serde_json::json;

fn main() -> Result<ExitCode> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (suite, folder, filter) = match arguments.as_slice() {
        [suite, folder] => (suite, folder, ""),
        [suite, folder, filter] => (suite, folder, filter.as_str()),
        _ => bail!("usage: quorate-suite SUITE FOLDER [FILTER]"),
    };
    let folder = PathBuf::from(folder);
    let file = folder.join(EXPECTED);
    let text = std::fs::read(&file).with_context(|| format!("no case was listed: {}", file.display()))?;
    let mut expected: Expected = serde_json::from_slice(&text)?;
    if !filter.is_empty() {
        expected.cases.retain(|(name, minor)| folder.join(begun(name, minor)).exists());
        expected.pending.retain(|row| named(filter, row));
    }
    let outcomes = read(&folder, &expected);

    // A case passes if it passes on every minor.
    let mut cases: BTreeMap<&str, bool> = BTreeMap::new();
    for ((name, minor), outcome) in expected.cases.iter().zip(&outcomes) {
        *cases.entry(name).or_insert(true) &= outcome.is_some();
        if outcome.is_none() {
            eprintln!("failed: {name} on etcd {minor}");
        }
    }
    let passed = outcomes.iter().flatten().count();
    let failed = outcomes.len() - passed;
    let good = cases.values().filter(|good| **good).count();
    let minors: std::collections::BTreeSet<String> =
        expected.cases.iter().map(|(_, minor)| minor.clone()).collect();
    let lost: usize = outcomes.iter().flatten().map(|outcome| outcome.lost).sum();
    let gap = outcomes.iter().flatten().filter_map(|outcome| outcome.planned_gap_ms).max();
    for row in &expected.pending {
        eprintln!("pending: {row}");
    }
    let line = match suite.as_str() {
        "operations" => json!({
            "operations": cases.len(), "minors": minors, "passed": passed, "failed": failed, "lost": lost,
            "longest_planned_gap_ms": gap,
        }),
        "scenarios" => json!({
            "rows": cases.len() + expected.pending.len(), "passed": good, "failed": cases.len() - good,
            "pending": expected.pending.len(), "minors": minors, "tests_passed": passed, "tests_failed": failed,
            "lost": lost,
        }),
        "day2" => {
            let mut gaps: BTreeMap<&str, Option<u64>> = BTreeMap::new();
            for ((name, _), outcome) in expected.cases.iter().zip(&outcomes) {
                let gap = gaps.entry(name.split("::").next().unwrap_or(name)).or_default();
                *gap = outcome.as_ref().and_then(|outcome| outcome.planned_gap_ms).max(*gap);
            }
            let most = |of: fn(&Outcome) -> Option<u64>| outcomes.iter().flatten().filter_map(of).max();
            json!({
                "tests": outcomes.len(), "passed": passed, "failed": failed, "lost": lost,
                "cluster_ids": outcomes.iter().flatten().map(|outcome| outcome.cluster_ids).max(), "longest_gap_ms": gaps,
                "lease_gap_ms": most(|outcome| outcome.lease_gap_ms), "nospace_s": most(|outcome| outcome.nospace_s),
                "wake_s": most(|outcome| outcome.wake_s),
            })
        }
        "reports" => json!({ "cases": outcomes.len(), "passed": passed, "failed": failed, "lost": lost }),
        "compat" => json!({ "tests": outcomes.len(), "passed": passed, "failed": failed, "lost": lost }),
        "bad-input" | "hostile" => json!({ "cases": outcomes.len(), "passed": passed, "failed": failed }),
        other => {
            bail!("no suite {other}: operations, day2, scenarios, reports, compat, bad-input or hostile")
        }
    };
    println!("{line}");
    Ok(if failed == 0 && passed > 0 && lost == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Whether a `test(…)` of the filter matches the name of a row. A filter without one matches every row.
fn named(filter: &str, row: &str) -> bool {
    let words: Vec<&str> =
        filter.split("test(").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0.trim())).collect();
    let name = row.split_once(':').map_or(row, |(name, _)| name);
    words.is_empty() || words.iter().any(|word| name.contains(word))
}

/// The outcome of each case; `None` if it failed or never ran.
fn read(folder: &Path, expected: &Expected) -> Vec<Option<Outcome>> {
    let one = |(name, minor): &(String, String)| {
        serde_json::from_slice(&std::fs::read(folder.join(file_of(name, minor))).ok()?).ok()
    };
    expected.cases.iter().map(one).collect()
}
