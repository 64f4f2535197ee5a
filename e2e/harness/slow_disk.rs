//! Delays the syncs of a running process, with strace.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result};

use crate::process::Process;

/// The syncs are fast again when this is dropped.
#[derive(Debug)]
pub struct SlowDisk(Child);

impl SlowDisk {
    /// Each sync of this process takes so much longer.
    pub fn of(process: &Process, delay: Duration) -> Result<Self> {
        let inject = format!("inject=fdatasync:delay_exit={}", delay.as_micros());
        let mut strace = Command::new("strace");
        strace.args(["-f", "-qq", "-o", "/dev/null", "-e", "trace=fdatasync", "-e", &inject]);
        strace.args(["-p", &process.pid.to_string()]).stdin(Stdio::null()).stderr(Stdio::null());
        strace.spawn().map(Self).context("cannot start strace")
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
