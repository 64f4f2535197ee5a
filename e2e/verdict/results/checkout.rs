//! Reads the checkout in the current folder, and writes its file of results.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use quorate_verdict::limits;

use super::code::Code;
use super::record::{FILE, Records};

/// Each of its sections counts as a file, so that a new limit of a benchmark makes no other case due.
const LIMITS: &str = "e2e/limits.yaml";

fn git(arguments: &[&str]) -> Result<String> {
    let output = Command::new("git").args(arguments).output().context("git")?;
    ensure!(
        output.status.success(),
        "git {}: {}",
        arguments[0],
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn git_files(arguments: &[&str]) -> Result<Vec<String>> {
    Ok(git(&[&["ls-files", "-z"], arguments].concat())?.split_terminator('\0').map(str::to_owned).collect())
}

/// The files as they are now, committed or not. New files in the top folder are logs and notes, and do not count.
pub(crate) fn code() -> Result<Code> {
    let mut code = Code::default();
    for path in
        [git_files(&["--cached"])?, git_files(&["--others", "--exclude-standard", "--", "*/*"])?].concat()
    {
        match fs::read(&path) {
            Ok(content) if path == LIMITS => {
                for section in limits::parse(&String::from_utf8_lossy(&content))? {
                    code.add(&format!("{LIMITS}#{}", section.name), section.numbers().as_bytes());
                }
            }
            Ok(content) => {
                let executable = fs::metadata(&path)?.permissions().mode() & 0o100 != 0;
                code.add(&path, &[&[u8::from(executable)], &content[..]].concat());
            }
            Err(error) if [ErrorKind::NotFound, ErrorKind::IsADirectory].contains(&error.kind()) => {}
            Err(error) => return Err(error).context(path),
        }
    }
    Ok(code)
}

pub(crate) fn records() -> Result<Records> {
    match fs::read_to_string(FILE) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Records::default()),
        text => Records::parse(&text.context(FILE)?),
    }
}

/// The same, and the results that only earlier commits have.
pub(crate) fn records_ever() -> Result<Records> {
    let mut records = records()?;
    records.recall(&git(&[
        "log",
        "--patch",
        "--unified=0",
        "--format=",
        "--no-color",
        "--text",
        "--",
        FILE,
    ])?);
    Ok(records)
}

/// Changes the file so that neither another run nor an interruption leaves a part of it.
pub(crate) fn update(change: impl FnOnce(&mut Records)) -> Result<()> {
    let lock = File::open("e2e").context("this is not the root of the checkout")?;
    lock.lock()?;
    let (mut records, part) = (records()?, format!("{FILE}.part"));
    change(&mut records);
    fs::write(&part, records.to_string()).and_then(|()| fs::rename(&part, FILE)).context(FILE)
}
