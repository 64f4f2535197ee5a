//! Wall clocks that a test sets, for an agent and the processes that it starts. Monotonic time does not change.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result};

/// One clock for each name.
#[derive(Debug)]
pub struct Skew {
    /// libfaketime, from the package `faketime`.
    library: PathBuf,
    folder: PathBuf,
}

impl Skew {
    /// Creates clocks with the correct time, whose files are in `folder`.
    pub fn new(folder: PathBuf, names: &[String]) -> Result<Self> {
        let folders = std::fs::read_dir("/usr/lib").into_iter().flatten().flatten().map(|entry| entry.path());
        let library =
            folders.map(|folder| folder.join("faketime/libfaketime.so.1")).find(|path| path.exists());
        let library = library.context("no libfaketime.so.1: e2e/stack/setup.sh network installs it")?;
        let skew = Self { library, folder };
        names.iter().try_for_each(|name| skew.set(name, "+0"))?;
        Ok(skew)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.join(format!("clock-{name}"))
    }

    /// Sets a clock, also for running processes: `+1h`, `-90`.
    pub fn set(&self, name: &str, offset: &str) -> Result<()> {
        Ok(std::fs::write(self.file(name), format!("{offset}\n"))?)
    }

    /// Makes a command, and all that it starts, use this clock.
    pub fn rule(&self, name: &str, command: &mut Command) {
        command.env("LD_PRELOAD", &self.library).env("FAKETIME_TIMESTAMP_FILE", self.file(name));
        command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("DONT_FAKE_MONOTONIC", "1");
        // Each query reads the file again.
        command.env("FAKETIME_NO_CACHE", "1");
    }
}
