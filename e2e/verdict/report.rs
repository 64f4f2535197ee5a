//! Reads the JUnit report of nextest.

use anyhow::{Context as _, Result};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

/// A case prints its figures as a JSON object on a line that begins with this.
pub const OUTCOME: &str = "outcome: ";

/// A case of the tier for load fails with these words if the machine is too small to tell whether the product is wrong.
pub const NOT_SHOWN: &str = "not shown on this machine";

/// One run of nextest.
#[derive(Debug, Default)]
pub struct Report {
    /// How long it took.
    pub seconds: f64,
    /// The tests that were started.
    pub tests: Vec<Test>,
}

/// One test.
#[derive(Debug)]
pub struct Test {
    /// Its name without the minor of etcd.
    pub name: String,
    /// The minor of etcd, if it is a case.
    pub minor: Option<String>,
    /// Whether it passed.
    pub passed: bool,
    /// The figures of a case; null for other tests.
    pub outcome: Value,
}

#[derive(Deserialize)]
struct TestSuites {
    #[serde(rename = "@time")]
    time: f64,
    #[serde(default)]
    testsuite: Vec<TestSuite>,
}

#[derive(Deserialize)]
struct TestSuite {
    #[serde(default)]
    testcase: Vec<TestCase>,
}

#[derive(Deserialize)]
struct TestCase {
    #[serde(rename = "@name")]
    name: String,
    failure: Option<IgnoredAny>,
    error: Option<IgnoredAny>,
    #[serde(rename = "system-out", default)]
    output: String,
}

/// Parses a report.
pub fn parse(xml: &str) -> Result<Report> {
    let TestSuites { time, testsuite } = quick_xml::de::from_str(xml)?;
    let test = |TestCase { name, failure, error, output }| {
        let line = output.lines().rev().find_map(|line| line.strip_prefix(OUTCOME)).unwrap_or("null");
        let outcome = serde_json::from_str(line).with_context(|| format!("the outcome of {name}"))?;
        let (name, minor) = match name.rsplit_once("::etcd_3_") {
            Some((case, minor)) if minor.parse::<u8>().is_ok() => {
                (case.to_owned(), Some(format!("3.{minor}")))
            }
            _ => (name, None),
        };
        Ok(Test { name, minor, passed: failure.is_none() && error.is_none(), outcome })
    };
    let tests = testsuite.into_iter().flat_map(|suite| suite.testcase).map(test).collect::<Result<_>>()?;
    Ok(Report { seconds: time, tests })
}

#[test]
fn failures_minors_and_outcomes_are_read() {
    let xml = r#"<?xml version="1.0" encoding="UTF-8"?>
<testsuites name="nextest-run" tests="3" failures="1" errors="1" time="12.5">
    <testsuite name="cases" tests="3">
        <testcase name="a::b::etcd_3_6" time="1.0">
            <system-out>running 1 test
outcome: {&quot;lost&quot;:2}
</system-out>
            <system-err></system-err>
        </testcase>
        <testcase name="a::etcd_3_5_log" time="1.0"><failure type="test failure">it panicked</failure></testcase>
        <testcase name="c" time="1.0"><error type="execution failure"/></testcase>
    </testsuite>
</testsuites>"#;
    let Report { seconds, tests } = parse(xml).unwrap();
    let found: Vec<_> = tests.iter().map(|t| (t.name.as_str(), t.minor.as_deref(), t.passed)).collect();
    assert_eq!(found, [("a::b", Some("3.6"), true), ("a::etcd_3_5_log", None, false), ("c", None, false)]);
    assert_eq!((seconds, &tests[0].outcome), (12.5, &serde_json::json!({"lost": 2})));
}
