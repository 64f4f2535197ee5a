//! Runs the binary under test, and the programs that check its results.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use quorate_harness::case::Outcome;
use quorate_harness::programs::{binary, built};
use serde_json::Value;

/// `quorate snapshot` with these arguments.
pub(crate) fn quorate(args: &[&str]) -> Command {
    let mut command = Command::new(binary().unwrap());
    command.arg("snapshot").args(args).stdin(Stdio::null());
    command
}

/// Runs a program, which must succeed.
pub(crate) fn done(command: &mut Command) -> Output {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    output
}

/// The JSON output of a command.
pub(crate) fn json(command: &mut Command) -> Value {
    serde_json::from_slice(&done(command.args(["-o", "json"])).stdout).unwrap()
}

/// A program that `e2e/stack/build.sh` builds.
pub(crate) fn tool(name: &str) -> PathBuf {
    built(name).unwrap().join(name)
}

/// The text of a path.
pub(crate) fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Runs a case that fails by a panic, like any test.
#[expect(clippy::unnecessary_wraps, reason = "the signature of a case")]
pub(crate) fn passes(case: impl FnOnce()) -> anyhow::Result<Outcome> {
    case();
    Ok(Outcome::default())
}
