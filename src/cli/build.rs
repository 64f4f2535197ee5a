//! Packs the charts for `quorate mesh install`.
//!
//! Finds the git hash for `quorate version`: from the environment, else from git, else `unknown`. Only release builds
//! call git: otherwise every commit would trigger a rebuild during development.

use std::io;
use std::path::Path;
use std::process::Command;

const CHARTS: &str = "../../charts";

fn main() -> io::Result<()> {
    println!("cargo:rerun-if-env-changed=QUORATE_GIT_HASH");
    let given = std::env::var("QUORATE_GIT_HASH").ok();
    let release = std::env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let hash = given.or_else(|| if release { git() } else { None });
    println!("cargo:rustc-env=QUORATE_GIT_HASH={}", hash.as_deref().unwrap_or("unknown"));
    println!("cargo:rustc-env=QUORATE_TARGET={}", std::env::var("TARGET").unwrap_or_default());
    println!("cargo:rerun-if-changed={CHARTS}");
    let list = format!("&[{}]", files("")?.concat());
    std::fs::write(Path::new(&std::env::var_os("OUT_DIR").unwrap_or_default()).join("charts.rs"), list)
}

/// A Rust tuple with the name and the text of each file below a folder of the charts.
fn files(folder: &str) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in Path::new(CHARTS).join(folder).read_dir()? {
        let entry = entry?;
        let name = format!("{folder}{}", entry.file_name().display());
        if entry.file_type()?.is_dir() {
            found.extend(files(&format!("{name}/"))?);
        } else {
            found.push(format!("({name:?}, {:?}),\n", std::fs::read_to_string(entry.path())?));
        }
    }
    found.sort();
    Ok(found)
}

fn git() -> Option<String> {
    println!("cargo:rerun-if-changed=../../.git/logs/HEAD");
    let output = Command::new("git").args(["rev-parse", "--short=12", "HEAD"]).output().ok()?;
    let hash = String::from_utf8(output.stdout).ok()?.trim().to_owned();
    (output.status.success() && !hash.is_empty()).then_some(hash)
}
