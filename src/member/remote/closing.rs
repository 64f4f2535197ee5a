//! Decides when the proxy closes a released connection. It sees only the lengths of TLS records.
//!
//! A request that crosses the close fails. An application that waits for an answer sends none, so the last answer is
//! held back, and sent together with the close.

/// How long both sides must be silent after an answer: etcd may write it in parts.
const QUIET_MS: u64 = 25;
/// A connection with concurrent requests is never silent for that long. After the first time, the second one suffices.
const BUSY_MS: (u64, u64) = (2_000, 3);
/// A connection without requests for this long is closed at any moment.
const IDLE_MS: u64 = 1_000;
/// A connection that is never quiet is closed after this time.
const TIMEOUT_MS: u64 = 10_000;
/// The longest delay of an answer.
const MAX_HOLD_MS: u64 = 100;
/// After more bytes etcd may be silent only because it waits for the application to open its window.
const MAX_HOLD_BYTES: usize = 16 << 10;
/// Shorter records hold control frames of HTTP/2, such as a ping: neither a request nor an answer.
const CONTENT: usize = 61;

/// Finds the TLS records in one direction of a connection.
#[derive(Default)]
struct Records {
    header: Vec<u8>,
    length: usize,
    missing: usize,
}

impl Records {
    /// Whether any of the next bytes belongs to a request or an answer.
    fn have_content(&mut self, mut bytes: &[u8]) -> bool {
        let mut content = false;
        while let Some(first) = bytes.first() {
            let taken = self.missing.clamp(1, bytes.len());
            if self.missing > 0 {
                content |= self.length >= CONTENT;
                self.missing -= taken;
            } else if let [_, _, _, high] = self.header[..] {
                self.length = usize::from(u16::from_be_bytes([high, *first]));
                self.missing = self.length;
                self.header.clear();
            } else {
                self.header.push(*first);
            }
            bytes = bytes.get(taken..).unwrap_or_default();
        }
        content
    }

    fn are_complete(&self) -> bool {
        self.missing == 0 && self.header.is_empty()
    }
}

/// What becomes of the bytes of etcd that the application has not got yet.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Forward,
    Hold,
    /// They are the last ones.
    Close,
}

/// What has passed on a connection. All times are milliseconds since it was opened.
#[derive(Default)]
pub(super) struct Traffic {
    requests: Records,
    answers: Records,
    /// The time of the last answer, unless a request has followed it.
    answered: Option<u64>,
    /// The time of the oldest answer that was not forwarded.
    held: Option<u64>,
}

impl Traffic {
    pub(super) fn request(&mut self, bytes: &[u8]) {
        if self.requests.have_content(bytes) {
            self.answered = None;
        }
    }

    pub(super) fn answer(&mut self, bytes: &[u8], now: u64) {
        if self.answers.have_content(bytes) {
            self.answered = Some(now);
            self.held.get_or_insert(now);
        }
    }

    /// The step for `unsent` bytes of etcd, on a connection that was `released` at that time, if at all.
    pub(super) fn step(&mut self, unsent: usize, released: Option<u64>, now: u64) -> Step {
        let age = |time: Option<u64>| time.map(|time| now.saturating_sub(time));
        let step = match (age(released), age(self.answered), age(self.held)) {
            (Some(TIMEOUT_MS..), ..) | (Some(_), Some(IDLE_MS..), _) => Step::Close,
            (Some(released), Some(silent), Some(held)) if unsent <= MAX_HOLD_BYTES => {
                let quiet = if released < BUSY_MS.0 { QUIET_MS } else { BUSY_MS.1 };
                if silent >= quiet && self.answers.are_complete() {
                    Step::Close
                } else if held < MAX_HOLD_MS {
                    Step::Hold
                } else {
                    Step::Forward
                }
            }
            _ => Step::Forward,
        };
        self.held = self.held.filter(|_| step == Step::Hold);
        step
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A TLS record of this size, including its header.
    pub(crate) fn record(size: u8) -> Vec<u8> {
        [vec![23, 3, 3, 0, size - 5], vec![size; usize::from(size - 5)]].concat()
    }

    fn answered(bytes: &[u8], now: u64) -> Traffic {
        let mut traffic = Traffic::default();
        traffic.request(&record(100));
        traffic.answer(bytes, now);
        traffic
    }

    #[test]
    fn an_application_that_has_its_answer_keeps_the_connection_until_it_is_idle() {
        let mut traffic = answered(&record(100), 0);
        assert_eq!(traffic.step(100, None, 0), Step::Forward);
        assert_eq!(
            (1..2 * IDLE_MS).find(|now| traffic.step(0, Some(1), *now) != Step::Forward),
            Some(IDLE_MS)
        );
    }

    #[test]
    fn only_a_whole_answer_is_followed_by_the_close() {
        assert_eq!(answered(&record(100), 0).step(100, Some(0), QUIET_MS - 1), Step::Hold);
        assert_eq!(answered(&record(100), 0).step(100, Some(0), QUIET_MS), Step::Close);
        assert_eq!(answered(&record(100), 2_000).step(100, Some(0), 2_003), Step::Close);
        assert_eq!(answered(&record(100), 0).step(1 << 20, Some(0), QUIET_MS), Step::Forward);
        assert_eq!(answered(&record(39).repeat(3), 0).step(117, Some(0), 5_000), Step::Forward);
        for cut in 1..100 {
            let mut traffic = answered(&record(100)[..cut], 0);
            assert_ne!(traffic.step(cut, Some(0), 50), Step::Close);
            traffic.answer(&record(100)[cut..], 50);
            assert_eq!(traffic.step(100, Some(0), 50 + QUIET_MS), Step::Close);
        }
    }

    #[test]
    fn a_busy_connection_is_served_until_the_timeout() {
        let mut traffic = answered(&record(100), 0);
        traffic.answer(&record(100), MAX_HOLD_MS);
        assert_eq!(traffic.step(200, Some(0), MAX_HOLD_MS), Step::Forward);
        traffic.answer(&record(100), 200);
        traffic.request(&record(100));
        assert_eq!(traffic.step(100, Some(0), 200), Step::Forward);
        assert_eq!(traffic.step(0, Some(0), TIMEOUT_MS), Step::Close);
    }
}
