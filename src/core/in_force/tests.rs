//! Which test fails without which precondition.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::reason::Code;

const FILES: [&str; 6] = [
    "ballot.rs",
    "executor/mod.rs",
    "identity.rs",
    "intent/record.rs",
    "membership/safety.rs",
    "recovery.rs",
];
/// A planner that never ends is detected, too.
const SECONDS: &str = "60";
/// An ordinary test run disables one precondition in so many; `make mutants` disables all.
const SAMPLE: usize = 16;

/// The lines with a precondition, with the first reason code after each.
fn places() -> Vec<(String, Option<Code>)> {
    let mut places = Vec::new();
    for file in FILES {
        let text = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        for (i, _) in lines.iter().enumerate().filter(|(_, line)| line.contains("in_force()")) {
            let named = |line: &&str| {
                let name = line.split("Code::").nth(1)?.split(|c: char| !c.is_alphanumeric()).next()?;
                Code::find(name)
            };
            let code = lines.iter().skip(i).take(12).find_map(named);
            places.push((format!("src/core/{file}:{}", i + 1), code));
        }
    }
    places
}

/// The tests that fail without the precondition of a line.
fn missed(place: &str) -> Vec<String> {
    let output = Command::new("timeout")
        .arg(SECONDS)
        .arg(std::env::current_exe().unwrap())
        .args(["--skip", "in_force::tests"])
        .env("QUORATE_WITHOUT", place)
        .env_remove("QUORATE_SUITE")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let failed = text.lines().filter_map(|line| line.strip_prefix("test ")?.strip_suffix(" ... FAILED"));
    let mut failed: Vec<String> = failed.map(str::to_owned).collect();
    if failed.is_empty() && !output.status.success() {
        failed.push("none of them ended".to_owned());
    }
    failed
}

#[test]
fn every_precondition_is_missed_by_a_test_when_it_is_gone() {
    let full = std::env::var("QUORATE_SUITE").is_ok_and(|suite| suite == "full");
    let places = places();
    assert!(places.len() > 60, "{} places", places.len());
    assert_eq!(missed("nothing:0"), Vec::<String>::new(), "with everything in force");
    let (mut rules, mut uncaught) = (BTreeSet::new(), Vec::new());
    let chosen = places.iter().enumerate().filter(|(i, _)| full || i % SAMPLE == 0);
    let mut caught = 0;
    for (_, (place, code)) in chosen {
        let rule = code.and_then(Code::rule);
        rules.extend(rule);
        let (rule, name) =
            (rule.map_or_else(|| "-".to_owned(), |rule| rule.to_string()), code.map_or("", Code::name));
        let missed = missed(place);
        println!(
            "{rule:<4}{name:<24}{place:<40}{}",
            missed.first().map_or("NOBODY MISSES IT", String::as_str)
        );
        if missed.is_empty() {
            uncaught.push(place.clone());
        } else {
            caught += 1;
        }
    }
    println!("{}", json!({"rules": rules.len(), "caught": caught, "uncaught": uncaught.len()}));
    assert_eq!(uncaught, Vec::<String>::new(), "nobody misses these");
}
