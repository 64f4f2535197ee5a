//! The last line of a run of tests: the totals, and the worst value of each figure that a case has reported.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::report::{Report, Test};

/// Figures of which the sum counts, not the largest.
const SUMS: [&str; 2] = ["acknowledged", "lost"];
/// The figure of which the smallest counts.
const MARGIN: &str = "smallest_margin";

/// Adds the figures of one case to those of the others.
fn merge(name: &str, all: &mut Value, one: &Value) {
    match (one, all.as_i64().zip(one.as_i64())) {
        (Value::Null, _) => {}
        (Value::Object(figures), _) => {
            for (name, figure) in figures {
                merge(name, &mut all[name], figure);
            }
        }
        (_, Some((a, b))) if SUMS.contains(&name) => *all = (a + b).into(),
        (_, Some((a, b))) if name == MARGIN => *all = a.min(b).into(),
        (Value::Number(_), _) if all.as_f64() >= one.as_f64() => {}
        _ => *all = one.clone(),
    }
}

/// The summary of a suite. `skipped` tests are marked as ignored.
pub fn of(suite: &str, report: &Report, skipped: usize) -> Value {
    let tests = &report.tests;
    let passed = tests.iter().filter(|test| test.passed).count();
    let failed = tests.len() - passed;
    let minors: BTreeSet<&str> = tests.iter().filter_map(|test| test.minor.as_deref()).collect();
    let mut line = json!({
        "tests": tests.len(), "passed": passed, "failed": failed, "skipped": skipped, "lost": 0,
        "seconds": (report.seconds * 10.0).round() / 10.0, "minors": minors,
    });
    for test in tests {
        merge("", &mut line, &test.outcome);
    }
    // A case that has failed before it read its writes back may have lost some.
    let writes = |test: &&Test| test.minor.is_some() || test.name.starts_with("kubernetes::");
    if line["lost"] == 0
        && tests.iter().filter(writes).any(|test| !test.passed && test.outcome["lost"].is_null())
    {
        line["lost"] = Value::Null;
    }
    // A case passes if it passes on every minor.
    let mut cases: BTreeMap<&str, bool> = BTreeMap::new();
    for test in tests {
        *cases.entry(&test.name).or_insert(true) &= test.passed;
    }
    let good = cases.values().filter(|good| **good).count();
    // The keys that the line of an old target has always had.
    let own = match suite {
        "operations" => json!({"operations": cases.len(), "longest_planned_gap_ms": line["planned_gap_ms"]}),
        "scenarios" => json!({
            "rows": cases.len(), "passed": good, "failed": cases.len() - good,
            "tests_passed": passed, "tests_failed": failed,
        }),
        "day2" => json!({"longest_gap_ms": gaps_by_work(tests)}),
        "snapshot" | "backup" => {
            let stores = cases.keys().filter(|name| name.starts_with("snapshot::stores::follow::"));
            json!({"minors": minors.len(), "stores": stores.count()})
        }
        "reports" | "bad-input" | "hostile" => json!({"cases": tests.len()}),
        _ => json!({}),
    };
    for (key, value) in own.as_object().into_iter().flatten() {
        line[key] = value.clone();
    }
    line
}

/// The longest planned gap for each kind of work, which is the last part but one of the name of a case.
fn gaps_by_work(tests: &[Test]) -> Value {
    let mut gaps = Value::Null;
    for test in tests.iter().filter(|test| !test.outcome["planned_gap_ms"].is_null()) {
        let work = test.name.rsplit("::").nth(1).unwrap_or(&test.name);
        merge(work, &mut gaps[work], &test.outcome["planned_gap_ms"]);
    }
    gaps
}

#[test]
fn the_worst_figure_counts_and_losses_add_up() {
    let test = |name: &str, minor: &str, passed, outcome| Test {
        name: name.to_owned(),
        minor: Some(minor.to_owned()),
        passed,
        outcome,
    };
    let tests = vec![
        test("m::patch::a", "3.5", true, json!({"lost": 1, "planned_gap_ms": 90, "smallest_margin": 0})),
        test("m::patch::a", "3.6", false, Value::Null),
        test("m::patch::b", "3.6", true, json!({"lost": 2, "planned_gap_ms": 70, "smallest_margin": 1})),
        test("m::nospace::c", "3.6", true, json!({"planned_gap_ms": null, "by_site": {"east": 4}})),
    ];
    let report = Report { seconds: 1.0, tests };
    let line = of("day2", &report, 0);
    assert_eq!((&line["passed"], &line["failed"], &line["lost"]), (&json!(3), &json!(1), &json!(3)));
    assert_eq!((&line["longest_gap_ms"], &line["smallest_margin"]), (&json!({"patch": 90}), &json!(0)));
    assert_eq!(line["by_site"], json!({"east": 4}));
    let unread = Report { seconds: 1.0, tests: vec![test("a", "3.6", false, Value::Null)] };
    assert_eq!(of("all", &unread, 0)["lost"], Value::Null);
    let line = of("scenarios", &report, 0);
    assert_eq!((&line["rows"], &line["passed"], &line["failed"]), (&json!(3), &json!(2), &json!(1)));
}
