//! The use of the volume, as the supervisor reports it.

use std::path::Path;

use quorate_core::federation::member::VolumeUse;
use quorate_link::clock::Clock;

/// With this flag etcd defragments at its start if a megabyte or more is free.
pub(super) const DEFRAGMENT: &str = "bootstrap-defrag-threshold-megabytes=1";

#[derive(Debug, Default)]
pub(super) struct VolumeMeter {
    pub(super) reported: Option<VolumeUse>,
    /// The start that is under way defragments.
    pub(super) defragments: bool,
}

impl VolumeMeter {
    /// Measures again. Small changes are not reported: each report makes the agents of all sites reconcile.
    pub(super) fn measure(&mut self, folder: &Path) {
        let Ok(disk) = rustix::fs::statvfs(folder) else { return };
        let [size, free] = [disk.f_blocks, disk.f_bavail].map(|blocks| blocks.saturating_mul(disk.f_frsize));
        let reported =
            self.reported.get_or_insert(VolumeUse { size, free, defragmented_s: None, sync_ms: None });
        if reported.size.abs_diff(size) > reported.size / 100
            || reported.free.abs_diff(free) > reported.free / 8
        {
            (reported.size, reported.free) = (size, free);
        }
    }

    /// The start with a defragmentation was tried.
    pub(super) fn defragmented(&mut self) {
        self.defragments = false;
        if let Some(reported) = &mut self.reported {
            reported.defragmented_s = Some(Clock::unix_seconds());
        }
    }
}
