//! Records when the writes of a client were acknowledged, and finds the longest time without an acknowledgement.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jiff::Timestamp;
use quorate_link::clock::Clock;

#[derive(Debug, Default)]
struct Log {
    /// When write i was acknowledged.
    acknowledged: Vec<Duration>,
    /// When each attempt failed, on the clock of the machine, and why.
    errors: Vec<(Timestamp, String)>,
}

/// The log of one client. Clones share it.
#[derive(Debug, Clone)]
pub struct Progress {
    clock: Clock,
    log: Arc<Mutex<Log>>,
}

impl Progress {
    /// Starts its clock.
    pub fn start() -> Self {
        Self { clock: Clock::start(), log: Arc::default() }
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The time since the start.
    pub fn now(&self) -> Duration {
        self.clock.elapsed()
    }

    /// Records an acknowledged write.
    pub fn acknowledged(&self) {
        let now = self.now();
        self.log().acknowledged.push(now);
    }

    /// Records a failed attempt.
    pub fn failed(&self, error: String) {
        self.log().errors.push((Timestamp::now(), error));
    }

    /// When the first attempt failed, on the clock of the machine.
    pub fn first_failure(&self) -> Option<Timestamp> {
        self.log().errors.first().map(|(at, _)| *at)
    }

    /// Number of failed attempts.
    pub fn failures(&self) -> usize {
        self.log().errors.len()
    }

    /// Number of acknowledged writes.
    pub fn count(&self) -> usize {
        self.log().acknowledged.len()
    }

    /// The times and errors of all failed attempts.
    pub fn errors(&self) -> Vec<(Timestamp, String)> {
        self.log().errors.clone()
    }

    /// The error of the last failed attempt.
    pub fn last_error(&self) -> Option<String> {
        self.log().errors.last().map(|(_, error)| error.clone())
    }

    /// The longest gap that ended after `since`. The current gap counts up to now.
    pub fn longest_gap(&self, since: Duration) -> Duration {
        let now = self.now();
        longest(&self.log().acknowledged, since, now)
    }
}

fn longest(acknowledged: &[Duration], since: Duration, now: Duration) -> Duration {
    // The time until the first acknowledgement does not count. Without any acknowledgement, everything is one gap.
    let begins: &[Duration] = if acknowledged.is_empty() { &[Duration::ZERO] } else { acknowledged };
    let ends = acknowledged.iter().skip(1).copied().chain([now]);
    begins
        .iter()
        .zip(ends)
        .filter(|(_, end)| *end >= since)
        .map(|(begin, end)| end.saturating_sub(*begin))
        .max()
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_gap_since_some_time() {
        let at = [200, 210, 220, 500, 510, 2_000].map(Duration::from_millis);
        let gap = |at: &[Duration], since, now| {
            longest(at, Duration::from_millis(since), Duration::from_millis(now)).as_millis()
        };
        assert_eq!(gap(&at, 0, 2_010), 1_490);
        assert_eq!(gap(&at[..5], 0, 520), 280);
        assert_eq!(gap(&at[..5], 400, 520), 280); // it began before
        assert_eq!(gap(&at[..5], 505, 520), 10);
        assert_eq!(gap(&at, 2_005, 3_000), 1_000); // still open
        assert_eq!(gap(&[], 0, 700), 700);
    }
}
