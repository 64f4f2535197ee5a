//! When an etcd was seen at which revision. etcd itself stores no times.

use serde::{Deserialize, Serialize};

/// More than two hours of one sample a second. Beyond that the older half is thinned out.
const SAMPLES: usize = 8_192;
/// A backup file repeats so many samples before its first revision, which were taken while the previous file was made.
const OVERLAP: usize = 16;

/// At this time, in milliseconds since 1970, etcd had reached this revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample(pub i64, pub u64);

/// Samples in the order of their revisions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timeline(Vec<Sample>);

impl Timeline {
    /// Whether nothing was recorded.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a revision, unless it was seen before. Read the clock after etcd has answered: then no later write counts.
    pub fn record(&mut self, unix_ms: u64, revision: u64) {
        if self.0.last().is_some_and(|last| last.1 >= revision) {
            return;
        }
        if self.0.len() >= SAMPLES {
            let mut position = 0..;
            self.0.retain(|_| position.next().is_some_and(|at| at % 2 == 0 || at >= SAMPLES / 2));
        }
        self.0.push(Sample(unix_ms.cast_signed(), revision));
    }

    /// The samples for a file that continues after a revision.
    #[must_use]
    pub fn after(&self, revision: u64) -> Self {
        let earlier = self.0.partition_point(|sample| sample.1 <= revision);
        Self(self.0.iter().skip(earlier.saturating_sub(OVERLAP)).copied().collect())
    }

    /// The highest revision that was seen up to a time.
    pub fn at(&self, unix_ms: i64) -> Option<Sample> {
        self.0.iter().rfind(|sample| sample.0 <= unix_ms).copied()
    }

    /// The first time at which etcd was seen to have reached a revision.
    pub fn first_seen(&self, revision: u64) -> Option<i64> {
        self.0.get(self.0.partition_point(|sample| sample.1 < revision)).map(|sample| sample.0)
    }

    /// When a revision was first seen; none if it is older than the recording.
    pub fn time_of(&self, revision: u64) -> Option<i64> {
        self.first_seen(revision).filter(|_| self.0.first().is_some_and(|first| first.1 < revision))
    }
}

#[test]
fn a_long_recording_keeps_its_start_and_every_recent_second() {
    let mut times = Timeline::default();
    for second in 0..100_000 {
        times.record(second * 1_000, second * 2);
        times.record(second * 1_000 + 500, second * 2);
    }
    assert!(times.0.len() <= SAMPLES);
    assert_eq!((times.at(-1), times.at(0)), (None, Some(Sample(0, 0))));
    assert_eq!(times.at(97_001_999), Some(Sample(97_001_000, 194_002)));
    assert_eq!((times.time_of(194_001), times.after(199_000).time_of(194_001)), (Some(97_001_000), None));
}
