//! The programs that cases run. Each is built if necessary, so that no case is ever skipped.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use quorate_link::etcd::Minor;
use quorate_plain_etcd::{in_checkout, provided};

/// The `quorate` under test: `QUORATE_BIN`, or a new build.
pub fn binary() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("QUORATE_BIN") {
        return Ok(PathBuf::from(path));
    }
    let mut build = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    build.args(["build", "--quiet", "--workspace", "--all-features", "--bin=quorate", "--bin=quorate-demo"]);
    ensure!(build.current_dir(in_checkout("")).status()?.success(), "building quorate failed");
    // A test lies somewhere below the folder of the programs.
    let own = std::env::current_exe()?;
    let mut places = own.ancestors().map(|folder| folder.join("quorate"));
    places.find(|program| program.is_file()).with_context(|| format!("no quorate above {}", own.display()))
}

/// The `quorate` of the last release.
pub fn released() -> Result<PathBuf> {
    provided("released.sh", &[])
}

/// The `quorate` of version 0.2, whose certificates name no federation.
pub fn unscoped() -> Result<PathBuf> {
    provided("released.sh", &["472be08"])
}

/// The folder with `etcd`, `etcdctl` and `etcdutl` of a minor.
pub fn etcd(minor: Minor) -> Result<PathBuf> {
    provided("etcd.sh", &["--tools", &minor.to_string()])
}

/// The folder with a program, or with a further release of etcd, that is pinned in `e2e/stack`.
pub fn built(name: &str) -> Result<PathBuf> {
    provided("build.sh", &[name])
}
