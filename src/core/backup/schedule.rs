//! How often backups are made and audited.

use crate::federation::spec::BackupSpec;
use crate::id::Uid;

/// Milliseconds until the first incremental backup after a full snapshot, so that a new federation is protected soon.
const FIRST_MS: u64 = 15_000;
/// Seconds between two reads of all files. Twice a day, so that damage is found within a day although a read takes time.
const READ_ALL_S: u64 = 12 * 3_600;

/// The intervals of one federation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Schedule {
    /// Seconds from one full snapshot to the next.
    full_s: u64,
    /// Seconds between incremental backups.
    changes_s: u64,
}

/// Whether a period has begun between two times. The uid spreads the periods of a site's federations.
fn begun(uid: Uid, period_s: u64, before_s: u64, now_s: u64) -> bool {
    let offset = u64::try_from(uid.0 % u128::from(period_s)).unwrap_or_default();
    let period = |at: u64| at.saturating_add(offset) / period_s;
    period(now_s) > period(before_s)
}

impl Schedule {
    /// The schedule of a spec, with defaults.
    pub fn of(backup: Option<&BackupSpec>) -> Self {
        let full = backup.and_then(|backup| backup.full_interval_seconds).unwrap_or(BackupSpec::FULL_S);
        let changes =
            backup.and_then(|backup| backup.changes_interval_seconds).unwrap_or(BackupSpec::CHANGES_S);
        Self { full_s: u64::from(full).max(1), changes_s: u64::from(changes) }
    }

    /// Seconds between incremental backups.
    pub const fn changes_s(self) -> u64 {
        self.changes_s
    }

    /// Milliseconds between two listings of a folder.
    pub const fn audit_ms(self) -> u64 {
        self.changes_s * 1_000
    }

    /// The same for a bucket or a standby replica, where each listing is a request. Still less than two intervals.
    pub const fn remote_audit_ms(self) -> u64 {
        self.changes_s * 1_500
    }

    /// Whether the next full snapshot is due. A wrong clock causes an additional or late one, but never loses a change.
    pub(super) fn full_due(self, uid: Uid, last_s: u64, now_s: u64) -> bool {
        begun(uid, self.full_s, last_s, now_s)
    }

    /// How long changes may wait for a backup, in a set of so many files.
    pub(super) fn pause_ms(self, files: usize) -> u64 {
        if files > 1 { self.audit_ms() } else { FIRST_MS.min(self.audit_ms()) }
    }

    /// Whether all files of a place are to be read again.
    pub fn read_all_due(uid: Uid, last_s: u64, now_s: u64) -> bool {
        // In another phase than the full snapshots of the default interval.
        begun(Uid(uid.0 >> 32), READ_ALL_S, last_s, now_s)
    }
}
