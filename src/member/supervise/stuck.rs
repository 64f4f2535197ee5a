//! Ends an etcd that its agent reports as stuck, after a check of its own (rule I28).

use std::time::{Duration, SystemTime};

use quorate_core::federation::member::Process;
use quorate_core::id::IncarnationId;
use quorate_core::reason::{Code, Reason};
use quorate_link::clock::Clock;

use super::{Refusal, Supervisor};
use crate::process::{command, probe};
use crate::volume::Volume;

/// A killed process ends within this time, unless it waits for a device.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether etcd has written its log, its database or a snapshot within this time.
fn has_written(volume: &Volume, within: Duration) -> bool {
    let now = SystemTime::UNIX_EPOCH + Duration::from_millis(Clock::unix_millis());
    // A time in the future is that of a clock that was set back.
    let is_recent = |at: SystemTime| now.duration_since(at).unwrap_or_else(|ahead| ahead.duration()) < within;
    volume.etcd_files().filter_map(|path| path.metadata().ok()?.modified().ok()).any(is_recent)
}

impl Supervisor {
    pub(super) async fn restart_stuck(&mut self, id: IncarnationId, still: Duration) -> Result<(), Refusal> {
        if !self.is_here(id) || self.process != Process::Running {
            return Err(Refusal::NotRunning(id));
        }
        if probe::get(command::metrics(&self.options), "/readyz").await.is_ok() {
            return Err(Refusal::NotStuck("it serves reads"));
        }
        if has_written(&self.volume, still) {
            return Err(Refusal::NotStuck("it writes its files"));
        }
        self.process = Process::Starting;
        self.exited("it was stuck, and quorate has restarted it");
        self.publish();
        if let Some(child) = self.take_child() {
            // A graceful stop would wait for the same thing as etcd.
            let mut killed = std::pin::pin!(child.kill());
            if tokio::time::timeout(KILL_TIMEOUT, &mut killed).await.is_err() {
                let problem = Reason::new(Code::HostFault).site(&self.options.slot.site);
                self.blocked =
                    Some(problem.detail("etcd was killed and does not end, as when its disk hangs"));
                self.publish();
                // It still has its files and ports, so no other one can start.
                drop(killed.await);
                self.blocked = None;
            }
            tracing::warn!("etcd was stuck, and is killed");
        }
        self.start().await;
        Ok(())
    }
}

#[test]
fn a_snapshot_that_is_being_received_is_progress() {
    let folder = tempfile::tempdir().unwrap();
    let (volume, minute) = (Volume::new(folder.path().into(), "unused".into()), Duration::from_mins(1));
    let snapshots = volume.data().join("member/snap");
    std::fs::create_dir_all(&snapshots).unwrap();
    let file = std::fs::File::create(snapshots.join("tmp123")).unwrap();
    assert!(has_written(&volume, minute));
    let now = file.metadata().unwrap().modified().unwrap();
    for at in [now - 2 * minute, now + 2 * minute] {
        file.set_modified(at).unwrap();
        assert!(!has_written(&volume, minute));
    }
}
