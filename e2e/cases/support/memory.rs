//! The memory of a command.

use std::process::Child;

use anyhow::{Result, ensure};
use quorate_plain_etcd::soon;

/// Waits until a process ends with success. Returns the most memory that it used, in MiB.
pub(crate) fn peak_mib(mut child: Child) -> Result<usize> {
    let mut most = 0;
    let path = format!("/proc/{}/status", child.id());
    let mut has_ended = || {
        let status = std::fs::read_to_string(&path).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kib = line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<usize>().ok());
        most = most.max(kib.unwrap_or(0) / 1_024);
        !matches!(child.try_wait(), Ok(None))
    };
    // One wait is not enough for gigabytes.
    let ended = (0..20).any(|_| soon(&mut has_ended));
    ensure!(ended && child.wait()?.success(), "the command has failed, or has not ended");
    Ok(most)
}
