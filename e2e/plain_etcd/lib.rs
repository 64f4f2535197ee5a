//! etcd without quorate, for the tests of every crate: where its programs are, the flags with which it is started, free
//! ports, and a single server that ends with its test.

mod flags;
mod port;
mod server;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};

pub use flags::{Flags, Tls};
pub use port::free_port;
pub use server::{Etcd, Who, number, peer_url, programs, soon};

/// A file or folder of the checkout.
pub fn in_checkout(path: &str) -> PathBuf {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    own.ancestors().nth(2).unwrap_or(own).join(path)
}

/// The path that a script of `e2e/stack` prints. It builds what is missing, so that no test is ever skipped.
pub fn provided(script: &str, arguments: &[&str]) -> Result<PathBuf> {
    let mut bash = Command::new("bash");
    bash.arg(in_checkout("e2e/stack").join(script)).args(arguments).stderr(Stdio::inherit());
    let output = bash.output().context("cannot start bash")?;
    ensure!(output.status.success(), "e2e/stack/{script} {} failed", arguments.join(" "));
    Ok(String::from_utf8(output.stdout)?.trim().into())
}
