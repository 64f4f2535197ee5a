//! Compaction of old revisions if no client does it. Kubernetes compacts every five minutes, and some clients rely on
//! etcd's own flags; without either the database grows until etcd refuses every write.

use std::collections::VecDeque;

use crate::id::Revision;

const MINUTE_MS: u64 = 60_000;
/// History that an interrupted watch may want to read again. With little space left, that watch has to start again:
/// better than an etcd that refuses writes.
const HISTORY_MS: u64 = 60 * MINUTE_MS;
const SHORT_MS: u64 = 5 * MINUTE_MS;

/// How much history to keep in a database of this size; none = there is room for all of it.
const fn kept_ms(db_size: u64, quota: u64) -> Option<u64> {
    if db_size < quota / 2 {
        None
    } else if db_size < quota / 4 * 3 {
        Some(HISTORY_MS)
    } else {
        Some(SHORT_MS)
    }
}

/// The revisions of the last hour, one per minute.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    seen: VecDeque<(u64, Revision)>,
    /// The revision of the last compaction from here.
    done: Revision,
}

impl History {
    /// Records the current revision.
    pub fn note(&mut self, now: u64, revision: Revision) {
        if self.seen.back().is_some_and(|(at, _)| now.saturating_sub(*at) < MINUTE_MS) {
            return;
        }
        self.seen.push_back((now, revision));
        // Of the entries that are at least an hour old only the newest is needed: the revision to compact at.
        while self.seen.get(1).is_some_and(|(at, _)| now.saturating_sub(*at) >= HISTORY_MS) {
            self.seen.pop_front();
        }
    }

    /// The revision at which a database of this size has to be compacted. Each one is returned once.
    pub fn due(&mut self, now: u64, db_size: u64, quota: u64) -> Option<Revision> {
        let kept = kept_ms(db_size, quota)?;
        let old = self.seen.iter().rev().find(|(at, _)| now.saturating_sub(*at) >= kept);
        let revision = old.map(|(_, revision)| *revision).filter(|revision| *revision > self.done)?;
        self.done = revision;
        Some(revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_goes_while_there_is_room_and_an_hour_stays_until_there_is_none() {
        let quota = 2 << 30;
        let mut history = History::default();
        // One revision a second for three hours.
        for second in 0..3 * 3_600 {
            history.note(second * 1_000, Revision(second.cast_signed()));
        }
        assert_eq!(history.seen.len(), 61);
        let now = 3 * HISTORY_MS;
        assert_eq!(history.due(now, quota / 2 - 1, quota), None);
        let hour = history.due(now, quota / 2, quota).unwrap();
        assert!((7_140..=7_200).contains(&hour.0), "{hour:?}");
        assert_eq!(history.due(now, quota / 2, quota), None, "it is done");
        let short = history.due(now, quota / 4 * 3, quota).unwrap();
        assert!((10_440..=10_500).contains(&short.0), "{short:?}");
    }

    #[test]
    fn an_agent_that_has_observed_for_a_moment_only_compacts_nothing() {
        let mut history = History::default();
        history.note(0, Revision(1_000));
        assert_eq!(history.due(SHORT_MS - 1, 9, 9), None);
        assert_eq!(history.due(SHORT_MS, 9, 9), Some(Revision(1_000)));
    }
}
