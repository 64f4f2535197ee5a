//! How the data of two members are compared without a noticeable effect on clients.
//!
//! For a HashKV a member reads all its data, which takes about 4 s per GB, and applies nothing meanwhile: writes that
//! clients send to it are not acknowledged. A hash that it computed for a compaction is in memory and returned
//! immediately.

/// A database of this size is read within one or two tenths of a second.
const SMALL: u64 = 32 << 20;
/// Bytes per second that etcd reads and hashes at least, from a slow disk with a cold cache.
const SPEED: u64 = 50 << 20;
/// Timeout for a small database.
const LIMIT_MS: u64 = 60_000;
/// Pause before a member that had no hash in memory is asked again.
const LATER_MS: u64 = 10_000;
/// The longest pause after hashes that were never returned.
const PAUSE_MS: u64 = 3_600_000;

/// Whether a member reads all its data so fast that no client notices.
pub const fn is_small(db_size: u64) -> bool {
    db_size <= SMALL
}

/// Where a hash comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// From memory, of the data before a compaction.
    Remembered,
    /// From all data, by two members at the same time.
    Small,
    /// From all data, by one member after the other.
    Large,
}

/// How to compare a member. The data of a `new` one were never compared; any other reads all its data only for a step
/// that `waits` for it.
pub const fn way(db_size: u64, new: bool, waits: bool) -> Way {
    if is_small(db_size) {
        Way::Small
    } else if new || waits {
        Way::Large
    } else {
        Way::Remembered
    }
}

/// How long a member may take for a hash. Asking again earlier would make it read twice at the same time.
pub const fn limit_ms(db_size: u64) -> u64 {
    LIMIT_MS + db_size / SPEED * 1_000
}

/// How long the member rests after so many comparisons without a result, of which the last one took so long, and
/// whether all others rest with it: a member that did not answer in time keeps reading. One that refused, such as a
/// learner that is not ready yet, has read nothing.
pub fn rest_ms(way: Way, took_ms: u64, misses: u32) -> (u64, bool) {
    match way {
        Way::Remembered => (LATER_MS, false),
        Way::Small => (0, false),
        Way::Large => (took_ms.saturating_mul(1 << misses.min(6)).min(PAUSE_MS), true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: u64 = 1 << 30;

    #[test]
    fn large_data_are_read_only_where_a_step_waits_for_it() {
        assert_eq!([way(SMALL, false, false), way(SMALL, true, true)], [Way::Small; 2]);
        assert_eq!(way(2 * GB, false, false), Way::Remembered);
        assert_eq!([way(2 * GB, true, false), way(2 * GB, false, true)], [Way::Large; 2]);
    }

    #[test]
    fn whoever_did_not_answer_is_not_asked_again_before_it_could() {
        assert!(limit_ms(8 * GB) > 160_000);
        for misses in 1..40 {
            let (rest, all) = rest_ms(Way::Large, limit_ms(8 * GB), misses);
            assert!(all && (limit_ms(8 * GB)..=PAUSE_MS).contains(&rest));
            assert!(rest_ms(Way::Large, 10, misses).0 < 1_000, "whoever refuses at once is asked again soon");
        }
        assert_eq!(rest_ms(Way::Small, limit_ms(SMALL), 9), (0, false));
    }
}
