//! Reads the end of a case from the events of nextest (`--message-format libtest-json-plus`).

use std::time::Duration;

use quorate_verdict::report::NOT_SHOWN;
use serde::Deserialize;

use super::case;
use super::record::State;

/// The test programs whose tests are cases. All others together are the case `unit-tests`.
const PROGRAMS: [&str; 2] = ["quorate-cases::cases$", "quorate-kubernetes-cases::kubernetes$"];

#[derive(Deserialize)]
struct Line {
    event: String,
    name: String,
    #[serde(default)]
    exec_time: f64,
    #[serde(default)]
    stdout: String,
}

/// The name, the outcome and the seconds of a case that has ended; none for any other event.
pub(crate) fn ended(line: &str) -> Option<(String, State, u64)> {
    let Line { event, name, exec_time, stdout } = serde_json::from_str(line).ok()?;
    let name = PROGRAMS.iter().find_map(|program| name.strip_prefix(program))?;
    let state = match event.as_str() {
        "ok" => State::Passed,
        "failed" if case::is_load(name) && stdout.contains(NOT_SHOWN) => State::NotShown,
        "failed" => State::Failed,
        _ => return None,
    };
    Some((name.to_owned(), state, Duration::try_from_secs_f64(exec_time + 0.5).ok()?.as_secs()))
}

#[test]
fn only_the_end_of_a_case_is_a_result() {
    let event = |event: &str, name: &str| {
        let line = serde_json::json!({"type": "test", "event": event, "name": name, "exec_time": 1.6, "stdout": NOT_SHOWN});
        ended(&line.to_string()).map(|(name, state, seconds)| format!("{name} {} {seconds}", state.name()))
    };
    assert_eq!(event("ok", "quorate-cases::cases$a::etcd_3_6").unwrap(), "a::etcd_3_6 passed 2");
    assert_eq!(event("failed", "quorate-cases::cases$a::etcd_3_6").unwrap(), "a::etcd_3_6 failed 2");
    assert_eq!(
        event("failed", "quorate-kubernetes-cases::kubernetes$a::load").unwrap(),
        "a::load not_shown 2"
    );
    assert_eq!(event("started", "quorate-cases::cases$a::etcd_3_6"), None);
    assert_eq!(event("ignored", "quorate-cases::cases$a::etcd_3_6"), None);
    assert_eq!(event("ok", "quorate-core::quorate_core$a"), None);
}
