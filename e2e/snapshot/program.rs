//! Runs the binary under test, and the programs that check its results.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use serde_json::Value;

/// `quorate snapshot` with these arguments.
pub(crate) fn quorate(args: &[&str]) -> Command {
    let program = std::env::var_os("QUORATE_BIN").map_or_else(built, PathBuf::from);
    let mut command = Command::new(program);
    command.arg("snapshot").args(args).stdin(Stdio::null());
    command
}

fn built() -> PathBuf {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(quorate_e2e::field::binary()).unwrap()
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
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("stack/build.sh");
    let output = done(Command::new("bash").arg(script).arg(name).stderr(Stdio::inherit()));
    PathBuf::from(OsStr::new(String::from_utf8(output.stdout).unwrap().trim())).join(name)
}

/// The text of a path.
pub(crate) fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}
