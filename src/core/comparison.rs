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
pub enum HashSource {
    /// From memory, of the data before a compaction.
    Remembered,
    /// From all data, by two members at the same time.
    Small,
    /// From all data, by one member after the other.
    Large,
}

/// How to compare a member. The data of a `new` one were never compared; any other reads all its data only for a step
/// that `waits` for it.
pub const fn hash_source(db_size: u64, new: bool, waits: bool) -> HashSource {
    if is_small(db_size) {
        HashSource::Small
    } else if new || waits {
        HashSource::Large
    } else {
        HashSource::Remembered
    }
}

/// How long a member may take for a hash. Asking again earlier would make it read twice at the same time.
pub const fn limit_ms(db_size: u64) -> u64 {
    LIMIT_MS + db_size / SPEED * 1_000
}

/// How long the member rests after so many comparisons without a result, of which the last one took so long, and
/// whether all others rest with it: a member that did not answer in time keeps reading. One that refused, such as a
/// learner that is not ready yet, has read nothing.
pub fn rest_ms(hash_source: HashSource, took_ms: u64, misses: u32) -> (u64, bool) {
    match hash_source {
        HashSource::Remembered => (LATER_MS, false),
        HashSource::Small => (0, false),
        HashSource::Large => (took_ms.saturating_mul(1 << misses.min(6)).min(PAUSE_MS), true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: u64 = 1 << 30;

    #[test]
    fn large_data_are_read_only_where_a_step_waits_for_it() {
        assert_eq!(
            [hash_source(SMALL, false, false), hash_source(SMALL, true, true)],
            [HashSource::Small; 2]
        );
        assert_eq!(hash_source(2 * GB, false, false), HashSource::Remembered);
        assert_eq!(
            [hash_source(2 * GB, true, false), hash_source(2 * GB, false, true)],
            [HashSource::Large; 2]
        );
    }

    #[test]
    fn a_site_that_did_not_answer_is_not_asked_again_before_it_could() {
        assert!(limit_ms(8 * GB) > 160_000);
        for misses in 1..40 {
            let (rest, all) = rest_ms(HashSource::Large, limit_ms(8 * GB), misses);
            assert!(all && (limit_ms(8 * GB)..=PAUSE_MS).contains(&rest));
            assert!(
                rest_ms(HashSource::Large, 10, misses).0 < 1_000,
                "whoever refuses at once is asked again soon"
            );
        }
        assert_eq!(rest_ms(HashSource::Small, limit_ms(SMALL), 9), (0, false));
    }
}
