//! Why etcd has exited, from the last lines of its log.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use serde::Deserialize;

/// A longer cause is cut: it becomes part of the status.
const LENGTH: usize = 300;

/// A line of etcd's structured log.
#[derive(Deserialize)]
struct Entry {
    level: String,
    msg: String,
    error: Option<String>,
}

impl Entry {
    fn text(self) -> String {
        self.error.map_or_else(|| self.msg.clone(), |error| format!("{}: {error}", self.msg))
    }
}

/// The cause of an exit in one line. `lines` are those of that process, oldest first.
pub(crate) fn cause(lines: &[String], status: &io::Result<ExitStatus>) -> String {
    let entry = |line: &String| serde_json::from_str::<Entry>(line).ok();
    let fatal = |line: &String| match entry(line) {
        Some(entry) => matches!(entry.level.as_str(), "fatal" | "panic").then(|| entry.text()),
        // Go itself, and the parser of the flags.
        None => ["panic:", "fatal error:", "flag provided but", "invalid value", "invalid boolean"]
            .iter()
            .any(|start| line.starts_with(start))
            .then(|| line.clone()),
    };
    let signal = status.as_ref().ok().and_then(ExitStatusExt::signal);
    // etcd reports some invalid flags as a warning.
    let last = || lines.iter().rev().find_map(entry).filter(|entry| entry.level != "info").map(Entry::text);
    let mut text = match (lines.iter().find_map(fatal), signal, status) {
        (Some(text), ..) => text,
        (None, Some(9), _) => {
            "it was ended by signal 9, which the kernel sends when memory runs out".to_owned()
        }
        (None, Some(signal), _) => format!("it was ended by signal {signal}"),
        (None, None, Ok(status)) => last()
            .or_else(|| lines.last().filter(|line| entry(line).is_none()).cloned())
            .map_or_else(|| status.to_string(), |line| format!("{status}; its last message: {line}")),
        (None, None, Err(error)) => format!("its exit status cannot be read: {error}"),
    };
    text.truncate(text.floor_char_boundary(LENGTH));
    text
}

#[test]
fn the_cause_is_the_first_fatal_line_or_else_the_exit_status() {
    let cause = |lines: &[&str], raw| {
        cause(&lines.iter().map(ToString::to_string).collect::<Vec<_>>(), &Ok(ExitStatus::from_raw(raw)))
    };
    let info = r#"{"level":"info","msg":"starting"}"#;
    let fatal = r#"{"level":"fatal","msg":"discovery failed","error":"auth: invalid auth options","stacktrace":"main"}"#;
    assert_eq!(cause(&[info, fatal, info], 256), "discovery failed: auth: invalid auth options");
    assert_eq!(
        cause(&[info, "panic: invalid page type", "", "goroutine 1 [running]:"], 512),
        "panic: invalid page type"
    );
    assert_eq!(cause(&[info], 15), "it was ended by signal 15");
    assert!(cause(&[info], 9).ends_with("signal 9, which the kernel sends when memory runs out"));
    let warning = r#"{"level":"warn","msg":"failed to verify flags","error":"too small"}"#;
    assert_eq!(
        cause(&[info, warning], 256),
        "exit status: 1; its last message: failed to verify flags: too small"
    );
    assert_eq!(cause(&[], 256), "exit status: 1");
    assert_eq!(cause(&[info], 0), "exit status: 0");
    assert_eq!(cause(&[&format!("panic: {}", "ä".repeat(400))], 512).len(), LENGTH - 1);
}
