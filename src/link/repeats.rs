//! Limits repeated log messages: a peer with a bad certificate connects every few seconds, and a hostile one as often
//! as it likes.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::Clock;

/// The same message is logged again after this time.
const LOG_INTERVAL: Duration = Duration::from_mins(10);
/// The number of messages that are remembered. Beyond it no new message is logged until an old one expires.
const MOST: usize = 256;

/// Remembers which messages were logged.
#[derive(Debug)]
pub struct Repeats {
    clock: Clock,
    last: Mutex<HashMap<String, Duration>>,
}

impl Default for Repeats {
    fn default() -> Self {
        Self { clock: Clock::start(), last: Mutex::default() }
    }
}

impl Repeats {
    /// Whether this message is to be logged. If so, it counts as logged now.
    pub fn is_new(&self, what: String) -> bool {
        let now = self.clock.elapsed();
        let mut last = self.last.lock();
        last.retain(|_, at| now.saturating_sub(*at) < LOG_INTERVAL);
        if last.contains_key(&what) || last.len() >= MOST {
            return false;
        }
        last.insert(what, now);
        true
    }
}

/// One operation that is retried until it succeeds. Its failure is logged once, and again when the reason changes or
/// after [`LOG_INTERVAL`]; the next success is logged too.
#[derive(Debug, Default)]
pub struct Failing(Mutex<Option<(String, Clock)>>);

impl Failing {
    /// Whether this failure is to be logged. It counts as logged now.
    pub fn is_new(&self, why: &str) -> bool {
        let mut last = self.0.lock();
        let known = last.as_ref().is_some_and(|(text, at)| text == why && at.elapsed() < LOG_INTERVAL);
        if !known {
            *last = Some((why.to_owned(), Clock::start()));
        }
        !known
    }

    /// The operation has succeeded. Returns whether to log that, because a failure was logged before.
    pub fn is_over(&self) -> bool {
        self.0.lock().take().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_failure_is_logged_once_and_so_is_its_end() {
        let failing = Failing::default();
        assert!(!failing.is_over(), "nothing has failed");
        assert!(failing.is_new("refused"));
        tokio::time::advance(LOG_INTERVAL / 2).await;
        assert!(!failing.is_new("refused"));
        assert!(failing.is_new("no answer"), "another reason");
        assert!(failing.is_new("refused"), "and the first one again");
        tokio::time::advance(LOG_INTERVAL).await;
        assert!(failing.is_new("refused"), "it goes on");
        assert!(failing.is_over());
        assert!(!failing.is_over());
        assert!(failing.is_new("refused"), "a new failure");
    }

    #[tokio::test(start_paused = true)]
    async fn the_same_is_logged_once_in_a_while_and_a_flood_is_cut_off() {
        let repeats = Repeats::default();
        assert!(repeats.is_new("a".to_owned()));
        assert!(!repeats.is_new("a".to_owned()));
        assert!(repeats.is_new("b".to_owned()));
        tokio::time::advance(LOG_INTERVAL).await;
        assert!(repeats.is_new("a".to_owned()));
        let logged = (0..1_000).filter(|number| repeats.is_new(number.to_string())).count();
        assert_eq!(logged, MOST - 1);
    }
}
