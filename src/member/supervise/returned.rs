//! Notices that a volume or a data directory has arrived while etcd does not run: a disk may be mounted late.

use std::os::unix::fs::MetadataExt as _;

use quorate_core::federation::member::Process;
use quorate_link::causes::chain;
use quorate_link::lock::Lock;

use super::Supervisor;
use crate::volume::Volume;

/// The files have to stay the same for so many ticks: a copy may be in progress.
const QUIET: u8 = 2;

/// Device, inode, size and time of the last change of each file that the guard or etcd reads.
type Files = Vec<(u64, u64, u64, i64)>;

/// The files as the guard has seen them, and as they are now.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    checked: Files,
    last: Files,
    quiet: u8,
}

fn files(volume: &Volume) -> Files {
    let all = volume
        .etcd_files()
        .chain([volume.root().join("incarnation.json")])
        .filter_map(|path| path.metadata().ok());
    let mut files: Files = all.map(|file| (file.dev(), file.ino(), file.len(), file.ctime())).collect();
    files.sort_unstable();
    files
}

impl Arrivals {
    /// The guard is about to run.
    pub(super) fn checking(&mut self, volume: &Volume) {
        (self.checked, self.quiet) = (files(volume), 0);
    }

    /// Whether other files have been there for a while.
    fn arrived(&mut self, volume: &Volume) -> bool {
        let before = std::mem::replace(&mut self.last, files(volume));
        self.quiet = if before == self.last { self.quiet.saturating_add(1) } else { 0 };
        self.quiet >= QUIET && self.last != self.checked
    }
}

impl Supervisor {
    /// Runs the guard again if it has not seen the present files.
    pub(super) async fn recheck_volume(&mut self) {
        let guarded = matches!(self.process, Process::AwaitingGrant | Process::Quarantined(_));
        if guarded && self.arrivals.arrived(&self.volume) && self.lock_again() {
            tracing::info!(volume = %self.volume.root().display(), "the volume has changed; checking it again");
            self.start_or_ask().await;
        }
    }

    /// A volume that was mounted over the folder has a lock file of its own. False if another supervisor holds that.
    fn lock_again(&mut self) -> bool {
        if self.lock.is_in_place() {
            return true;
        }
        let locked = Lock::acquire(self.volume.root()).map(|lock| self.lock = lock);
        locked.inspect_err(|error| tracing::debug!(error = chain(error), "cannot lock the volume")).is_ok()
    }
}
